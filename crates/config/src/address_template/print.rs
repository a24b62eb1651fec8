//! Values to text, as Go's `fmt` and `text/template` print them.

use super::value::Value;

/// No padding is wider than this: a template cannot ask for gigabytes.
const WIDTH_MAX: usize = 1024;

/// Like Go, puts a space between two values only if neither of them is a string.
pub(super) fn print(values: &[Value]) -> String {
    let mut out = String::new();
    let mut was_text = true;
    for value in values {
        let is_text = matches!(value, Value::Text(_));
        if !is_text && !was_text {
            out.push(' ');
        }
        out.push_str(&value.to_string());
        was_text = is_text;
    }
    out
}

pub(super) fn println(values: &[Value]) -> String {
    let texts: Vec<String> = values.iter().map(ToString::to_string).collect();
    format!("{}\n", texts.join(" "))
}

/// The verbs that fit the values of templates, with the flags `-` and `0` and a width.
pub(super) fn printf(format: &str, values: &[Value]) -> String {
    let mut out = String::new();
    let mut values = values.iter();
    let mut rest = format;
    while let Some((before, after)) = rest.split_once('%') {
        out.push_str(before);
        let digits = after.trim_start_matches(['-', '+', '#', ' ', '0']);
        let flags = &after[..after.len() - digits.len()];
        let verb_at = digits.find(|c: char| !c.is_ascii_digit()).unwrap_or(digits.len());
        let width = digits[..verb_at].parse().unwrap_or(0).min(WIDTH_MAX);
        let mut characters = digits[verb_at..].chars();
        let Some(verb) = characters.next() else {
            out.push_str("%!(NOVERB)");
            return out;
        };
        rest = characters.as_str();
        if verb == '%' {
            out.push('%');
            continue;
        }
        let Some(value) = values.next() else {
            out.push_str(&format!("%!{verb}(MISSING)"));
            continue;
        };
        let text = formatted(verb, value);
        let padding = width.saturating_sub(text.chars().count());
        if flags.contains('-') {
            out.push_str(&text);
            out.push_str(&" ".repeat(padding));
        } else {
            let zeros = flags.contains('0') && matches!(value, Value::Integer(_));
            out.push_str(&if zeros { "0" } else { " " }.repeat(padding));
            out.push_str(&text);
        }
    }
    out.push_str(rest);
    for value in values {
        out.push_str(&format!("%!(EXTRA {}={value})", value.type_name()));
    }
    out
}

fn formatted(verb: char, value: &Value) -> String {
    match (verb, value) {
        ('v', _) | ('s', Value::Text(_) | Value::Address(_) | Value::Addresses(_)) | ('t', Value::Bool(_)) => {
            value.to_string()
        }
        ('q', Value::Text(text)) => format!("{text:?}"),
        ('T', _) => value.type_name().to_owned(),
        ('d', Value::Integer(integer)) => integer.to_string(),
        ('x', Value::Integer(integer)) => format!("{integer:x}"),
        ('X', Value::Integer(integer)) => format!("{integer:X}"),
        ('o', Value::Integer(integer)) => format!("{integer:o}"),
        ('b', Value::Integer(integer)) => format!("{integer:b}"),
        ('c', Value::Integer(integer)) => {
            u32::try_from(*integer).ok().and_then(char::from_u32).unwrap_or(char::REPLACEMENT_CHARACTER).to_string()
        }
        ('f', Value::Float(float)) => format!("{float:.6}"),
        ('g', Value::Float(float)) => float.to_string(),
        _ => format!("%!{verb}({}={value})", value.type_name()),
    }
}

pub(super) fn html(text: &str) -> String {
    let mut out = String::new();
    for c in text.chars() {
        match c {
            '\0' => out.push('\u{fffd}'),
            '"' => out.push_str("&#34;"),
            '\'' => out.push_str("&#39;"),
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            c => out.push(c),
        }
    }
    out
}

pub(super) fn js(text: &str) -> String {
    let mut out = String::new();
    for c in text.chars() {
        match c {
            '\\' | '\'' | '"' => out.extend(['\\', c]),
            '<' | '>' | '&' | '=' => out.push_str(&format!("\\u{:04X}", u32::from(c))),
            c if c < ' ' => out.push_str(&format!("\\u{:04X}", u32::from(c))),
            c => out.push(c),
        }
    }
    out
}

pub(super) fn urlquery(text: &str) -> String {
    let mut out = String::new();
    for byte in text.bytes() {
        match byte {
            b' ' => out.push('+'),
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => out.push(char::from(byte)),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}
