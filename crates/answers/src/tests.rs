//! The costs and limits of single rules. `sim` has faults at random, and checks which answers are right.

mod recovery;
mod review;
mod rights;

use std::sync::Arc;
use std::time::Duration;

use state::{Index, QueryMeta, ReadMode};

use crate::chunks::Chunked;
use crate::file::Saved;
use crate::outage::Heard;
use crate::{
    Answer, Answers, Caching, Call, Cause, Effect, Failure, Found, Input, Method, Now, Origin, Outcome, Question, Read,
    Refresh, Response, Rights, Settings, Shape, Sharing, TokenState, digest,
};

const DAY_MS: u64 = 24 * 3_600_000;

/// Its server answers only when it is told to.
struct Rig {
    answers: Answers,
    now: Now,
    reads: u64,
    calls: Vec<Call>,
    ended: Vec<Option<Answer>>,
    /// The server's port, its index, and the size of each response.
    port: u16,
    index: u8,
    size: usize,
    saved_bytes: usize,
    /// The whole file and the changes, if a test needs them.
    files: Option<[Saved; 2]>,
    probes: usize,
    /// What the server says about each token, and how often it was asked.
    token: TokenState,
    token_reads: usize,
}

fn read(name: impl ToString, token: u8) -> Read {
    let query = digest(&[name.to_string().as_bytes()]);
    let key = digest(&[&query, &[token]]);
    let question = Question {
        query,
        token: [token; _],
        key,
        shape: Shape::Listing,
        sharing: Sharing::Any,
        lookup: |_, _| None,
        bytes: 1000,
        context: Box::new(()),
    };

    Read {
        question: Arc::new(question),
        mode: ReadMode::Stale,
        min_index: Index(0),
        wait: Duration::from_secs(60),
        max_stale: None,
        caching: None,
        falls_back: false,
    }
}

fn cached(name: impl ToString, version: u64) -> Read {
    let read = read(name, 0);
    let rights = Some(Rights { version, discovery: None });
    let caching = Caching { key: digest(&[&read.question.key]), rights, refresh: Refresh::Followed };
    Read { caching: Some(Box::new(caching)), ..read }
}

/// They allow reading these services.
fn rules_for(services: &[&str]) -> Arc<acl::DiscoveryRules> {
    let rules = Vec::from_iter(services.iter().map(|name| format!("service {name:?} {{ policy = \"read\" }}")));
    let rules = acl::Rules::parse(&rules.join("\n")).unwrap();
    Arc::new(acl::DiscoveryRules::of([(&rules, &[][..])]))
}

fn token_reading(services: &[&str]) -> TokenState {
    TokenState::Valid { expires: 1, rules: Some(rules_for(services)) }
}

fn failure(cause: Cause) -> Option<Outcome> {
    Some(Outcome::Failed(Failure { cause, error: Arc::new(()) }))
}

impl Rig {
    fn new(bytes_max: usize, size: usize) -> Rig {
        let answers = Answers::new(Settings {
            datacenter: String::new(),
            denies_while_down: false,
            review_interval: None,
            bytes_max: [bytes_max; 2],
        });
        Rig {
            answers,
            now: Now::default(),
            reads: 0,
            calls: Vec::new(),
            ended: Vec::new(),
            port: 1,
            index: 5,
            size,
            saved_bytes: 0,
            files: None,
            probes: 0,
            token: token_reading(&["web"]),
            token_reads: 0,
        }
    }

    fn handle(&mut self, input: Input) {
        let mut effects = Vec::new();
        self.now.time += Duration::from_micros(1);
        self.answers.handle(self.now, input, &mut effects);

        for effect in effects {
            match effect {
                Effect::End(_, result) => self.ended.push(result.ok()),
                Effect::Gather(lane) => self.handle(Input::Gathered(lane)),
                Effect::Correct(job) => self.handle(Input::Corrected(job.run())),
                Effect::Call(call) => self.calls.push(call),
                Effect::Cancel(serial) => self.calls.retain(|call| call.serial != serial),
                Effect::ReadToken(serial, own) => {
                    self.token_reads += 1;
                    self.handle(Input::Token { token: own.token, serial, state: self.token.clone() })
                }
                Effect::Probe => self.probes += 1,
                Effect::Save => {
                    if let Some([whole, _]) = &mut self.files {
                        *whole = self.answers.snapshot(self.now, false);
                    }
                    self.saved_bytes += self.size;
                    self.handle(Input::Saved(Some(self.size)));
                }
                Effect::SaveChanges => {
                    if let Some([whole, changes]) = &mut self.files {
                        *changes = self.answers.changes(self.now, whole.id());
                    }
                    self.saved_bytes += self.size;
                    self.handle(Input::ChangesSaved(self.size));
                }
                _ => {}
            }
        }
    }

