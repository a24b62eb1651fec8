//! Whether a certificate names the host that the caller expects. The common name never counts.

use std::net::IpAddr;

use super::names::has_only;
use super::{Certificate, Fault};

/// A message only counts the names if there are this many.
const NAMES_SHOWN_MAX: usize = 100;

pub(in crate::tls) fn check_host(certificate: &Certificate<'_>, host: &str) -> Result<(), Fault> {
    let names = &certificate.extensions.names;
    let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);

    let fault = if let Ok(wanted) = bare.parse::<IpAddr>() {
        let addresses: Vec<_> = names.addresses.iter().map(IpAddr::to_canonical).collect();
        if addresses.contains(&wanted.to_canonical()) {
            return Ok(());
        }
        mismatch(&addresses, &wanted.to_canonical().to_string(), Fault::NoAddresses)
    } else {
        if names.dns.iter().any(|name| covers(name, host)) {
            return Ok(());
        }
        mismatch(&names.dns, host, Fault::NoNames)
    };

    let is_old_style = names.der.is_empty() && certificate.subject.common_name().is_some_and(|name| covers(name, host));
    Err(if is_old_style { Fault::CommonNameOnly } else { fault })
}

/// A wildcard stands for the whole first label. What is not a host name matches only the same text.
fn covers(name: &str, host: &str) -> bool {
    if name.eq_ignore_ascii_case(host) {
        return !matches!(host, "" | ".");
    }

    let host = host.strip_suffix('.').unwrap_or(host);
    let is_same = match name.strip_prefix("*.") {
        Some(zone) => host.split_once('.').is_some_and(|(_, parent)| parent.eq_ignore_ascii_case(zone)),
        None => name.eq_ignore_ascii_case(host),
    };
    is_same && host.split('.').all(|label| !label.is_empty() && !label.starts_with('-') && has_only(label, "-_"))
}

fn mismatch(listed: &[impl ToString], host: &str, if_none: fn(String) -> Fault) -> Fault {
    // A stranger chooses the names, and the message may reach a log.
    let shown = |name: String| name.replace(|letter: char| letter.is_control(), "?");
    let names = if listed.len() < NAMES_SHOWN_MAX {
        listed.iter().map(ToString::to_string).map(shown).collect::<Vec<_>>().join(", ")
    } else {
        format!("{} other names", listed.len())
    };

    let host = host.to_owned();
    if names.is_empty() { if_none(host) } else { Fault::OtherHost { names, host } }
}
