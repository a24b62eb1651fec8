//! The failover targets of a prepared query that has no healthy local instances.

use super::{Failover, FailoverTarget};

impl Failover {
    /// The targets to try, in order. `nearest` lists the other datacenters by distance. Unknown datacenters are
    /// skipped.
    #[must_use]
    pub fn targets_among(&self, nearest: &[String]) -> Vec<FailoverTarget> {
        let of = |datacenter: &String| FailoverTarget { datacenter: datacenter.clone(), ..FailoverTarget::default() };
        let count = usize::try_from(self.nearest_n).unwrap_or(0).min(nearest.len());
        let mut targets: Vec<FailoverTarget> = nearest[..count].iter().map(of).collect();
        let named = self.datacenters.as_deref().filter(|named| !named.is_empty());
        let listed = match named {
            Some(datacenters) => datacenters.iter().map(of).collect(),
            None => self.targets.clone().unwrap_or_default(),
        };
        for target in listed {
            let is_known = nearest.contains(&target.datacenter) && !nearest[..count].contains(&target.datacenter);
            if is_known || (target.datacenter.is_empty() && !target.peer.is_empty()) {
                targets.push(target);
            }
        }
        targets
    }

    /// Whether no failover is configured.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.nearest_n <= 0
            && self.datacenters.as_ref().is_none_or(Vec::is_empty)
            && self.targets.as_ref().is_none_or(Vec::is_empty)
    }
}

#[cfg(test)]
mod tests {
    use super::{Failover, FailoverTarget};

    fn check(failover: Failover, expected: &[&str]) {
        let nearest = ["near", "far", "farthest"].map(str::to_owned);
        let targets = failover.targets_among(&nearest);
        let shown: Vec<String> = targets.iter().map(|target| format!("{}{}", target.datacenter, target.peer)).collect();
        assert_eq!(shown, expected);
    }

    #[test]
    fn the_nearest_come_before_those_that_are_named() {
        let named = |names: &[&str]| Some(names.iter().map(|name| (*name).to_owned()).collect());
        check(Failover::default(), &[]);
        check(Failover { nearest_n: 2, ..Failover::default() }, &["near", "far"]);
        check(Failover { nearest_n: 9, ..Failover::default() }, &["near", "far", "farthest"]);
        let datacenters = named(&["farthest", "unknown", "near"]);
        check(Failover { datacenters: datacenters.clone(), ..Failover::default() }, &["farthest", "near"]);
        check(Failover { nearest_n: 1, datacenters, ..Failover::default() }, &["near", "farthest"]);
        let target = |datacenter: &str, peer: &str| FailoverTarget { datacenter: datacenter.into(), peer: peer.into() };
        let targets = Some(vec![target("far", ""), target("", "partner"), target("unknown", "")]);
        check(Failover { targets, ..Failover::default() }, &["far", "partner"]);
    }
}
