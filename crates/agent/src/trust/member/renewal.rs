//! Keeps a member's grant current.
//!
//! It asks the leader at its start, when its certificate is due, when the keys have changed, and when its default token
//! is unknown. It also asks while it finds no server in gossip or cannot write to the catalog: it may have missed a
//! rotation, or have been forgotten.
//!
//! Invariants: a generation is confirmed only after its keys are in use. A full disk does not stop a renewal.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ca::Certificate;
use cluster::Backoff;
use cluster::features::member::{Enroll, Enrolled};
use gossip::serf::consul;
use gossip::serf::identity::{Identity, Side};
use gossip::serf::member::MemberStatus;
use net::blocking::DATA_DIRECTORY;
use rand::seq::SliceRandom as _;
use server::wall_clock;
use state::member::{Grant, Refusal, is_due, key_id};
use tokio::time::{Instant, sleep, timeout};

use super::leading::tend_pool;
use super::{Membership, OWN_TOKEN_TAG, SERVER_PORT, Stored, UNSAVED_TAG, ask, join, tokens, trust};
use crate::Agent;
use crate::node::tokens::Successor;
use crate::pool::resolve_servers;

pub(super) const LOG: &str = "agent.cluster";
const TICK: Duration = Duration::from_secs(1);
/// A server looks more often, because it closes the connections of expelled hosts.
const SERVER_TICK: Duration = Duration::from_millis(200);
/// After a failure, and after a renewal that has left its reason in place.
const RETRY: Backoff = Backoff::millis(500, 10_000);
const FUTILE: Backoff = Backoff::millis(500, 60_000);
/// How long a failure must last before it is reported. Servers restart.
const FAULT_PATIENCE: Duration = Duration::from_secs(30);
const SYNC_PATIENCE: Duration = Duration::from_secs(1);
const HINT_INTERVAL: Duration = Duration::from_secs(3);
/// A renewal does not wait longer for the disk.
pub(super) const STORE_WAIT: Duration = Duration::from_secs(5);

impl Membership {
    /// Runs until the agent stops.
    pub async fn keep_current(&self, agent: &Agent) {
        agent.set_gossip_keys(&self.stored().grant.gossip).await;

        tokio::select! {
            () = self.keep_renewed(agent) => {}
            () = self.until_expelled_elsewhere(agent) => {}
            () = self.follow_state(agent) => {}
            () = announce_own_token(agent) => {}
            () = agent.stopped() => return,
        }
        self.withdraw(agent).await;
    }

    /// Returns when this host is expelled.
    async fn keep_renewed(&self, agent: &Agent) {
        let mut confirmed = None;
        let mut attempts = 0;
        let mut resolved = None;

        while !self.is_expelled() {
            let before = self.stored();
            let has_news = confirmed != Some(before.grant.generation) || self.knows_newer(agent, &before.grant);
            let is_in_trouble = self.fault.lock().is_some()
                || is_alone(agent, &before.grant)
                || *agent.shared.sync_lag.borrow() >= SYNC_PATIENCE;
            if !has_news && !is_in_trouble && !is_due(before.grant.dates, now()) {
                attempts = 0;
                if resolved.replace(before.grant.default_token.clone()).as_ref() != Some(&before.grant.default_token) {
                    resolve_default_token(agent);
                }
                if self.unsaved.lock().is_some() {
                    self.store(agent, before).await;
                }
                let _ = timeout(TICK, self.woken.notified()).await;
                continue;
            }

            self.hinted.store(0, Ordering::Relaxed);
            self.certify_itself(agent, &before.grant);
            let renewed = self.renew(agent, &before).await;
            self.note(renewed.as_ref().err());

            let after = self.stored();
            if after.expelled {
                break;
            }
            if tokens(&after.grant) != tokens(&before.grant) {
                // It may have joined again, and the leader then has a new record.
                confirmed = None;
                continue;
            }

            attempts += 1;
            if renewed.is_err() {
                let _ = timeout(RETRY.pause(attempts, rand::random()), self.woken.notified()).await;
            } else if confirmed.replace(before.grant.generation) == Some(after.grant.generation) {
                let _ = timeout(FUTILE.pause(attempts, rand::random()), self.woken.notified()).await;
            }
        }
    }

