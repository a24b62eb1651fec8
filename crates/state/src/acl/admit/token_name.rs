//! The names of tokens that logins create (`TokenNameFormat`).

use std::collections::BTreeMap;

use super::binding_rule::interpolated_as;
use crate::Error;
use crate::acl::auth_method::AuthMethod;

const DEFAULT_FORMAT: &str = "${auth_method_type}-${auth_method_name}";

/// Gives a method the default format if it has none. Refuses a format with other variables than those in `values`.
pub fn token_name_format(method: &mut AuthMethod, values: &BTreeMap<String, String>) -> Result<(), Error> {
    if method.token_name_format.is_empty() {
        DEFAULT_FORMAT.clone_into(&mut method.token_name_format);
    }
    let checked = token_name(method, values, 0);
    checked.map(drop).map_err(|error| Error::failed(format!("Failed to validate token-format-name: {error}")))
}

/// The name for a login with these values. It is empty if the method is older than formats.
///
/// Compat: a random number follows the formatted text.
pub fn token_name(method: &AuthMethod, values: &BTreeMap<String, String>, random: u64) -> Result<String, Error> {
    if method.token_name_format.is_empty() {
        return Ok(String::new());
    }
    let mut values = values.clone();
    values.insert("auth_method_type".to_owned(), method.r#type.clone());
    values.insert("auth_method_name".to_owned(), method.name.clone());
    match interpolated_as(&method.token_name_format, &values, str::to_owned) {
        Ok(name) => Ok(format!("{name}-{random}")),
        Err(error) => Err(Error::failed(format!("failed to generate ACL token name: {error}"))),
    }
}
