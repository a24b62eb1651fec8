//! Replays logs that earlier releases and real Consul servers wrote, and compares the result with the states that they
//! saved on the way. `record.py` and `record_members.py` in `tests/upgrades` make the recordings.
//!
//! If a change makes this fail, it changes the meaning of existing logs. Do not record them again: add a feature level.
//! `RECORDINGS` names another directory of recordings, for example with more seeds.

mod recording;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc;

use replica::consul_log::Replay;
use replica::{
    Configuration, LogStore, MemoryLog, Moment, Probe, Replica, Settings, Timing, Unconnected, codec, restore,
};
use state::{Applied, Command, Level, Limits, State};
use wire::log_entry;

use crate::recording::{Program, Recording, Saved, difference};

macro_rules! levels {
    ($($test:ident: $level:literal,)*) => {
        $(#[test]
        fn $test() {
            replay_level(Level($level));
        })*

        #[test]
        fn each_level_has_a_test() {
            assert_eq!(Vec::from_iter(Level::FIRST.0..=Level::LATEST.0), [$($level),*]);
        }
    };
}

levels! {
    level_1_replays_its_own_log: 1,
    level_2_replays_its_own_log: 2,
    level_3_replays_its_own_log: 3,
    level_4_replays_its_own_log: 4,
    level_5_replays_its_own_log: 5,
    level_6_replays_its_own_log: 6,
    level_7_replays_its_own_log: 7,
    level_8_replays_its_own_log: 8,
    level_9_replays_its_own_log: 9,
    level_10_replays_its_own_log: 10,
    level_11_replays_its_own_log: 11,
    level_12_replays_its_own_log: 12,
    level_13_replays_its_own_log: 13,
    level_14_replays_its_own_log: 14,
    level_15_replays_its_own_log: 15,
}

fn replay_level(level: Level) {
    let mut faults = Vec::new();
    for recording in Recording::all(&format!("level-{level}")) {
        let (sender, states) = mpsc::channel();
        replay(&*disk::open(recording.dir()).expect("the log is intact"), States(sender));
        faults.extend(differences(&recording, states.try_iter(), level));
    }
    assert!(faults.is_empty(), "{}", faults.concat());
}

fn differences(recording: &Recording, states: impl Iterator<Item = State>, level: Level) -> Vec<String> {
    let states: BTreeMap<u64, State> = states.map(|state| (state.applied().0, state)).collect();
    let compare = |saved: Saved| {
        let (_, state) = states.range(..=saved.index).next_back().expect("the replay has passed this index");
        let expected = codec::read_state(&saved.bytes[..], Limits::default()).expect("the state is intact");

        assert_eq!(state.level(), level);
        difference(Program::Curule, state, &expected, &saved.name)
    };
    recording.states().filter_map(compare).collect()
}

#[test]
fn a_managed_cluster_replays_its_own_log() {
    let all = ["Advance", "Expel", "Forget", "Invite", "Join", "Reissue", "Renew", "Revoke", "Rotate"];
    replay_members(Level::MEMBERS, &all);
}

#[test]
fn a_managed_cluster_replays_retirements_and_permissions() {
    let all =
        ["Advance", "Expel", "Forget", "Invite", "Join", "Permit", "Reissue", "Renew", "Retire", "Revoke", "Rotate"];
    replay_members(Level::TIMELINE, &all);
}

/// Such a cluster begins with a snapshot, so its server starts on the recorded files.
fn replay_members(level: Level, commands: &[&str]) {
    let recording = Recording::all(&format!("members-{level}")).remove(0);
    let log = disk::open(recording.dir()).expect("the recorded files open");
    let entries = log.entries(log.first_index(), log.last_index() + 1, u64::MAX).expect("the log is whole");
    let kinds = entries.iter().filter_map(|entry| match codec::decode(&entry.data) {
        Ok(Some(Command::Member(command))) => format!("{command:?}").split('(').next().map(str::to_owned),
        _ => None,
    });
    assert_eq!(Vec::from_iter(kinds.collect::<BTreeSet<_>>()), commands);

    let id = std::fs::read_to_string(recording.dir().join("node-id")).expect("it has an ID");
    let (sender, states) = mpsc::channel();
    start(log, id.trim(), None, States(sender));

    // The archives of such a small cluster leave out two markers. No archive has the feature level.
    let archived = states.try_iter().map(|state| {
        let mut bytes = Vec::new();
        codec::write_state(&state, &mut bytes).expect("memory takes it");

        let mut read = codec::read_state(&bytes[..], Limits::default()).expect("it was just written");
        read.raise_level(state.level());
        read
    });
    let faults = differences(&recording, archived, level);
    assert!(faults.is_empty(), "{}", faults.concat());
}

