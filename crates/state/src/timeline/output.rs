//! A check's output for a timeline or a log, which keep it after the check is gone.
//!
//! Invariants: `apply` calls these functions, so their results never change.

use std::ops::Range;

use super::Entry;
use super::record::shortened;

const OUTPUT_BYTES_MAX: usize = 512;
const HIDDEN: &str = "<hidden>";
/// A setting is secret if its name ends with one of these.
const SECRET_NAMES: [&str; 10] =
    ["password", "passwd", "pwd", "_pass", "secret", "token", "apikey", "api_key", "access_key", "secret_key"];

/// The start of a check's output, without passwords and queries.
#[must_use]
pub fn check_output_for_records(output: &str) -> String {
    let mut shown = stored_output(output);
    hide_in(&mut shown);
    shown
}

/// The start of a check's output, without the credentials and the queries of plain URLs.
pub(super) fn stored_output(output: &str) -> String {
    if !has_any(output, ['@', '?', '\\']) {
        return shortened(output.trim(), OUTPUT_BYTES_MAX);
    }

    // Some encoders of JSON escape each slash.
    let output = output.replace("\\/", "/");
    let mut shown = String::new();
    let mut rest = output.trim();
    while shown.len() <= OUTPUT_BYTES_MAX
        && let Some((before, after)) = rest.split_once("://")
    {
        let end = after.find(|c: char| c.is_whitespace() || c == '"').unwrap_or(after.len());
        let url = after[..end].trim_end_matches(':');
        let (place, query) = url.split_once('?').map_or((url, ""), |(place, _)| (place, "?<hidden>"));
        let authority = place.split('/').next().unwrap_or_default();
        // A password may have a slash. It is then no port.
        let has_password = authority.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_err());
        let (user, place) = if has_password { place } else { authority }
            .rfind('@')
            .map_or(("", place), |at| ("<hidden>", &place[at..]));

        shown.extend([before, "://", user, place, query]);
        rest = &after[url.len()..];
    }
    shown.push_str(&rest[..rest.floor_char_boundary(OUTPUT_BYTES_MAX + 4)]);
    shortened(&shown, OUTPUT_BYTES_MAX)
}

pub(super) fn hide_credentials(entry: &mut Entry) {
    hide_in(&mut entry.first_output);
    if let Some(check) = &mut entry.check {
        // An ID defaults to the name. Most others look like `service:web@host`.
        if check.check_id == check.name || check.check_id.contains("://") {
            hide_in(&mut check.check_id);
        }
        hide_in(&mut check.name);
        hide_in(&mut check.output);
    }
}

fn hide_in(text: &mut String) {
    if has_any(text, ['@', '?', '…']) {
        *text = without_credentials(&without_spaced_passwords(text));
    }
    if has_any(text, ['=', '"']) {
        *text = without_secret_settings(text);
    }
}

/// Most texts have none of the marks that a rule needs. A search for a single character is the fastest.
fn has_any<const N: usize>(text: &str, marks: [char; N]) -> bool {
    marks.into_iter().any(|mark| text.contains(mark))
}

/// Hides the values of `password=value` and `"password": "value"`, as in connection strings, flags and JSON.
fn without_secret_settings(text: &str) -> String {
    let mut shown = String::new();
    let mut rest = text;

    while let Some(at) = rest.find(['=', ':']) {
        let (before, after) = rest.split_at(at + 1);
        let name = before.strip_suffix('=').or(before.strip_suffix("\":")).unwrap_or_default();
        shown.push_str(before);
        rest = after;

        if is_secret_name(name.trim_end_matches([' ', '\\'])) {
            let value = value_in(after);
            shown.extend([&after[..value.start], if value.is_empty() { "" } else { HIDDEN }]);
            rest = &after[value.end..];
        }
    }
    shown + rest
}

fn is_secret_name(name: &str) -> bool {
    SECRET_NAMES.into_iter().any(|secret| {
        let end = name.len().checked_sub(secret.len()).and_then(|start| name.get(start..));
        end.is_some_and(|end| end.eq_ignore_ascii_case(secret))
    })
}

/// Where the value is that this text begins with. It is inside of its quotes, or reaches to the next separator.
fn value_in(text: &str) -> Range<usize> {
    let value = text.trim_start_matches(' ');
    let start = text.len() - value.len();
    let closing = match value.chars().next() {
        Some(quote @ ('"' | '\'')) => quote,
        Some('{') => '}',
        _ => return start..start + value.find(|c: char| c.is_whitespace() || c == ';').unwrap_or(value.len()),
    };

    let mut closings = value.match_indices(closing).map(|(at, _)| at);
    let end = closings.find(|at| *at > 0 && !value[..*at].ends_with('\\'));
    start + 1..start + end.unwrap_or(value.len())
}

/// A password with spaces makes its URL invalid, so programs quote that URL in their errors.
fn without_spaced_passwords(text: &str) -> String {
    let hide = |part: &str| {
        let (user, after) = part.split_once(':')?;
        let (password, place) = after.split_once('@')?;
        let is_user = !user.contains(|c: char| c.is_whitespace() || "/[?@".contains(c));
        let is_port = password.starts_with(|c: char| c.is_ascii_digit());

        let is_password = is_user && !is_port && !password.starts_with(' ') && !password.contains(['\n', '"']);
        (is_password && password.contains(' ')).then(|| [HIDDEN, "@", place].concat())
    };

    let mut parts = text.split_inclusive("://");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |shown, part| shown + hide(part).as_deref().unwrap_or(part))
}

/// Hides `:password@` and `?name=value` in each word, whatever scheme or escapes precede them.
fn without_credentials(stored: &str) -> String {
    let is_separator = |c: char| c.is_whitespace() || c == '"';
    let mut shown = String::new();

    for piece in stored.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        let rest = hide_password(word);

        match rest.split_once('?').filter(|(_, query)| query.contains('=')) {
            Some((place, _)) => shown.extend([place, "?", HIDDEN]),
            None => shown.push_str(&rest),
        }
        shown.push_str(&piece[word.len()..]);
    }
    shown
}

fn hide_password(word: &str) -> String {
    // The limit or a `?` in the password may have cut the word before its `@`.
    let end = ["@", "?<hidden>", "…"].into_iter().find_map(|mark| word.rfind(mark)).unwrap_or(0);
    let ends_scheme_or_host = |after: &str| {
        let after_port = after.trim_start_matches(|c: char| c.is_ascii_digit());
        let is_port = after_port.len() < after.len() && after_port.starts_with(['/', '?']);
        let is_in_ipv6 = after.trim_start_matches(|c: char| c.is_ascii_hexdigit() || c == ':').starts_with(']');
        after.starts_with("//") || is_port || is_in_ipv6
    };

    let colon = word[..end].match_indices(':').map(|(at, _)| at).find(|at| !ends_scheme_or_host(&word[at + 1..]));
    colon.map_or_else(|| word.to_owned(), |at| [&word[..=at], HIDDEN, &word[end..]].concat())
}
