//! Probes one member to see whether it is alive.
//!
//! ```text
//! sent ── probe_timeout ── asked others, TCP ────────────── deadline
//!  ping    an ack ends it    an ack ends it                  TCP reached it: fine; else it is suspected
//! ```
//!
//! The deadline is the probe interval, longer if our own health score is bad; one probe runs at a time.
//! A failed probe also says something about ourselves: other members that were asked send at least a nack. If nacks are
//! missing, our own connection may be bad, and our health score gets worse.

use std::time::Duration;

use super::message::{Ack, IndirectPing, Nack, Packet, Ping, Stream, Suspect};
use super::{Memberlist, Turn, gossip, peer_of};
use crate::delegate::{Delegate, Node, NodeState};
use crate::io::{ExchangeId, Level, Now, Output};

/// The first memberlist protocol versions that support TCP pings and nacks, respectively.
const TCP_PING_SINCE: u8 = 3;
const NACK_SINCE: u8 = 4;

#[derive(Debug)]
pub(super) struct Probe {
    seq_no: u32,
    target: Node,
    incarnation: u32,
    sent: Now,
    ends: Now,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    Direct { until: Now },
    Indirect { nacks_wanted: u32, nacks: u32, fallback: Fallback },
}

#[derive(Debug)]
enum Fallback {
    None,
    Waiting(ExchangeId),
    Reached,
}

impl Probe {
    pub(super) fn deadline(&self) -> Now {
        match self.phase {
            Phase::Direct { until } => until,
            Phase::Indirect { .. } => self.ends,
        }
    }
}

impl Memberlist {
    pub(super) fn start_probe<D: Delegate>(&mut self, turn: &mut Turn<'_, D>) {
        let now = turn.now;
        let keep = self.config.gossip_to_the_dead_time;
        let Some(next) = self.roster.next_to_probe(&mut self.rng, now, &self.config.name, keep) else {
            self.late_probes = 0;
            return;
        };
        let (target, incarnation) = (next.node.clone(), next.incarnation);
        let interval = self.awareness.scale(self.config.probe_interval);
        if interval > self.config.probe_interval {
            turn.count("memberlist.degraded.probe", 1);
        }
        let seq_no = self.next_seq_no();
        let ping = Packet::Ping(self.ping(seq_no, &target.name)).encode();
        if target.state == NodeState::Alive {
            self.send(turn, peer_of(&target), ping);
        } else {
            // Tell a suspected member about the suspicion, so that it can refute it (Lifeguard, "Buddy System").
            let from = self.config.name.clone();
            let suspect = Packet::Suspect(Suspect { incarnation, node: target.name.clone(), from }).encode();
            let (to, checksum) = (peer_of(&target), gossip::takes_checksum(&target));
            turn.outputs.push(Output::Packet { to, messages: vec![ping, suspect], checksum });
        }
        let ends = now + interval;
        // Not scaled by our health score: waiting longer does not bring back lost packets.
        let until = ends.min(now + self.config.probe_timeout);
        let phase = Phase::Direct { until };
        self.probe = Some(Probe { seq_no, target, incarnation, sent: now, ends, phase });
    }

    /// A ping with our address, to which the ack is sent.
    pub(super) fn ping(&self, seq_no: u32, node: &str) -> Ping {
        Ping {
            seq_no,
            node: node.to_owned(),
            source_addr: Some(self.config.address.ip()),
            source_port: self.config.address.port(),
            source_node: self.config.name.clone(),
        }
    }

    pub(super) fn continue_probe<D: Delegate>(&mut self, turn: &mut Turn<'_, D>) {
        let Some(probe) = self.probe.take_if(|probe| probe.deadline() <= turn.now) else { return };
        match probe.phase {
            Phase::Direct { .. } => self.probe_indirectly(turn, probe),
            Phase::Indirect { nacks_wanted, nacks, ref fallback } => {
                let reached = matches!(fallback, Fallback::Reached);
                self.finish_probe(turn, &probe);
                if reached {
                    let name = &probe.target.name;
                    self.complain(turn, Level::Warn, || {
                        format!(
                            "Was able to connect to {name} over TCP but UDP probes failed, network may be misconfigured"
                        )
                    });
                    self.note_answer(true);
                    self.lacks_udp = true;
                } else {
                    self.fail_probe(turn, probe.target.name, probe.incarnation, nacks_wanted, nacks);
                }
            }
        }
    }

