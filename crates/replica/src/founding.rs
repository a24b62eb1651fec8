//! Forms a new cluster (`bootstrap_expect`), from the view of one server.
//!
//! Each expected server promises to join the cluster. Promises are stored on disk, and a server has at most one at a
//! time. Once all servers have promised, the one with the lowest node id (the founder) bootstraps the cluster; the
//! others learn of it from its first message. Two new clusters can never share a server, because both would need its
//! promise.
//!
//! The caller drives an [`Attempt`]: [`Attempt::step`] returns what to do next, and [`Attempt::told`] takes the result.
//! [`crate::Replica::promise`] and [`crate::Replica::release`] are the other side: they make and release a promise.
//!
//! Invariants:
//! - Attempt numbers increase, and a server only makes a promise for an attempt newer than any it knows. A late promise
//!   or release has no effect.
//! - A promise ends only when the founder reports, unprompted or on request, that it has abandoned the attempt. An
//!   unresponsive founder may still be bootstrapping, so the promise remains.
//! - No promise is released once the bootstrap has begun, even if its result is unknown.

use serde::{Deserialize, Serialize};

use crate::configuration::{Configuration, number_of};

/// The part of a cluster's id that names its founder.
const FOUNDER_BITS: u64 = u64::MAX << u32::BITS;

/// A promise to join a cluster that is about to be bootstrapped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Promise {
    /// The id of the cluster, whose upper half names the founder. The lower half is drawn for each attempt.
    pub cluster: u64,
    /// The number of the attempt.
    pub attempt: u64,
}

impl Promise {
    /// Whether the server with this node id has asked for it.
    #[must_use]
    pub fn is_to(&self, founder: &str) -> bool {
        self.cluster != 0 && self.cluster & FOUNDER_BITS == cluster_of(founder, 0) & FOUNDER_BITS
    }
}

/// The cluster that a server belongs to or is promised to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BootstrapStatus {
    /// Whether the server belongs to a bootstrapped cluster.
    pub is_member: bool,
    /// The cluster that it belongs to, or is promised to.
    pub cluster: u64,
    /// The newest attempt that it knows of.
    pub attempt: u64,
}

impl BootstrapStatus {
    #[must_use]
    pub fn of(configuration: &Configuration) -> Self {
        let Configuration { cluster, attempt, ref peers, .. } = *configuration;
        BootstrapStatus { is_member: !peers.is_empty(), cluster, attempt }
    }

    /// What a server that is no member has promised.
    #[must_use]
    pub fn promise(&self) -> Promise {
        Promise { cluster: self.cluster, attempt: self.attempt }
    }

    fn has_promised(&self, promise: Promise) -> bool {
        !self.is_member && self.promise() == promise
    }

    /// Whether a founder with this status has bootstrapped the promised cluster or may still do so.
    #[must_use]
    pub fn stands_by(&self, promise: Promise) -> bool {
        self.cluster == promise.cluster && (self.is_member || self.attempt == promise.attempt)
    }
}

/// A request to a server, which answers with its [`BootstrapStatus`] afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BootstrapRequest {
    BootstrapStatus,
    Promise(Promise),
    /// Releases a promise.
    Release(Promise),
}

/// What to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Ask a server; it may be this one.
    Ask {
        id: String,
        address: String,
        wish: BootstrapRequest,
    },
    /// Bootstrap this cluster locally.
    Found(Box<Configuration>),
    Over(BootstrapOutcome),
}

/// The result of an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootstrapOutcome {
    /// This server has bootstrapped the cluster, or belongs to one.
    Done,
    /// Another server will bootstrap the cluster; this one waits for its first message.
    LeftTo(String),
    /// A server (its node id) belongs to a cluster, whose leader will add this one.
    Exists(String),
    /// A server did not answer or is promised to another cluster; try again later.
    NotYet(String),
}

/// The id of the cluster that this server would bootstrap. Compat: older founders use the whole hash.
fn cluster_of(id: &str, random: u32) -> u64 {
    ((number_of(&format!("cluster of {id}")) & FOUNDER_BITS) | u64::from(random)).max(1)
}

#[derive(Debug)]
enum Stage {
    /// All servers are asked for their status.
    Look,
    /// The server at this position is released from a promise whose founder has given up.
    Leave(Promise, usize),
    /// All servers are asked for a promise; this many have given it.
    Gather(Promise, usize),
    /// A server did not promise. Holds the number of servers left to release; this server is released last.
    GiveBack(Promise, usize, String),
    Found(Promise),
    Over(BootstrapOutcome),
}

