//! What this agent knows about itself: its process, its certificates, its tokens and, on a server, Raft.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use acl::{Authorizer, Need, Resource, Secret};
use cluster::rpc::audit::Protocol;
use cluster::serve::Call;
use cluster::{Error, Features, LocalServer, MethodSpec};
use doctor::Unchecked;
use doctor::facts::{AgentFacts, Certificate, Peer, Process, ServerFacts, Token, Trouble};
use futures_util::future::join_all;
use net::tls::enrolled::IssuedIdentity;
use observe::logbook::Logbook;
use server::wall_clock;
use state::Level;
use tokio::time::timeout;

use super::Depth;
use super::servers::CONTACT_WAIT;
use crate::node::persist::Writer;
use crate::trust::certificate_files::CertificateFiles;
use crate::{Agent, OwnTokens};

/// Asks one server for its own facts.
pub(crate) const EXAMINE: MethodSpec = MethodSpec::read("Operator.Examine", Level::REPAIR)
    .sent_to_older_servers()
    .on_any_server()
    .exempt()
    .never_relayed();

/// A follower that has not heard from its leader for this long is cut off.
const CUT_OFF: Duration = Duration::from_secs(5);

/// The certificates of the configuration in use.
#[derive(Default)]
pub(crate) struct OwnCertificates {
    /// `None` until the files have been read.
    files: Option<CertificateFiles>,
    /// From `auto_encrypt` or `auto_config`, or the one that a server shows to peers.
    issued: IssuedIdentity,
}

pub(crate) async fn answer_examine(agent: Agent, call: Call) -> Result<AgentFacts, Error> {
    let may = match call.may.require(Need::read(Resource::Operator)) {
        Ok(()) => Arc::clone(&call.may),
        Err(denied) => agent.examiners_rights(&*call.may).ok_or(state::Error::from(denied))?,
    };
    Ok(agent.own_facts(Depth::Full, &*may).await)
}

pub(super) fn is_cut_off(server: &LocalServer) -> bool {
    !server.position().borrow().leads_raft() && server.last_contact() > CUT_OFF
}

fn unchecked(subject: impl Into<String>, reason: impl Into<String>) -> Unchecked {
    Unchecked { subject: subject.into(), reason: reason.into(), ..Unchecked::default() }
}

impl Agent {
    /// Sets the certificates that `doctor` checks.
    pub fn set_own_certificates(&self, files: CertificateFiles, issued: IssuedIdentity) {
        *self.shared.own_certificates.lock() = OwnCertificates { files: Some(files), issued };
    }

    /// Sets the log that `doctor` checks.
    pub fn set_logbook(&self, logbook: &Arc<Logbook>) {
        self.shared.logbook.get_or_init(|| Arc::clone(logbook));
    }

    /// Tells `doctor` how the last reload has ended.
    pub fn note_reload(&self, has_failed: bool) {
        self.shared.has_failed_reload.store(has_failed, Ordering::Relaxed);
    }

    async fn process_facts(&self, depth: Depth) -> Process {
        let mut blocked = self.shared.logbook.get().map(|logbook| logbook.blocked()).unwrap_or_default();
        blocked
            .extend(self.cluster().audit(Protocol::Http).filter(|audit| audit.is_failing()).map(|_| "the audit log"));
        Process {
            has_failed_reload: self.shared.has_failed_reload.load(Ordering::Relaxed),
            blocked_logs: blocked.into_iter().map(str::to_owned).collect(),
            storage_fault: self.shared.writer.as_ref().and_then(Writer::fault).unwrap_or_default(),
            answers_offline: self.cluster().is_in_outage(),
            server_refusal: self.server_refusal(depth).await.unwrap_or_default().to_owned(),
            saved_answers_age_seconds: self.age_of_saved_answers().map(|age| age.as_secs()),
            saved_answers_fault: self.fault_of_saved_answers().unwrap_or_default(),
            check_runs: self.shared.runners.attempts.recent(),
            late_probes: self.late_probes().await.unwrap_or(0),
            doubles: self.doubles().await,
            renewal_fault: self.shared.membership.get().and_then(|own| own.lasting_fault()).unwrap_or_default(),
        }
    }

    /// Gossip lists dead servers as live for a while. So only a call shows whether the agent has one to use.
    async fn server_refusal(&self, depth: Depth) -> Option<&'static str> {
        let servers = self.cluster().servers()?;
        let call = || timeout(CONTACT_WAIT, Box::pin(self.cluster().leader_address()));
        if servers.pick().is_some() && (depth != Depth::Full || matches!(call().await, Ok(Ok(_)))) {
            return None;
        }