    /// Asks other members to probe the target, and tries TCP.
    fn probe_indirectly<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, mut probe: Probe) {
        let target = &probe.target;
        self.complain(turn, Level::Debug, || format!("Failed UDP ping: {} (timeout reached)", target.name));
        let helpers = self.roster.sample(&mut self.rng, self.config.indirect_checks, |entry| {
            let node = &entry.node;
            node.state == NodeState::Alive && node.name != self.config.name && node.name != target.name
        });
        let helpers: Vec<Node> = helpers.into_iter().map(|entry| entry.node.clone()).collect();
        let mut nacks_wanted = 0;
        for helper in helpers {
            let nack = helper.versions[1] >= NACK_SINCE;
            nacks_wanted += u32::from(nack);
            let asked = IndirectPing {
                seq_no: probe.seq_no,
                target: Some(target.address.ip()),
                port: target.address.port(),
                node: target.name.clone(),
                nack,
                source_addr: Some(self.config.address.ip()),
                source_port: self.config.address.port(),
                source_node: self.config.name.clone(),
            };
            self.send(turn, peer_of(&helper), Packet::IndirectPing(asked).encode());
        }
        let left = probe.ends.saturating_sub(turn.now);
        let mut fallback = Fallback::None;
        if self.config.tcp_pings && target.versions[1] >= TCP_PING_SINCE && left > Duration::ZERO {
            let ping = Stream::Ping(self.ping(probe.seq_no, &target.name)).encode();
            let exchange = self.exchanges.start_ping(turn.now, peer_of(target), ping, left, turn.outputs);
            fallback = exchange.map_or(Fallback::None, Fallback::Waiting);
        }
        probe.phase = Phase::Indirect { nacks_wanted, nacks: 0, fallback };
        self.probe = Some(probe);
        // If the deadline has passed, too, the probe ends now.
        self.continue_probe_if_over(turn);
    }

    fn continue_probe_if_over<D: Delegate>(&mut self, turn: &mut Turn<'_, D>) {
        if self.probe.as_ref().is_some_and(|probe| probe.ends <= turn.now && probe.sent < probe.ends) {
            self.continue_probe(turn);
        }
    }

    fn fail_probe<D: Delegate>(
        &mut self,
        turn: &mut Turn<'_, D>,
        node: String,
        incarnation: u32,
        nacks_wanted: u32,
        nacks: u32,
    ) {
        // If no nacks were expected, each failure costs us one point.
        let missed = if nacks_wanted == 0 { 1 } else { nacks_wanted.saturating_sub(nacks) };
        self.awareness.worse_by(missed);
        self.complain(turn, Level::Info, || format!("Suspect {node} has failed, no acks received"));
        let from = self.config.name.clone();
        self.take_suspect(turn, Suspect { incarnation, node, from });
    }

    fn note_answer(&mut self, is_late: bool) {
        self.awareness.better();
        self.late_probes = (self.late_probes << 1) | u32::from(is_late);
    }

    fn finish_probe<D>(&mut self, turn: &mut Turn<'_, D>, probe: &Probe) {
        let took = turn.now.saturating_sub(probe.sent);
        turn.sample("memberlist.probeNode", took.as_secs_f64() * 1000.0);
    }

    pub(super) fn take_ack<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, ack: &Ack) {
        let Some(probe) = self.probe.take_if(|probe| probe.seq_no == ack.seq_no) else {
            self.relay_ack(turn, ack.seq_no);
            return;
        };
        self.finish_probe(turn, &probe);
        let is_late = matches!(probe.phase, Phase::Indirect { .. });
        self.note_answer(is_late);
        self.lacks_udp = false;
        // A later ack may have come through another member, so it does not measure the round trip.
        if !is_late {
            let rtt = turn.now.saturating_sub(probe.sent);
            turn.delegate.ping_complete(turn.now, &probe.target, rtt, &ack.payload);
        }
    }

    pub(super) fn take_nack(&mut self, nack: &Nack) {
        if let Some(Probe { seq_no, phase: Phase::Indirect { nacks_wanted, nacks, .. }, .. }) = &mut self.probe
            && *seq_no == nack.seq_no
        {
            *nacks = (*nacks + 1).min(*nacks_wanted);
        }
    }

    /// Records the result of the ping over TCP: the sequence number of the ack, if there was one.
    pub(super) fn take_fallback(&mut self, exchange: ExchangeId, acked: Option<u32>) {
        let Some(probe) = &mut self.probe else { return };
        if let Phase::Indirect { fallback, .. } = &mut probe.phase
            && matches!(fallback, Fallback::Waiting(waiting) if *waiting == exchange)
        {
            *fallback = if acked == Some(probe.seq_no) { Fallback::Reached } else { Fallback::None };
        }
    }
}
