//! Connects `auto_encrypt` and `auto_config` to the configuration, on servers and on client agents.

use acl::Secret;
use agent::Agent;
use agent::trust::enrollment::message::{Acl, Config, Encryption, Gossip, Tls};
use agent::trust::enrollment::{Credential, Enrollment, EnrollmentSettings, Registrar};
use ca::Names;
use cluster::tokens::auth_method::Introductions;
use config::sources::Source;
use config::{Format, Runtime};
use net::tls::enrolled::IssuedIdentity;
use net::tls::rpc::Policy;
use serde_json::{Map, Value, json};

use crate::settings;

const INTRO_TOKEN_VARIABLE: &str = "CONSUL_INTRO_TOKEN";

/// Refuses settings that an agent cannot start with.
pub(crate) fn check(runtime: &Runtime) -> Result<(), String> {
    introductions(runtime)?;
    credential(runtime).map(drop)
}

/// The part of a server that enrolls client agents.
pub(crate) fn registrar(runtime: &Runtime, agent: Agent, tls: Policy) -> Result<Registrar, String> {
    let (acl, rpc, encrypt) = (&runtime.acl, &runtime.tls.internal_rpc, &runtime.encrypt);
    let encryption = Encryption {
        key: String::new(),
        verify_incoming: encrypt.verify_incoming,
        verify_outgoing: encrypt.verify_outgoing,
    };
    let config = Config {
        datacenter: runtime.datacenter.clone(),
        primary_datacenter: runtime.primary_datacenter.clone(),
        node_name: String::new(),
        acl: Some(Acl {
            enabled: acl.enabled,
            policy_ttl: acl.policy_ttl.to_string(),
            role_ttl: acl.role_ttl.to_string(),
            token_ttl: acl.token_ttl.to_string(),
            down_policy: acl.down_policy.clone(),
            default_policy: acl.default_policy.clone(),
            enable_key_list_policy: acl.enable_key_list_policy,
            tokens: None,
        }),
        gossip: Some(Gossip { encryption: Some(encryption), retry_join_lan: Vec::new() }),
        tls: Some(Tls {
            verify_outgoing: rpc.verify_outgoing,
            verify_server_hostname: rpc.verify_server_hostname,
            cipher_suites: rpc.cipher_suites.join(","),
            // Compat: the message has the old names, such as `tls12`.
            min_version: rpc.min_version.strip_prefix("TLSv1_").map(|minor| format!("tls1{minor}")).unwrap_or_default(),
        }),
    };
    let allows_auto_encrypt = runtime.merged.bool("auto_encrypt.allow_tls") == Some(true);
    Ok(Registrar { agent, tls, allows_auto_encrypt, introductions: introductions(runtime)?, config })
}

fn introductions(runtime: &Runtime) -> Result<Option<Introductions>, String> {
    let merged = &runtime.merged;
    if merged.bool("auto_config.authorization.enabled") != Some(true) {
        return Ok(None);
    }
    let path = |key: &str| format!("auto_config.authorization.static.{key}");
    // An auth method has the same keys, without underscores.
    let mut method = Map::new();
    let mut set = |key: &str, value: Value| method.insert(key.replace('_', ""), value);
    for key in ["jwt_supported_algs", "bound_audiences", "jwt_validation_pub_keys"] {
        set(key, json!(merged.texts(&path(key))));
    }
    for key in ["claim_mappings", "list_claim_mappings"] {
        set(key, json!(merged.text_map(&path(key))));
    }
    for key in ["oidc_discovery_url", "oidc_discovery_ca_cert", "jwks_url", "jwks_ca_cert", "bound_issuer"] {
        set(key, json!(merged.text(&path(key)).unwrap_or_default()));
    }
    for key in ["expiration_leeway", "not_before_leeway", "clock_skew_leeway"] {
        let leeway = merged.text(&path(key)).and_then(|text| wire::duration::GoDuration::parse(text).ok());
        set(key, json!(leeway.map_or(0, |leeway| leeway.0)));
    }
    Introductions::new(method, merged.texts(&path("claim_assertions")).to_vec()).map(Some)
}

