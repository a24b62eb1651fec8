//! Registrations that are accepted, but cannot do what their author means.
//!
//! [`find`] is the only place that decides this. The log passes it what the agent has, and `catalog explain` and the UI
//! pass it what the catalog has.

mod instance;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::time::Duration;

use go::Case as _;
use state::catalog::{Node, NodeService};
use wire::duration::GoDuration;

pub use self::instance::Instance;
use self::instance::{Check, Target};
use crate::change::shared_id::shared_id_in;
use crate::check::INTERVAL_MIN;

const LABEL_BYTES_MAX: usize = 63;
/// A shorter duration is most likely a number of seconds without its unit.
const PLAUSIBLE_MIN: GoDuration = GoDuration::from_millis(1);
const SHOWN_CHARS_MAX: usize = 100;
/// One registration must not fill the log.
const MISTAKES_MAX: usize = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MistakeKind {
    Name,
    Address,
    Port,
    Duration,
    Target,
    LoopbackCheck,
    RemoteRegistration,
    SharedCheckId,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mistake {
    pub kind: MistakeKind,
    pub text: String,
}

/// The mistakes of an instance, first those of its service.
#[must_use]
pub fn find(instance: &Instance<'_>) -> Vec<Mistake> {
    let of_service = instance.service.into_iter().flat_map(|service| {
        let own = [name(service), address(instance.node, service)];
        own.into_iter().flatten().chain(ports(service))
    });
    let of_checks = instance.checks.iter().flat_map(|check| {
        let own = [target(check), loopback(instance, check), shared_id(check)];
        durations(instance, check).chain(own.into_iter().flatten())
    });

    of_service.chain(of_checks).take(MISTAKES_MAX).collect()
}

fn mistake(kind: MistakeKind, text: String) -> Option<Mistake> {
    Some(Mistake { kind, text })
}

fn quoted(text: &str) -> String {
    go::quote(&text.chars().take(SHOWN_CHARS_MAX).collect::<String>())
}

impl Check<'_> {
    fn id(&self) -> String {
        quoted(&self.shown.check_id)
    }
}

fn name(service: &NodeService) -> Option<Mistake> {
    let name = &service.service;
    let is_served = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';

    let effect = if name.len() > LABEL_BYTES_MAX || !name.bytes().all(is_served) {
        "will not be discoverable via DNS"
    } else if name.contains('_') {
        "is no valid host name, so some DNS clients refuse it"
    } else {
        return None;
    };
    mistake(MistakeKind::Name, format!("The name {} {effect}. Use up to 63 letters, digits and dashes.", quoted(name)))
}

fn address(node: &Node, service: &NodeService) -> Option<Mistake> {
    let address = &service.address;

    let fault = if address.is_empty() {
        return None;
    } else if ip_of(address).is_none() && !is_host_name(address) {
        "is no IP address or host name. Give it without a scheme or port"
    } else if is_loopback(address) && !is_loopback(&node.address) {
        "works only for clients on the same host"
    } else {
        return None;
    };
    mistake(MistakeKind::Address, format!("The address {} {fault}.", quoted(address)))
}

fn ports(service: &NodeService) -> impl Iterator<Item = Mistake> {
    let all = [service.port].into_iter().chain(service.ports.iter().map(|named| named.port));
    let impossible = all.filter(|port| u16::try_from(*port).is_err());

    impossible.filter_map(|port| mistake(MistakeKind::Port, format!("The port {port} is not between 0 and 65535.")))
}

fn durations(instance: &Instance<'_>, check: &Check<'_>) -> impl Iterator<Item = Mistake> {
    let all = [
        ("interval", check.interval, INTERVAL_MIN),
        ("timeout", check.timeout, Duration::ZERO),
        ("ttl", check.ttl, Duration::ZERO),
        ("deregister_critical_service_after", check.deregister_after, instance.deregister_after_min),
    ];

    all.into_iter().filter_map(|(key, given, least)| {
        let advice = if is_implausible(given) {
            format!("A number counts nanoseconds; for seconds, write \"{}s\"", given.nanos())
        } else if given > GoDuration::ZERO && given.to_std() < least {
            format!("That is below the minimum, so {} s apply", least.as_secs_f64())
        } else {
            return None;
        };
        mistake(MistakeKind::Duration, format!("The {key} of the check {} is {given}. {advice}.", check.id()))
    })
}

