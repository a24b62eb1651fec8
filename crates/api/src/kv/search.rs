//! Case-insensitive text search in keys and values.
//!
//! Invariants: a search reads and returns a bounded amount, and says when there is more.

use std::sync::Arc;

use regex::bytes::{Regex, RegexBuilder};
use serde::Serialize;
use state::kv::{Entry, Key};

use crate::http::Failure;

const MATCHES_DEFAULT: usize = 100;
const MATCHES_MAX: usize = 1000;
/// Maximum number of bytes searched per request. Reading more would keep other requests waiting.
const BYTES_MAX: usize = 32 << 20;
/// The fixed cost per key, in addition to its bytes.
const KEY_COST: usize = 64;
/// Maximum length of the text. The time of a search can grow with the product of this and the bytes searched.
const TEXT_BYTES_MAX: usize = 2000;
/// Maximum length of the excerpt around a match.
const LINE_MAX: usize = 120;

/// Where the text was found.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Match<'a> {
    key: &'a Key,
    /// `key` or `value`.
    r#in: &'static str,
    /// The line of the value.
    #[serde(skip_serializing_if = "Option::is_none")]
    line: Option<String>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SearchResult<'a> {
    matches: Vec<Match<'a>>,
    /// Whether some keys have not been searched yet.
    more: bool,
}

pub(super) struct Search {
    text: Regex,
    limit: usize,
}

impl Search {
    pub(super) fn new(text: &str, limit: Option<usize>) -> Result<Self, Failure> {
        let too_long = || Failure::bad_request("The text to search for is too long");
        if text.len() > TEXT_BYTES_MAX {
            return Err(too_long());
        }
        let text = RegexBuilder::new(&regex::escape(text)).case_insensitive(true).build();
        Ok(Search { text: text.map_err(|_| too_long())?, limit: limit.unwrap_or(MATCHES_DEFAULT).min(MATCHES_MAX) })
    }

    /// Searches the key names after `prefix`, and the values. If it stops early, it also returns the last key searched.
    pub(super) fn run<'a>(&self, prefix: &[u8], entries: &'a [Arc<Entry>]) -> (SearchResult<'a>, Option<&'a Key>) {
        let mut matches = Vec::new();
        let mut searched = 0;
        for (at, entry) in entries.iter().enumerate() {
            searched += entry.key.len() + entry.value.0.len() + KEY_COST;
            let name = entry.key.get(prefix.len()..).unwrap_or_default();
            if self.text.is_match(name) {
                matches.push(Match { key: &entry.key, r#in: "key", line: None });
            } else if let Some(found) = self.text.find(&entry.value.0) {
                matches.push(Match { key: &entry.key, r#in: "value", line: Some(line(&entry.value.0, found.start())) });
            }
            if at + 1 < entries.len() && (matches.len() == self.limit || searched > BYTES_MAX) {
                return (SearchResult { matches, more: true }, Some(&entry.key));
            }
        }
        (SearchResult { matches, more: false }, None)
    }
}

/// The part of the value's line that begins shortly before the match.
fn line(value: &[u8], at: usize) -> String {
    let start = value[..at]
        .iter()
        .rposition(|byte| *byte == b'\n')
        .map_or(0, |end| end + 1)
        .max(at.saturating_sub(LINE_MAX / 2));
    let rest = &value[start..];
    let end = rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len()).min(LINE_MAX);
    String::from_utf8_lossy(&rest[..end]).trim().to_owned()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use state::kv::{Entry, Octets};

    use super::{BYTES_MAX, Search};

    fn entry(key: &str, value: &'static str) -> Arc<Entry> {
        Arc::new(Entry { key: key.into(), value: Octets(value.into()), ..Entry::default() })
    }

    #[test]
    fn names_and_values_are_searched_and_the_prefix_is_not() {
        let entries = [entry("app/a", "first\nthe Port = 80\nlast"), entry("app/port", ""), entry("app/z", "nothing")];
        let search = Search::new("PORT", None).unwrap();
        let (found, _) = search.run(b"app/", &entries);
        let told: Vec<_> = found.matches.iter().map(|found| (found.r#in, found.line.as_deref())).collect();
        assert_eq!(told, [("value", Some("the Port = 80")), ("key", None)]);
        assert!(!found.more);
        assert!(Search::new("app", None).unwrap().run(b"app/", &entries).0.matches.is_empty());
    }

    #[test]
    fn a_search_says_where_it_has_ended() {
        let entries = [entry("a1", ""), entry("a2", ""), entry("a3", "")];
        let told = |limit, from: usize| {
            let search = Search::new("a", Some(limit)).unwrap();
            let (found, last) = search.run(b"", &entries[from..]);
            (found.matches.len(), found.more, last.map(|key| String::from_utf8(key.to_vec()).unwrap()))
        };
        assert_eq!(told(2, 0), (2, true, Some("a2".to_owned())));
        assert_eq!(told(2, 2), (1, false, None));
        // Nothing is left to search.
        assert_eq!(told(3, 0), (3, false, None));
    }

    #[test]
    fn a_search_reads_a_bounded_amount() {
        let large = |key: &str| {
            let value = Octets(vec![b'x'; BYTES_MAX / 2].into());
            Arc::new(Entry { key: key.into(), value, ..Entry::default() })
        };
        let entries = [large("a"), large("b"), large("c"), entry("found", "")];
        let (found, last) = Search::new("found", None).unwrap().run(b"", &entries);
        assert!(found.matches.is_empty() && found.more);
        assert_eq!(last.map(|key| &**key), Some(&b"b"[..]));
    }

    #[test]
    fn regex_metacharacters_match_literally() {
        let entries = [entry("k", "a.c"), entry("l", "abc")];
        assert_eq!(Search::new("a.c", None).unwrap().run(b"", &entries).0.matches.len(), 1);
    }
}
