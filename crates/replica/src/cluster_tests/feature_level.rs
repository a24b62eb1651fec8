//! When the level rises, and which rules an inherited log gets.

use raft::eraftpb::{Entry, HardState};
use state::kv::{self, KvsRequest, Op};
use state::snapshot::Record;
use state::system_metadata::SystemMetadataRequest;
use state::{Command, Level};

use super::{Pool, founding};
use crate::{Change, LogStore, MemoryLog, Peer, ProposalId, codec, leader, number_of};

fn hold(pool: &mut Pool, id: &str, max_level: Level) {
    pool.replica(id).set_tasks(leader::Settings { max_level, ..leader::Settings::default() });
}

fn level_after_a_while(pool: &mut Pool) -> Level {
    pool.pass(5000);
    pool.leader().state().level()
}

#[test]
fn the_level_waits_for_held_and_silent_servers() {
    let mut pool = Pool::new(&["a", "b", "c"]);
    hold(&mut pool, "a", Level::FIRST);
    assert_eq!(level_after_a_while(&mut pool), Level::FIRST);
    hold(&mut pool, "a", Level::MESH);
    assert_eq!(level_after_a_while(&mut pool), Level::MESH);

    pool.cut.insert(number_of("c"));
    pool.pass(5000);
    hold(&mut pool, "a", Level::LATEST);
    assert_eq!(level_after_a_while(&mut pool), Level::MESH);
    pool.cut.clear();
    assert_eq!(level_after_a_while(&mut pool), Level::LATEST);

    hold(&mut pool, "a", Level::FIRST);
    assert_eq!(level_after_a_while(&mut pool), Level::LATEST);
}

/// Opens a log with a write whose `LockIndex` only level 1 stores, and then this marker. Returns the `LockIndex` on a
/// server that joins later.
fn lock_index_before(marker: Command) -> Option<u64> {
    let dir_ent = kv::Entry { key: "key".into(), lock_index: 7, ..kv::Entry::default() };
    let commands = [Command::Kvs(KvsRequest { op: Op::Set, dir_ent, ..KvsRequest::default() }), marker];
    let entry =
        |(index, command)| Entry { index, term: 1, data: codec::encode(command).unwrap().into(), ..Entry::default() };
    let (entries, mut log): (Vec<Entry>, _) = ((1..).zip(&commands).map(entry).collect(), MemoryLog::default());
    log.append(&entries, Some(&HardState { term: 1, ..HardState::default() })).unwrap();

    let mut pool = Pool::new(&[]);
    pool.add_on("a", Some(founding(&["a"])), Box::new(log));
    pool.add("b", None);
    pool.pass(1000);
    let peer = Peer { id: "b".to_owned(), address: "b:8300".to_owned(), voter: false };
    pool.leader().change(ProposalId(1), &Change::Put(peer)).unwrap();
    pool.pass(2000);
    assert!(pool.agree());
    pool.replica("b").state().records().find_map(|record| match record {
        Record::Kv(entry) => Some(entry.lock_index),
        _ => None,
    })
}

#[test]
fn only_the_release_of_level_2_changed_the_meaning_of_earlier_entries() {
    assert_eq!(lock_index_before(Level::MESH.command()), Some(7));
    assert_eq!(lock_index_before(Level::LATEST.command()), Some(7));
    let marker = SystemMetadataRequest::set("curule-virtual-ips", "true".to_owned());
    assert_eq!(lock_index_before(Command::SystemMetadata(marker)), Some(0));
}

#[test]
fn an_unknown_level_is_refused() {
    let entry = codec::encode(&Level(Level::LATEST.0 + 1).command()).unwrap();
    assert!(matches!(codec::decode(&entry), Err(codec::Error::UnknownLevel(_))));
}
