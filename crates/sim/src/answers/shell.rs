//! Performs the effects of the agent's state machine: calls, probes, corrections and the file.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::{DiscoveryRules, Rules};
use answers::chunks::Chunked;
use answers::file::Saved;
use answers::outage::report::{Health, Report};
use answers::outage::{Heard, Member, Peers, Presence};
use answers::{
    Answers, Call, Cause, Effect, Failure, Found, Input, Method, Now, Outcome, Part, Response, Serial, Settings,
    TokenState,
};
use rand::RngExt as _;
use state::{QueryMeta, ReadMode};
use wire::msgpack;

use super::Planted;
use super::clients::{Form, Lookup, Token};
use super::servers::{Condition, Host, Rows};
use super::world::World;

pub(super) const TIGHT_BYTES: usize = 24_000;
/// The longest time that a reply takes.
pub(super) const TRANSIT_MAX: Duration = Duration::from_millis(1500);
/// After this time, a call without a server or a leader fails.
const TIMEOUT: Duration = Duration::from_secs(4);
const REVIEW_INTERVAL: Duration = Duration::from_secs(5);
/// A token loses a rule this often. Its answers do not depend on that rule.
const EDIT_INTERVAL_S: u64 = 12;

/// What a restart of the agent loses.
pub(super) struct Process {
    pub answers: Answers,
    started: Duration,
    pub calls: BTreeMap<Serial, Sent>,
    /// Each with the time of its arrival.
    inputs: Vec<(Duration, Input)>,
}

pub(super) struct Sent {
    call: Call,
    at: Duration,
    /// When a server looks at it next. `None` once the reply is on its way.
    due: Option<Duration>,
}

impl Process {
    pub(super) fn new(started: Duration, is_tight: bool) -> Process {
        let bytes_max = if is_tight { [TIGHT_BYTES; 2] } else { Settings::BYTES_MAX };
        let review_interval = Some(REVIEW_INTERVAL);
        let answers =
            Answers::new(Settings { datacenter: "dc1".into(), denies_while_down: false, review_interval, bytes_max });
        Process { answers, started, calls: BTreeMap::new(), inputs: Vec::new() }
    }
}

pub(super) fn rows_of(response: &Response) -> Rows {
    let fields: BTreeMap<String, Rows> = msgpack::from_slice(&response.body.bytes).expect("it was encoded here");
    fields.into_values().flatten().collect()
}

fn failed(cause: Cause) -> Outcome {
    Outcome::Failed(Failure { cause, error: Arc::new(()) })
}

impl World {
    pub(super) fn agent_time(&mut self) -> Now {
        let wall = self.now.as_secs().cast_signed() + self.clock_error;
        Now { time: self.now - self.process.started, wall, dice: self.rng.random() }
    }

    pub(super) fn handle(&mut self, input: Input) {
        if let Input::Replied { call, outcomes, .. } = &input {
            let Some(Sent { call, at, .. }) = self.process.calls.remove(call) else { return };
            call.parts
                .iter()
                .zip(outcomes)
                .for_each(|(part, outcome)| self.note_reply(Lookup::of(&part.question), outcome, at));
        }

        let now = self.agent_time();
        let mut effects = Vec::new();
        self.process.answers.handle(now, input, &mut effects);
        effects.into_iter().for_each(|effect| self.perform(effect));
    }

    pub(super) fn run_process(&mut self) {
        let due = self.process.calls.iter().filter(|(_, sent)| sent.due.is_some_and(|due| due <= self.now));
        for serial in Vec::from_iter(due.map(|(serial, _)| *serial)) {
            self.serve(serial);
        }
        for (_, input) in Vec::from_iter(self.process.inputs.extract_if(.., |(due, _)| *due <= self.now)) {
            self.handle(input);
        }

        let is_due = self.process.answers.deadline().is_some_and(|due| self.process.started + due <= self.now);
        if is_due && self.planted != Planted::TicksLost {
            self.handle(Input::Tick);
        }
    }

    fn later(&mut self, most: Duration, input: Input) {
        self.process.inputs.push((self.now + most.mul_f64(self.rng.random()), input));
    }

    fn perform(&mut self, effect: Effect) {
        let soon = Duration::from_millis(30);
        match effect {
            Effect::End(id, result) => self.judge(id, result),
            Effect::Gather(lane) => self.later(Duration::ZERO, Input::Gathered(lane)),
            Effect::Call(call) => {
                self.oracle.calls += 1;
                self.process.calls.insert(call.serial, Sent { call, at: self.now, due: Some(self.now) });
            }
            Effect::Cancel(serial) => drop(self.process.calls.remove(&serial)),
            Effect::ReadToken(serial, question) => {
                let state = self.state_of(Lookup::of(&question).token);
                self.later(soon, Input::Token { token: question.token, serial, state });
            }
            Effect::Probe => {
                let (most, heard) = match self.servers.condition {
                    Condition::Healthy | Condition::Lagging(_) => (soon, Heard::Leader),
                    Condition::Leaderless(_) => (soon, Heard::NoLeader),
                    Condition::Dead | Condition::Frozen => (30 * soon, Heard::Nothing),
                };
                self.later(most, Input::Probed { heard, outrun: None });
            }
            Effect::Correct(job) => self.later(soon, Input::Corrected(job.run())),
            Effect::Save => {
                self.save(false);
                self.later(soon, Input::Saved(Some(self.file.len())));
            }
            Effect::SaveChanges => {
                let now = self.agent_time();
                let whole = Saved::decode(&self.file, "dc1").expect("a whole file comes first");
                self.changes = self.process.answers.changes(now, whole.id()).encode().concat();
                self.later(soon, Input::ChangesSaved(self.changes.len()));
            }
            Effect::Observe => self.oracle.news_at = self.now,
            Effect::DoubtServer | Effect::Note(_) => {}
        }
    }