/// One attempt to form a cluster: asks all expected servers, and bootstraps it if this server is the founder.
#[derive(Debug)]
pub struct Attempt {
    /// Node ids and RPC addresses: this server, then the others in order.
    servers: Vec<(String, String)>,
    /// The responses so far.
    stands: Vec<Result<BootstrapStatus, String>>,
    stage: Stage,
    random: u32,
}

impl Attempt {
    /// `servers` are all expected servers, with their RPC addresses; `id` is this one. `random` goes into the
    /// cluster's id, so that a cluster which is rebuilt on the same servers is another one.
    #[must_use]
    pub fn new(id: &str, mut servers: Vec<(String, String)>, random: u32) -> Self {
        servers.sort();
        servers.dedup();
        let this = servers.iter().position(|(other, _)| other == id);
        let this = this.map_or_else(|| (id.to_owned(), String::new()), |at| servers.remove(at));
        servers.insert(0, this);
        Attempt { servers, stands: Vec::new(), stage: Stage::Look, random }
    }

    #[must_use]
    pub fn step(&self) -> Step {
        let ask = |at: usize, wish| {
            let (id, address) = self.servers[at].clone();
            Step::Ask { id, address, wish }
        };
        match &self.stage {
            Stage::Look => ask(self.stands.len(), BootstrapRequest::BootstrapStatus),
            Stage::Leave(promise, at) => ask(*at, BootstrapRequest::Release(*promise)),
            Stage::Gather(promise, given) => ask(*given, BootstrapRequest::Promise(*promise)),
            Stage::GiveBack(promise, left, _) => ask(left - 1, BootstrapRequest::Release(*promise)),
            Stage::Found(promise) => {
                Step::Found(Box::new(Configuration::founding(promise.cluster, self.servers.iter().cloned())))
            }
            Stage::Over(founding) => Step::Over(founding.clone()),
        }
    }

    /// Takes the result of the last step.
    pub fn told(&mut self, answer: Result<BootstrapStatus, String>) {
        let stage = std::mem::replace(&mut self.stage, Stage::Look);
        self.stage = match (stage, answer) {
            (Stage::Look, answer) => {
                let is_member = answer.as_ref().is_ok_and(|own| own.is_member) && self.stands.is_empty();
                self.stands.push(answer);
                match self.stands.len() < self.servers.len() {
                    _ if is_member => Stage::Over(BootstrapOutcome::Done),
                    true => Stage::Look,
                    false => self.abandoned_promise().map_or_else(|| self.release_from(1), |own| Stage::Leave(own, 0)),
                }
            }
            (Stage::Leave(_, 0), Ok(own)) if own.is_member => Stage::Over(BootstrapOutcome::Done),
            (Stage::Leave(_, at), answer) => {
                self.stands[at] = answer;
                self.release_from(at + 1)
            }
            (Stage::Gather(promise, given), Ok(standing)) if standing.has_promised(promise) => {
                if given + 1 < self.servers.len() { Stage::Gather(promise, given + 1) } else { Stage::Found(promise) }
            }
            // Release the server that did not answer, too: it may have promised.
            (Stage::Gather(promise, given), answer) => {
                let reason = answer.err().unwrap_or_else(|| "promised to another cluster".to_owned());
                Stage::GiveBack(promise, given + 1, self.name(given, &reason))
            }
            (Stage::GiveBack(_, 1, reason), _) => Stage::Over(BootstrapOutcome::NotYet(reason)),
            (Stage::GiveBack(promise, left, reason), _) => Stage::GiveBack(promise, left - 1, reason),
            (Stage::Found(_), Ok(_)) => Stage::Over(BootstrapOutcome::Done),
            (Stage::Found(_), Err(reason)) => Stage::Over(BootstrapOutcome::NotYet(self.name(0, &reason))),
            (over @ Stage::Over(_), _) => over,
        };
    }

    /// This server's promise, if its founder has given up the attempt. A promise to itself is left from an attempt that
    /// was interrupted.
    fn abandoned_promise(&self) -> Option<Promise> {
        let promise = self.stands[0].as_ref().ok()?.promise();
        let founder = self.servers.iter().position(|(id, _)| promise.is_to(id))?;
        let stands_by = self.stands[founder].as_ref().map_or(true, |standing| standing.stands_by(promise));
        (founder == 0 || !stands_by).then_some(promise)
    }

