//! Measures what gossip costs one member: a Serf state machine among simulated members, on virtual time.
//!
//! The simulated members behave like idle ones: they ping, acknowledge, and exchange their full state at the protocol's
//! intervals. Only the work of our member is timed: opening, handling and sealing messages. There are no sockets, so
//! kernel time is not included.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::Bytes;
use gossip::delegate::NodeState;
use gossip::envelope::Envelope;
use gossip::io::{self, Input, Now, StreamId};
use gossip::keyring::{Key, Keyring};
use gossip::memberlist;
use gossip::memberlist::message::{Ack, Packet, Ping, PushPull, PushedNode, Stream};
use gossip::serf::lamport::LamportTime;
use gossip::serf::message::{self as serf_message, Message};
use gossip::serf::{Config, Open, Output, Serf, Setup, member};
use gossip::stream::StreamReader;

use crate::usage;

/// Members of the pool, ours among them.
pub(crate) const MEMBERS: usize = 1000;
/// Virtual time that an idle member is watched for.
const WATCHED: Duration = Duration::from_secs(1800);
/// How long a packet or an exchange takes.
const TRIP: Duration = Duration::from_millis(1);
/// Interval of full state exchanges in a pool of a thousand. A member starts one and receives one in this time.
const EXCHANGES: Duration = Duration::from_secs(180);
/// Machines whose memory is measured together: a single one is lost in the allocator's noise.
const MACHINES: usize = 50;
const OURSELVES: &str = "member-0";
const NODE_ID: &str = "5f3c1f0e-9d0c-4b6e-8f53-0c8a5d1f7a11";
pub(crate) const NONCE: [u8; 12] = [7; 12];
pub(crate) const VERSIONS: [u8; 6] = [1, 5, 2, 2, 5, 4];

/// Cost of an idle member per second.
pub(crate) struct Idle {
    pub busy: Duration,
    pub bytes: f64,
}

/// An envelope without keys, or with one.
pub(crate) fn envelope(encrypted: bool) -> Result<Envelope> {
    let key = Key::new(&[5; 32]).map_err(|error| anyhow!("{error}"))?;
    Ok(Envelope { keyring: encrypted.then(|| Arc::new(Keyring::new(key))), ..Envelope::default() })
}

fn name(at: usize) -> String {
    format!("member-{at}")
}

fn address(at: usize) -> SocketAddr {
    let [.., high, low] = at.to_be_bytes();
    ([10, 0, high, low], 8301).into()
}

pub(crate) fn tags(id: &str) -> member::Tags {
    let tags = [("role", "node"), ("dc", "dc1"), ("vsn", "2"), ("build", "1.22.0:"), ("segment", "")];
    let id = ("id".to_owned(), id.to_owned());
    tags.into_iter().map(|(tag, value)| (tag.to_owned(), value.to_owned())).chain([id]).collect()
}

fn machine() -> Result<Serf> {
    let setup = Setup {
        config: Config::consul(OURSELVES, tags(NODE_ID)),
        memberlist: memberlist::Config::lan(OURSELVES, address(0)),
        admission: Box::new(Open),
        keyring: None,
        seed: 7,
        snapshot: None,
    };
    Serf::new(setup, Duration::ZERO, &mut Vec::new()).map_err(|error| anyhow!(error))
}

/// The full state of a pool member, as a push/pull message.
fn everything() -> Bytes {
    let nodes = (0..MEMBERS).map(|at| PushedNode {
        name: name(at),
        addr: Some(address(at).ip()),
        port: 8301,
        meta: member::encode_tags(4, &tags(NODE_ID)),
        incarnation: 1,
        state: Some(NodeState::Alive),
        vsn: Some(VERSIONS),
    });
    let user_state = Message::PushPull(serf_message::PushPull {
        time: LamportTime(2),
        status_times: (0..MEMBERS).map(|at| (name(at), LamportTime(1))).collect(),
        ..serf_message::PushPull::default()
    });
    Stream::PushPull(PushPull { join: false, nodes: nodes.collect(), user_state: user_state.encode() }).encode()
}

