//! The format of the journal. Each line is one commit: a CRC-32 in hexadecimal, a space, and a JSON object that maps
//! paths to the new text of the file, or to `null` for a removal.

use std::collections::BTreeMap;

use super::files::{CHECKS, REMOVALS, SERVICES, is_hash};

/// New texts by path.
pub(super) type Texts = BTreeMap<String, Option<String>>;

pub(super) fn encode(texts: &Texts) -> Vec<u8> {
    let json = serde_json::to_string(texts).expect("a map of strings can be encoded");
    format!("{:08x} {json}\n", crc32fast::hash(json.as_bytes())).into_bytes()
}

/// The result of reading a journal.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Replay {
    /// The last text of each file.
    pub texts: Texts,
    /// A line could not be read. A crash can leave one at the end, which was never acknowledged.
    pub has_bad_line: bool,
    /// A good line follows a bad one, so a commit was lost.
    pub has_gap: bool,
}

pub(super) fn decode(journal: &[u8]) -> Replay {
    let mut replay = Replay::default();
    for line in journal.split_inclusive(|byte| *byte == b'\n') {
        match decode_line(line) {
            Some(texts) => {
                replay.has_gap |= replay.has_bad_line;
                replay.texts.extend(texts);
            }
            None => replay.has_bad_line = true,
        }
    }
    replay
}

fn decode_line(line: &[u8]) -> Option<Texts> {
    let (checksum, json) = str::from_utf8(line).ok()?.strip_suffix('\n')?.split_once(' ')?;
    if u32::from_str_radix(checksum, 16).ok()? != crc32fast::hash(json.as_bytes()) {
        return None;
    }
    let is_ours = |path: &String| {
        path.split_once('/')
            .is_some_and(|(folder, name)| [SERVICES, CHECKS, REMOVALS].contains(&folder) && is_hash(name))
    };
    serde_json::from_str(json).ok().filter(|texts: &Texts| texts.keys().all(is_ours))
}

#[cfg(test)]
mod tests {
    use super::{Texts, decode, encode};

    fn texts(letter: &str, text: Option<&str>) -> Texts {
        Texts::from([(format!("services/{}", letter.repeat(64)), text.map(str::to_owned))])
    }

    #[test]
    fn the_format_is_fixed() {
        let line = String::from_utf8(encode(&texts("a", Some("{\"a\":\n1}")))).unwrap();
        assert_eq!(line, format!("b310f834 {{\"services/{}\":\"{{\\\"a\\\":\\n1}}\"}}\n", "a".repeat(64)));
    }

    #[test]
    fn a_torn_commit_is_ignored_as_a_whole() {
        let (first, second) = (encode(&texts("a", Some("1"))), encode(&texts("a", None)));
        for length in 1..second.len() {
            let replay = decode(&[&first, &second[..length]].concat());
            assert_eq!((replay.texts, replay.has_bad_line, replay.has_gap), (texts("a", Some("1")), true, false));
        }
        assert_eq!(decode(&[first, second].concat()).texts, texts("a", None));
    }

    #[test]
    fn damage_and_foreign_paths_are_noticed() {
        let mut damaged = encode(&texts("a", Some("1")));
        damaged[20] ^= 1;
        let foreign = encode(&Texts::from([("services/../node-id".to_owned(), None)]));
        for bad in [damaged, foreign] {
            let replay = decode(&[bad, encode(&texts("b", None))].concat());
            assert_eq!((replay.texts, replay.has_gap), (texts("b", None), true));
        }
    }
}