/// Collects each state that a replica goes through. They share most of their memory.
struct States(mpsc::Sender<State>);

impl Probe for States {
    fn changed(&mut self, state: &State, _: &Applied) {
        self.replaced(state, 0);
    }

    fn replaced(&mut self, state: &State, _: u64) {
        self.0.send(state.clone()).expect("the test listens");
    }
}

/// Starts a server with this log.
fn replay(log: &dyn LogStore, probe: States) {
    let index = log.last_index();
    let mut hard_state = log.recovered().hard_state;
    hard_state.commit = index;

    let mut store = MemoryLog::default();
    store
        .append(&log.entries(1, index + 1, u64::MAX).expect("the log is intact"), Some(&hard_state))
        .expect("memory takes it");
    let founding = Some(Configuration::founding(1, [("server".to_owned(), "127.0.0.1:8300".to_owned())]));
    start(Box::new(store), "server", founding, probe);
}

fn start(store: Box<dyn LogStore>, id: &str, founding: Option<Configuration>, probe: States) {
    let settings = Settings {
        id: id.to_owned(),
        address: String::new(),
        limits: Limits::default(),
        timing: Timing::of_multiplier(1),
        seed: 1,
        founding,
        asks_first: false,
    };
    Replica::open(store, settings, Moment(1), Box::new(probe), Box::new(Unconnected)).expect("the log can be applied");
}

#[test]
fn the_newest_recordings_have_every_type_of_command() {
    let mut entries = Vec::new();
    for recording in Recording::all(&format!("level-{}", Level::LATEST)) {
        let log = disk::open(recording.dir()).unwrap();
        entries.extend(log.entries(1, log.last_index() + 1, u64::MAX).unwrap());
    }

    let (restores, commands): (Vec<_>, Vec<_>) = entries.iter().partition(|entry| restore::is_piece(&entry.data));
    assert!(!restores.is_empty());
    let recorded: BTreeSet<u8> =
        commands.iter().filter_map(|entry| Some(log_entry::split(&entry.data)?.kind.number())).collect();
    let known = (0..128).filter(|kind| !matches!(codec::decode(&[*kind]), Err(codec::Error::UnknownKind(_))));
    assert_eq!(recorded, known.collect());
}

#[test]
fn consul_1_7_is_replayed_by_its_rules() {
    replay_consul("consul-1.7.3", Program::OldConsul);
}

#[test]
fn consul_1_16_is_replayed_by_its_rules() {
    replay_consul("consul-1.16.3", Program::Consul);
}

/// Reaches each saved state from the start of the log, and from the state before it.
fn replay_consul(name: &str, program: Program) {
    let (mut faults, mut left_out) = (Vec::new(), BTreeSet::new());
    for recording in Recording::all(name) {
        let mut log = Vec::new();
        disk::read_consul_log(recording.dir(), &mut |coding, entry| {
            log.push((coding, entry.to_vec()));
            Ok(())
        })
        .expect("the log is intact");
        let run = |mut replay: Replay, after: u64, until: u64| {
            log[after as usize..until as usize]
                .iter()
                .try_for_each(|(coding, entry)| replay.add(*coding, entry))
                .map(|()| replay)
        };
        let (mut whole, mut previous) = (Replay::default(), Replay::default());
        for saved in recording.states() {
            let snapshot =
                Replay::after_snapshot(&saved.bytes[..], saved.index, saved.term).expect("the state is intact");
            let expected = snapshot.clone().finish();
            let after = whole.index();
            whole = run(whole, after, saved.index).expect("the whole log decides every outcome");
            let replayed = whole.clone().finish();
            faults.extend(difference(program, &replayed.state, &expected.state, &saved.name));
            match run(std::mem::replace(&mut previous, snapshot), 0, saved.index) {
                Ok(replay) => faults.extend(difference(
                    program,
                    &replay.finish().state,
                    &expected.state,
                    &format!("{}, from the one before", saved.name),
                )),
                Err(error) => assert!(program == Program::OldConsul && error.contains("outcome"), "{error}"),
            }
            left_out.extend(replayed.passed_over.into_keys().chain(expected.passed_over.into_keys()));
        }
    }
    // Both states went through our decoder, so this shows that it drops no field.
    left_out.retain(|what| {
        what != "FederationState" && !(program == Program::OldConsul && what.starts_with("Auth method"))
    });
    assert!(faults.is_empty() && left_out.is_empty(), "left out: {left_out:?}\n{}", faults.concat());
}
