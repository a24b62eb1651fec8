//! Keys that are accepted but have no effect: unsupported ones, and those that only Consul's Enterprise edition
//! acts on.
//!
//! Invariants: the user is warned about a key in [`NO_EFFECT`] if a source turns something on with it, but not if it
//! turns something off. When a feature is built, its lines are removed here.

use crate::written::{RawConfig, Setting};

/// Keys whose setting changes nothing yet. A section stands for all its keys.
///
/// Not here: keys that make no difference, because the behaviour is the same either way, such as `disable_update_check`
/// (nothing is ever checked) or `use_streaming_backend` (reads wake at once in any case).
pub(crate) const NO_EFFECT: &[&str] = &[
    "cloud",
    "connect.virtual_ip_cidr_v4",
    "connect.virtual_ip_cidr_v6",
    "experiments",
    "federation_state_anti_entropy_sync_interval",
    "peering.test_allow_peer_registrations",
    "performance.enable_xds_load_balancing",
    "ports.proxy_max_port",
    "ports.proxy_min_port",
    "raft_logstore.verification.enabled",
    "raft_prevote_disabled",
    "telemetry.circonus_api_app",
    "telemetry.circonus_api_token",
    "telemetry.circonus_api_url",
    "telemetry.circonus_broker_id",
    "telemetry.circonus_broker_select_tag",
    "telemetry.circonus_check_display_name",
    "telemetry.circonus_check_force_metric_activation",
    "telemetry.circonus_check_id",
    "telemetry.circonus_check_instance_id",
    "telemetry.circonus_check_search_tag",
    "telemetry.circonus_check_tags",
    "telemetry.circonus_submission_interval",
    "telemetry.circonus_submission_url",
    "telemetry.retry_failed_connection",
    "ui_config.metrics_provider",
    "ui_config.metrics_provider_files",
    "ui_config.metrics_provider_options_json",
    "ui_config.metrics_proxy",
    "ui_config.dashboard_url_templates",
    "xds",
];

/// Compat: the agent and `snapshot agent` may share a directory of configuration files.
const SNAPSHOT_AGENT: &str = "config key \"snapshot_agent\" is read only by `snapshot agent`; a server makes backups if it has the key \"backups\"";

/// One warning per key without effect that this source writes.
pub(crate) fn without_effect(written: &RawConfig) -> Vec<String> {
    NO_EFFECT
        .iter()
        .filter(|path| written.root.get(path).is_some_and(|setting| enables_feature(path, setting)))
        .map(|path| format!("config key {path:?} is not supported yet and has no effect"))
        .chain(written.has("snapshot_agent").then(|| SNAPSHOT_AGENT.to_owned()))
        .collect()
}

/// The warnings about Enterprise keys in one source, with Consul's wording and order. Keys that Consul ignores
/// after its warning are removed.
pub(crate) fn enterprise(written: &mut RawConfig) -> Vec<String> {
    let has_text = |path: &str| written.text(path).is_some_and(|text| !text.is_empty());
    let mut keys = Vec::new();
    if has_text("segment") {
        keys.push("segment");
    }
    if !written.root.sections("segments").is_empty() {
        keys.push("segments");
    }
    if has_text("partition") {
        keys.push("partition");
    }
    if has_text("autopilot.redundancy_zone_tag") {
        keys.push("autopilot.redundancy_zone_tag");
    }
    if has_text("autopilot.upgrade_version_tag") {
        keys.push("autopilot.upgrade_version_tag");
    }
    for path in ["autopilot.disable_upgrade_migration", "dns_config.prefer_namespace", "acl.msp_disable_bootstrap"] {
        if written.has(path) {
            keys.push(path);
        }
    }
    if !written.root.sections("acl.tokens.managed_service_provider").is_empty() {
        keys.push("acl.tokens.managed_service_provider");
    }
    for path in [
        "license_path",
        "reporting.license.enabled",
        "reporting.snapshot_retention_time",
        "global_registry",
        "limits.http_max_request_body_size",
    ] {
        if written.has(path) {
            keys.push(path);
        }
    }
    let services = written.root.sections("services").iter().chain(written.root.section("service"));
    let services = services.flat_map(|service| [Some(service), service.section("connect.sidecar_service")]).flatten();
    if services.clone().any(|service| service.has("ai")) {
        keys.push("service.ai");
    }
    if services.flat_map(|service| service.sections("proxy.upstreams")).any(|upstream| upstream.has("destination_port"))
    {
        keys.push("service.proxy.upstreams.destination_port");
    }
    keys.iter().map(|key| format!("{key:?} is a Consul Enterprise configuration and will have no effect")).collect()
}

/// Whether a setting turns on something that is not implemented.
fn enables_feature(path: &str, setting: &Setting) -> bool {
    match setting {
        // Failed connections are always retried.
        Setting::Bool(value) if path == "telemetry.retry_failed_connection" => !*value,
        Setting::Bool(value) => *value != path.starts_with("disable_"),
        // Ports and rates below one mean off.
        Setting::Integer(value) => *value > 0,
        Setting::Float(value) => *value > 0.0,
        Setting::Text(text) => !matches!(text.as_str(), "" | "disabled"),
        Setting::Section(section) => {
            section.bool("enabled") != Some(false) && section.iter().any(|(name, inner)| enables_feature(name, inner))
        }
        Setting::Texts(list) => !list.is_empty(),
        Setting::Frees(list) => !list.is_empty(),
        Setting::Free(map) => !map.is_empty(),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::NO_EFFECT;
    use crate::schema::AGENT;

    #[test]
    fn every_key_is_in_the_schema() {
        for path in NO_EFFECT {
            assert!(AGENT.shape(path).is_some(), "{path}");
        }
    }
}