    /// Releases the next server that still holds a promise from an earlier attempt of this one. Older releases cannot
    /// tell the founder from the id, so they do not release themselves.
    fn release_from(&self, first: usize) -> Stage {
        let Ok(own) = &self.stands[0] else { return self.decide() };
        let (this, _) = &self.servers[0];

        let next = self.stands.iter().enumerate().skip(first).find_map(|(at, stands)| {
            let promise = stands.as_ref().ok().filter(|other| !other.is_member)?.promise();
            (promise.is_to(this) && !own.stands_by(promise)).then_some(Stage::Leave(promise, at))
        });
        next.unwrap_or_else(|| self.decide())
    }

    /// Decides what to do after all servers were asked.
    fn decide(&self) -> Stage {
        let known = || self.stands.iter().zip(&self.servers);
        let member = known().find(|(stands, _)| stands.as_ref().is_ok_and(|standing| standing.is_member));
        if let Some((_, (id, _))) = member {
            return Stage::Over(BootstrapOutcome::Exists(id.clone()));
        }
        let silent = self.stands.iter().enumerate().find_map(|(at, stands)| Some((at, stands.as_ref().err()?)));
        if let Some((at, reason)) = silent {
            return Stage::Over(BootstrapOutcome::NotYet(self.name(at, reason)));
        }
        let (this, _) = &self.servers[0];
        if let Some((first, _)) = self.servers.get(1).filter(|(first, _)| first < this) {
            return Stage::Over(BootstrapOutcome::LeftTo(first.clone()));
        }
        let newest = self.stands.iter().flatten().map(|standing| standing.attempt).max().unwrap_or_default();
        Stage::Gather(Promise { cluster: cluster_of(this, self.random), attempt: newest.saturating_add(1) }, 0)
    }

