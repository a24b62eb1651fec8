//! Releases of Consul, and the first release that has each field of a stored record.
//!
//! A field that came with a patch release counts from the next minor release.
//! Not here: the kinds and fields of config entries (`versions`).

use std::fmt;

use serde_json::Value;
use state::config_entry::KINDS;

use super::convert::PEERING;
use cluster::rpc::versions::{Version, unknown_in_entry};

/// The major and minor version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Release(pub u32, pub u32);

/// Fields that are newer than their record: the kind of record, the first release, and paths for [`values_at`].
const FIELDS: &[(&str, Release, &str)] = &[
    ("auth method", Release(1, 8), "MaxTokenTTL"),
    ("auth method", Release(2, 1), "TokenNameFormat"),
    ("prepared query", Release(1, 14), "Service.Failover.Targets Service.Peer"),
    ("service", Release(1, 10), "SocketPath Proxy.Mode Proxy.TransparentProxy"),
    ("service", Release(1, 10), "Proxy.LocalServiceSocketPath Proxy.Upstreams.LocalBindSocketPath"),
    ("service", Release(1, 13), "Proxy.Upstreams.DestinationPeer"),
    ("service", Release(1, 15), "Proxy.AccessLogs Proxy.EnvoyExtensions"),
    ("service", Release(1, 16), "Locality"),
    ("service", Release(1, 22), "Ports"),
];

impl Release {
    /// The range of releases that one can move from and back to.
    pub(crate) const OLDEST: Release = Release(1, 7);
    pub(crate) const NEWEST: Release = Release(2, 1);

    /// Reads `1.16`, `v1.16.3` or a gossip tag such as `1.16.3:abcdef`.
    #[must_use]
    pub(crate) fn parse(text: &str) -> Option<Release> {
        let mut numbers = text.trim_start_matches('v').split('.');
        Some(Release(numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    }

    #[must_use]
    pub(crate) fn is_supported(self) -> bool {
        (Release::OLDEST..=Release::NEWEST).contains(&self)
    }

    /// The kinds of config entries that the community edition of this release has.
    pub(crate) fn config_kinds(self) -> impl Iterator<Item = &'static str> {
        let known = KINDS.iter().copied().filter(move |kind| unknown_in_entry(self.version(), kind, &[]).is_empty());
        known.filter(move |kind| *kind != "sameness-group" && (*kind != "exported-services" || self >= PEERING))
    }

    pub(super) fn version(self) -> Version {
        Version::new(self.0.into(), self.1.into(), 0)
    }

    /// The fields of this kind of record that only later releases have.
    pub(super) fn later_fields(self, kind: &str) -> impl Iterator<Item = &'static str> {
        let later = FIELDS.iter().filter(move |(of, since, _)| *of == kind && self < *since);
        later.flat_map(|(_, _, paths)| paths.split(' '))
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

/// The values at a path such as `Failover.*.Targets`, without empty ones. A list stands for each of its items.
#[must_use]
pub(crate) fn values_at<'v>(record: &'v Value, path: &str) -> Vec<&'v Value> {
    let mut found = vec![record];
    for name in path.split('.') {
        let fields = found.into_iter().filter_map(Value::as_object).flatten();
        let values = fields.filter(|(key, _)| name == "*" || key.eq_ignore_ascii_case(name)).map(|(_, value)| value);
        found = values.flat_map(|value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)).collect();
    }
    found.retain(|value| is_set(value));
    found
}

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::Number(number) => number.as_u64() != Some(0),
        Value::String(text) => !text.is_empty() && text != "0s",
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => fields.values().any(is_set),
    }
}
