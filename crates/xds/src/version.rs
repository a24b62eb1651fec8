//! Version numbers, and the versions of Envoy that are supported.

use std::cmp::Ordering;
use std::fmt;

/// A release of each supported minor version, newest first. Nomad runs the image of the first.
pub const ENVOY_RELEASES: [Version; 5] = [
    Version::new(1, 40, 2),
    Version::new(1, 39, 3),
    Version::new(1, 38, 3),
    Version::new(1, 37, 0),
    Version::new(1, 36, 4),
];
/// Older proxies are refused. Versions from here on are accepted, so that proxies of a Consul cluster can stay.
pub const ENVOY_MIN: Version = Version::new(1, 32, 0);

/// Envoy's `SemanticVersion`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Version {
    #[prost(uint32, tag = "1")]
    pub major: u32,
    #[prost(uint32, tag = "2")]
    pub minor: u32,
    #[prost(uint32, tag = "3")]
    pub patch: u32,
}

impl Version {
    #[must_use]
    pub const fn new(major: u32, minor: u32, patch: u32) -> Self {
        Version { major, minor, patch }
    }

    /// Reads `1.2.3`, `v1.2` or `1.2.3-dev`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.trim().trim_start_matches('v').split(['-', '+']).next()?.split('.');
        let mut next = || numbers.next().map_or(Some(0), |number| number.parse().ok());
        Some(Version::new(next()?, next()?, next()?))
    }

    /// Refuses an Envoy that may not understand the resources.
    pub fn check_not_too_old(self) -> Result<(), String> {
        if self < ENVOY_MIN {
            return Err(format!("Envoy {self} is too old and is not supported; use {ENVOY_MIN} or newer"));
        }
        Ok(())
    }

    /// Refuses an Envoy that is too old, or newer than all known releases.
    pub fn check_supported(self) -> Result<(), String> {
        let [newest, ..] = ENVOY_RELEASES;
        if (ENVOY_MIN..=Version { patch: u32::MAX, ..newest }).contains(&self) {
            return Ok(());
        }
        let [own, min, max] = [self, ENVOY_MIN, newest].map(|version| format!("{}.{}.x", version.major, version.minor));
        Err(format!("Envoy version {own} is not supported. Supported versions are {min} to {max}"))
    }

    /// Whether this version meets a constraint such as `>= 1.2, < 2`; `None` if the constraint is malformed.
    pub(crate) fn meets(self, constraint: &str) -> Option<bool> {
        let mut parts = constraint.split(',').map(str::trim).filter(|part| !part.is_empty());
        parts.try_fold(true, |all, part| {
            let (operator, number) = part.split_at(part.find(|sign| !"=!<>~".contains(sign))?);
            let bound = Version::parse(number)?;
            let holds: fn(Ordering) -> bool = match operator {
                "" | "=" => Ordering::is_eq,
                "!=" => Ordering::is_ne,
                "<" => Ordering::is_lt,
                "<=" => Ordering::is_le,
                ">" => Ordering::is_gt,
                ">=" | "~>" => Ordering::is_ge,
                _ => return None,
            };
            // With `~>`, only the last number that is written may grow.
            let fixed = if operator == "~>" { number.matches('.').count().min(2) } else { 0 };
            Some(
                all && holds(self.cmp(&bound))
                    && [self.major, self.minor][..fixed] == [bound.major, bound.minor][..fixed],
            )
        })
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

#[cfg(test)]
mod tests {
    use super::Version;

    #[test]
    fn constraints() {
        let version = Version::new(1, 36, 4);
        for met in ["", "1.36.4", ">= 1.2, < 2", "~> 1.30", "~> 1.36.1", "!= v1.36"] {
            assert_eq!(version.meets(met), Some(true), "{met}");
        }
        for unmet in ["1.36", "> 1.2, < 1.36", "~> 1.35.0", "~> 0.9"] {
            assert_eq!(version.meets(unmet), Some(false), "{unmet}");
        }
        assert_eq!((version.meets(">="), version.meets("<> 1"), version.meets("new")), (None, None, None));
    }
}