    fn name(&self, at: usize, reason: &str) -> String {
        if at == 0 { format!("this server: {reason}") } else { format!("{}: {reason}", self.servers[at].1) }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{Attempt, BootstrapOutcome, BootstrapRequest, BootstrapStatus, Promise, Step, cluster_of};

    /// Well-behaved servers; `a` to `c` are expected to form a cluster. Founders draw the given number.
    #[derive(Default)]
    struct Pool(BTreeMap<String, BootstrapStatus>, u32);

    impl Pool {
        fn stands(&mut self, id: &str) -> &mut BootstrapStatus {
            self.0.entry(id.to_owned()).or_default()
        }

        /// Runs an attempt, in which the server `cut` does not answer.
        fn run(&mut self, id: &str, cut: &str) -> BootstrapOutcome {
            let servers = ["c", "a", "b"].map(|id| (id.to_owned(), format!("{id}:8300")));
            let mut attempt = Attempt::new(id, servers.to_vec(), self.1);
            loop {
                let answer = match attempt.step() {
                    Step::Ask { id, .. } if id == cut => Err("no answer".to_owned()),
                    Step::Ask { id, wish, .. } => Ok(self.answer(&id, wish)),
                    Step::Found(configuration) => {
                        let founded = BootstrapStatus { is_member: true, cluster: configuration.cluster, attempt: 0 };
                        *self.stands(id) = founded;
                        Ok(founded)
                    }
                    Step::Over(founding) => return founding,
                };
                attempt.told(answer);
            }
        }

        fn answer(&mut self, id: &str, wish: BootstrapRequest) -> BootstrapStatus {
            let stands = self.stands(id);
            match wish {
                BootstrapRequest::Promise(Promise { cluster, attempt })
                    if !stands.is_member && [0, cluster].contains(&stands.cluster) && attempt > stands.attempt =>
                {
                    (stands.cluster, stands.attempt) = (cluster, attempt);
                }
                BootstrapRequest::Release(promise) if stands.has_promised(promise) => stands.cluster = 0,
                _ => {}
            }
            *stands
        }
    }

    #[test]
    fn first_server_bootstraps_once_all_have_promised() {
        let mut pool = Pool::default();
        assert_eq!(pool.run("b", ""), BootstrapOutcome::LeftTo("a".to_owned()));
        assert_eq!(pool.run("a", "c"), BootstrapOutcome::NotYet("c:8300: no answer".to_owned()));
        assert_eq!(pool.run("a", ""), BootstrapOutcome::Done);
        assert_eq!(pool.0["c"].cluster, cluster_of("a", 0));
        assert_eq!(pool.run("a", ""), BootstrapOutcome::Done, "it belongs to one");
        assert_eq!(pool.run("c", ""), BootstrapOutcome::Exists("a".to_owned()));
        assert_eq!(pool.0["c"].cluster, cluster_of("a", 0), "its founder stands by it");
    }

    #[test]
    fn empty_servers_do_not_bootstrap_next_to_an_existing_cluster() {
        let mut pool = Pool::default();
        // `b` still has its data. It may answer or be silent.
        *pool.stands("b") = BootstrapStatus { is_member: true, cluster: 7, attempt: 0 };
        for _ in 0..3 {
            for id in ["a", "c"] {
                assert!(matches!(pool.run(id, "b"), BootstrapOutcome::NotYet(_) | BootstrapOutcome::LeftTo(_)));
                assert_eq!(pool.run(id, ""), BootstrapOutcome::Exists("b".to_owned()));
            }
        }
        assert_eq!((pool.0["a"].cluster, pool.0["c"].cluster), (0, 0), "both are free to be added");
    }

    #[test]
    fn conflicting_promise_aborts_the_attempt_and_releases_all() {
        let mut pool = Pool::default();
        *pool.stands("c") = BootstrapStatus { is_member: false, cluster: 5, attempt: 9 };
        assert_eq!(pool.run("a", ""), BootstrapOutcome::NotYet("c:8300: promised to another cluster".to_owned()));
        assert_eq!((pool.0["a"].cluster, pool.0["b"].cluster, pool.0["c"].cluster), (0, 0, 5));
    }

    #[test]
    fn a_promise_whose_founder_went_elsewhere_is_forgotten() {
        let mut pool = Pool::default();
        *pool.stands("c") = BootstrapStatus { is_member: false, cluster: cluster_of("a", 0), attempt: 3 };
        *pool.stands("a") = BootstrapStatus { is_member: true, cluster: 7, attempt: 0 };
        // Even if another server does not answer.
        assert_eq!(pool.run("c", "b"), BootstrapOutcome::Exists("a".to_owned()));
        assert_eq!(pool.0["c"].cluster, 0, "free to be taken in");
    }

    #[test]
    fn promise_remains_while_the_founder_is_silent_or_active() {
        let mut pool = Pool::default();
        let promised = BootstrapStatus { is_member: false, cluster: cluster_of("a", 0), attempt: 3 };
        *pool.stands("c") = promised;
        pool.run("c", "a");
        assert_eq!(pool.0["c"], promised);
        *pool.stands("a") = promised;
        pool.run("c", "");
        assert_eq!(pool.0["c"], promised);
        // It has given the attempt up, and its release was lost.
        pool.stands("a").cluster = 0;
        pool.run("c", "");
        assert_eq!(pool.0["c"].cluster, 0);
    }

    #[test]
    fn the_same_servers_found_another_cluster_each_time() {
        let founded = [1, 2].map(|random| {
            let mut pool = Pool(BTreeMap::new(), random);
            assert_eq!(pool.run("a", ""), BootstrapOutcome::Done);
            pool.0["a"].cluster
        });
        assert_ne!(founded[0], founded[1]);
    }

    #[test]
    fn founder_releases_a_server_that_does_not_release_itself() {
        let mut pool = Pool::default();
        *pool.stands("c") = BootstrapStatus { is_member: false, cluster: cluster_of("a", 9), attempt: 3 };
        assert_eq!(pool.run("a", ""), BootstrapOutcome::Done);
        assert_eq!(pool.0["c"].cluster, pool.0["a"].cluster);
    }

    #[test]
    fn abandoned_promise_to_an_older_founder_is_released() {
        let mut pool = Pool::default();
        *pool.stands("c") = BootstrapStatus { is_member: false, cluster: crate::number_of("cluster of a"), attempt: 3 };
        pool.run("c", "");
        assert_eq!(pool.0["c"].cluster, 0);
    }

    #[test]
    fn interrupted_attempt_does_not_block_the_next() {
        let mut pool = Pool::default();
        for id in ["a", "c"] {
            *pool.stands(id) = BootstrapStatus { is_member: false, cluster: cluster_of("a", 0), attempt: 3 };
        }
        assert_eq!(pool.run("a", ""), BootstrapOutcome::Done);
        assert_eq!(pool.0["b"].attempt, 4);
    }
}
