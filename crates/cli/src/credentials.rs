//! Where a command's token comes from.

use std::fmt;

use go::flags::Parsed;

use crate::Environment;

/// A token, or a user and password: sent, never shown.
#[derive(Clone)]
pub(crate) struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

/// The token. In order of precedence: `-token-file`, `-token`, `CONSUL_HTTP_TOKEN_FILE`, `CONSUL_HTTP_TOKEN`.
pub(crate) fn token(parsed: &Parsed, environment: &Environment) -> Result<Option<Secret>, String> {
    let from_file = token_file(parsed, environment).map(|file| read_token(&file)).transpose()?.flatten();
    let plain = filled(parsed.given("token")).or_else(|| filled(environment.get("CONSUL_HTTP_TOKEN")));
    Ok(from_file.or(plain.map(Secret)))
}

pub(crate) fn token_file(parsed: &Parsed, environment: &Environment) -> Option<String> {
    let has_token_flag = filled(parsed.given("token")).is_some();
    let variable = environment.get("CONSUL_HTTP_TOKEN_FILE").filter(|_| !has_token_flag);
    filled(parsed.given("token-file")).or_else(|| filled(variable))
}

/// `None` if the file is empty.
pub(crate) fn read_token(file: &str) -> Result<Option<Secret>, String> {
    let text = std::fs::read(file)
        .map_err(|error| format!("Error loading token file {file} : open {file}: {}", go::reason(&error)))?;
    let text = hcl::decode(&text).map_err(|error| format!("Error loading token file {file} : {error}"))?;
    Ok(filled(Some(text.trim())).map(Secret))
}

fn filled(value: Option<impl Into<String>>) -> Option<String> {
    value.map(Into::into).filter(|value| !value.is_empty())
}

/// A pipe can be read only once, and a second read might block.
pub(crate) fn is_rereadable(path: impl AsRef<std::path::Path>) -> bool {
    path.as_ref().is_file() || path.as_ref().is_dir()
}
