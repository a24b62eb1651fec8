//! Probes members on behalf of others.
//!
//! Invariants: at most [`RELAYS_MAX`] at a time; each ends after the probe timeout, with a nack if one was asked for.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};

use super::message::{Ack, IndirectPing, Nack, Packet};
use super::{Level, Memberlist, Turn};
use crate::delegate::Delegate;
use crate::io::{Now, Peer};

/// The maximum number of concurrent relays. Each lasts half a second, and a well-behaved member requests only a few.
const RELAYS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Relays {
    /// By our own sequence number.
    open: BTreeMap<u32, Relay>,
    /// Relays in deadline order. May include acked ones that are no longer in `open`.
    order: VecDeque<(Now, u32)>,
}

#[derive(Debug)]
struct Relay {
    origin: Peer,
    seq_no: u32,
    nack: bool,
}

impl Relays {
    pub(super) fn deadline(&self) -> Option<Now> {
        self.order.front().map(|&(ends, _)| ends)
    }
}

impl Memberlist {
    pub(super) fn take_indirect_ping<D: Delegate>(
        &mut self,
        turn: &mut Turn<'_, D>,
        from: SocketAddr,
        asked: IndirectPing,
    ) {
        let Some(target) = asked.target else {
            self.complain(turn, Level::Error, || format!("an indirect ping without a target from={from}"));
            return;
        };
        if self.relays.order.len() >= RELAYS_MAX {
            self.complain(turn, Level::Warn, || format!("too many indirect pings, one dropped from={from}"));
            return;
        }
        let port = if asked.port == 0 { self.config.address.port() } else { asked.port };
        let to = Peer { name: asked.node, address: (target, port).into() };
        let origin = answer_to(asked.source_addr, asked.source_port, asked.source_node, from);
        let own = self.next_seq_no();
        self.relays.open.insert(own, Relay { origin, seq_no: asked.seq_no, nack: asked.nack });
        self.relays.order.push_back((turn.now + self.config.probe_timeout, own));
        let ping = Packet::Ping(self.ping(own, &to.name)).encode();
        self.send(turn, to, ping);
    }

    pub(super) fn relay_ack<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, own: u32) {
        let Some(relay) = self.relays.open.remove(&own) else { return };
        // Leave out the payload: it is about the target and us, not about the member that asked.
        let ack = Packet::Ack(Ack { seq_no: relay.seq_no, ..Ack::default() }).encode();
        self.send(turn, relay.origin, ack);
    }

    pub(super) fn end_relays<D: Delegate>(&mut self, turn: &mut Turn<'_, D>) {
        while let Some((_, own)) = self.relays.order.pop_front_if(|(ends, _)| *ends <= turn.now) {
            let Some(relay) = self.relays.open.remove(&own) else { continue };
            if relay.nack {
                let nack = Packet::Nack(Nack { seq_no: relay.seq_no }).encode();
                self.send(turn, relay.origin, nack);
            }
        }
    }
}

/// Where to send a response: to the address in the message, or else to the sender of the packet.
pub(super) fn answer_to(address: Option<IpAddr>, port: u16, name: String, from: SocketAddr) -> Peer {
    let address = match address {
        Some(address) if port > 0 => (address, port).into(),
        _ => from,
    };
    Peer { name, address }
}
