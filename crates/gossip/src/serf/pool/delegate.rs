//! What memberlist asks of the Serf layer, and what it tells it.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use super::Pool;
use crate::coordinate::Rejected;
use crate::delegate::{Delegate, Node};
use crate::io::{self, Level, Now};
use crate::serf::Output;
use crate::serf::broadcast::transmit_limit;
use crate::serf::coordinates::Coordinates;
use crate::serf::event::MemberEventKind;
use crate::serf::identity::{self, Identity, merge};
use crate::serf::lamport::LamportTime;
use crate::serf::member::{Member, MemberStatus, encode_tags};
use crate::serf::message::{Join, Leave, Message, PushPull, UserEventMessage};

impl Delegate for Pool {
    fn node_meta(&self, limit: usize) -> Bytes {
        let mut meta = encode_tags(self.config.protocol, &self.config.tags);
        // `Serf::new` and `Serf::set_tags` already enforce this limit.
        meta.truncate(limit);
        meta
    }

    fn message(&mut self, now: Now, message: &[u8], _outputs: &mut Vec<io::Output>) {
        self.heard(now, message);
    }

    fn broadcasts(&mut self, overhead: usize, limit: usize) -> Vec<Bytes> {
        let transmissions = transmit_limit(self.retransmit_multiplier, self.roster.len());
        let mut taken = Vec::new();
        let mut used = 0;
        for queue in &mut self.queues {
            let more = queue.take(overhead, limit.saturating_sub(used), transmissions, &mut self.finished);
            used += more.iter().map(|message| overhead + message.len()).sum::<usize>();
            taken.extend(more);
        }
        for message in &taken {
            self.out
                .push(Output::Memberlist(io::Output::Sample { name: "serf.msgs.sent", value: message.len() as f64 }));
        }
        taken
    }

    fn local_state(&mut self, _now: Now, _join: bool) -> Bytes {
        let status_times = self.roster.entries().map(|entry| (entry.member.name.clone(), entry.status_time)).collect();
        Message::PushPull(PushPull {
            time: self.clock.time(),
            status_times,
            left_members: self.roster.left().iter().cloned().collect(),
            event_time: self.events.clock.time(),
            events: self.events.recent(),
            query_time: self.queries.clock.time(),
        })
        .encode()
    }

    fn merge_remote_state(&mut self, now: Now, state: &[u8], join: bool, _outputs: &mut Vec<io::Output>) {
        let all = match Message::decode(state) {
            Ok(Message::PushPull(all)) => all,
            Ok(_) => {
                return self
                    .complain(now, Level::Error, || format!("serf: Remote state has bad type prefix: {}", state[0]));
            }
            Err(error) => {
                return self.complain(now, Level::Error, || format!("serf: Failed to decode remote state: {error}"));
            }
        };
        // No message has used these exact times yet.
        for (clock, time) in [
            (&mut self.clock, all.time),
            (&mut self.events.clock, all.event_time),
            (&mut self.queries.clock, all.query_time),
        ] {
            if time > LamportTime(0) {
                clock.witness(time.previous());
            }
        }
        // Handle left members first. Their leave time is not sent, but it was after their join.
        let left: BTreeSet<&String> = all.left_members.iter().collect();
        for node in &left {
            let joined = all.status_times.get(*node).copied().unwrap_or_default();
            // The leave of an unknown member is over. A live one may have returned, and would not hear this to refute it.
            let is_own = **node == self.config.name;
            if self.roster.get(node).is_some_and(|member| is_own || member.status != MemberStatus::Alive) {
                self.leave_heard(now, &Leave { time: joined.next(), node: (*node).clone(), prune: false });
            }
        }
        self.outdate_foreign_intent(now, all.status_times.get(&self.config.name).copied());
        for (node, time) in &all.status_times {
            if !left.contains(node) {
                self.join_heard(now, &Join { time: *time, node: node.clone() });
            }
        }
        if join && self.ignoring_old > 0 {
            self.events.ignore_before(all.event_time);
        }
        for events in all.events.into_iter().flatten() {
            for event in events.events {
                let time = events.time;
                self.event_heard(
                    now,
                    UserEventMessage { time, name: event.name, payload: event.payload, coalesce: false },
                );
            }
        }
    }

    fn allow_merge(&mut self, peers: &[Node]) -> Result<(), String> {
        let members: Vec<_> = peers.iter().map(Member::candidate).collect();
        self.admission.join(&members).inspect_err(|_| peers.iter().for_each(|peer| self.note_same_id(peer)))
    }

    fn expects_early_joins(&self) -> bool {
        self.admission.expects_early_joins()
    }

    fn allow_alive(&mut self, peer: &Node) -> Result<(), String> {
        self.admission.admit(&[Member::candidate(peer)]).inspect_err(|_| self.note_same_id(peer))
    }

