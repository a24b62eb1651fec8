//! Rules for how news about a member changes its state.
//!
//! | news | changes | if its incarnation is |
//! | --- | --- | --- |
//! | alive | any member | higher |
//! | suspect | alive members | not lower |
//! | dead | alive and suspected members | not lower |
//!
//! We refute wrong news about ourselves with a higher incarnation. A member that reports its own death has left. No
//! member can take the name of another one that is alive.
//!
//! Invariants: news is passed on if it changed something, and only then.

use bytes::Bytes;

use super::message::{Alive, Dead, Packet, PushedNode, Suspect};
use super::roster::Entry;
use super::suspicion::{Suspicion, SuspicionParams};
use super::{AnnouncementId, Level, Memberlist, Turn};
use crate::delegate::{Delegate, Node, NodeState};
use crate::io::Now;

/// How news about a member has arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Packet,
    /// In a push/pull, which the delegate has checked as a whole.
    List,
}

impl Memberlist {
    /// Announces that we are alive, with a new incarnation and our current metadata.
    pub(super) fn announce_alive<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, tell: Option<AnnouncementId>) {
        let meta = match self.own_meta(turn) {
            Some(meta) => meta,
            None => self.roster.get(&self.config.name).map(|own| own.node.meta.clone()).unwrap_or_default(),
        };
        self.incarnation = self.incarnation.saturating_add(1);
        let (incarnation, now) = (self.incarnation, turn.now);
        let own = Node {
            name: self.config.name.clone(),
            address: self.config.address,
            meta,
            state: NodeState::Alive,
            versions: self.config.versions(),
        };
        self.tell(&own.name, alive_of(&own, incarnation), tell);
        self.has_own_news = true;
        match self.roster.get_mut(&own.name) {
            None => {
                self.roster.insert(&mut self.rng, Entry { node: own.clone(), incarnation, changed: now });
                turn.delegate.joined(now, &own, turn.outputs);
            }
            Some(entry) => {
                entry.incarnation = incarnation;
                let old = std::mem::replace(&mut entry.node, own.clone());
                if old.meta != own.meta {
                    turn.delegate.updated(now, &own, turn.outputs);
                }
            }
        }
    }

    /// Announces that we are leaving, with a dead message from ourselves about ourselves.
    pub(super) fn announce_leave<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, tell: AnnouncementId) {
        let name = self.config.name.clone();
        self.take_dead(turn, Dead { incarnation: self.incarnation, node: name.clone(), from: name }, Some(tell));
    }

    pub(super) fn take_alive<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, alive: Alive, source: Source) {
        let local = alive.node == self.config.name;
        // Older news may still be on its way, and would undo our leave.
        if local && self.leaving {
            return;
        }
        let Some(told) = self.admitted(turn, alive) else { return };
        if source == Source::Packet
            && let Err(refused) = turn.delegate.allow_rumour(&told.node)
        {
            // Not a warning: after a rebuild, each client agent has the old ID for a moment.
            self.complain(turn, Level::Debug, || format!("ignoring alive message: {refused}"));
            self.refused = Some(told.node);
            return;
        }
        self.strangers.remove(told.node.address);

        let now = turn.now;
        let Some(known) = self.roster.get(&told.node.name) else {
            if told.incarnation > 0 {
                self.has_own_news |= source == Source::List;
                self.add(turn, told);
            }
            return;
        };
        let moved = known.node.address != told.node.address;
        if local && source == Source::List {
            self.is_name_taken = moved;
        }
        if moved && !self.may_move(known, now) {
            let known = known.node.clone();
            self.complain(turn, Level::Error, || {
                format!(
                    "Conflicting address for {}. Mine: {} Theirs: {} Old state: {}",
                    known.name, known.address, told.node.address, known.state as u8
                )
            });
            turn.delegate.conflict(now, &known, &told.node, turn.outputs);
            if !local {
                self.claims.note(told);
            }
            return;
        }
        if local {
            self.refute_alive(turn, &told);
            return;
        }
        if told.incarnation <= known.incarnation && !moved {
            return;
        }
        if moved {
            let old = known.node.address;
            self.complain(turn, Level::Info, || {
                format!(
                    "Updating address for left or failed node {} from {old} to {}",
                    told.node.name, told.node.address
                )
            });
        }
        self.replace(turn, told);
    }

    /// Takes the news that a known member is alive.
    pub(super) fn replace<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, mut told: Entry) {
        let now = turn.now;
        self.suspicions.remove(&told.node.name);
        self.tell(&told.node.name, alive_of(&told.node, told.incarnation), None);
        turn.count("memberlist.msg.alive", 1);
        let Some(known) = self.roster.get_mut(&told.node.name) else { return };
        if known.node.state == NodeState::Alive {
            told.changed = known.changed;
        }
        let old = std::mem::replace(known, told);
        let new = &known.node;
        if old.gone() {
            turn.delegate.joined(now, new, turn.outputs);
        } else if old.node.meta != new.meta {
            turn.delegate.updated(now, new, turn.outputs);
        }
    }

    /// The member that `alive` describes, if the message is valid and the member is allowed in the pool.
    fn admitted<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, alive: Alive) -> Option<Entry> {
        let Alive { incarnation, node: name, addr, port, meta, vsn } = alive;
        let port = if port == 0 { self.config.address.port() } else { port };
        let refused = match (addr, vsn) {
            (None, _) => "it has no address".to_owned(),
            (_, None) => "Vsn is not present".to_owned(),
            (_, Some([least, most, ..])) if least == 0 || most == 0 || least > most => {
                format!("protocol versions {least} to {most} are wrong")
            }
            (Some(address), _) if !self.config.allows(address) => format!("{address} is not allowed"),
            (Some(address), Some(versions)) => {
                let node = Node { name, address: (address, port).into(), meta, state: NodeState::Alive, versions };
                match turn.delegate.allow_alive(&node) {
                    Ok(()) => return Some(Entry { node, incarnation, changed: turn.now }),
                    Err(refused) => {
                        self.complain(turn, Level::Warn, || {
                            format!("ignoring alive message for '{}': {refused}", node.name)
                        });
                        return None;
                    }
                }
            }
        };
        self.complain(turn, Level::Warn, || format!("ignoring alive message for '{name}': {refused}"));
        None
    }

    fn add<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, entry: Entry) {
        if self.roster.is_full() {
            self.complain(turn, Level::Error, || format!("no room for another member: {}", entry.node.name));
            return;
        }
        self.tell(&entry.node.name, alive_of(&entry.node, entry.incarnation), None);
        turn.count("memberlist.msg.alive", 1);
        let node = entry.node.clone();
        self.roster.insert(&mut self.rng, entry);
        turn.delegate.joined(turn.now, &node, turn.outputs);
    }

    /// Whether another address may take the name.
    fn may_move(&self, known: &Entry, now: Now) -> bool {
        let reclaim = self.config.dead_node_reclaim_time;
        match known.node.state {
            NodeState::Left => true,
            NodeState::Dead => !reclaim.is_zero() && now.saturating_sub(known.changed) > reclaim,
            NodeState::Alive | NodeState::Suspect => false,
        }
    }

    /// Refutes an alive message about ourselves with old data, for example from before a restart with other tags.
    fn refute_alive<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, told: &Entry) {
        let Some(own) = self.roster.get(&self.config.name) else { return };
        let same = told.node.meta == own.node.meta && told.node.versions == own.node.versions;
        if told.incarnation < own.incarnation || (told.incarnation == own.incarnation && same) {
            return;
        }
        self.complain(turn, Level::Warn, || format!("Refuting an alive message for '{}'", told.node.name));
        self.refute(told.incarnation);
        turn.count("memberlist.msg.alive", 1);
    }

    pub(super) fn take_suspect<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, suspect: Suspect) {
        let Some(known) = self.roster.get(&suspect.node) else { return };
        if suspect.incarnation < known.incarnation {
            return;
        }
        // Suspicions of different members confirm each other, so they are passed on even if the member is suspected
        // already.
        if let Some(suspicion) = self.suspicions.get_mut(&suspect.node) {
            if suspicion.confirm(&suspect.from) {
                self.tell(&suspect.node.clone(), Packet::Suspect(suspect).encode(), None);
            }
            return;
        }
        if known.node.state != NodeState::Alive {
            return;
        }
        if suspect.node == self.config.name {
            self.complain(turn, Level::Warn, || format!("Refuting a suspect message (from: {})", suspect.from));
            self.refute(suspect.incarnation);
            return;
        }
        let terms = SuspicionParams {
            mult: self.config.suspicion_mult,
            max_timeout_mult: self.config.suspicion_max_timeout_mult,
            probe_interval: self.config.probe_interval,
            members: self.roster.len(),
        };
        let now = turn.now;
        if let Some(known) = self.roster.get_mut(&suspect.node) {
            known.incarnation = suspect.incarnation;
            known.node.state = NodeState::Suspect;
            known.changed = now;
        }
        self.suspicions.insert(suspect.node.clone(), Suspicion::new(now, &suspect.from, terms));
        self.tell(&suspect.node.clone(), Packet::Suspect(suspect).encode(), None);
        turn.count("memberlist.msg.suspect", 1);
    }

    /// Declares members dead that did not refute their suspicion in time.
    pub(super) fn end_suspicions<D: Delegate>(&mut self, turn: &mut Turn<'_, D>) {
        let now = turn.now;
        let over = self.suspicions.iter().filter(|(_, suspicion)| suspicion.expires() <= now);
        let over: Vec<String> = over.map(|(name, _)| name.clone()).collect();
        for node in over {
            let Some(suspicion) = self.suspicions.remove(&node) else { continue };
            let Some(incarnation) = self.incarnation(&node) else { continue };
            if suspicion.lacks_confirmations() {
                turn.count("memberlist.degraded.timeout", 1);
            }
            self.complain(turn, Level::Info, || {
                let confirmed = suspicion.confirmed();
                format!("Marking {node} as failed, suspect timeout reached ({confirmed} peer confirmations)")
            });
            self.take_dead(turn, Dead { incarnation, node, from: self.config.name.clone() }, None);
        }
    }

    pub(super) fn take_dead<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, dead: Dead, tell: Option<AnnouncementId>) {
        let Some(known) = self.roster.get(&dead.node) else { return };
        if dead.incarnation < known.incarnation || known.gone() {
            return;
        }
        self.suspicions.remove(&dead.node);
        if dead.node == self.config.name && !self.leaving {
            self.complain(turn, Level::Warn, || format!("Refuting a dead message (from: {})", dead.from));
            self.refute(dead.incarnation);
            return;
        }
        turn.count("memberlist.msg.dead", 1);
        let now = turn.now;
        if let Some(known) = self.roster.get_mut(&dead.node) {
            known.incarnation = dead.incarnation;
            known.node.state = if dead.node == dead.from { NodeState::Left } else { NodeState::Dead };
            known.changed = now;
            turn.delegate.left(now, &known.node, turn.outputs);
        }
        self.tell(&dead.node.clone(), Packet::Dead(dead).encode(), tell);

        // News of rebuilt servers may come before the old ones are declared dead, and gossip does not repeat it.
        if self.refused.take_if(|node| turn.delegate.allow_rumour(node).is_ok()).is_some() {
            self.push_pull_soon(now);
        }
    }

    /// Announces our real state with an incarnation above `accused`. That this is necessary suggests that our
    /// connection is bad, so our health score gets worse.
    fn refute(&mut self, accused: u32) {
        // The maximum incarnation cannot be exceeded. Consul wraps to zero, which other members ignore too.
        self.incarnation = self.incarnation.max(accused).saturating_add(1);
        self.has_own_news = true;
        self.awareness.worse_by(1);
        let incarnation = self.incarnation;
        let Some(own) = self.roster.get_mut(&self.config.name) else { return };
        own.incarnation = incarnation;
        let message = alive_of(&own.node, incarnation);
        self.tell(&self.config.name.clone(), message, None);
    }

    /// Merges the state that another member sent.
    pub(super) fn merge<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, nodes: Vec<PushedNode>) {
        for node in nodes {
            let PushedNode { name, addr, port, meta, incarnation, state, vsn } = node;
            match state {
                Some(NodeState::Alive) => {
                    self.take_alive(turn, Alive { incarnation, node: name, addr, port, meta, vsn }, Source::List);
                }
                Some(NodeState::Left) => {
                    self.take_dead(turn, Dead { incarnation, node: name.clone(), from: name }, None);
                }
                // Dead members, too, are only suspected, so that they have time to refute it.
                Some(NodeState::Suspect | NodeState::Dead) => {
                    let from = self.config.name.clone();
                    self.take_suspect(turn, Suspect { incarnation, node: name, from });
                }
                None => {}
            }
        }
    }

    fn tell(&mut self, about: &str, message: Bytes, tell: Option<AnnouncementId>) {
        self.news.push(about, message, tell);
    }
}

pub(super) fn alive_of(node: &Node, incarnation: u32) -> Bytes {
    let alive = Alive {
        incarnation,
        node: node.name.clone(),
        addr: Some(node.address.ip()),
        port: node.address.port(),
        meta: node.meta.clone(),
        vsn: Some(node.versions),
    };
    Packet::Alive(alive).encode()
}