/// A member that knows all others.
fn member_with_full_state(everything: &Bytes) -> Result<Serf> {
    let mut serf = machine()?;
    let input = Input::Stream { stream: StreamId(0), from: address(1), message: everything.clone() };
    serf.handle(Duration::ZERO, input, &mut Vec::new());
    let known = serf.members().count();
    ensure!(known == MEMBERS, "it knows {known} members");
    Ok(serf)
}

fn ping(from: usize) -> Bytes {
    let source_addr = Some(address(from).ip());
    let node = OURSELVES.to_owned();
    Packet::Ping(Ping { seq_no: 9, node, source_addr, source_port: 8301, source_node: name(from) }).encode()
}

/// Pings that one core can open and handle per second.
pub(crate) fn packets(encrypted: bool, span: Duration) -> Result<f64> {
    let envelope = envelope(encrypted)?;
    let mut serf = member_with_full_state(&everything())?;
    let mut sealed = Vec::new();
    for from in 1..MEMBERS {
        let packet = envelope.seal_packet(&[ping(from)], true, NONCE).map_err(|error| anyhow!("{error:?}"))?;
        sealed.push((address(from), packet));
    }
    let mut out = Vec::new();
    let (started, mut count) = (Instant::now(), 0u32);
    while started.elapsed() < span {
        for (from, packet) in &sealed {
            let opened = envelope.open_packet(packet).map_err(|error| anyhow!("{error}"))?;
            serf.handle(Duration::ZERO, Input::Packet { from: *from, messages: opened.messages }, &mut out);
            ensure!(out.iter().any(is_packet), "a ping was not acknowledged");
            out.clear();
            count += 1;
        }
    }
    Ok(f64::from(count) / started.elapsed().as_secs_f64())
}

fn is_packet(output: &Output) -> bool {
    matches!(output, Output::Memberlist(io::Output::Packet { .. }))
}

/// Memory in bytes for each member that a machine knows.
pub(crate) fn memory() -> Result<f64> {
    let everything = everything();
    // The first machine also allocates what all of them share, so it is not measured.
    let first = member_with_full_state(&everything)?;
    let before = usage::resident_bytes(std::process::id())?;
    let machines = (0..MACHINES).map(|_| member_with_full_state(&everything)).collect::<Result<Vec<_>>>()?;
    let after = usage::resident_bytes(std::process::id())?;
    black_box((&first, &machines));
    Ok(after.saturating_sub(before) as f64 / (MACHINES * MEMBERS) as f64)
}

/// A message in transit to our member.
enum Arrival {
    Packet { from: SocketAddr, sealed: Bytes },
    Stream { from: SocketAddr, sealed: Bytes },
    Reply { exchange: io::ExchangeId, sealed: Bytes },
}

/// Our member among the others.
struct Pool {
    serf: Serf,
    envelope: Envelope,
    everything: Bytes,
    /// Ack payload of the other members: a copy of our last one.
    payload: Bytes,
    wire: BTreeMap<(Now, u64), Arrival>,
    sent: u64,
    busy: Duration,
    bytes: usize,
}

/// Measures an idle member.
pub(crate) fn idle(encrypted: bool) -> Result<Idle> {
    let everything = everything();
    let mut pool = Pool {
        serf: member_with_full_state(&everything)?,
        envelope: envelope(encrypted)?,
        everything,
        payload: Bytes::new(),
        wire: BTreeMap::new(),
        sent: 0,
        busy: Duration::ZERO,
        bytes: 0,
    };
    // Each member sends one ping per second, so ours receives one per second on average.
    for second in 0..WATCHED.as_secs() {
        let from = 1 + usize::try_from(second)? * 7919 % (MEMBERS - 1);
        let sealed = pool.seal(&[ping(from)])?;
        pool.send(Duration::from_secs(second), Arrival::Packet { from: address(from), sealed });
        if second % EXCHANGES.as_secs() == EXCHANGES.as_secs() / 2 {
            let sealed = pool.envelope.seal_stream(&pool.everything, NONCE);
            pool.send(Duration::from_secs(second), Arrival::Stream { from: address(from), sealed });
        }
    }
    // Broadcasts from the start are repeated for a while. Measure after that.
    pool.run(WATCHED / 6)?;
    (pool.busy, pool.bytes) = (Duration::ZERO, 0);
    pool.run(WATCHED)?;
    let alive = pool.serf.members().filter(|member| member.status == member::MemberStatus::Alive).count();
    ensure!(alive == MEMBERS, "only {alive} members are alive: the pool was not idle");
    let watched = WATCHED - WATCHED / 6;
    let busy = pool.busy.div_f64(watched.as_secs_f64());
    Ok(Idle { busy, bytes: pool.bytes as f64 / watched.as_secs_f64() })
}

