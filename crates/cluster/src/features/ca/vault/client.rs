//! How to reach Vault: the CA's settings, and where they say nothing, the variables that Vault's own client reads.
//!
//! Compat: like Consul, this ignores `VAULT_ADDR` and `VAULT_TOKEN`.

use std::path::PathBuf;
use std::time::Duration;

use ca::Error;
use ca::settings::{self, Provider, Settings};
use net::http_client::{Client, Proxies, Redirects};
use net::tls;

use crate::features::ca::CaSettings;

/// Vault may have to generate an RSA key.
const RESPONSE_WAIT: Duration = Duration::from_secs(20);
/// How the address of a Unix socket begins.
pub(super) const SOCKET: &str = "unix://";

/// Looks up an environment variable. An empty one counts as unset.
type Variables = dyn Fn(&str) -> Option<String>;

pub(super) fn process_variable(name: &str) -> Option<String> {
    given(&std::env::var(name).ok()?)
}

/// A socket must be the one in `local`. Otherwise `operator:write` could send requests to any socket of a server.
pub(super) fn check_address(address: &str, local: &CaSettings) -> Result<(), Error> {
    if ["http://", "https://"].iter().any(|scheme| address.starts_with(scheme)) {
        return Ok(());
    }
    if !address.starts_with(SOCKET) {
        return Err(Error::new("the Address of Vault must begin with http://, https:// or unix://"));
    }
    match Settings::parse(&local.initial.provider, &local.initial.config, false) {
        Ok(Settings { provider: Provider::Vault(own), .. }) if own.address == address => Ok(()),
        _ => Err(Error::new("a socket as the Address of Vault must be in the server's own configuration")),
    }
}

/// A standby that does not forward requests redirects to the active node.
pub(super) fn client(settings: &settings::Vault, variable: &Variables) -> Result<Client, Error> {
    let proxies = match variable("VAULT_PROXY_ADDR").or_else(|| variable("VAULT_HTTP_PROXY")) {
        Some(address) => Proxies::fixed(&address).ok_or_else(|| Error::new("the proxy for Vault is not a URL"))?,
        None => Proxies::from_variables(variable),
    };
    let tls = Some(tls_settings(settings, variable)?.when_needed());
    Ok(Client { tls, redirects: Redirects::RepeatOnce, timeout: Some(RESPONSE_WAIT), proxies })
}

pub(super) fn namespace(settings: &settings::Vault, variable: &Variables) -> String {
    given(&settings.namespace).or_else(|| variable("VAULT_NAMESPACE")).unwrap_or_default()
}

fn tls_settings(settings: &settings::Vault, variable: &Variables) -> Result<tls::Settings, Error> {
    // Authorities are not added up: the first place that names any has them all.
    let (ca_file, ca_pem, ca_path) = match (given(&settings.ca_file), given(&settings.ca_path)) {
        (None, None) => match (variable("VAULT_CACERT"), variable("VAULT_CACERT_BYTES")) {
            (Some(file), _) => (Some(file), None, None),
            (None, Some(pem)) => (None, Some(pem), None),
            (None, None) => (None, None, variable("VAULT_CAPATH")),
        },
        (file, path) => (file, None, path),
    };
    let (cert_file, key_file) = match (given(&settings.cert_file), given(&settings.key_file)) {
        (None, None) => (variable("VAULT_CLIENT_CERT"), variable("VAULT_CLIENT_KEY")),
        configured => configured,
    };
    let skips = variable("VAULT_SKIP_VERIFY").map_or(Ok(false), |text| go::parse_bool(&text));
    let skips = skips.map_err(|_| Error::new("VAULT_SKIP_VERIFY must be true or false"))?;
    Ok(tls::Settings {
        ca_file: ca_file.map(PathBuf::from),
        ca_pem,
        ca_path: ca_path.map(PathBuf::from),
        cert_file: cert_file.map(PathBuf::from),
        key_file: key_file.map(PathBuf::from),
        server_name: given(&settings.tls_server_name).or_else(|| variable("VAULT_TLS_SERVER_NAME")),
        skip_verify: settings.tls_skip_verify || skips,
        ..tls::Settings::default()
    })
}

fn given(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use ca::settings::Vault;
    use net::http_client::Url;
    use net::tls::Settings;

    use super::{client, namespace, tls_settings};

    /// Each of these variables is set, to its own name.
    fn set(names: &'static str) -> impl Fn(&str) -> Option<String> {
        move |name| names.split(' ').find(|own| name.strip_prefix("VAULT_") == Some(own)).map(str::to_owned)
    }

    #[test]
    fn variables_count_where_the_settings_say_nothing() {
        let all = set("CACERT CACERT_BYTES CAPATH CLIENT_CERT CLIENT_KEY TLS_SERVER_NAME NAMESPACE");
        let empty = Vault::default();
        let expected = Settings {
            ca_file: Some("CACERT".into()),
            cert_file: Some("CLIENT_CERT".into()),
            key_file: Some("CLIENT_KEY".into()),
            server_name: Some("TLS_SERVER_NAME".into()),
            ..Settings::default()
        };
        assert_eq!((tls_settings(&empty, &all).unwrap(), namespace(&empty, &all)), (expected, "NAMESPACE".into()));
        let bytes = tls_settings(&empty, &set("CACERT_BYTES CAPATH")).unwrap();
        assert_eq!(bytes, Settings { ca_pem: Some("CACERT_BYTES".into()), ..Settings::default() });
        assert_eq!(tls_settings(&empty, &set("CAPATH")).unwrap().ca_path, Some("CAPATH".into()));

        let [ca_path, cert_file, key_file, tls_server_name, own] = ["a", "b", "c", "d", "e"].map(str::to_owned);
        let full = Vault { ca_path, cert_file, key_file, tls_server_name, namespace: own, ..empty };
        assert_eq!(tls_settings(&full, &all).unwrap(), tls_settings(&full, &set("")).unwrap());
        assert_eq!(namespace(&full, &all), "e");
    }

    #[test]
    fn verification_is_skipped_only_for_a_true_value() {
        let skips = |value: &'static str| {
            let variable = move |name: &str| (name == "VAULT_SKIP_VERIFY").then(|| value.to_owned());
            tls_settings(&Vault::default(), &variable).ok().map(|settings| settings.skip_verify)
        };
        assert_eq!(["1", "True", "false", "no"].map(skips), [Some(true), Some(true), Some(false), None]);
    }

    #[test]
    fn the_proxy_for_vault_is_used_for_every_address() {
        let proxies = client(&Vault::default(), &set("PROXY_ADDR HTTP_PROXY")).unwrap().proxies;
        let proxy = proxies.choose(&Url::parse("https://127.0.0.1:8200").unwrap()).unwrap();
        assert_eq!(format!("{proxy:?}"), "Some(Proxy(http://PROXY_ADDR))");
    }
}
