//! Converts lenient JSON, with comments and trailing commas, to standard JSON.
//!
//! Invariants: removed text is replaced by spaces, so positions stay the same; standard JSON is not changed.

/// Removes comments (`//`, `#`, `/* */`) and the comma after the last member of a list or object.
#[must_use]
pub fn standard(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    // The last character outside of spaces and comments, and the position of a comma that may be the last in its list.
    let (mut previous, mut comma) = (' ', None);
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        let length = match c {
            '"' => string_length(rest),
            '/' | '#' => comment_length(rest),
            _ => 0,
        };
        if length == 0 && rest.starts_with("/*") {
            // The comment has no end, so parsing stops here. Searching again at each later `/*` takes quadratic time.
            return out + rest;
        }
        if length > 0 && c != '"' {
            out.extend(rest[..length].chars().map(|c| if c == '\n' { '\n' } else { ' ' }));
            rest = &rest[length..];
            continue;
        }
        let (token, after) = rest.split_at(length.max(c.len_utf8()));
        rest = after;
        if !matches!(c, ' ' | '\t' | '\r' | '\n') {
            if let Some(at) = comma.take()
                && matches!(c, ']' | '}')
            {
                out.replace_range(at..=at, " ");
            }
            if c == ',' && !matches!(previous, ' ' | ',' | ':' | '[' | '{') {
                comma = Some(out.len());
            }
            previous = c;
        }
        out.push_str(token);
    }
    out
}

/// The length of the leading string literal, or of the whole text if it is unterminated.
fn string_length(text: &str) -> usize {
    let mut is_escaped = false;
    for (at, byte) in text.bytes().enumerate().skip(1) {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => return at + 1,
            _ => {}
        }
    }
    text.len()
}

/// The length of the leading comment without its line break; zero if there is none or it is unterminated.
fn comment_length(text: &str) -> usize {
    if let Some(inside) = text.strip_prefix("/*") {
        return inside.find("*/").map_or(0, |end| end + 4);
    }
    if text.starts_with('#') || text.starts_with("//") { text.find('\n').unwrap_or(text.len()) } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::standard;

    #[test]
    fn comments_and_last_commas_become_spaces() {
        for (text, expected) in [
            ("{\"a\": [1, 2,], } # é", "{\"a\": [1, 2 ]  }    "),
            ("[1, // one,\n 2 /* ] */ , ]", "[1,        \n 2           ]"),
            ("{\"a//b\": \"#\\\",]\", \"c\": 1}", "{\"a//b\": \"#\\\",]\", \"c\": 1}"),
            ("[,] [1,,] {\"a\":,}", "[,] [1,,] {\"a\":,}"),
            ("[1 / 2, /* ]", "[1 / 2, /* ]"),
            ("[\"a, ]", "[\"a, ]"),
        ] {
            assert_eq!(standard(text), expected, "{text}");
        }
    }
}