    fn knows_newer(&self, agent: &Agent, grant: &Grant) -> bool {
        let hinted = self.hinted.load(Ordering::Relaxed);
        let applied = agent.cluster().server().and_then(|server| Some(server.state().authority()?.generation));

        hinted != 0 && hinted != grant.generation || applied.is_some_and(|applied| applied > grant.generation)
    }

    /// A server that others do not know yet needs a valid certificate to elect a leader with them.
    fn certify_itself(&self, agent: &Agent, grant: &Grant) {
        let Some(state) = agent.cluster().server().map(|server| server.state()) else { return };
        let authority = state.authority().filter(|authority| authority.generation >= grant.generation);
        let member = state.member(&key_id(&self.key.public_digest()));
        let shown = self.tls.identity.certificate().and_then(|der| Certificate::from_der(&der).ok());

        if let (Some(authority), Some(member), Some(shown)) = (authority, member, shown)
            && let Ok(certificate) = authority.certify(member, shown, rand::random(), now())
        {
            let _ = self.tls.identity.set(&authority.chain_of(member, &certificate), self.key.pem().expose());
        }
    }

    pub(super) fn renewal_request(&self, stored: &Stored) -> Enroll {
        Enroll { host: self.host.applicant.clone(), generation: stored.grant.generation, ..Enroll::default() }
    }

    async fn renew(&self, agent: &Agent, before: &Stored) -> Result<(), String> {
        let request = self.renewal_request(before);
        let known = known_servers(agent, &before.grant);
        let mut answer = self.ask_known(agent, &known, &request).await;

        if answer.is_err() {
            let mut seeded = self.seeded_servers(before, known.first().map_or(SERVER_PORT, SocketAddr::port)).await;
            seeded.retain(|server| !known.contains(server));
            answer = ask(&seeded, &self.tls, self.host.source, &request).await.or(answer);
        }

        if answer.is_err()
            && let Some(newer) = self.stored_by_join(before).await
        {
            return self.adopt(agent, before, newer).await;
        }

        let stored = match (answer?, &self.host.invitation) {
            (Enrolled::Granted(grant), _) => Stored { grant: *grant, seeds: before.seeds.clone(), expelled: false },
            (Enrolled::Refused(Refusal::Expelled), _) => {
                self.note_expulsion();
                return Err(Refusal::Expelled.to_string());
            }
            (Enrolled::Refused(Refusal::NotAMember), Some(ticket)) => {
                join(&self.host, ticket, || Ok(())).await.map_err(|error| error.to_string())?
            }
            (Enrolled::Refused(refusal), _) => return Err(refusal.to_string()),
            (Enrolled::Admissible(_), _) => return Err("the server has sent no certificate".to_owned()),
        };
        self.adopt(agent, before, stored).await
    }

    /// A server does not dial itself. Behind NAT, its own address may not lead back to it.
    async fn ask_known(&self, agent: &Agent, known: &[SocketAddr], request: &Enroll) -> Result<Enrolled, String> {
        let mut errors = Vec::new();

        for &address in known {
            let own = agent.cluster().features().filter(|own| own.server.config().address == address.to_string());
            let answer = match own.zip(self.tls.identity.certificate()) {
                Some((own, certificate)) => {
                    let answer = own.joins.enroll(request.clone(), certificate.into()).await;
                    answer.map_err(|error| format!("this server: {error}"))
                }
                None => ask(&[address], &self.tls, self.host.source, request).await,
            };
            match answer {
                Ok(answer) => return Ok(answer),
                Err(error) => errors.push(error),
            }
        }
        Err(errors.join("; "))
    }