    fn pass(&mut self, millis: u64) {
        self.now.time += Duration::from_millis(millis);
        self.handle(Input::Tick);
    }

    fn begin(&mut self, read: Read) {
        self.reads += 1;
        self.handle(Input::Read(self.reads, read));
    }

    /// Answers the chosen calls, with this outcome or as a healthy server would.
    fn reply(&mut self, is_chosen: impl Fn(&Call) -> bool, outcome: Option<Outcome>) {
        for call in Vec::from_iter(self.calls.extract_if(.., |call| is_chosen(call))) {
            let body = Arc::new(Chunked::whole(vec![self.index; self.size].into()));
            let meta = QueryMeta {
                index: Index(self.index.into()),
                known_leader: true,
                mode: call.mode,
                ..QueryMeta::default()
            };
            let answer = |query| match call.method {
                Method::Shared if body.is_large() => Outcome::Named(body.digest, meta),
                _ => Outcome::Found(Found { response: Response::new(query, Arc::clone(&body), self.size == 0), meta }),
            };

            let outcomes =
                call.parts.iter().map(|part| outcome.clone().unwrap_or(answer(part.question.query))).collect();
            self.handle(Input::Replied {
                call: call.serial,
                server: Some(([127, 0, 0, 1], self.port).into()),
                outcomes,
            });
        }
    }

    fn ask(&mut self, read: Read) -> Answer {
        self.begin(read);
        (0..2).for_each(|_| self.reply(|call| call.min_index.is_zero(), None));
        self.ended.pop().flatten().unwrap()
    }
}

/// `r` reads, `c` changes the answer, `w` writes, `s` moves to another server, `x` fails the call, `d` declines it, and
/// `.` lets 600 ms pass. Returns `A` for a read that asks, `l` for a local one, and `F` for each call that waits.
fn busy(script: &str) -> String {
    let mut rig = Rig::new(1 << 20, 10);
    let mut steps = String::new();
    for event in script.chars() {
        let before = rig.calls.last().map(|call| call.serial);
        rig.index += u8::from(event == 'c');
        match event {
            'r' => steps.push(if rig.ask(read("web", 0)).origin == Origin::Busy { 'l' } else { 'A' }),
            'c' => rig.reply(|_| true, None),
            'x' => rig.reply(|_| true, failure(Cause::Other)),
            'd' => rig.reply(|_| true, Some(Outcome::Declined)),
            'w' => rig.handle(Input::Wrote),
            's' => rig.port += 1,
            _ => rig.pass(600),
        }
        steps.extend((rig.calls.last().map(|call| call.serial) > before).then_some('F'));
    }
    steps
}

#[test]
fn a_busy_name_asks_once_in_a_second_after_a_write_and_at_another_server() {
    assert_eq!(busy("rrrrrr.r.rr.r.r"), "AAAAFlllAllA");
    assert_eq!(busy("rrrrrwrr"), "AAAAFlAl");
    assert_eq!(busy("rrrrrs..rrrrrr"), "AAAAFlAAAAAFl");
}

#[test]
fn reads_pay_for_the_calls_of_a_busy_name() {
    for script in ["r..", "rrrc", "rrrw"] {
        assert!(busy(&script.repeat(30)).chars().all(|step| step == 'A'), "{script}");
    }
    assert_eq!(busy("rrrrrrcrrcrcr"), "AAAAFllFllFlA");
    assert_eq!(busy(&format!("{}{}", "r".repeat(100), "c".repeat(100))).matches('F').count(), 5);
}

#[test]
fn a_declined_call_is_repeated_later_than_a_failed_one() {
    assert_eq!(busy("rrrrxrrrrr"), "AAAAFAAAAFl");
    assert_eq!(busy(&format!("rrrrdrrrrrr{}rrrrr", ".".repeat(100))), "AAAAFAAAAAAAAAAFl");
}

#[test]
fn a_large_response_crosses_a_slow_link_once() {
    let mut rig = Rig::new(1 << 20, 100_000);
    for token in 0..60 {
        rig.begin(read("large", token));
        rig.pass(50);
        rig.reply(|call| call.method == Method::Shared, None);
    }
    assert_eq!((rig.calls.len(), rig.ended.len()), (1, 0));

    rig.reply(|_| true, None);
    assert!(rig.calls.iter().flat_map(|call| &call.parts).all(|part| part.held.len() == 1));
    rig.reply(|_| true, None);
    assert_eq!(rig.ended.iter().flatten().count(), 60);
    assert!(rig.answers.bytes()[0] < 200_000, "all tokens share it");
}

