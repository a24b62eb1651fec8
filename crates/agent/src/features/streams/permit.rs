//! Limits the memory of an agent's subscriptions, and counts them.
//!
//! Invariants: no token and no address can use up the limit. Callers that hold little are served as long as anything is
//! free, even if they share their token or their address with one that holds much.

use std::net::IpAddr;

use cluster::Error;
use metrics::gauge;
use net::shares::Shares;
use state::watch::{Selection, Selector};

use super::Origin;
use crate::Agent;

/// The limit for all subscriptions, including those of other agents.
const BYTES_MAX: usize = 512 << 20;
/// What one token may hold from one address, whatever others with this token or this address hold.
const SMALL_BYTES_MAX: usize = 1 << 20;
/// What a subscription counts without its selectors.
const SUBSCRIPTION_BYTES: usize = 2 << 10;
/// The estimated memory of a selector in a selection and a hub, without its name.
const SELECTOR_BYTES: usize = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// An HTTP stream of this agent.
    Stream,
    /// A subscription of another agent on this server.
    Downstream,
    /// A shared subscription of this agent on a server.
    Upstream,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Holder {
    Token(Box<str>),
    Address(Option<IpAddr>),
    Both(Box<str>, Option<IpAddr>),
}

pub(super) struct Usage {
    /// By [`Purpose`].
    counts: [usize; 3],
    bytes: Shares<Holder>,
}

impl Default for Usage {
    fn default() -> Self {
        Usage { counts: [0; 3], bytes: Shares::new(BYTES_MAX) }
    }
}

impl Usage {
    pub(super) fn report(&self) {
        let names = ["curule.watch.streams", "curule.watch.downstreams", "curule.watch.upstreams"];
        for (name, count) in names.into_iter().zip(self.counts) {
            gauge!(name).set(count as f64);
        }
    }

    fn allows(&self, [token, address, both]: &[Holder; 3], bytes: usize) -> bool {
        let is_small = self.bytes.held(both) + bytes <= SMALL_BYTES_MAX && self.bytes.allows(both, bytes);
        is_small || self.bytes.allows(token, bytes) && self.bytes.allows(address, bytes)
    }
}

fn holders(token: &str, address: Option<IpAddr>) -> [Holder; 3] {
    [Holder::Token(token.into()), Holder::Address(address), Holder::Both(token.into(), address)]
}

/// A subscription's share of the limit, which is returned on drop.
pub(super) struct Permit {
    pub(super) agent: Agent,
    pub(super) purpose: Purpose,
    holders: Box<[Holder]>,
    bytes: usize,
}

impl Permit {
    pub(super) fn acquire(
        agent: &Agent,
        purpose: Purpose,
        origin: &Origin,
        selection: &Selection,
    ) -> Result<Permit, Error> {
        let selectors: usize = selection.selectors().map(|Selector(_, name)| SELECTOR_BYTES + name.len()).sum();
        // Without ACLs, a caller can make up any number of tokens.
        let token = if agent.cluster().acls_enabled() { origin.token.expose() } else { "" };
        let (holders, bytes) = (holders(token, origin.address), SUBSCRIPTION_BYTES + selectors);
        let mut usage = agent.shared.streams.usage.lock();
        if !usage.allows(&holders, bytes) {
            return Err(Error::TooManyStreams);
        }
        Ok(Permit { agent: agent.clone(), purpose, holders: holders.into(), bytes }.counted_in(&mut usage))
    }

    /// An upstream needs no share, because each one serves a stream that has one.
    pub(super) fn for_upstream(agent: &Agent) -> Permit {
        let permit = Permit { agent: agent.clone(), purpose: Purpose::Upstream, holders: Box::default(), bytes: 0 };
        permit.counted_in(&mut agent.shared.streams.usage.lock())
    }

    fn counted_in(self, usage: &mut Usage) -> Permit {
        usage.counts[self.purpose as usize] += 1;
        usage.bytes.take(&self.holders, self.bytes);
        usage.report();
        self
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut usage = self.agent.shared.streams.usage.lock();
        usage.counts[self.purpose as usize] -= 1;
        usage.bytes.give_back(&self.holders, self.bytes);
        usage.report();
    }
}

#[cfg(test)]
mod tests {
    use super::{BYTES_MAX, SELECTOR_BYTES, SUBSCRIPTION_BYTES, Usage, holders};

    const ONE_KEY: usize = SUBSCRIPTION_BYTES + SELECTOR_BYTES + 100;

    /// Returns how many subscriptions of this size the caller gets.
    fn fill(usage: &mut Usage, token: &str, address: u8, bytes: usize) -> usize {
        let holders = holders(token, Some([127, 0, 0, address].into()));
        let take = |_: &usize| usage.allows(&holders, bytes).then(|| usage.bytes.take(&holders, bytes)).is_some();
        (0..BYTES_MAX / bytes).take_while(take).count()
    }

    #[test]
    fn one_caller_gets_a_hundred_thousand_streams() {
        assert!(fill(&mut Usage::default(), "a", 1, ONE_KEY) >= 100_000);
    }

    #[test]
    fn a_token_cannot_use_up_the_limit_from_many_addresses() {
        let mut usage = Usage::default();
        for address in 1..=50 {
            for bytes in [20 << 20, 1 << 20, ONE_KEY] {
                fill(&mut usage, "", address, bytes);
            }
        }
        assert!(fill(&mut usage, "other", 99, 20 << 20) >= 4);
        assert!(fill(&mut usage, "other", 1, ONE_KEY) >= 400, "it has only the address in common");
        assert!(fill(&mut usage, "", 99, ONE_KEY) >= 400, "it has only the token in common");
    }
}
