//! This host as a member of a managed cluster: its key, its grant, and how it keeps that current.
//!
//! Not here: the rules (`state::member`), and the servers' side (`cluster::features::member`).

mod expulsion;
mod files;
mod https;
mod joining;
mod leading;
mod owner;
mod renewal;

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use acl::Secret;
use arc_swap::{ArcSwap, ArcSwapOption};
use ca::PrivateKey;
use cluster::LocalServer;
use cluster::features::member::{Enroll, Enrolled};
use cluster::route::endpoint::Endpoint as _;
use net::rpc::Dialer;
use net::tls::enrolled::Part;
use net::tls::members::{Listing, Members};
use parking_lot::Mutex;
use state::member::{Applicant, Grant, Refusal, SERVER_NAME, Standing, Ticket, key_digest, key_id};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use wire::msgpack;

pub use self::files::{Files, Machine, Stored};
pub use self::joining::{JoinError, could_join, is_barred, join};
pub use self::leading::{DEFAULT_GOSSIP_PORT, GOSSIP_PORT_KEY, gossip_address};
use self::owner::Owner;
use crate::Agent;

/// The leader gossips the generation of the keys while running members lack it, or the node ID of a running host that it
/// does not list. This only makes them ask sooner.
pub(crate) const HINT: &str = "curule:keys";
/// A member has this gossip tag while it cannot store its grant.
pub const UNSAVED_TAG: &str = "curule_unsaved";
/// A member has this gossip tag while the operator's default token replaces the one from the cluster.
pub const OWN_TOKEN_TAG: &str = "curule_own_token";
/// For servers that are named without a port.
const SERVER_PORT: u16 = 8300;
/// Once the servers have called the default token unknown, requests wait this long for a new one.
const NEW_TOKEN_WAIT: Duration = Duration::from_secs(3);
/// If none comes, they fail at once until this time has passed. Each attempt to fetch one is a write.
const NEW_TOKEN_INTERVAL: Duration = Duration::from_secs(10);

/// What the configuration says about this host.
#[derive(Clone)]
pub struct Host {
    pub files: Files,
    pub applicant: Applicant,
    /// `bind_addr`
    pub source: IpAddr,
    /// The operator's own `retry_join`.
    pub retry_join: Vec<String>,
    /// `cluster.invitation_file`, or the one that `cluster join` has kept. A host that was forgotten joins again with it.
    pub invitation: Option<Ticket>,
}

/// What has come of waiting for the successor of an unknown token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NewToken {
    /// The request can be repeated.
    InUse,
    Late,
    /// The cluster does not replace that token.
    Never,
}

/// A running member.
pub struct Membership {
    host: Host,
    key: PrivateKey,
    tls: Members,
    stored: ArcSwap<Stored>,
    /// The tokens at the agent's start, which its configuration has.
    first_tokens: [Secret; 2],
    /// The default token before its last change. Running requests still have it.
    former_default: ArcSwapOption<Secret>,
    /// When a request last made the agent ask for a new default token.
    token_wanted_at: Mutex<Option<Instant>>,
    /// The last generation that the leader has gossiped; zero once it is dealt with.
    hinted: AtomicU64,
    woken: Notify,
    /// The last error of a renewal, and since when they fail.
    fault: Mutex<Option<(String, Instant)>>,
    /// Why the current grant is not on the disk.
    unsaved: Mutex<Option<String>>,
    /// This server was expelled, and the leader has said that it lacks some of its writes.
    has_stranded_writes: AtomicBool,
    owner: OnceLock<Owner>,
    /// Where clients reach this server with the certificate from the cluster's root.
    https: OnceLock<(SocketAddr, ca::Names)>,
}

impl Membership {
    /// Makes `tls` use the stored certificate and list.
    pub fn new(host: Host, key: PrivateKey, stored: Stored, tls: Members) -> Result<Self, String> {
        tls.identity.set(&stored.grant.chain, key.pem().expose()).map_err(|error| error.to_string())?;
        trust(&tls, stored.grant.clone(), None);

        let first_tokens = tokens(&stored.grant);
        let stored = ArcSwap::from_pointee(stored);
        Ok(Membership {
            host,
            key,
            tls,
            stored,
            first_tokens,
            former_default: ArcSwapOption::empty(),
            token_wanted_at: Mutex::default(),
            hinted: 0.into(),
            woken: Notify::new(),
            fault: Mutex::default(),
            unsaved: Mutex::default(),
            has_stranded_writes: AtomicBool::new(false),
            owner: OnceLock::new(),
            https: OnceLock::new(),
        })
    }

