//! Which changes of the configuration a running agent applies.

use std::collections::BTreeSet;

use crate::runtime::{Runtime, Tls};
use crate::written::{Section, Setting};

/// The keys that a reload applies. A section stands for all its keys.
const RELOADABLE: &[&str] = &[
    "acl.tokens.agent",
    "acl.tokens.agent_recovery",
    "acl.tokens.config_file_service_registration",
    "acl.tokens.default",
    "acl.tokens.dns",
    "acl.tokens.replication",
    "alt_domain",
    "auto_reload_config",
    "cache",
    "checks",
    "discard_check_output",
    "dns_config",
    "domain",
    "enable_debug",
    "leave_on_terminate",
    "limits.grpc_max_conns_per_client",
    "limits.http_max_conns_per_client",
    "limits.request_limits",
    "limits.rpc_client_timeout",
    "limits.rpc_max_burst",
    "limits.rpc_rate",
    "log_level",
    "node_meta",
    "performance.leave_drain_time",
    "recursors",
    "services",
    "skip_leave_on_interrupt",
    "telemetry.certificate",
    "telemetry.enable_host_metrics",
    "telemetry.filter_default",
    "telemetry.prefix_filter",
    "tls",
    "watches",
];

/// The keys that differ between two configurations and take effect only at a start.
#[must_use]
pub fn keys_that_need_a_restart(old: &Runtime, new: &Runtime) -> Vec<String> {
    changed("", Some(&old.merged.root), Some(&new.merged.root))
}

fn changed(prefix: &str, old: Option<&Section>, new: Option<&Section>) -> Vec<String> {
    let names: BTreeSet<&str> = old.into_iter().chain(new).flat_map(Section::iter).map(|(name, _)| name).collect();
    let mut keys = Vec::new();
    for name in names {
        let path = format!("{prefix}{name}");
        let [before, after] = [old, new].map(|section| section?.get(name));
        if before == after || RELOADABLE.contains(&path.as_str()) {
            continue;
        }
        if let Some(Setting::Section(_)) = before.or(after) {
            let [old, new] = [old, new].map(|section| section?.section(name));
            keys.extend(changed(&format!("{path}."), old, new));
        } else {
            keys.push(path);
        }
    }
    keys
}

/// Undoes all changes of TLS settings except new certificates and keys. Returns whether there were any.
///
/// An automatic reload may see a configuration whose TLS file is missing for a moment. That must not turn off
/// verification.
pub fn keep_tls_policy(old: &Runtime, new: &mut Runtime) -> bool {
    let (old, new) = (&old.tls, &mut new.tls);
    let mut was_changed = false;
    for (old, new) in
        [(&old.grpc, &mut new.grpc), (&old.https, &mut new.https), (&old.internal_rpc, &mut new.internal_rpc)]
    {
        let kept = Tls { identity: new.identity.clone().or_else(|| old.identity.clone()), ..old.clone() };
        was_changed |= kept != *new;
        *new = kept;
    }
    was_changed
}

#[cfg(test)]
mod tests {
    use super::RELOADABLE;
    use crate::schema::AGENT;

    #[test]
    fn every_reloadable_key_is_in_the_schema() {
        assert_eq!(RELOADABLE.iter().find(|path| AGENT.shape(path).is_none()), None);
    }
}
