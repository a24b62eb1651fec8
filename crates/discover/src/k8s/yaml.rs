//! Values in a kubeconfig.

use std::path::Path;

use yaml_rust2::Yaml;

use crate::local;

/// A string, unless it is missing or empty.
pub(super) fn text(value: &Yaml) -> Option<&str> {
    value.as_str().filter(|text| !text.is_empty())
}

pub(super) fn items(list: &Yaml) -> impl Iterator<Item = &Yaml> {
    list.as_vec().into_iter().flatten()
}

/// Text that is given in base64 as `<key>-data`, or in the file that `<key>` names.
pub(super) async fn content(section: &Yaml, key: &str, directory: &Path) -> Result<Option<String>, String> {
    let inline = format!("{key}-data");
    let Some(data) = text(&section[inline.as_str()]) else {
        let Some(file) = text(&section[key]) else { return Ok(None) };
        return local::read(directory.join(file)).await.map(Some);
    };
    let bytes = wire::base64::decode(data.as_bytes()).map_err(|error| format!("{inline}: {error}"))?;
    Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
}