    #[must_use]
    pub fn stored(&self) -> Arc<Stored> {
        self.stored.load_full()
    }

    pub(crate) fn is_expelled(&self) -> bool {
        self.stored.load().expelled
    }

    fn replace_stored(&self, new: Arc<Stored>) {
        let old = &self.stored().grant.default_token;
        if *old != new.grant.default_token {
            self.former_default.store(Some(Arc::new(old.clone())));
            *self.token_wanted_at.lock() = None;
        }
        self.stored.store(new);
    }

    /// Starts a renewal, unless a request has just done that. Returns until when it is worth waiting for.
    fn want_new_token(&self, now: Instant) -> Instant {
        let mut wanted_at = self.token_wanted_at.lock();
        let recent = wanted_at.filter(|at| now < *at + NEW_TOKEN_INTERVAL);

        if recent.is_none() {
            self.hinted.store(u64::MAX, Ordering::Relaxed);
            self.woken.notify_one();
        }
        *wanted_at.insert(recent.unwrap_or(now)) + NEW_TOKEN_WAIT
    }

    fn has_granted(&self, default: &Secret) -> bool {
        *default == self.stored.load().grant.default_token || self.former_default.load().as_deref() == Some(default)
    }
}

impl Agent {
    /// Call it before the agent's ports open.
    pub fn set_membership(&self, membership: Arc<Membership>) {
        trust(&membership.tls, membership.stored().grant.clone(), self.cluster().server().cloned());
        if let Some(server) = self.cluster().server().cloned() {
            membership.tls.set_left_out(move |key| is_left_out(&server, &key_id(key)));
        }
        let _ = self.shared.membership.set(membership);
    }

    #[must_use]
    pub fn is_managed(&self) -> bool {
        self.shared.membership.get().is_some()
    }

    #[must_use]
    pub fn is_expelled(&self) -> bool {
        self.shared.membership.get().is_some_and(|own| own.is_expelled())
    }

    /// Why the cluster serves this host no more, if this host knows it.
    #[must_use]
    pub fn exclusion(&self) -> Option<Refusal> {
        let own = self.shared.membership.get()?;
        if own.has_stranded_writes.load(Ordering::Relaxed) {
            return Some(Refusal::ExpelledWithWrites);
        }
        if own.is_expelled() {
            return Some(Refusal::Expelled);
        }

        let is_left_out = self.cluster().server()?.position().borrow().identity.is_left_out;
        is_left_out.then(|| Refusal::LeftOut(self.settings().node_name.clone()))
    }

    /// Whether a caller at this address may not use the default token. The cluster gives that to the host's own programs.
    #[must_use]
    pub fn withholds_default_token(&self, caller: Option<IpAddr>) -> bool {
        caller.is_some_and(|address| !address.to_canonical().is_loopback()) && self.has_granted_default_token()
    }

    /// Whether the default token comes from the cluster, and not from the operator's configuration.
    #[must_use]
    pub fn has_granted_default_token(&self) -> bool {
        let membership = self.shared.membership.get();
        membership.is_some_and(|membership| self.with_own_tokens(|own| membership.has_granted(&own.default)))
    }

    /// Call it when the servers do not know `token`. If it is this host's default token, the leader replaces it.
    pub async fn await_new_default_token(&self, token: &Secret) -> NewToken {
        let membership = self.shared.membership.get().filter(|own| !own.is_expelled() && own.has_granted(token));
        let Some(membership) = membership else { return NewToken::Never };
        // A new server lacks all tokens.
        if self.cluster().server().is_some_and(|server| !server.has_caught_up()) {
            return NewToken::Never;
        }

        let is_fetched = membership.stored().grant.default_token != *token;
        let deadline =
            if is_fetched { Instant::now() + NEW_TOKEN_WAIT } else { membership.want_new_token(Instant::now()) };
        timeout_at(deadline, self.default_token_replaced(token)).await.map_or(NewToken::Late, |()| NewToken::InUse)
    }