    pub(super) fn save(&mut self, is_last: bool) {
        let now = self.agent_time();
        self.file = self.process.answers.snapshot(now, is_last).encode().concat();
    }

    pub(super) fn is_valid(&self, token: Token) -> bool {
        token != Token::Mortal || !self.is_deleted && self.now.as_secs().cast_signed() < self.expires
    }

    fn state_of(&self, token: Token) -> TokenState {
        if !self.is_valid(token) {
            return if self.planted == Planted::RefusalsIgnored { TokenState::Unread } else { TokenState::Gone };
        }

        let is_mortal = token == Token::Mortal && self.planted != Planted::ExpiryIgnored;
        // A loss may cost a token its answers, and the oracle expects those of the plain token.
        let edits = if token == Token::Plain { 0 } else { self.now.as_secs() / EDIT_INTERVAL_S };
        let rules = Rules::parse(&format!(r#"service "s{edits}" {{ policy = "read" }}"#)).expect("it is valid");

        let expires = if is_mortal { self.expires } else { i64::MAX };
        TokenState::Valid { expires, rules: Some(DiscoveryRules::of([(&rules, &[][..])]).into()) }
    }

    pub(super) fn wake_calls(&mut self) {
        let waiting = self.process.calls.values_mut().filter_map(|sent| sent.due.as_mut());
        waiting.filter(|_| self.planted != Planted::ChangesLost).for_each(|due| *due = self.now);
    }

    fn serve(&mut self, serial: Serial) {
        let Some(Sent { call, at, .. }) = self.process.calls.remove(&serial) else { return };
        let end = at + if call.min_index.is_zero() { Duration::ZERO } else { call.wait };
        let outcomes: Vec<_> = call.parts.iter().map(|part| self.outcome_of(&call, part)).collect();

        let due = match (&outcomes[0], call.method) {
            (Outcome::Failed(Failure { cause: Cause::Down(_), .. }), _)
                if self.servers.condition != Condition::Dead =>
            {
                end + TIMEOUT
            }
            (Outcome::Found(found), Method::Follow(_, known)) => {
                if found.response.body.digest == known {
                    end
                } else {
                    at
                }
            }
            (Outcome::Found(Found { meta, .. }) | Outcome::Named(_, meta), _) if meta.index <= call.min_index => end,
            _ => at,
        };
        let due = Some(due).filter(|due| self.now < *due);

        if due.is_none() {
            let server = (call.method != Method::Plain).then(|| SocketAddr::from(([10, 9, 0, 1], 8300)));
            let most = if self.rng.random_bool(0.05) { TRANSIT_MAX } else { Duration::from_millis(40) };
            self.later(most, Input::Replied { call: serial, server, outcomes });
        }
        self.process.calls.insert(serial, Sent { call, at, due });
    }

    fn outcome_of(&mut self, call: &Call, part: &Part) -> Outcome {
        let lookup = Lookup::of(&part.question);
        let (time, known_leader) = match (self.servers.condition, call.mode) {
            (Condition::Dead | Condition::Frozen, _) => return failed(Cause::Down(Heard::Nothing)),
            (Condition::Lagging(time), ReadMode::Stale) => (time, true),
            (Condition::Leaderless(time), ReadMode::Stale) => (time, false),
            (Condition::Leaderless(_), _) => return failed(Cause::Down(Heard::NoLeader)),
            _ => (self.now, true),
        };
        if !self.is_valid(lookup.token) {
            return failed(if self.planted == Planted::RefusalsIgnored { Cause::Other } else { Cause::UnknownToken });
        }
        if call.method != Method::Plain && self.rng.random_bool(0.01) {
            return Outcome::Declined;
        }

        let (rows, meta) = self.servers.answer(lookup, time);
        let last_contact = if self.planted == Planted::LagHidden { Duration::ZERO } else { self.now - time };
        let meta = QueryMeta { known_leader, last_contact, mode: call.mode, ..meta };
        self.oracle.give(lookup.token, &rows);

        let is_empty = rows.is_empty() && self.planted != Planted::EmptyAnswersKept;
        let body =
            Chunked::whole(msgpack::to_vec(&BTreeMap::from([("Nodes", rows)])).expect("rows can be encoded").into());
        // A listing stands for a large response.
        if lookup.form == Form::Listing && call.method == Method::Shared {
            return Outcome::Named(body.digest, meta);
        }
        Outcome::Found(Found { response: Response::new(part.question.query, body, is_empty), meta })
    }

    pub(super) fn gossip(&mut self) {
        if !self.process.answers.corrects() {
            return;
        }

        let report = |host: &Host| {
            let health = if host.is_passing { Health::Passing } else { Health::Critical };
            let own = (host.presence == Presence::Alive).then_some((&host.service, health));
            (own.is_some() || self.planted == Planted::UnreachableIsDead)
                .then(|| (host.name.clone(), Report::new(Health::Passing, own)))
        };
        self.handle(Input::Reports(self.hosts.iter().filter_map(report).collect()));

        let member = |host: &Host| {
            (host.name.clone(), Some(Member { presence: host.presence, address: host.address.into(), reports: true }))
        };
        self.handle(Input::Gossip(
            Peers { alive: 9, clients: 9, is_unheard: false },
            self.hosts.iter().map(member).collect(),
        ));
    }
}