    fn foreign_members(&self, peers: &[Node]) -> Result<BTreeSet<String>, String> {
        let own = Identity::read(&self.config.tags).cluster;
        let theirs: Vec<_> = peers.iter().map(Member::candidate).collect();
        merge::check_list(own, self.roster.members(), &theirs).map_err(|other| other.to_string())
    }

    fn allow_rumour(&self, peer: &Node) -> Result<(), String> {
        let own = Identity::read(&self.config.tags).cluster;
        merge::check_rumour(own, self.roster.members(), self.roster.get(&peer.name), &Member::candidate(peer))
            .map_err(|other| other.to_string())
    }

    fn may_move_early(&self, claimant: &Node, answers: &dyn Fn(&str) -> bool) -> bool {
        let known = self.roster.get(&claimant.name);
        known.is_some_and(|known| {
            identity::has_moved(known, &Member::candidate(claimant), self.roster.members(), answers)
        })
    }

    fn outranks_holder(&self, claimant: &Node) -> bool {
        let own = Identity::read(&self.config.tags).side;
        let seeds = self.seeds.as_ref().map_or(&[][..], |(addresses, _)| addresses);
        let holder = self.roster.get(&claimant.name);
        holder.is_some_and(|holder| {
            identity::outranks(&Member::candidate(claimant), holder, own, seeds, self.roster.members())
        })
    }

    fn joined(&mut self, now: Now, node: &Node, _outputs: &mut Vec<io::Output>) {
        self.doubles.forget(&node.name);
        let tags = self.tags_of(now, node);
        let joined = self.roster.joined(now, node, tags);
        if joined.failed_for.is_some_and(|failed_for| failed_for < self.config.flap_timeout) {
            self.count("serf.member.flap", 1);
        }
        self.count("serf.member.join", 1);
        self.log(Level::Info, format!("serf: EventMemberJoin: {} {}", node.name, node.address.ip()));
        self.tell_member(now, MemberEventKind::Join, joined.member);
    }

    fn left(&mut self, now: Now, node: &Node, _outputs: &mut Vec<io::Output>) {
        self.doubles.forget(&node.name);
        let Some(member) = self.roster.gone(now, &node.name) else {
            return;
        };
        let (kind, metric, what) = if member.status == MemberStatus::Left {
            (MemberEventKind::Leave, "serf.member.left", "EventMemberLeave")
        } else {
            (MemberEventKind::Failed, "serf.member.failed", "EventMemberFailed")
        };
        self.count(metric, 1);
        self.log(Level::Info, format!("serf: {what}: {} {}", member.name, member.address.ip()));
        self.tell_member(now, kind, member);
    }

    fn updated(&mut self, now: Now, node: &Node, _outputs: &mut Vec<io::Output>) {
        let tags = self.tags_of(now, node);
        let Some(member) = self.roster.updated(node, tags) else {
            return;
        };
        self.count("serf.member.update", 1);
        self.log(Level::Info, format!("serf: EventMemberUpdate: {}", member.name));
        self.tell_member(now, MemberEventKind::Update, member);
    }

    fn conflict(&mut self, now: Now, existing: &Node, other: &Node, _outputs: &mut Vec<io::Output>) {
        let description = format!("{} and {} both have the name {}", existing.address, other.address, other.name);
        self.doubles.note(&other.name, description);

        if existing.name != self.config.name {
            self.complain(now, Level::Warn, || {
                format!(
                    "serf: Name conflict for '{}' both {} and {} are claiming",
                    existing.name, existing.address, other.address
                )
            });
            return;
        }
        let resolve = self.config.resolve_name_conflicts;
        self.complain(now, Level::Error, || {
            format!(
                "serf: Node name conflicts with another node at {}. Names must be unique! (Resolution enabled: \
                 {resolve})",
                other.address
            )
        });
        if resolve {
            self.resolve_conflict(now);
        }
    }

    fn ack_payload(&mut self) -> Bytes {
        self.coordinates.as_ref().map(Coordinates::payload).unwrap_or_default()
    }

    fn ping_complete(&mut self, now: Now, node: &Node, rtt: Duration, payload: &[u8]) {
        let Some(coordinates) = &mut self.coordinates else {
            return;
        };
        match coordinates.observe(&node.name, rtt, payload) {
            Ok(None) => {}
            Ok(Some(moved_ms)) => self.sample("serf.coordinate.adjustment-ms", moved_ms),
            Err(why @ (Rejected::Version(_) | Rejected::Malformed(_))) => {
                self.complain(now, Level::Error, || format!("serf: {why}"));
            }
            Err(why) => {
                self.count("serf.coordinate.rejected", 1);
                self.complain(now, Level::Debug, || format!("serf: Rejected coordinate from {}: {why}", node.name));
            }
        }
    }
}
