//! The store on a real directory: reopening, repair, the reserve and verification.

use std::fs;
use std::path::{Path, PathBuf};

use raft::eraftpb::{Entry, HardState};
use replica::{Configuration, LogStore, SnapshotMeta, StoreError};

use super::Store;

fn open(dir: &Path) -> Store {
    Store::open(dir, crate::Activity::default()).unwrap()
}

fn append(store: &mut Store, count: u64, size: usize) {
    for _ in 0..count {
        let entry = Entry { index: store.last_index() + 1, term: 1, data: vec![7; size].into(), ..Entry::default() };
        store.append(&[entry], Some(&HardState { term: 1, vote: 5, ..HardState::default() })).unwrap();
    }
}

fn take_snapshot(store: &mut Store, dir: &Path) {
    let meta = SnapshotMeta { index: store.last_index(), term: 1 };
    crate::write_snapshot(dir, meta, &mut |out| out.write_all(&[9; 500])).unwrap();
    store.snapshot_taken(meta).unwrap();
    store.compact(0).unwrap();
}

/// A follower with a snapshot, a log and a configuration.
fn filled(dir: &Path) -> Store {
    let mut store = open(dir);
    let servers = ["a", "b", "c"].map(|id| (id.to_owned(), id.to_owned()));
    store.set_configuration(Configuration::founding(7, servers).encode()).unwrap();
    append(&mut store, 5, 100);
    take_snapshot(&mut store, dir);
    append(&mut store, 5, 100);
    store
}

fn files(dir: &Path) -> [PathBuf; 4] {
    let only = |part: &str| fs::read_dir(dir.join("raft").join(part)).unwrap().next().unwrap().unwrap().path();
    [
        only("log"),
        only("snapshots").join("state.bin"),
        only("snapshots").join("meta.json"),
        dir.join("raft/configuration"),
    ]
}

fn flip(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    bytes[20] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[test]
fn damaged_files_stay_until_they_are_set_aside() {
    for file in 0..4 {
        let dir = tempfile::tempdir().unwrap();
        drop(filled(dir.path()));
        let path = &files(dir.path())[file];
        flip(path);
        let mut store = open(dir.path());
        assert!(store.loss().unwrap().contains("damaged"), "{path:?}");
        flip(path);
        store.reopen().unwrap();
        assert_eq!((store.loss(), store.last_index()), (None, 10));

        flip(path);
        assert!(matches!(store.reopen(), Err(StoreError::Damaged(_))));
        store.set_loss(Some("a test")).unwrap();
        store.set_aside().unwrap();
        assert_eq!((store.last_index(), store.recovered()), (0, Default::default()));
    }
}

#[test]
fn interrupted_repair_keeps_the_first_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = filled(dir.path());
    let segment = files(dir.path())[0].clone();
    let original = fs::read(&segment).unwrap();
    for _ in 0..2 {
        store.set_loss(Some("old files")).unwrap();
        store.set_aside().unwrap();
        append(&mut store, 2, 10);
        drop(store);
        store = open(dir.path());
        assert_eq!(store.loss().as_deref(), Some("old files"));
    }
    store.set_loss(None).unwrap();
    drop(store);
    assert_eq!(open(dir.path()).loss(), None);
    assert_eq!(fs::read(dir.path().join("raft/set-aside/log").join(segment.file_name().unwrap())).unwrap(), original);
}

#[test]
fn follower_without_its_log_has_lost_data() {
    let dir = tempfile::tempdir().unwrap();
    drop(filled(dir.path()));
    fs::remove_dir_all(dir.path().join("raft/log")).unwrap();
    for _ in 0..2 {
        assert_eq!(open(dir.path()).loss().as_deref(), Some("the raft log is missing"));
    }
}

#[test]
fn log_that_ends_before_an_applied_entry_has_lost_data() {
    for (applied, is_lost) in [(5, false), (9, true)] {
        let dir = tempfile::tempdir().unwrap();
        filled(dir.path()).upkeep(applied, 500, false).unwrap();
        let segment = fs::read_dir(dir.path().join("raft/log")).unwrap().map(|file| file.unwrap().path()).max();
        fs::write(segment.unwrap(), "").unwrap();
        let mut store = open(dir.path());
        assert_eq!(store.loss().as_deref(), is_lost.then_some("the raft log ends at entry 5, but had reached 9"));
        // With peers.json, the operator accepts the shorter log.
        store.set_loss(None).unwrap();
        drop(store);
        assert_eq!(open(dir.path()).loss(), None);
    }
}

#[test]
fn deleted_directory_is_locked_again() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = filled(dir.path());
    fs::remove_dir_all(dir.path().join("raft")).unwrap();
    store.upkeep(10, 500, true).unwrap();
    assert!(Store::open(dir.path(), crate::Activity::default()).err().unwrap().to_string().contains("in use"));
}

#[test]
fn damage_is_found_in_use_and_replaced_by_a_snapshot() {
    for (file, is_deleted) in (0..4).flat_map(|file| [(file, false), (file, true)]) {
        let dir = tempfile::tempdir().unwrap();
        let mut store = filled(dir.path());
        assert!(store.verification().unwrap()().unwrap() > 1500);
        let path = &files(dir.path())[file];
        if is_deleted {
            fs::remove_file(path).unwrap()
        } else {
            flip(path)
        }
        assert!(matches!(store.verification().unwrap()(), Err(StoreError::Damaged(_))), "{path:?}");
        assert!(!store.upkeep(9, 500, true).unwrap().wants_snapshot, "the last entry is not applied");
        assert!(store.upkeep(10, 500, false).unwrap().wants_snapshot);
        take_snapshot(&mut store, dir.path());
        assert!(store.verification().unwrap()().is_ok() && !store.upkeep(10, 500, false).unwrap().wants_snapshot);
        drop(store);
        let store = open(dir.path());
        assert_eq!((store.loss(), store.last_index(), store.recovered().hard_state.vote), (None, 10, 5));
    }
}

