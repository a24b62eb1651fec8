//! `key=value key="another value"`: the arguments of a provider.

use std::collections::BTreeMap;
use std::fmt;

/// The arguments of a provider, by key. `Debug` hides the values, since some are secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Arguments(BTreeMap<String, String>);

impl fmt::Debug for Arguments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Arguments {
    /// Keys and values that contain spaces, equal signs or quotes must be quoted. Within quotes, a backslash escapes
    /// the next character.
    pub fn parse(text: &str) -> Result<Arguments, String> {
        let mut arguments = BTreeMap::new();
        let mut rest = text.trim_start();
        while !rest.is_empty() {
            let (key, after) = word(rest).map_err(|error| format!("a key of cloud auto-join: {error}"))?;
            let after = after.trim_start().strip_prefix('=').ok_or_else(|| format!("{key}: missing '='"))?;
            let (value, after) = word(after.trim_start()).map_err(|error| format!("{key}: {error}"))?;
            if after.starts_with('=') {
                return Err(format!("{key}: a value with an equal sign must stand in quotes"));
            }
            if arguments.insert(key.clone(), value).is_some() {
                return Err(format!("{key}: duplicate key"));
            }
            rest = after.trim_start();
        }
        Ok(Arguments(arguments))
    }

    /// The value of a key; empty if it was not given.
    #[must_use]
    pub fn get(&self, key: &str) -> &str {
        self.0.get(key).map_or("", String::as_str)
    }

    /// The value of a key, or the given default.
    #[must_use]
    pub fn get_or<'a>(&'a self, key: &str, other: &'a str) -> &'a str {
        Some(self.get(key)).filter(|value| !value.is_empty()).unwrap_or(other)
    }

    /// The value of a required key.
    pub fn needed(&self, key: &str) -> Result<&str, String> {
        Some(self.get(key)).filter(|value| !value.is_empty()).ok_or_else(|| format!("{key} is missing"))
    }
}

/// Reads the first word, quoted or not, and returns it with the rest of the text.
fn word(text: &str) -> Result<(String, &str), String> {
    let Some(quote) = text.chars().next().filter(|first| matches!(first, '"' | '\'')) else {
        let end = text.find(|c: char| c == '=' || c.is_whitespace()).unwrap_or(text.len());
        let (word, after) = text.split_at(end);
        return if word.is_empty() { Err("missing value".to_owned()) } else { Ok((word.to_owned(), after)) };
    };
    let mut word = String::new();
    let mut characters = text.char_indices().skip(1);
    while let Some((at, character)) = characters.next() {
        match character {
            _ if character == quote => return Ok((word, &text[at + 1..])),
            '\\' => word.extend(characters.next().map(|(_, escaped)| escaped)),
            _ => word.push(character),
        }
    }
    Err("unbalanced quotes".to_owned())
}

#[cfg(test)]
mod tests {
    use super::Arguments;

    #[test]
    fn keys_and_values_may_be_quoted() {
        let parsed = Arguments::parse(r#" provider=aws tag_key="a \"key\"" secret='x=y=='  "zone"=1"#).unwrap();
        for (key, value) in
            [("provider", "aws"), ("tag_key", "a \"key\""), ("secret", "x=y=="), ("zone", "1"), ("b", "")]
        {
            assert_eq!(parsed.get(key), value, "{key}");
        }
        assert!(!format!("{parsed:?}").contains("x=y=="), "values are not shown");
    }

    #[test]
    fn mistakes_are_named_without_the_value() {
        for (text, part) in [
            ("provider", "provider: missing '='"),
            ("provider=", "provider: missing value"),
            ("a=s3cret=", "a: a value with an equal sign must stand in quotes"),
            ("a=\"s3cret", "a: unbalanced quotes"),
            ("a=1 a=2", "a: duplicate key"),
        ] {
            let error = Arguments::parse(text).unwrap_err();
            assert!(error.contains(part) && !error.contains("s3cret"), "{error}");
        }
    }
}
