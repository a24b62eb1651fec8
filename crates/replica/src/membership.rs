//! Cluster membership, which changes through log entries or by bootstrapping a cluster.
//!
//! Invariants: a configuration is durable before its votes count; a server belongs to one cluster.
//!
//! Not here: the configuration type (`configuration.rs`), the bootstrap protocol (`founding.rs`), and which servers the
//! leader adds and removes (`leader/`).

use raft::StateRole;
use raft::eraftpb::{Entry, EntryType};

use crate::configuration::{Change, Configuration, PEERS_MAX, number_of};
use crate::founding::Promise;
use crate::{Error, LogStore, Moment, ProposalId, Replica, Settings, Turn, fatal, message};

impl Replica {
    /// The cluster's servers as of the last applied entry.
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        &self.node.store().configuration
    }

    /// Whether this is the only server of the cluster.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.configuration().is_only(self.me)
    }

    /// Proposes a configuration change. A later turn reports it in [`Turn::confirmed`] once it is applied.
    pub fn change(&mut self, id: ProposalId, change: &Change) -> Result<(), Error> {
        if let Some(error) = self.refuses_writes() {
            return Err(error);
        }
        if !self.is_leader() {
            return Err(Error::NotLeader);
        }
        let configuration = self.configuration();
        let known = configuration.peer(change.id());
        let refusal = match change {
            Change::Put(peer) if configuration.peers.contains_key(&number_of(&peer.id)) && known.is_none() => {
                Some(format!("server id {:?} collides with another server's id", peer.id))
            }
            Change::Put(_) if known.is_none() && configuration.peers.len() >= PEERS_MAX => {
                Some("there are too many servers".to_owned())
            }
            Change::Put(peer)
                if known.is_some_and(|known| known.voter) && !peer.voter && configuration.voters() == 1 =>
            {
                Some("need at least one voter in configuration".to_owned())
            }
            Change::Relocate(moved) if moved.voters.iter().any(|peer| !configuration.votes(number_of(&peer.id))) => {
                Some("only voters can be relocated".to_owned())
            }
            Change::Remove(id) | Change::Dismiss(id) if known.is_none() => {
                Some(format!("id {id:?} was not found in the Raft configuration"))
            }
            Change::Remove(_) | Change::Dismiss(_)
                if known.is_some_and(|known| known.voter) && configuration.voters() == 1 =>
            {
                Some("need at least one voter in configuration: {[]}".to_owned())
            }
            _ => None,
        };
        if let Some(refusal) = refusal {
            return Err(Error::NoChange(refusal));
        }
        // Raft would silently replace this change with an empty entry.
        if self.node.raft.has_pending_conf() {
            return Err(Error::ChangePending);
        }
        self.node.propose_conf_change(Vec::new(), change.to_raft()).map_err(|_| Error::NotLeader)?;
        let index = self.node.raft.raft_log.last_index();
        self.pending.insert(index, (self.node.raft.term, id));
        Ok(())
    }

    /// Applies a committed change. The new configuration is durable before its votes count.
    pub(crate) fn apply_change(&mut self, entry: &Entry, turn: &mut Turn) -> Result<(), Error> {
        let view = self.node.store();
        // Skip old changes: the log may begin before the stored configuration.
        if entry.data.is_empty() || entry.index <= view.configuration.index {
            return Ok(());
        }
        let change = message::read_change(&entry.data).filter(|_| entry.get_entry_type() == EntryType::EntryConfChange);
        let parsed = change.as_ref().and_then(Change::from_raft);
        let (Some(raft_change), Some(change)) = (change, parsed) else {
            return Err(self.fence(format!("log entry {} is not a valid configuration change", entry.index)));
        };
        let mut configuration = view.configuration.clone();
        configuration.apply(entry.index, &change);
        self.take_configuration(configuration)?;
        if change.id() == self.settings.id && self.node.raft.state == StateRole::Leader {
            // Raft must not lose its leader while it hands out this batch, so this change is made afterwards.
            self.own_change = Some(raft_change);
            turn.leadership_changed = true;
            return Ok(());
        }
        let made: Result<_, raft::Error> = self.node.apply_conf_change(&raft_change);
        turn.leadership_changed = true;
        made.map(|_| ()).map_err(|error| self.fence(format!("log entry {} cannot be applied: {error}", entry.index)))
    }

    /// Applies a deferred change that affects this leader. If it is no longer a voter, it steps down.
    pub(crate) fn make_own_change(&mut self) -> Result<(), Error> {
        let Some(change) = self.own_change.take() else { return Ok(()) };
        let made: Result<_, raft::Error> = self.node.apply_conf_change(&change);
        if !self.configuration().votes(self.me) && self.node.raft.state == StateRole::Leader {
            let term = self.node.raft.term;
            self.node.raft.become_follower(term, raft::INVALID_ID);
            self.settle();
        }
        made.map(|_| ()).map_err(|error| self.fence(format!("failed to apply configuration change: {error}")))
    }

    pub(crate) fn take_configuration(&mut self, configuration: Configuration) -> Result<(), Error> {
        self.tasks.meet(&self.members, &self.node.store().configuration);
        let view = self.node.mut_store();
        view.store.set_configuration(configuration.encode()).map_err(|error| view.fail(error))?;
        view.configuration = configuration;
        Ok(())
    }

    /// Takes the leader's configuration, if this server has missed a change. It has crashed after storing a snapshot,
    /// and before storing the configuration that came with it.
    pub(crate) fn mend_configuration(&mut self, sent: &Configuration, now: Moment) -> Result<(), Error> {
        let (own, applied) = (self.configuration(), self.node.store().applied.index);
        if sent.cluster == own.cluster && own.index < sent.index && sent.index <= applied && sent.peers != own.peers {
            self.adopt_configuration(sent.clone(), now)?;
        }
        Ok(())
    }

    /// Goes on with the own log in another server's configuration.
    pub(crate) fn adopt_configuration(&mut self, sent: Configuration, now: Moment) -> Result<(), Error> {
        self.take_configuration(Configuration { lineage: self.configuration().lineage.clone(), ..sent })?;
        self.news.leadership_changed = true;
        self.restart_raft(now)
    }

    /// Promises to join a cluster that is being bootstrapped; this server must not belong to one yet. The promise is
    /// durable when this returns. Until it is released, the server joins no other cluster.
    pub fn promise(&mut self, promise: Promise) -> Result<(), Error> {
        let (own, refused) = (self.configuration(), |why: &str| Err(Error::NoChange(why.to_owned())));
        let is_member = !own.peers.is_empty() || self.repair.is_some();
        if is_member || promise.cluster == 0 || (own.cluster != 0 && own.cluster != promise.cluster) {
            return refused("this server belongs to another cluster");
        }
        if (own.cluster, own.attempt) == (promise.cluster, promise.attempt) {
            return Ok(());
        }
        if promise.attempt <= own.attempt {
            return refused("there was a later attempt to bootstrap a cluster");
        }
        let Promise { cluster, attempt } = promise;
        self.take_configuration(Configuration { cluster, attempt, ..Configuration::default() })
    }

    /// Releases a promise whose founder has given up. A newer promise stays.
    pub fn release(&mut self, promise: Promise) -> Result<(), Error> {
        let Promise { cluster, attempt } = promise;
        let own = self.configuration();
        if own.peers.is_empty()
            && self.repair.is_none()
            && cluster != 0
            && (own.cluster, own.attempt) == (cluster, attempt)
        {
            return self.take_configuration(Configuration { attempt, ..Configuration::default() });
        }
        Ok(())
    }

    /// Bootstraps a cluster once all of its servers have made a [`Replica::promise`].
    pub fn found(&mut self, configuration: &Configuration, now: Moment) -> Result<Turn, Error> {
        let own = self.configuration();
        let may = own.peers.is_empty() && self.repair.is_none() && own.cluster == configuration.cluster;
        if !may
            || !configuration.votes(self.me)
            || configuration.cluster == 0
            || self.node.raft.raft_log.last_index() > 0
        {
            return Err(Error::NoChange("this server belongs to another cluster".to_owned()));
        }
        self.take_configuration(configuration.clone())?;
        self.restart_raft(now)?;
        let mut turn = Turn { leadership_changed: true, ..Turn::default() };
        // No other server can be the leader yet.
        self.silent_until = now;
        self.campaign(now, &mut turn)?;
        self.update_leadership(now, &mut turn);
        Ok(turn)
    }
}

/// The stored cluster configuration, falling back to the bootstrap configuration.
pub(crate) fn recover_configuration(store: &mut dyn LogStore, settings: &Settings) -> Result<Configuration, Error> {
    if let Some(bytes) = store.configuration() {
        return Configuration::decode(&bytes)
            .ok_or(Error::Fatal("the cluster's configuration cannot be read".to_owned()));
    }
    match &settings.founding {
        Some(founding) => {
            let bytes = founding.encode();
            store.set_configuration(bytes).map_err(fatal)?;
            Ok(founding.clone())
        }
        None => Ok(Configuration::default()),
    }
}
