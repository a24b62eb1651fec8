//! The startup banner. It has all of Consul's lines, because scripts parse them, and a few about Curule.

use std::fmt::Write as _;

use config::runtime::Runtime;

use crate::{BUILD, BUILD_DATE, COMPATIBLE_VERSION};

/// Consul aligns the names to the right, at this column.
const COLUMN: usize = 22;

pub(crate) fn text(runtime: &Runtime, node_id: &str) -> String {
    let port = |port: Option<u16>| port.map_or(-1, i32::from);
    let (addresses, ports) = (&runtime.addresses, &runtime.ports);
    let client: Vec<String> = addresses.client.iter().map(ToString::to_string).collect();
    let grpc = crate::grpc::ports(runtime);
    let segment = if runtime.server { "<all>" } else { "" };
    let policy = &runtime.acl.default_policy;
    let rows = [
        ("Version", format!("'{COMPATIBLE_VERSION}'")),
        ("Build Date", format!("'{}'", build_date())),
        ("Node ID", format!("'{node_id}'")),
        ("Node name", format!("'{}'", runtime.node_name)),
        ("Datacenter", format!("'{}' (Segment: '{segment}')", runtime.datacenter)),
        ("Server", format!("{} (Bootstrap: {})", runtime.server, runtime.bootstrap)),
        (
            "Client Addr",
            format!(
                "[{}] (HTTP: {}, HTTPS: {}, gRPC: {}, gRPC-TLS: {}, DNS: {})",
                client.join(" "),
                port(ports.http),
                // Without a certificate nothing listens there.
                port(ports.https.filter(|_| runtime.tls.https.identity.is_some()
                    || runtime.is_enrolled()
                    || runtime.has_managed_https())),
                port(grpc.plaintext),
                port(grpc.tls),
                port(ports.dns)
            ),
        ),
        (
            "Cluster Addr",
            format!("{} (LAN: {}, WAN: {})", addresses.advertise_lan, ports.serf_lan, port(ports.serf_wan)),
        ),
        ("Gossip Encryption", (!runtime.encrypt.key.is_empty() || runtime.is_managed()).to_string()),
        (
            "Auto-Encrypt-TLS",
            ["auto_encrypt.tls", "auto_encrypt.allow_tls"]
                .iter()
                .any(|key| runtime.merged.bool(key) == Some(true))
                .to_string(),
        ),
        ("ACL Enabled", runtime.acl.enabled.to_string()),
        ("ACL Default Policy", if policy.is_empty() { "allow".to_owned() } else { policy.clone() }),
    ];
    let mut text = "==> Starting Consul agent...\n".to_owned();
    for (name, value) in rows {
        let _ = writeln!(text, "{name:>COLUMN$}: {value}");
    }

    let api::Build { version, commit } = BUILD;
    let _ = writeln!(text, "\n==> This is Curule {version} ({commit}), compatible with Consul {COMPATIBLE_VERSION}.");
    if let Some(address) = crate::free_ports::reachable(&addresses.http).filter(|_| runtime.ui.enabled) {
        let _ = writeln!(text, "    The UI is at http://{address}{}", runtime.ui.content_path);
    }
    if runtime.dev_mode {
        text.push_str("    -dev keeps no data: keys and services are lost when this agent stops.\n");
    }

    text.push_str("\n==> Log data will now stream in as it occurs:\n\n");
    text
}

/// The build date as Go prints a time.
pub(crate) fn build_date() -> String {
    BUILD_DATE.replace('T', " ").replace('Z', " +0000 UTC")
}