/// Enrolls this client agent. Returns when it has a certificate.
pub(crate) async fn obtain(
    runtime: &Runtime,
    node_id: &str,
    tls: Policy,
    identity: IssuedIdentity,
) -> Result<Enrollment, String> {
    let credential = credential(runtime)?;
    let (servers, dns_key, ip_key) = match credential {
        Credential::AgentToken => (&runtime.joining.lan.addresses, "auto_encrypt.dns_san", "auto_encrypt.ip_san"),
        _ => (&runtime.joining.auto_config_servers, "auto_config.dns_sans", "auto_config.ip_sans"),
    };
    let written = |key| runtime.merged.texts(key).iter().map(String::as_str);
    let names = Names {
        uris: Vec::new(),
        dns: ["localhost"].into_iter().chain(written(dns_key)).map(str::to_owned).collect(),
        ips: ["127.0.0.1", "::1"].into_iter().chain(written(ip_key)).filter_map(|ip| ip.parse().ok()).collect(),
    };
    let (agent, servers, server_port) = (settings::agent(runtime, node_id), servers.clone(), runtime.ports.server);
    let dialer = settings::dialer(runtime, tls);
    Enrollment::obtain(EnrollmentSettings { agent, credential, servers, server_port, names, dialer, identity }).await
}

fn credential(runtime: &Runtime) -> Result<Credential, String> {
    if runtime.merged.bool("auto_config.enabled") != Some(true) {
        return Ok(Credential::AgentToken);
    }
    let written = |key| runtime.merged.text(key).filter(|text| !text.is_empty());
    let variable = std::env::var(INTRO_TOKEN_VARIABLE).ok().filter(|token| !token.is_empty());
    match (variable.as_deref().or(written("auto_config.intro_token")), written("auto_config.intro_token_file")) {
        (Some(token), _) => Ok(Credential::IntroToken(Secret::new(token))),
        (None, Some(file)) => Ok(Credential::IntroTokenFile(file.into())),
        (None, None) => Err(format!(
            "One of auto_config.intro_token, auto_config.intro_token_file or the {INTRO_TOKEN_VARIABLE} environment \
             variable must be set to enable auto_config"
        )),
    }
}

/// The settings from the servers, as a configuration file that the agent's own files override.
pub(crate) fn source(config: Config) -> Source {
    let (gossip, tls) = (config.gossip.unwrap_or_default(), config.tls.unwrap_or_default());
    let mut file = json!({
        "primary_datacenter": config.primary_datacenter,
        "retry_join": gossip.retry_join_lan,
        "tls": {"defaults": {
            "tls_cipher_suites": tls.cipher_suites,
            "tls_min_version": tls.min_version.replace("tls1", "TLSv1_"),
        }},
    });
    if let Some(encryption) = gossip.encryption {
        file["encrypt"] = encryption.key.into();
        file["encrypt_verify_incoming"] = encryption.verify_incoming.into();
        file["encrypt_verify_outgoing"] = encryption.verify_outgoing.into();
    }
    if let Some(acl) = config.acl {
        file["acl"] = json!({
            "enabled": acl.enabled,
            "policy_ttl": acl.policy_ttl,
            "role_ttl": acl.role_ttl,
            "token_ttl": acl.token_ttl,
            "down_policy": acl.down_policy,
            "default_policy": acl.default_policy,
            "enable_key_list_policy": acl.enable_key_list_policy,
            "tokens": {"agent": acl.tokens.unwrap_or_default().agent},
        });
    }
    remove_empty_texts(&mut file);
    Source { name: "auto-config".to_owned(), format: Format::Json, text: file.to_string().into_bytes() }
}

/// Protobuf cannot tell an empty text from a missing one.
fn remove_empty_texts(value: &mut Value) {
    if let Value::Object(members) = value {
        members.retain(|_, value| value != "");
        members.values_mut().for_each(remove_empty_texts);
    }
}