impl Pool {
    fn seal(&self, messages: &[Bytes]) -> Result<Bytes> {
        self.envelope.seal_packet(messages, true, NONCE).map_err(|error| anyhow!("{error:?}"))
    }

    fn send(&mut self, at: Now, arrival: Arrival) {
        self.sent += 1;
        self.wire.insert((at, self.sent), arrival);
    }

    fn run(&mut self, until: Now) -> Result<()> {
        loop {
            let due = self.serf.deadline();
            let arriving = self.wire.first_key_value().map_or(Now::MAX, |((at, _), _)| *at);
            let now = due.min(arriving);
            if now > until {
                return Ok(());
            }
            let arrival = if arriving <= due { self.wire.pop_first().map(|(_, arrival)| arrival) } else { None };
            let mut out = Vec::new();
            let started = Instant::now();
            let input = match arrival {
                None => Input::Tick,
                Some(arrival) => self.open(arrival)?,
            };
            self.serf.handle(now, input, &mut out);
            self.busy += started.elapsed();
            for output in out {
                if let Output::Memberlist(output) = output {
                    self.carry_out(now, output)?;
                }
            }
        }
    }

    fn open(&self, arrival: Arrival) -> Result<Input> {
        let read = |mut reader: StreamReader, sealed: &Bytes| {
            let message = reader.push(sealed).map_err(|error| anyhow!("{error}"))?;
            message.context("incomplete stream")
        };
        Ok(match arrival {
            Arrival::Packet { from, sealed } => {
                let opened = self.envelope.open_packet(&sealed).map_err(|error| anyhow!("{error}"))?;
                Input::Packet { from, messages: opened.messages }
            }
            Arrival::Stream { from, sealed } => {
                let message = read(StreamReader::incoming(self.envelope.clone()), &sealed)?;
                Input::Stream { stream: StreamId(self.sent), from, message }
            }
            Arrival::Reply { exchange, sealed } => {
                let message = read(StreamReader::reply(self.envelope.clone()), &sealed)?;
                Input::Exchanged { exchange, result: Ok(Some(message)) }
            }
        })
    }

    /// Seals an output, which is timed, and simulates the reaction of the other members, which is not.
    fn carry_out(&mut self, now: Now, output: io::Output) -> Result<()> {
        let started = Instant::now();
        let sealed = match &output {
            io::Output::Packet { messages, checksum, .. } => {
                self.envelope.seal_packet(messages, *checksum, NONCE).map_err(|error| anyhow!("{error:?}"))?
            }
            io::Output::Exchange { message, .. } => self.envelope.seal_stream(message, NONCE),
            io::Output::Answer { message, .. } => self.envelope.seal_reply(message, NONCE),
            _ => return Ok(()),
        };
        self.busy += started.elapsed();
        self.bytes += sealed.len();
        match output {
            io::Output::Packet { to, messages, .. } => {
                for message in messages {
                    match Packet::decode(&message) {
                        Ok(Packet::Ping(ping)) => {
                            let ack = Ack { seq_no: ping.seq_no, payload: self.payload.clone() };
                            let sealed = self.seal(&[Packet::Ack(ack).encode()])?;
                            self.send(now + TRIP, Arrival::Packet { from: to.address, sealed });
                        }
                        Ok(Packet::Ack(ack)) => self.payload = ack.payload,
                        _ => {}
                    }
                }
            }
            io::Output::Exchange { exchange, reply: true, .. } => {
                let sealed = self.envelope.seal_reply(&self.everything, NONCE);
                self.send(now + TRIP, Arrival::Reply { exchange, sealed });
            }
            _ => {}
        }
        Ok(())
    }
}
