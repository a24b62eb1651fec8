//! A mirror and its source, with pages of a few keys.

use acl::AllowAll;
use proptest::prelude::*;

use super::{Mirroring, Progress, changes, commands};
use crate::kv::{Entry, KvsRequest, Octets, Op};
use crate::tombstone::TombstoneRequest;
use crate::{Command, Index, Level, ReadSet, State, execute};

const PREFIX: &str = "a/";

struct Pair {
    source: State,
    copy: State,
    mirroring: Mirroring,
    /// How many entries the source has sent.
    sent: usize,
}

fn write(state: &mut State, op: Op, key: &str, value: u8) {
    let dir_ent = Entry { key: key.into(), value: Octets::copied(&[value]), ..Entry::default() };
    state.commit(Command::Kvs(KvsRequest { op, dir_ent, ..KvsRequest::default() })).unwrap();
}

fn keys(state: &State, prefix: &str) -> Vec<(String, Octets)> {
    state.kv.below(prefix.as_bytes()).map(|entry| (entry.key.to_string(), entry.value.clone())).collect()
}

impl Pair {
    fn new(keys: u8) -> Self {
        let (mut source, mut copy) = (State::default(), State::default());
        write(&mut source, Op::Set, "c", 0);
        (0..keys).for_each(|at| write(&mut source, Op::Set, &format!("a/{at:03}"), at));
        for own in ["a", "a/own", "b/own"] {
            write(&mut copy, Op::Set, own, 0);
        }
        Pair { source, copy, mirroring: Mirroring::new(PREFIX.into()), sent: 0 }
    }

    fn page(&mut self) -> Progress {
        let page = self.source.answer(&self.mirroring.request(&self.copy));
        self.sent += page.runs.iter().map(|run| run.entries.len()).sum::<usize>();
        for command in commands(changes(&self.copy, PREFIX.as_bytes(), &page.runs)) {
            self.copy.commit(command).unwrap();
        }
        let progress = self.mirroring.advance(&page, &self.copy);
        if progress == Progress::Equal {
            assert_eq!(keys(&self.copy, PREFIX), keys(&self.source, PREFIX));
        }
        progress
    }

    /// Returns how many entries it took.
    fn settle(&mut self) -> usize {
        assert!((0..200).any(|_| self.page() == Progress::Equal), "the copy never becomes equal");
        std::mem::take(&mut self.sent)
    }

    fn would_block(&self) -> bool {
        let request = self.mirroring.request(&self.copy);
        execute(&request, &self.source, &mut ReadSet::default(), &AllowAll).unwrap().index <= request.since
    }

    fn reap(&mut self) {
        let reap = TombstoneRequest { op: "reap".into(), reap_index: self.source.applied(), ..Default::default() };
        self.source.commit(Command::Tombstone(reap)).unwrap();
    }
}

#[test]
fn only_changes_are_sent() {
    let mut pair = Pair::new(100);
    assert_eq!(pair.settle(), 100);
    write(&mut pair.source, Op::Set, "b/other", 1);
    assert!(pair.would_block());
    write(&mut pair.source, Op::Set, "a/050", 1);
    assert!(!pair.would_block());
    assert_eq!(pair.settle(), 1);
    write(&mut pair.source, Op::Delete, "a/020", 0);
    write(&mut pair.source, Op::DeleteTree, "a/07", 0);
    write(&mut pair.source, Op::Set, "a/075", 1);
    assert_eq!((pair.page(), pair.settle()), (Progress::Equal, 1));
}

#[test]
fn a_mirror_without_a_position_gets_only_the_ranges_that_differ() {
    let mut pair = Pair::new(100);
    pair.settle();
    pair.mirroring = Mirroring::new(PREFIX.into());
    assert_eq!(pair.settle(), 0);
    write(&mut pair.source, Op::Delete, "a/020", 0);
    pair.reap();
    assert!(!pair.would_block());
    assert!(pair.settle() < 5);
}

#[derive(Debug, Clone)]
enum Step {
    Write(Op, String, u8),
    Page,
    Reap,
    Save,
    Restore,
    NewLeader,
}

fn step() -> impl Strategy<Value = Step> {
    let op = prop_oneof![8 => Just(Op::Set), 2 => Just(Op::Delete), 1 => Just(Op::DeleteTree)];
    prop_oneof![
        20 => (op, "a(/[01/]{0,3})?|a/0[01][0-9]?|b", 0..3_u8).prop_map(|(op, key, value)| Step::Write(op, key, value)),
        10 => Just(Step::Page),
        1 => Just(Step::Reap),
        1 => Just(Step::Save),
        1 => Just(Step::Restore),
        1 => Just(Step::NewLeader),
    ]
}

proptest! {
    #[test]
    fn the_copy_is_equal_whenever_it_says_so_and_in_the_end(steps in prop::collection::vec(step(), 0..120)) {
        let mut pair = Pair::new(20);
        let mut archive = pair.source.clone();
        for step in steps {
            match step {
                Step::Write(op, key, value) => write(&mut pair.source, op, &key, value),
                Step::Page => drop(pair.page()),
                Step::Reap => pair.reap(),
                Step::Save => archive = pair.source.clone(),
                Step::Restore => {
                    let index = Index(pair.source.applied().0 + 1);
                    pair.source = archive.clone();
                    pair.source.restored_at(index, Level::LATEST);
                }
                Step::NewLeader => pair.mirroring = Mirroring::new(PREFIX.into()),
            }
        }
        pair.settle();
        prop_assert!(pair.would_block());
        prop_assert_eq!(keys(&pair.copy, "").len(), keys(&pair.copy, PREFIX).len() + 2, "its own keys stay");
    }
}
