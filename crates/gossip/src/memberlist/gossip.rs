//! Receives and sends packets, and fills them up with broadcasts.

use std::net::SocketAddr;

use bytes::Bytes;

use super::broadcast::transmit_limit;
use super::message::{self, Ack, Alive, Packet, Suspect};
use super::relay::answer_to;
use super::rules::{Source, alive_of};
use super::{Level, Memberlist, Turn, budget, peer_of};
use crate::delegate::{Delegate, Node, NodeState};
use crate::io::{Output, Peer};

/// The first memberlist protocol version that supports checksums.
const CHECKSUM_SINCE: u8 = 5;
/// In a larger pool, each member repeats a message often enough for all to hear it.
const SMALL_POOL: usize = 16;

pub(super) fn takes_checksum(node: &Node) -> bool {
    node.versions[1] >= CHECKSUM_SINCE
}

impl Memberlist {
    pub(super) fn take_packet<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, from: SocketAddr, packet: Packet) {
        if self.strangers.contains(turn.now, from) {
            return self.ask_about_strangers(turn);
        }
        match packet {
            Packet::Ping(ping) => {
                if !ping.node.is_empty() && ping.node != self.config.name {
                    self.complain(turn, Level::Warn, || {
                        format!("Got ping for unexpected node '{}' from={from}", ping.node)
                    });
                    return;
                }
                let payload = turn.delegate.ack_payload();
                let to = answer_to(ping.source_addr, ping.source_port, ping.source_node, from);
                self.send(turn, to.clone(), Packet::Ack(Ack { seq_no: ping.seq_no, payload }).encode());
                self.tell_accused(turn, to);
            }
            Packet::IndirectPing(asked) => self.take_indirect_ping(turn, from, asked),
            Packet::Ack(ack) => self.take_ack(turn, &ack),
            Packet::Nack(nack) => self.take_nack(&nack),
            Packet::Suspect(suspect) => self.take_suspect(turn, suspect),
            Packet::Alive(alive) => self.take_alive_from(turn, from, alive),
            Packet::Dead(dead) => self.take_dead(turn, dead, None),
            Packet::User(body) => turn.delegate.message(turn.now, &body, turn.outputs),
        }
    }

    /// A member that pings us runs. If we take it for dead, it must hear that to refute it. After a partition, the
    /// rumor may have ended without reaching it. A suspect hears it with our own pings.
    fn tell_accused<D>(&self, turn: &mut Turn<'_, D>, to: Peer) {
        let Some(known) = self.roster.get(&to.name).filter(|known| known.node.address == to.address) else { return };
        if known.node.state == NodeState::Dead {
            let suspect =
                Suspect { incarnation: known.incarnation, node: to.name.clone(), from: self.config.name.clone() };
            let checksum = takes_checksum(&known.node);
            turn.outputs.push(Output::Packet { to, messages: vec![Packet::Suspect(suspect).encode()], checksum });
        }
    }

    fn take_alive_from<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, from: SocketAddr, alive: Alive) {
        if self.config.allows(from.ip()) {
            self.take_alive(turn, alive, Source::Packet);
        } else {
            self.complain(turn, Level::Debug, || format!("Blocked alive message: {} is not allowed", from.ip()));
        }
    }

    /// Bytes for the messages of a packet, including a [`budget::COMPOUND_EACH`] for each.
    pub(super) fn packet_room(&self) -> usize {
        self.config.packet_max.saturating_sub(self.config.packet_overhead + budget::COMPOUND_HEADER)
    }

    /// Sends a message with as many broadcasts as fit beside it.
    pub(super) fn send<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, to: Peer, message: Bytes) {
        let room = self.packet_room().saturating_sub(budget::COMPOUND_EACH + message.len());
        let mut messages = vec![message];
        messages.extend(self.take_news(turn, room));
        messages.truncate(budget::COMPOUND_MESSAGES_MAX);
        let checksum = self.roster.get(&to.name).is_some_and(|entry| takes_checksum(&entry.node));
        turn.outputs.push(Output::Packet { to, messages, checksum });
    }

    /// Sends news about ourselves to each member of a small pool. A message is repeated only a few times there, partly
    /// to dead members. A member that misses it would keep our old tags until its next push/pull.
    pub(super) fn tell_small_pool<D>(&mut self, turn: &mut Turn<'_, D>) {
        if !std::mem::take(&mut self.has_own_news) || self.leaving || self.roster.len() > SMALL_POOL {
            return;
        }
        let Some(own) = self.roster.get(&self.config.name) else { return };
        let message = alive_of(&own.node, own.incarnation);

        for entry in self.roster.iter().filter(|entry| !entry.gone() && entry.node.name != own.node.name) {
            let checksum = takes_checksum(&entry.node);
            turn.outputs.push(Output::Packet { to: peer_of(&entry.node), messages: vec![message.clone()], checksum });
        }
    }

    /// One round of gossip: sends broadcasts to a few random members. Members that died recently get them, too: one
    /// that is alive learns of its supposed death and can refute it.
    pub(super) fn gossip<D: Delegate>(&mut self, turn: &mut Turn<'_, D>) {
        let now = turn.now;
        let hearers = self.roster.sample(&mut self.rng, self.config.gossip_nodes, |entry| {
            entry.node.name != self.config.name
                && match entry.node.state {
                    NodeState::Alive | NodeState::Suspect => true,
                    NodeState::Dead => now.saturating_sub(entry.changed) <= self.config.gossip_to_the_dead_time,
                    NodeState::Left => false,
                }
        });
        let hearers: Vec<(Peer, bool)> =
            hearers.into_iter().map(|entry| (peer_of(&entry.node), takes_checksum(&entry.node))).collect();
        for (to, checksum) in hearers {
            let news = self.take_news(turn, self.packet_room());
            if news.is_empty() {
                return;
            }
            for messages in news.chunks(budget::COMPOUND_MESSAGES_MAX) {
                turn.outputs.push(Output::Packet { to: to.clone(), messages: messages.to_vec(), checksum });
            }
        }
    }

    /// Takes broadcasts of memberlist first, then those of the layer above, all within `room`.
    fn take_news<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, room: usize) -> Vec<Bytes> {
        let limit = transmit_limit(self.config.retransmit_mult, self.roster.len());
        let mut news = self.news.take(budget::COMPOUND_EACH, room, limit);
        let used: usize = news.iter().map(|message| message.len() + budget::COMPOUND_EACH).sum();
        let overhead = budget::COMPOUND_EACH + budget::USER_EACH;
        let room = room.saturating_sub(used);
        if room > overhead {
            let bodies = turn.delegate.broadcasts(overhead, room);
            news.extend(bodies.iter().map(|body| message::user(body)));
        }
        news
    }
}
