//! Replays the Raft calls that the bridge has exchanged with a real Consul server.
//!
//! The bridge must answer Consul's calls as it did then. Its own calls must have the bytes that Consul has accepted.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on should stop")]

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::path::Path;
use std::time::Duration;

use bridge::message::{Reply, Request};
use bridge::{Answer, Bridge, Call, Entry, Identity, Input, Journal, Order, Phase, Question, TICK};
use replica::consul_log::{Comparison, Replay};
use replica::migration::{read_archive, replay};
use replica::{Configuration, LogStore as _, MemoryLog, Moment, NoProbe, Replica, Settings, Timing, Unconnected};
use state::consul::Version;
use state::{Index, Limits, State};
use wire::msgpack::Decoder;

use super::RECORDING;
use crate::harness::{Home, unpack};

/// The bridge needs fewer steps than this for its next call.
const STEPS_MAX: usize = 100;

struct Exchange<'a> {
    is_from_consul: bool,
    bytes: &'a [u8],
    from: Identity,
    request: Request,
    snapshot: &'a [u8],
    reply: Reply,
}

/// One direction of a connection. `times` has the number of the segment that begins at each offset.
#[derive(Default)]
struct Stream {
    bytes: Vec<u8>,
    times: BTreeMap<usize, usize>,
}

/// By whether Consul has called, and the caller's port. Replies come before requests.
fn streams(mut rest: &[u8]) -> BTreeMap<(bool, u16), [Stream; 2]> {
    let (mut streams, mut time) = (BTreeMap::<_, [Stream; 2]>::new(), 0);
    while let Some((&[is_from_consul, is_request, high, low, ref length @ ..], behind)) = rest.split_first_chunk::<8>()
    {
        let data;
        (data, rest) = behind.split_at(u32::from_be_bytes(*length) as usize);
        let stream = &mut streams.entry((is_from_consul == 1, u16::from_be_bytes([high, low]))).or_default()
            [usize::from(is_request)];
        stream.times.insert(stream.bytes.len(), time);
        stream.bytes.extend(data);
        time += 1;
    }
    streams
}

/// The calls that got a reply, in the order in which they were sent.
fn exchanges(streams: &BTreeMap<(bool, u16), [Stream; 2]>) -> VecDeque<Exchange<'_>> {
    let mut all = BTreeMap::new();
    for (&(is_from_consul, _), [replies, requests]) in streams {
        let (mut replies, mut at) = (Decoder::new(&replies.bytes), 0);
        while let (Ok(error), Ok(reply)) = (replies.skip(), replies.skip()) {
            let body = Decoder::new(&requests.bytes[at + 1..]).skip().unwrap();
            let (from, request) = Request::decode(requests.bytes[at], body).unwrap();
            let size = if let Request::Snapshot(snapshot) = &request { snapshot.size as usize } else { 0 };
            let (bytes, snapshot) = requests.bytes[at..at + 1 + body.len() + size].split_at(1 + body.len());
            let reply = Reply::decode(error, reply).unwrap().unwrap();
            let time = requests.times.range(..=at).next_back().unwrap().1;
            all.insert((time, at), Exchange { is_from_consul, bytes, from, request, snapshot, reply });
            at += bytes.len() + size;
        }
    }
    all.into_values().collect()
}

struct Run {
    state: State,
    bridge: Bridge,
    now: Duration,
    inputs: Vec<Input>,
    calls: VecDeque<Call>,
    replies: BTreeMap<u64, Reply>,
    phases: Vec<Phase>,
}

impl Run {
    fn journal(&mut self) -> &mut Journal {
        &mut self.state.migration_mut().unwrap().journal
    }

    fn apply(&mut self, committed: Vec<Entry>) {
        committed.into_iter().for_each(|entry| replay(&mut self.state, entry));
    }

    /// Steps until the journal no longer changes.
    fn settle(&mut self) {
        for _ in 0..STEPS_MAX {
            let effects = self.bridge.step(self.now, &self.state.migration().unwrap().journal, self.inputs.drain(..));
            self.calls.extend(effects.calls);
            self.replies.extend(effects.replies.into_iter().map(|(number, reply)| (number, reply.unwrap())));
            if effects.changes.is_empty() {
                return;
            }
            for change in effects.changes {
                let committed = self.journal().change(change);
                self.apply(committed);
                let phase = self.journal().phase();
                self.phases.push(phase);
            }
        }
        panic!("the bridge does not come to rest");
    }