    pub(crate) fn take_key_hint(&self, payload: &[u8]) {
        let Some(membership) = self.shared.membership.get() else { return };
        let generation = match payload.try_into() {
            Ok(bytes) => u64::from_be_bytes(bytes),
            Err(_) if payload == self.settings().node_id.as_bytes() => u64::MAX,
            Err(_) => return,
        };

        membership.hinted.store(generation, Ordering::Relaxed);
        membership.woken.notify_one();
    }
}

fn tokens(grant: &Grant) -> [Secret; 2] {
    [grant.agent_token.clone(), grant.default_token.clone()]
}

/// A server also judges by its state, as that is at each handshake.
fn trust(tls: &Members, grant: Grant, server: Option<LocalServer>) {
    tls.set_list(move |key| {
        let state = server.as_ref().map(|server| server.state());
        match grant.standing(&key_id(key), state.as_deref()) {
            Standing::Server => Listing::Server,
            Standing::Client => Listing::Client,
            Standing::Expelled => Listing::Expelled,
            Standing::Unknown { root } => Listing::Unknown { root: key_digest(&root), name: SERVER_NAME },
        }
    });
}

/// Whether a recovery has left out the server with this key. The survivors may not even know that it has joined.
fn is_left_out(server: &LocalServer, key: &str) -> bool {
    let view = Arc::clone(&server.position().borrow());
    if !view.configuration.is_managed_recovery() {
        return false;
    }

    match server.state().member(key) {
        Some(member) => view.configuration.has_left_out(member),
        None => server.has_caught_up(),
    }
}

/// Asks one server after another, until one has an answer from the leader.
async fn ask(servers: &[SocketAddr], tls: &Members, source: IpAddr, request: &Enroll) -> Result<Enrolled, String> {
    let policy = net::tls::rpc::Settings::default().load_as(&Part::Member(tls.clone()));
    let dialer = Dialer { source: Some(source), ..policy.map_err(|error| error.to_string())?.into() };
    let args = msgpack::to_vec(request).map_err(|error| error.to_string())?;

    let mut errors = Vec::new();
    for &server in servers {
        match net::rpc::enroll(server, &dialer, Enroll::SPEC.name, &args).await {
            Ok(answer) => return msgpack::from_slice(&answer).map_err(|error| error.to_string()),
            Err(error) => errors.push(format!("{server}: {error}")),
        }
    }
    Err(errors.join("; "))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use state::member::self_signed;

    use super::{Applicant, Arc, Duration, Files, Grant, Host, Instant, Members, Membership, Secret, Stored};

    fn grant_token(membership: &Membership, token: &str) {
        let mut stored = Stored::clone(&membership.stored());
        stored.grant.default_token = Secret::new(token);
        membership.replace_stored(Arc::new(stored));
    }

    async fn with_token(token: &str) -> Membership {
        let key = cluster::features::member::new_key().await.unwrap();
        let chain = self_signed(ca::PrivateKey::from_pem(key.pem()).unwrap()).unwrap().certificate().pem();
        let grant = Grant { chain, default_token: Secret::new(token), ..Grant::default() };
        let host = Host {
            files: Files::of("unused".as_ref()),
            applicant: Applicant::default(),
            source: Ipv4Addr::LOCALHOST.into(),
            retry_join: Vec::new(),
            invitation: None,
        };

        Membership::new(host, key, Stored { grant, ..Stored::default() }, Members::default()).unwrap()
    }

    #[tokio::test]
    async fn a_token_that_stays_unknown_holds_requests_only_now_and_then() {
        let membership = with_token("old").await;
        let start = Instant::now();
        let waits_until = |second| (membership.want_new_token(start + Duration::from_secs(second)) - start).as_secs();
        assert_eq!([0, 2, 9, 10].map(waits_until), [3, 3, 3, 13]);

        grant_token(&membership, "new");
        assert_eq!(waits_until(14), 17);
    }

    #[tokio::test]
    async fn a_replaced_default_token_still_counts_as_granted() {
        let membership = with_token("old").await;
        for token in ["new", "new"] {
            grant_token(&membership, token);
        }
        assert_eq!(["old", "new", "own"].map(|token| membership.has_granted(&Secret::new(token))), [true, true, false]);
    }
}
