//! Applies `http_config.block_endpoints` to streams: a selector is refused if the plain read of its records is.

use state::watch::{Kind, Selection, Selector};

use crate::http::Failure;

pub(super) fn refuse_blocked(blocked: &[String], selection: &Selection) -> Result<(), Failure> {
    let is_blocked = |prefix: &String| selection.selectors().any(|selector| blocks(prefix.as_bytes(), &selector));
    if blocked.iter().any(is_blocked) { Err(Failure::blocked()) } else { Ok(()) }
}

fn blocks(prefix: &[u8], Selector(kind, name): &Selector) -> bool {
    let (route, name): (&[u8], &[u8]) = match kind {
        Kind::Key | Kind::Prefix => (b"/v1/kv/", name),
        Kind::Service => (b"/v1/health/service/", name),
        Kind::Check => (b"/v1/health/state/", b"any"),
        Kind::ServiceChecks => (b"/v1/health/checks/", name),
        Kind::NodeChecks => (b"/v1/health/node/", name),
    };
    match prefix.strip_prefix(route) {
        None => route.starts_with(prefix),
        Some(start) if matches!(kind, Kind::Key | Kind::Prefix) => name.starts_with(start),
        // These names are case-folded, and `*` includes the blocked ones.
        Some(start) => name == b"*" || name.starts_with(&start.to_ascii_lowercase()),
    }
}