#[test]
fn snapshot_leaves_half_of_the_byte_limit() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path());
    store.log_max = 2 << 20;
    store.log.as_mut().unwrap().limit_segments(store.log_max / 4);
    append(&mut store, 40, 100_000);
    take_snapshot(&mut store, dir.path());
    let kept = store.log().unwrap().bytes_through(u64::MAX);
    assert!((400_000..=1 << 20).contains(&kept), "{kept}");
}

fn discard(store: &mut Store) {
    store.set_loss(Some("another history")).unwrap();
    store.keep_discarded("two histories").unwrap();
    store.set_aside().unwrap();
}

/// Runs all that deletes files. Returns the last index of each discarded log that is left.
fn survivors(dir: &Path) -> Vec<u64> {
    for _ in 0..2 {
        crate::snapshot::make_room(dir);
        let mut store = open(dir);
        store.set_loss(Some("old files")).unwrap();
        store.set_aside().unwrap();
        append(&mut store, 1, 10);
        crate::snapshot::make_room(dir);
        store.set_loss(None).unwrap();
    }
    let mut indexes: Vec<u64> = listed(dir).iter().map(|set| read_set(&set.path).0).collect();
    indexes.sort_unstable();
    indexes
}

fn listed(dir: &Path) -> Vec<crate::Discarded> {
    crate::list_discarded(dir, &crate::Activity::default()).unwrap()
}

/// The last index, the index of the snapshot, and the cluster.
fn read_set(set: &Path) -> (u64, Option<u64>, Option<u64>) {
    let copy = tempfile::tempdir().unwrap();
    let configuration = crate::copy_set_aside(set, copy.path()).unwrap();
    let log = crate::open(copy.path()).unwrap();
    (log.last_index(), log.recovered().snapshot.map(|meta| meta.index), configuration.map(|known| known.cluster))
}

#[test]
fn each_discarded_log_is_kept_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = filled(dir.path());
    discard(&mut store);
    discard(&mut store);
    assert_eq!(read_set(&listed(dir.path())[0].path), (10, Some(5), Some(7)));

    append(&mut store, 3, 10);
    discard(&mut store);
    drop(store);
    assert_eq!(survivors(dir.path()), [3, 10]);
    assert_eq!(listed(dir.path())[0].description, "two histories");
}

#[test]
fn discarded_files_stay_together_after_a_crash_at_any_step() {
    for moved in [&[][..], &["log"], &["snapshots"], &["log", "snapshots"]] {
        let dir = tempfile::tempdir().unwrap();
        filled(dir.path()).keep_discarded("two histories").unwrap();
        let raft = dir.path().join("raft");
        for part in moved {
            fs::rename(raft.join(part), raft.join("discarding").join(part)).unwrap();
        }

        assert_eq!(survivors(dir.path()), [10], "{moved:?}");
        assert_eq!(read_set(&listed(dir.path())[0].path).1, Some(5), "{moved:?}");
    }
}

#[test]
fn discarding_during_a_repair_keeps_both_logs() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = filled(dir.path());
    store.set_loss(Some("old files")).unwrap();
    store.set_aside().unwrap();
    assert_eq!(read_set(&dir.path().join("raft/repair")), (10, Some(5), Some(7)));

    append(&mut store, 12, 10);
    discard(&mut store);
    drop(store);
    assert_eq!(survivors(dir.path()), [10, 12]);
}

#[test]
fn log_that_was_set_aside_gets_no_snapshot_of_a_later_attempt() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path());
    append(&mut store, 3, 10);
    for _ in 0..2 {
        store.set_loss(Some("old files")).unwrap();
        store.set_aside().unwrap();
        append(&mut store, 8, 10);
        take_snapshot(&mut store, dir.path());
    }
    assert_eq!(read_set(&dir.path().join("raft/repair")), (3, None, None));
}

#[test]
fn files_of_an_older_release_are_judged_by_their_cause() {
    let cases = [
        ("the cluster was recovered with peers.json, without this server", &[10_u64][..]),
        ("the leader's log entry 4 differs from the one committed here", &[10]),
        ("", &[10]),
        ("the raft log ends at entry 10, but had reached 12", &[]),
    ];
    for (name, (cause, kept)) in cases.into_iter().flat_map(|case| [("set-aside", case), ("repair", case)]) {
        let dir = tempfile::tempdir().unwrap();
        drop(filled(dir.path()));
        let raft = dir.path().join("raft");
        fs::create_dir(raft.join(name)).unwrap();
        fs::write(raft.join(name).join("cause.txt"), cause).unwrap();
        for part in ["log", "snapshots"] {
            fs::rename(raft.join(part), raft.join(name).join(part)).unwrap();
        }

        assert_eq!(survivors(dir.path()), kept, "{name}: {cause}");
    }
}

#[test]
fn applied_entries_are_committed_after_a_restart_until_a_repair() {
    let dir = tempfile::tempdir().unwrap();
    filled(dir.path()).note_applied(9);

    let mut store = open(dir.path());
    assert_eq!(store.recovered().hard_state.commit, 9);

    store.set_loss(Some("old files")).unwrap();
    store.set_aside().unwrap();
    append(&mut store, 10, 10);
    assert_eq!(store.recovered().hard_state.commit, 0);

    drop(store);
    assert_eq!(open(dir.path()).recovered().hard_state.commit, 0);
}