    fn serve(&mut self, number: u64, Exchange { from, request, snapshot, .. }: &Exchange<'_>) {
        if *request == Request::TimeoutNow {
            self.inputs.push(Input::Order(Order::TakeOver));
        }
        self.inputs.push(Input::Request { number, from: from.clone(), request: request.clone() });
        self.settle();
        if let Request::Snapshot(head) = request {
            assert_eq!(self.journal().install(head.last, head.configuration.clone()), None);
            let theirs = Replay::after_snapshot(*snapshot, head.last.index, head.last.term).unwrap();
            self.state.install_consul_snapshot(theirs.into_unconverted().0, Index(head.last.index));
        }
    }

    /// Does what Curule's clients and the operator have done before this call.
    fn prepare(&mut self, call: &Request) {
        let Request::Append(append) = call else { return };
        for entry in &append.entries {
            if entry.index > self.journal().last().index && self.journal().phase() == Phase::Leading {
                if entry.kind == Entry::COMMAND {
                    let committed = self.journal().write_command(entry.data.clone());
                    self.apply(committed);
                } else {
                    return self.inputs.insert(0, Input::Order(Order::RollBack));
                }
            }
        }
    }

    /// Calls of the same step may have left in any order.
    fn call_with(&mut self, bytes: &[u8]) -> Option<Call> {
        let own = self.journal().bridge().clone();
        let is_same = |call: &Call| matches!(&call.question, Question::Raft(request) if request.encode(&own) == bytes);
        for _ in 0..STEPS_MAX {
            if let Some(at) = self.calls.iter().position(is_same) {
                return self.calls.remove(at);
            }
            self.now += TICK;
            self.settle();
        }
        None
    }
}

#[test]
fn the_bridge_speaks_with_consul_as_recorded() {
    let home = Home::bare();
    unpack(RECORDING, home.path());
    let streams = streams(&fs::read(home.path().join("exchanges")).unwrap());
    let exchanges = exchanges(&streams);
    let own = exchanges.iter().find(|exchange| !exchange.is_from_consul).unwrap().from.clone();
    let mut state = State::default();
    state.begin_migration(Version::ASSUMED, own.clone()).unwrap();
    let (inputs, calls, replies, phases) = Default::default();
    let bridge = Bridge::new(own, Duration::ZERO, 1);
    let mut run = Run { state, bridge, now: Duration::ZERO, inputs, calls, replies, phases };
    for (number, exchange) in (0..).zip(&exchanges) {
        if exchange.is_from_consul {
            run.serve(number, exchange);
            continue;
        }
        run.prepare(&exchange.request);
        let Some(call) = run.call_with(exchange.bytes) else {
            panic!("call {number} is not {:?} but {:?}", exchange.request, run.calls.front())
        };
        run.inputs.push(Input::Answered(call, Answer::Raft(exchange.reply)));
    }

    let served = (0..).zip(&exchanges).filter(|(_, exchange)| exchange.is_from_consul);
    for (number, Exchange { reply, .. }) in served {
        // Heartbeats and entries come on different connections, so the last index depends on chance.
        assert_eq!(
            Reply { last_index: reply.last_index, ..run.replies[&number] },
            *reply,
            "the reply to call {number}"
        );
    }
    assert!(run.calls.len() <= 1, "it has made other calls: {:?}", run.calls);
    run.phases.dedup();
    let take_over = [Phase::Following, Phase::TakingOver, Phase::Leading];
    assert_eq!(run.phases, [&take_over[..], &[Phase::RollingBack], &take_over].concat());
    let (meta, consuls) =
        read_archive(&fs::read(home.path().join("consul.snap")).unwrap(), state::Level::LATEST).unwrap();
    let comparison = Comparison::of(&run.state, &consuls.into_unconverted().0, Version::ASSUMED);
    assert_eq!((run.state.applied().0, comparison.differences), (meta.index, Vec::new()));
}

/// The state of a server that starts with this log. It must have reached Consul's entry at `index`.
pub(super) fn state_of_log(data_dir: &Path, index: u64) -> State {
    let log = disk::open(data_dir).unwrap();
    let (mut store, mut hard_state) = (MemoryLog::default(), log.recovered().hard_state);
    hard_state.commit = log.last_index();
    store.append(&log.entries(1, hard_state.commit + 1, u64::MAX).unwrap(), Some(&hard_state)).unwrap();
    let founding = Some(Configuration::founding(1, [("server".to_owned(), "127.0.0.1:8300".to_owned())]));
    let settings = Settings {
        id: "server".to_owned(),
        address: "127.0.0.1:8300".to_owned(),
        limits: Limits::default(),
        timing: Timing::of_multiplier(1),
        seed: 1,
        founding,
        asks_first: false,
    };
    let (replica, _) =
        Replica::open(Box::new(store), settings, Moment(1), Box::new(NoProbe), Box::new(Unconnected)).unwrap();
    assert_eq!(replica.state().applied().0, index);
    replica.state().clone()
}
