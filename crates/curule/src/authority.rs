//! The settings of a server's certificate authority, from the `connect` block.

use ca::settings::{AWS, BUILT_IN, Settings, Written};
use cluster::features::ca::CaSettings;
use config::Runtime;
use serde_json::Value;
use state::ca::Config;

use crate::settings::follows_primary;

/// Compat: the first configuration spells out these defaults.
const LIFETIMES: [(&str, &str); 3] =
    [("LeafCertTTL", "72h"), ("IntermediateCertTTL", "8760h"), ("RootCertTTL", "87600h")];

/// The configuration that a new cluster begins with.
pub(crate) fn initial(runtime: &Runtime) -> Result<Config, String> {
    let provider = runtime.merged.text("connect.ca_provider").filter(|name| !name.is_empty());
    let mut config = Written(runtime.ca_config());
    for (key, value) in LIFETIMES {
        config.0.entry(key).or_insert(value.into());
    }
    // Compat: only the settings of a provider that is named stop the agent. Otherwise the leader logs the error.
    if let Some(provider) = provider.filter(|provider| *provider != AWS) {
        Settings::parse(provider, &config, !follows_primary(runtime)).map_err(|error| error.to_string())?;
    }
    let cluster_id = match config.0.get("cluster_id").filter(|_| runtime.connect_enabled()) {
        None => String::new(),
        Some(Value::String(id)) if id.parse::<uuid::fmt::Hyphenated>().is_ok() => id.clone(),
        Some(Value::String(_)) => return Err("cluster_id was supplied but was not a valid UUID".to_owned()),
        Some(_) => return Err("cluster_id was supplied but was not a string".to_owned()),
    };
    Ok(Config { cluster_id, provider: provider.unwrap_or(BUILT_IN).to_owned(), config, ..Config::default() })
}

pub(crate) fn settings(runtime: &Runtime) -> Result<CaSettings, String> {
    let token_dirs = runtime.merged.text("token_dirs").unwrap_or_default().split_terminator(',');
    Ok(CaSettings {
        initial: initial(runtime)?,
        domain: runtime.dns.domain.clone(),
        token_dirs: token_dirs.map(|directory| directory.trim().into()).collect(),
    })
}