#[test]
fn a_name_in_use_is_not_displaced_by_unknown_names_renderings_or_huge_responses() {
    let mut rig = Rig::new(100_000, 10);
    for other in 0..100 {
        rig.ask(read("used", 0));
        let response = rig.ask(read(other, 0)).found.response;
        rig.handle(Input::Rendered(response, 9000));
    }
    assert!((5..12).contains(&rig.answers.store.queries()));

    for (name, size) in (100..).zip([0; 500].into_iter().chain([200_000, 33 << 20])) {
        rig.size = size;
        rig.ask(read(name, 0));
    }
    rig.handle(Input::Probed { heard: Heard::Nothing, outrun: None });
    let is_kept =
        ["used", "600", "0", "599", "601"].map(|name| matches!(rig.ask(read(name, 0)).origin, Origin::Memory(_)));
    assert_eq!(is_kept, [true, true, false, false, false]);
}

#[test]
fn the_cache_drops_what_is_not_read_or_has_other_permissions() {
    let mut rig = Rig::new(1 << 30, 10);
    for other in 0..1100 {
        rig.ask(cached(other, 1));
        assert_ne!(rig.ask(cached(0, 1)).origin, Origin::Server);
    }
    assert_eq!(rig.calls.len(), 1024);

    rig.pass(2 * DAY_MS);
    assert_eq!([2, 3, 3].map(|version| rig.ask(cached(0, version)).origin == Origin::Server), [true, true, false]);
    rig.pass(2 * DAY_MS);
    assert_eq!(rig.calls.len(), 1);
}

#[test]
fn a_cached_answer_ages_from_a_failure_and_its_watchers_learn_of_a_restore() {
    let mut rig = Rig::new(1 << 20, 10);
    rig.ask(cached("web", 1));
    rig.begin(Read { min_index: Index(5), ..cached("web", 1) });
    for _ in 0..2 {
        rig.pass(10_000);
        rig.reply(|_| true, failure(Cause::Other));
    }
    assert!(matches!(rig.ask(cached("web", 1)).origin, Origin::Cache(age) if age.as_secs() == 10));

    rig.index = 3;
    rig.pass(10_000);
    rig.reply(|_| true, None);
    assert_eq!(rig.ended.pop().flatten().unwrap().found.meta.index, Index(3));
}

#[test]
fn only_the_first_lookup_waits_for_servers_without_a_leader() {
    let mut rig = Rig::new(1 << 20, 10);
    rig.ask(read("web", 0));
    for heard in [Heard::Nothing, Heard::NoLeader] {
        rig.handle(Input::Probed { heard, outrun: None });
    }

    let ended = [(); 3].map(|()| {
        rig.pass(20_000);
        rig.reply(|_| true, failure(Cause::Down(Heard::NoLeader)));
        rig.begin(read("web", 0));
        rig.ended.iter().flatten().count()
    });
    assert_eq!(ended, [0, 2, 3]);
}

#[test]
fn the_servers_are_probed_for_as_long_as_a_lookup_waits() {
    let mut rig = Rig::new(1 << 20, 10);
    rig.ask(read("web", 0));
    rig.begin(read("web", 0));

    let probes_after_a_second = |rig: &mut Rig| {
        rig.pass(1000);
        rig.handle(Input::Probed { heard: Heard::Leader, outrun: None });
        rig.probes
    };
    assert_eq!([(); 3].map(|()| probes_after_a_second(&mut rig)), [1, 2, 3]);

    rig.reply(|_| true, None);
    assert_eq!(probes_after_a_second(&mut rig), 3);
}

#[test]
fn a_blocking_query_keeps_its_list_for_the_first_seconds_after_an_outage() {
    // The rig's responses have no instances.
    let health = |min_index| {
        let read = read("web", 0);
        let question = Question { shape: Shape::Executed, ..Arc::into_inner(read.question).unwrap() };
        Read { question: Arc::new(question), min_index: Index(min_index), ..read }
    };
    let mut rig = Rig::new(1 << 20, 10);
    for heard in [Heard::Nothing, Heard::Leader] {
        rig.handle(Input::Probed { heard, outrun: None });
    }

    rig.begin(health(0));
    rig.begin(health(1));
    let ended = [0, 4000, 2000].map(|millis| {
        rig.pass(millis);
        (0..2).for_each(|_| rig.reply(|_| true, None));
        rig.ended.iter().flatten().count()
    });
    assert_eq!(ended, [1, 1, 2]);
}

