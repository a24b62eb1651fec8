//! The promise of blocking queries, for every query: if its answer changes, its watcher wakes and its index rises.
//!
//! Seeded random commands change a state, and all queries run after each. `SEEDS=500` runs more histories.
//!
//! A query cannot be forgotten: the tidy test requires each in `queries.rs`, and this test requires that the commands
//! change each answer at least once.

mod commands;
mod queries;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};

use acl::{AllowAll, Authorizer, Need, Resource};
use serde::de::DeserializeOwned;
use serde_json::Value;
use state::{Command, Index, Query, ReadSet, State, execute};

const SEEDS: u64 = 16;
const STEPS: usize = 200;

fn decode<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).expect("it has the fields of the type")
}

/// A token that may do everything, except with one spelling of a node and with one service.
struct Limited;

impl Authorizer for Limited {
    fn allows(&self, need: Need<'_>) -> bool {
        !matches!(
            need.resource,
            Resource::Node("A") | Resource::EveryNode | Resource::Service("api") | Resource::EveryService
        )
    }

    fn accessor(&self) -> Option<&str> {
        None
    }
}

/// What a client gets, and what its next request waits for.
struct Response {
    /// `None` for an error, which ends a blocking query at once and has no index.
    found: Option<(Index, Box<dyn Any>)>,
    seen: ReadSet,
}

/// A query with its type erased.
trait Watched {
    fn name(&self) -> String;
    fn respond(&self, state: &State, may: &dyn Authorizer) -> Response;
    fn is_same(&self, one: &dyn Any, other: &dyn Any) -> bool;
}

impl<Q: Query<Answer: PartialEq>> Watched for Q {
    fn name(&self) -> String {
        format!("{} {}", std::any::type_name::<Q>(), serde_json::to_string(self).expect("queries can be encoded"))
    }

    fn respond(&self, state: &State, may: &dyn Authorizer) -> Response {
        let mut seen = ReadSet::default();
        let found = execute(self, state, &mut seen, may).ok();
        Response { found: found.map(|found| (found.index, Box::new(found.answer) as Box<dyn Any>)), seen }
    }

    fn is_same(&self, one: &dyn Any, other: &dyn Any) -> bool {
        one.downcast_ref::<Q::Answer>() == other.downcast_ref()
    }
}

/// A client that follows one query.
#[derive(Default)]
struct Watcher {
    /// The last response that was no error.
    last: Option<(Index, Box<dyn Any>)>,
    /// What it waits for; `None` after an error.
    seen: Option<ReadSet>,
}

impl Watcher {
    /// Takes the response after a command. Returns whether the answer has changed, or the promise that was broken.
    fn follow(&mut self, query: &dyn Watched, response: Response, applied: &state::Applied) -> Result<bool, &str> {
        let seen = std::mem::replace(&mut self.seen, response.found.is_some().then_some(response.seen));
        let sleeps = seen.as_ref().is_some_and(|seen| !applied.touched.topics().any(|topic| seen.concerns(topic)));
        let Some(found) = response.found else {
            return if sleeps { Err("it fails now, and its watcher sleeps") } else { Ok(seen.is_some()) };
        };
        let Some((old_index, old_answer)) = self.last.take() else {
            self.last = Some(found);
            return Ok(false);
        };
        let (index, answer) = self.last.insert(found);
        match !query.is_same(&*old_answer, &**answer) {
            true if sleeps => Err("its answer has changed, and its watcher sleeps"),
            true if *index <= old_index => Err("its answer has changed, and its index has not risen"),
            _ if *index < old_index => Err("its index has fallen"),
            has_changed => Ok(has_changed),
        }
    }
}

#[test]
fn a_changed_answer_wakes_its_watcher_with_a_higher_index() {
    let queries = queries::all();
    let mut unchanged: BTreeSet<usize> = (0..queries.len()).collect();
    let mut faults = BTreeMap::new();
    for seed in 1..=option_env!("SEEDS").map_or(SEEDS, |seeds| seeds.parse().expect("SEEDS is a number")) {
        let may: &dyn Authorizer = if seed % 3 == 0 { &Limited } else { &AllowAll };
        let (mut state, mut dice) = (commands::first_state(), commands::Dice::new(seed));
        let mut watchers: Vec<Watcher> = queries.iter().map(|_| Watcher::default()).collect();
        for _ in 0..STEPS {
            let mut command = dice.command(&state);
            if command.prepare(&state).is_err() {
                continue;
            }
            let applied = state.apply(Index(state.applied().0 + 1), command.clone());
            for (at, (query, watcher)) in queries.iter().zip(&mut watchers).enumerate() {
                let response = query.respond(&state, may);
                // The documented exception: without its tombstones, a folder has the index of its newest key again.
                if let (Command::Tombstone(_), Some((old, _)), Some((new, _))) =
                    (&command, &mut watcher.last, &response.found)
                {
                    *old = *new.min(old);
                }
                match watcher.follow(&**query, response, &applied) {
                    Ok(true) => _ = unchanged.remove(&at),
                    Ok(false) => {}
                    Err(fault) => {
                        faults.entry(at).or_insert_with(|| {
                            format!(
                                "{}\n  {fault}\n  seed {seed}, index {}, {command:?}\n",
                                query.name(),
                                applied.index
                            )
                        });
                    }
                }
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.into_values().collect::<String>());
    let unchanged: Vec<String> = unchanged.into_iter().map(|at| queries[at].name()).collect();
    assert!(unchanged.is_empty(), "no command has changed these answers:\n{}", unchanged.join("\n"));
}

#[test]
fn each_broken_promise_is_noticed() {
    let query: state::kv::KvGet = decode(serde_json::json!({"Key": "never/written"}));
    let mut state = commands::first_state();
    let command = commands::Dice::new(1).command(&state);
    let applied = state.apply(Index(state.applied().0 + 1), command);

    let absent = || query.respond(&state, &AllowAll).found.expect("a missing key is no error").1;
    let changed = || Box::new("another answer") as Box<dyn Any>;
    let asleep = || Some(ReadSet::default());

    for (seen, found, fault) in [
        (asleep(), None, "it fails now, and its watcher sleeps"),
        (asleep(), Some((Index(6), changed())), "its answer has changed, and its watcher sleeps"),
        (None, Some((Index(5), changed())), "its answer has changed, and its index has not risen"),
        (None, Some((Index(4), absent())), "its index has fallen"),
    ] {
        let mut watcher = Watcher { last: Some((Index(5), absent())), seen };
        assert_eq!(watcher.follow(&query, Response { found, seen: ReadSet::default() }, &applied), Err(fault));
    }
}