        let has_successor = servers.pick().is_some() && servers.successor().borrow().is_some();
        match servers.selection() {
            selection if selection.awaits_history => {
                Some("the servers of its history are off, and another history runs")
            }
            selection if selection.refuses_stand_in => {
                Some("it has had several servers, and now an empty one leads alone")
            }
            _ if has_successor => Some(
                "servers of another history answer at the addresses of its own, and it has not joined them. \
                 They may have another gossip key",
            ),
            _ => None,
        }
    }

    pub(super) async fn own_facts(&self, depth: Depth, may: &dyn Authorizer) -> AgentFacts {
        let features = self.cluster().features();
        let leader = features.filter(|it| it.server.is_leader() && may.allows(Need::read(Resource::Operator)));
        let leading = async { Some(leader?.leader_facts(may, depth == Depth::Full).await) };
        let (process, tokens, leading) = tokio::join!(self.process_facts(depth), self.token_facts(), leading);
        let (leader, not_known) = leading.unzip();
        let mut facts = AgentFacts {
            now: wall_clock().unix_seconds(),
            process,
            server: features.map(|features| ServerFacts { leader, ..server_facts(features) }),
            unchecked: not_known.flatten().into_iter().collect(),
            ..AgentFacts::default()
        };
        for token in tokens {
            match token {
                Ok(token) => facts.tokens.push(token),
                Err(not_known) => facts.unchecked.push(not_known),
            }
        }
        self.add_certificates(&mut facts);
        facts
    }

    async fn token_facts(&self) -> Vec<Result<Token, Unchecked>> {
        let cluster = self.cluster();
        if !cluster.acls_enabled() {
            return Vec::new();
        }
        let replicates = cluster.server().is_some_and(|server| server.remote_primary().is_some());
        let tokens = self.with_own_tokens(|own| tokens_in_use(own, replicates));
        let examine = |(at, (name, secret)): (usize, (&'static str, Secret))| async move {
            let node = (at == 0).then_some(self.settings().node_name.as_str());
            match cluster.examine_token(&secret, node).await {
                Ok(token) => Ok(Token { name: name.to_owned(), ..token }),
                Err(reason) => Err(unchecked(name, reason)),
            }
        };
        join_all(tokens.into_iter().enumerate().map(examine)).await
    }

    fn add_certificates(&self, facts: &mut AgentFacts) {
        let mut add = |name: &str, validity: &Range<i64>, is_of_mesh| {
            let (name, not_before, not_after) = (name.to_owned(), validity.start, validity.end);
            facts.certificates.push(Certificate { name, not_before, not_after, is_of_mesh });
        };
        if let Some(validity) = self.first_leaf_to_expire() {
            add("the leaf certificate of a watching proxy", &validity, true);
        }
        let own = self.shared.own_certificates.lock();
        // A server stops renewing its certificate when the last peer is gone.
        let is_in_use = self.cluster().features().is_none_or(|features| features.peerings.accepts_peers());
        if let Some(issued) = own.issued.certificate().filter(|_| is_in_use)
            && let Ok(issued) = ca::Certificate::from_der(&issued)
        {
            add("the agent's certificate from the mesh's CA", &(issued.not_before..issued.not_after), true);
        }
        let Some(files) = &own.files else {
            return facts.unchecked.push(unchecked("certificates", "their files have not been read yet"));
        };
        files.certificates.iter().for_each(|certificate| add(&certificate.name, &certificate.validity, false));
        facts.unchecked.extend(files.unreadable.iter().map(|(key, reason)| unchecked(key, reason)));
    }
}

/// The first one registers the node.
fn tokens_in_use(own: &OwnTokens, replicates: bool) -> Vec<(&'static str, Secret)> {
    let registering = match (own.agent.is_empty(), own.default.is_empty()) {
        (false, _) => "acl.tokens.agent",
        (true, false) => "acl.tokens.default (used for lack of acl.tokens.agent)",
        (true, true) => "the anonymous token (used for lack of acl.tokens.agent)",
    };
    let others = [
        ("acl.tokens.default", &own.default, !own.agent.is_empty()),
        ("acl.tokens.dns", &own.dns, true),
        ("acl.tokens.config_file_service_registration", &own.config_file_registration, true),
        ("acl.tokens.replication", &own.replication, replicates),
    ];
    let others = others.into_iter().filter(|(_, secret, is_used)| *is_used && !secret.is_empty());
    let others = others.map(|(name, secret, _)| (name, secret.clone()));
    std::iter::once((registering, own.for_agent().clone())).chain(others).collect()
}

/// None of this waits for the replica's thread, which a hung disk blocks.
fn server_facts(features: &Features) -> ServerFacts {
    let server = &features.server;
    let view = server.position().borrow().clone();
    let peers = view.configuration.peers.values();
    let peers = peers.map(|peer| Peer { id: peer.id.clone(), address: server.address_of(peer), is_voter: peer.voter });
    let troubles = server.troubles().into_iter().map(|trouble| Trouble {
        kind: serde_json::json!(trouble.kind).as_str().unwrap_or_default().to_owned(),
        peer: trouble.peer,
        cause: trouble.cause,
    });
    let histories = server.histories().into_iter().map(|history| doctor::facts::History {
        id: format!("{:016x}", history.id),
        server: history.server,
        voters: history.voters,
        has_leader: history.has_leader,
        has_own_writes: history.has_own_writes,
    });

    ServerFacts {
        histories: histories.collect(),
        leads: view.leads_raft(),
        is_catching_up: !server.has_caught_up(),
        is_cut_off: is_cut_off(server),
        is_migrating: view.stage.is_some(),
        has_backups: Some(features.backups.has_backups()),
        peers: peers.collect(),
        troubles: troubles.collect(),
        leader: None,
    }
}