#[test]
fn a_starting_agent_uses_its_saved_answers_only_if_it_finds_no_server() {
    let mut old = Rig::new(1 << 20, 10);
    old.ask(read("web", 0));

    for (servers, millis) in [(1, 0), (0, 2000)] {
        let mut rig = Rig::new(1 << 20, 10);
        rig.handle(Input::Loaded(Box::new(old.answers.snapshot(old.now, true))));
        rig.begin(read("web", 0));
        assert!(rig.calls.is_empty() && rig.ended.is_empty());

        rig.handle(Input::Servers { servers, members: 1 });
        rig.pass(millis);
        rig.reply(|_| true, failure(Cause::Down(Heard::Nothing)).filter(|_| servers == 0));
        assert_eq!(rig.ended[0].as_ref().unwrap().found.meta.known_leader, servers > 0);
    }
}

#[test]
fn a_day_of_changes_writes_less_than_200_mb() {
    use crate::file::Urgency::{Routine, Soon, Urgent};

    for (size, urgency) in
        [(170_000, Routine), (170_000, Soon), (170_000, Urgent), (24 << 20, Routine), (24 << 20, Urgent)]
    {
        let mut rig = Rig::new(0, size);
        for _ in 0..DAY_MS / 1000 {
            rig.answers.mark_unsaved(urgency);
            rig.pass(1000);
        }
        assert!((50_000_000..200_000_000).contains(&rig.saved_bytes), "{size} {urgency:?}: {}", rig.saved_bytes);
    }
}

#[test]
fn names_that_come_and_go_do_not_keep_an_answer_in_use_from_being_saved() {
    let mut rig = Rig { files: Some(Default::default()), ..Rig::new(1 << 20, 10) };
    rig.ask(read("database", 0));
    rig.pass(1000);
    // That uses up the budget for a day.
    rig.handle(Input::Saved(Some(100_000_000)));

    rig.index = 6;
    for job in 0..300 {
        if job == 100 {
            rig.ask(read("database", 0));
        }
        for _ in 0..2 {
            rig.ask(read(job, 0));
            rig.pass(2000);
        }
    }

    let [mut whole, changes] = rig.files.unwrap();
    whole.apply(changes);
    let mut restarted = Rig::new(1 << 20, 10);
    restarted.handle(Input::Loaded(Box::new(whole)));

    let kept = restarted.answers.store.peek(&read("database", 0).question.key).unwrap().kept.as_ref().unwrap();
    assert_eq!(kept.found.response.body.bytes[0], 6);
}

#[test]
fn the_watch_of_a_name_that_is_gone_ends_within_an_hour() {
    let mut rig = Rig::new(1 << 20, 10);
    rig.ask(cached("job", 1));
    rig.pass(DAY_MS);
    assert_eq!(rig.calls.len(), 1);

    rig.size = 0;
    rig.index += 1;
    rig.reply(|_| true, None);
    rig.pass(DAY_MS / 24);
    assert_eq!(rig.calls.len(), 0);
}

#[test]
fn names_that_are_gone_do_not_end_the_watch_of_another_name() {
    let mut rig = Rig::new(1 << 30, 10);
    rig.ask(cached("database", 1));

    rig.size = 0;
    for job in 0..1100 {
        rig.ask(cached(job, 1));
    }
    assert_eq!(rig.calls.len(), 1024);
    assert_ne!(rig.ask(cached("database", 1)).origin, Origin::Server);
}

#[test]
fn old_versions_of_changing_responses_do_not_displace_another_name() {
    let mut rig = Rig::new(300_000, 10);
    rig.ask(read("database", 0));

    rig.size = 15_000;
    for job in 1..100 {
        rig.index += 1;
        rig.ask(read(job % 4, job));
    }
    assert!(rig.answers.bytes()[0] <= 300_000);

    let has = |read: Read| rig.answers.store.peek(&read.question.key).is_some();
    assert_eq!([read("database", 0), read(1, 1), read(2, 90)].map(has), [true, false, true]);
}

#[test]
fn a_failed_write_is_repeated_although_the_budget_is_used_up() {
    let mut rig = Rig::new(1 << 20, 10);
    rig.handle(Input::Saved(Some(100_000_000)));
    rig.handle(Input::Saved(None));

    let written = [29_000, 2000, 60_000].map(|millis| {
        rig.pass(millis);
        rig.saved_bytes
    });
    assert_eq!(written, [0, 10, 10]);
}