    /// A newer grant that `cluster join` has stored beside this agent. After a restore, only that has the servers' root.
    async fn stored_by_join(&self, own: &Stored) -> Option<Stored> {
        let files = self.host.files.clone();
        let read = DATA_DIRECTORY.run(move || Some((files.key().ok()??, files.stored().ok()??)));
        let (key, stored) = timeout(STORE_WAIT, read).await.ok()??;

        let is_own = key.public_digest() == self.key.public_digest() && !stored.expelled;
        // If this agent could not store its grant, the file has an older one.
        let is_newer = stored != *own && stored.grant.dates >= own.grant.dates && self.unsaved.lock().is_none();
        (is_own && is_newer).then_some(stored)
    }

    /// Where the invitation and the configuration lead. The ports in `retry_join` are those of gossip.
    async fn seeded_servers(&self, stored: &Stored, port: u16) -> Vec<SocketAddr> {
        let mut servers = resolve_servers(&stored.seeds, SERVER_PORT, &mut Vec::new()).await;
        let configured = resolve_servers(&self.host.retry_join, port, &mut Vec::new()).await;

        servers.extend(configured.into_iter().map(|server| SocketAddr::new(server.ip(), port)));
        servers
    }

    async fn adopt(&self, agent: &Agent, before: &Stored, stored: Stored) -> Result<(), String> {
        let grant = &stored.grant;
        // Without a token the agent would be anonymous, and its lookups would find nothing.
        if grant.agent_token.is_empty() || grant.default_token.is_empty() {
            return Err("the leader has not replaced a deleted token of this host yet".to_owned());
        }

        self.tls.identity.set(&grant.chain, self.key.pem().expose()).map_err(|error| error.to_string())?;
        trust(&self.tls, grant.clone(), agent.cluster().server().cloned());
        agent.set_gossip_keys(&grant.gossip).await;

        if grant.invitation != before.grant.invitation || grant.permissions != before.grant.permissions {
            agent.cluster().expire_cached_token(&grant.default_token);
            agent.compare_soon();
        }
        if grant.dates != before.grant.dates {
            let expires = wire::time::GoTime::from_unix(grant.dates[1], 0);
            tracing::info!(target: LOG, %expires, "renewed the certificate");
        }
        if is_alone(agent, grant) {
            // A server that is off makes this take long.
            let addresses = Vec::from_iter(grant.gossip_addresses().cloned());
            let agent = agent.clone();
            tokio::spawn(async move { agent.join(&addresses, false).await });
        }

        let stored = Arc::new(stored);
        self.replace_stored(Arc::clone(&stored));
        if tokens(&stored.grant) != tokens(&before.grant) {
            let pairs = self.first_tokens.clone().into_iter().zip(tokens(&stored.grant));
            agent.use_successors(pairs.map(|(configured, current)| Successor { configured, current }).collect());
        }
        if *stored != *before {
            self.store(agent, stored).await;
        }
        Ok(())
    }

    pub(super) async fn store(&self, agent: &Agent, stored: Arc<Stored>) {
        let files = self.host.files.clone();
        let key = self.key.pem().clone();
        let write = move || {
            // The data directory may have been emptied.
            if !matches!(files.key(), Ok(Some(_))) {
                files.write_key(&key)?;
            }
            files.write_stored(&stored)
        };

        // A write that takes longer goes on, and is not repeated.
        let failure = timeout(STORE_WAIT, DATA_DIRECTORY.run(write)).await.ok().and_then(Result::err);
        let is_first = std::mem::replace(&mut *self.unsaved.lock(), failure.clone()).is_none();
        if let Some(error) = failure.as_ref().filter(|_| is_first) {
            tracing::error!(target: LOG, error, "failed to store the certificate and the keys, will retry");
        }
        agent.set_own_tag(UNSAVED_TAG, failure.map(|_| "1".to_owned()).unwrap_or_default()).await;
    }

    fn note(&self, error: Option<&String>) {
        let mut fault = self.fault.lock();
        let before = fault.take();

        if let Some(error) = error {
            if before.as_ref().is_none_or(|(text, _)| text != error) {
                tracing::warn!(target: LOG, error, "failed to fetch the certificate and the keys, will retry");
            }
            *fault = Some((error.clone(), before.map_or_else(Instant::now, |(_, since)| since)));
        }
    }

