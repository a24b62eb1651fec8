//! What the agent or the catalog knows about an instance, in one form.

use std::net::IpAddr;
use std::time::Duration;

use state::catalog::{CheckServiceNode, Node, NodeService};
use state::health::HealthCheck;
use wire::duration::GoDuration;

use crate::{Local, LocalCheck};

/// What is known about a service and its checks. Without a service, the checks are the node's.
pub struct Instance<'a> {
    pub(super) node: &'a Node,
    pub(super) service: Option<&'a NodeService>,
    pub(super) checks: Vec<Check<'a>>,
    pub(super) deregister_after_min: Duration,
    /// The address of the client that has registered it.
    pub registered_from: Option<IpAddr>,
}

pub(super) struct Check<'a> {
    pub(super) shown: &'a HealthCheck,
    pub(super) target: Option<Target<'a>>,
    pub(super) interval: GoDuration,
    pub(super) timeout: GoDuration,
    pub(super) ttl: GoDuration,
    pub(super) deregister_after: GoDuration,
}

#[derive(Clone, Copy)]
pub(super) enum Target<'a> {
    Url(&'a str),
    /// `host:port`, which a gRPC service may follow.
    Address(&'a str),
}

impl<'a> Target<'a> {
    /// `None` if the target cannot be dialed.
    pub(super) fn host(self) -> Option<&'a str> {
        let host = match self {
            Target::Url(url) => {
                let (scheme, rest) = url.split_once("://")?;
                let authority = rest.split(['/', '?', '#']).next()?.rsplit('@').next()?;
                let is_web = ["http", "https"].iter().any(|known| scheme.eq_ignore_ascii_case(known));
                let has_port = authority.contains(':') && !authority.ends_with([']', ':']);

                if has_port { host_before_port(authority) } else { Some(authority) }.filter(|_| is_web)?
            }
            Target::Address(address) if address.contains("://") => return None,
            Target::Address(address) => host_before_port(address.split('/').next()?)?,
        };

        Some(host.trim_matches(['[', ']']))
    }
}

/// The port may also be a name, such as `http`.
fn host_before_port(address: &str) -> Option<&str> {
    let (host, port) = address.rsplit_once(':')?;
    let is_port = port.parse::<u16>().is_ok() || port.starts_with(|c: char| c.is_ascii_alphabetic());

    is_port.then_some(host)
}

impl<'a> Instance<'a> {
    /// As this agent has it, with these of its checks. An empty ID stands for the node.
    pub fn registered(local: &'a Local, service_id: &str, checks: impl Iterator<Item = &'a LocalCheck>) -> Self {
        Instance {
            node: &local.settings.node,
            service: local.service(service_id).map(|own| &*own.written),
            checks: checks.filter_map(Check::registered).collect(),
            deregister_after_min: local.settings.check_deregister_interval_min,
            registered_from: None,
        }
    }

    /// As the catalog has it.
    #[must_use]
    pub fn listed(row: &'a CheckServiceNode) -> Self {
        let own_checks = row.checks.iter().filter(|check| !check.service_id.is_empty());

        Instance {
            node: &row.node,
            service: Some(&row.service),
            checks: own_checks.map(|check| Check::listed(check)).collect(),
            deregister_after_min: Duration::ZERO,
            registered_from: None,
        }
    }
}

impl<'a> Check<'a> {
    fn registered(own: &'a LocalCheck) -> Option<Self> {
        let definition = own.definition.as_ref()?;
        let addresses = [&definition.tcp, &definition.udp, &definition.grpc, &definition.h2ping];

        Some(Check {
            shown: &own.check,
            target: defined_target(&definition.http, addresses),
            interval: definition.interval,
            timeout: definition.timeout,
            ttl: definition.ttl,
            deregister_after: definition.deregister_critical_service_after,
        })
    }

    fn listed(shown: &'a HealthCheck) -> Self {
        let definition = &shown.definition;
        let addresses = [&definition.tcp, &definition.udp, &definition.grpc, &definition.h2ping];
        let duration = |text: &str, defined| GoDuration::parse(text).unwrap_or(defined);

        Check {
            shown,
            target: defined_target(&definition.http, addresses).or_else(|| target_in_output(shown)),
            interval: duration(&shown.interval, definition.interval),
            timeout: duration(&shown.timeout, definition.timeout),
            ttl: definition.ttl,
            deregister_after: definition.deregister_critical_service_after,
        }
    }
}

fn defined_target<'a>(url: &'a str, addresses: [&'a String; 4]) -> Option<Target<'a>> {
    if !url.is_empty() {
        return Some(Target::Url(url));
    }

    // gRPC also has targets such as `unix:/run/app.sock` and `dns:///app:9000`.
    let [_, _, grpc, _] = addresses;
    let address = addresses.into_iter().find(|address| !address.is_empty())?;
    (address != grpc || !grpc.contains(":/")).then_some(Target::Address(address))
}

/// An agent does not write the target of a check into the catalog. But its outputs name it, as Consul's do.
fn target_in_output(check: &HealthCheck) -> Option<Target<'_>> {
    let line = check.output.lines().next()?;
    let word = |at| line.split(' ').nth(at).map(|word| word.trim_end_matches(':').trim_matches('"'));
    let dialed = || line.split_once("dial ")?.1.split(' ').nth(1)?.strip_suffix(':');

    match check.r#type.as_str() {
        "http" if line.starts_with("HTTP ") => word(2).map(Target::Url),
        "http" => line.split('"').nth(1).map(Target::Url),
        "tcp" | "udp" | "grpc" if line.ends_with(": Success") || line.ends_with(": success") => {
            word(2).filter(|target| !target.contains(":/")).map(Target::Address)
        }
        "tcp" | "udp" if word(2) == Some("address") => word(3).map(Target::Address),
        "tcp" | "udp" | "grpc" | "h2ping" if !line.contains("dial unix") => dialed().map(Target::Address),
        _ => None,
    }
}