/// Whether this is a duration under a millisecond.
pub(crate) fn is_implausible(duration: GoDuration) -> bool {
    duration > GoDuration::ZERO && duration < PLAUSIBLE_MIN
}

/// The target is not shown, because a URL may hold a password.
fn target(check: &Check<'_>) -> Option<Mistake> {
    let target = check.target.filter(|target| target.host().is_none())?;
    let form = match target {
        Target::Url(_) => "a URL that begins with http:// or https://, and a port up to 65535",
        Target::Address(_) => "host:port, without a scheme and with a port up to 65535",
    };

    mistake(MistakeKind::Target, format!("The check {} cannot pass. It needs {form}.", check.id()))
}

fn loopback(instance: &Instance<'_>, check: &Check<'_>) -> Option<Mistake> {
    // A proxy runs beside its agent, whatever address it advertises.
    let service = instance.service.filter(|service| service.kind.is_empty())?;
    let host = check.target?.host().filter(|host| is_loopback(host))?;
    let node = instance.node;

    let (kind, place) = if service.address.is_empty() {
        let client = instance.registered_from?.to_canonical().to_string();
        let place = format!("was registered from {client} without an address, so clients get the agent's");
        is_elsewhere(node, &client).then_some((MistakeKind::RemoteRegistration, place))?
    } else {
        let place = format!("has the address {}", quoted(&service.address));
        is_elsewhere(node, &service.address).then_some((MistakeKind::LoopbackCheck, place))?
    };

    let text = format!(
        "The check {} asks {host}, the loopback address of the agent's host {}. But the instance {place}. \
         If it runs on another host, give its own address to the service and the check.",
        check.id(),
        quoted(&node.node),
    );
    mistake(kind, text)
}

fn shared_id(check: &Check<'_>) -> Option<Mistake> {
    let shared_id = shared_id_in(&check.shown.check_id, &check.shown.service_id)?;
    let text = format!(
        "Another service has brought the check ID {} too, so this one's check is now {}. Give each check its own ID.",
        quoted(shared_id),
        check.id(),
    );

    mistake(MistakeKind::SharedCheckId, text)
}

/// Without its zone, if it has one.
fn ip_of(host: &str) -> Option<IpAddr> {
    let ip: IpAddr = host.split('%').next()?.parse().ok()?;
    Some(ip.to_canonical())
}

fn is_host_name(host: &str) -> bool {
    let mut labels = host.strip_suffix('.').unwrap_or(host).split('.');
    let is_label = |label: &str| !label.is_empty() && label.chars().all(|c| go::is_alphanumeric(c) || "-_".contains(c));
    let is_numeric = host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');

    !is_numeric && labels.all(is_label)
}

/// A connection to no host or to the unspecified address goes to loopback too.
fn is_loopback(host: &str) -> bool {
    let is_name = ["", "localhost", "localhost."].iter().any(|name| host.eq_ignore_ascii_case(name));
    is_name || ip_of(host).is_some_and(|ip| ip.is_loopback() || ip.is_unspecified())
}

/// Whether nothing shows that this address belongs to the node.
fn is_elsewhere(node: &Node, address: &str) -> bool {
    let mut own = [&node.address].into_iter().chain(node.tagged_addresses.iter().flat_map(|tagged| tagged.values()));
    let is_own_address = own.any(|own| own == address || ip_of(own).is_some_and(|own| Some(own) == ip_of(address)));

    let first_label = |name: &str| name.split('.').next().unwrap_or_default().lower_case();
    let is_own_name = is_host_name(address) && first_label(address) == first_label(&node.node);

    !is_loopback(address) && !is_own_address && !is_own_name
}