    /// Why renewals have failed for a while, or why the last one is not stored.
    pub(crate) fn lasting_fault(&self) -> Option<String> {
        let lasting = self.fault.lock().clone().filter(|(_, since)| since.elapsed() > FAULT_PATIENCE);
        lasting.map(|(text, _)| text).or_else(|| self.unsaved.lock().clone())
    }

    /// On a server: reacts to each new generation, and reminds the members while it leads.
    async fn follow_state(&self, agent: &Agent) {
        let Some(server) = agent.cluster().server() else { return std::future::pending().await };
        let mut seen = None;
        let mut next_hint = Instant::now();

        loop {
            let generation = server.state().authority().map(|authority| authority.generation);
            if std::mem::replace(&mut seen, generation) != generation {
                trust(&self.tls, self.stored().grant.clone(), Some(server.clone()));
                self.woken.notify_one();
                next_hint = Instant::now();
            }
            if server.is_leader() && next_hint <= Instant::now() {
                next_hint = Instant::now() + HINT_INTERVAL;
                tend_pool(agent, &server.state()).await;
            }
            sleep(SERVER_TICK).await;
        }
    }
}

/// The member's permissions have no effect beside the operator's default token. `cluster permissions` must say so.
async fn announce_own_token(agent: &Agent) {
    loop {
        let token = agent.with_own_tokens(|own| own.default.clone());
        let tag = if agent.has_granted_default_token() { "" } else { "1" };

        agent.set_own_tag(OWN_TOKEN_TAG, tag.to_owned()).await;
        agent.default_token_replaced(&token).await;
    }
}

/// A token that is not cached grants nothing once the servers fail, and the host's programs may not have used it yet.
fn resolve_default_token(agent: &Agent) {
    let agent = agent.clone();
    tokio::spawn(async move {
        match agent.authorizer(&agent.with_own_tokens(|own| own.default.clone())).await {
            Ok(_) => tracing::debug!(target: LOG, "the default token is cached"),
            Err(error) => tracing::debug!(target: LOG, %error, "cannot look up the default token"),
        }
    });
}

/// The other servers that gossip sees, by their addresses for RPC.
pub(super) fn live_servers(agent: &Agent) -> Vec<SocketAddr> {
    let members = agent.lan_view().unwrap_or_default();
    let own = &agent.settings().node_name;
    let alive = members.iter().filter(|member| member.status == MemberStatus::Alive && member.name != *own);

    alive.filter_map(consul::server).map(|server| server.address).collect()
}

fn is_alone(agent: &Agent, grant: &Grant) -> bool {
    grant.gossip_addresses().next().is_some() && live_servers(agent).is_empty()
}

/// The live ones first. Gossip may list a server that was expelled: its key is refused.
fn known_servers(agent: &Agent, grant: &Grant) -> Vec<SocketAddr> {
    let mut servers = live_servers(agent);
    servers.shuffle(&mut rand::rng());

    let server = agent.cluster().server();
    let own = server.map(|server| &server.config().address);
    for address in own.into_iter().chain(grant.servers.iter().map(|server| &server.addresses.rpc)) {
        servers.extend(address.parse::<SocketAddr>().ok().filter(|address| !servers.contains(address)));
    }

    // A server without a leader would hold the call for seconds.
    if server.is_some_and(|server| server.leader().is_none()) {
        servers.sort_by_key(|address| Some(&address.to_string()) == own);
    }
    let members = agent.lan_view().unwrap_or_default();
    let out = members.iter().filter(|member| Identity::read(&member.tags).side == Side::Out);
    let out: Vec<_> = out.filter_map(consul::server).map(|server| server.address).collect();

    servers.sort_by_key(|address| out.contains(address));
    servers
}

fn now() -> i64 {
    wall_clock().unix_seconds()
}
