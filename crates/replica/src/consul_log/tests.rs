//! Entries that the recorded logs in `disk` do not have.

use serde_json::json;
use state::Command;
use state::kv::{Entry, KvsRequest, Octets, Op};
use state::snapshot::Record;

use super::{Coding, Replay};
use crate::codec;

fn varint(mut value: u64, out: &mut Vec<u8>) {
    while value > 127 {
        out.push(u8::try_from(value % 128).unwrap() | 128);
        value /= 128;
    }
    out.push(u8::try_from(value).unwrap());
}

fn entry(index: u64, kind: u64, data: &[u8], extensions: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    [index, 2, kind].into_iter().for_each(|value| varint(value, &mut out));
    for part in [data, extensions] {
        varint(part.len() as u64, &mut out);
        out.extend_from_slice(part);
    }
    out.extend_from_slice(b"\x01 a time");
    out
}

fn put(key: &str) -> Vec<u8> {
    let dir_ent = Entry { key: key.into(), value: Octets::copied(b"v"), ..Entry::default() };
    codec::encode(&Command::Kvs(KvsRequest { op: Op::Set, dir_ent, ..KvsRequest::default() })).unwrap()
}

#[test]
fn commands_are_applied_in_order_and_unknown_ones_counted() {
    let mut replay = Replay::default();
    let large = put("large");
    let (first, second) = large.split_at(5);
    for bytes in [
        entry(1, 5, b"configuration", b""),
        entry(2, 0, &put("a"), b""),
        entry(2, 0, &put("again"), b""),
        entry(3, 0, first, &[8, 9, 16, 0, 24, 2]),
        entry(4, 0, second, &[8, 9, 16, 1, 24, 2]),
        entry(5, 0, &[42, 0xc0], b""),
    ] {
        replay.add(Coding::Binary, &bytes).unwrap();
    }
    assert_eq!(replay.add(Coding::Binary, &entry(9, 1, b"", b"")).unwrap_err(), "the entries 6 to 8 are missing");
    let replayed = replay.finish();
    assert_eq!((replayed.index, replayed.term, replayed.entries), (5, 2, 5));
    assert_eq!(replayed.passed_over.into_iter().collect::<Vec<_>>(), [("Resource".to_owned(), 1)]);
    let keys: Vec<_> = replayed
        .state
        .records()
        .filter_map(|record| match record {
            Record::Kv(entry) => Some((entry.key.to_string(), entry.modify_index.0)),
            _ => None,
        })
        .collect();
    assert_eq!(keys, [("a".to_owned(), 2), ("large".to_owned(), 4)]);
}

#[test]
fn unreadable_entries_are_errors() {
    for (bytes, part) in [
        (entry(1, 0, &[2, 0xc1], b""), "entry 1: "),
        (entry(1, 0, b"part", &[8, 9, 16, 1, 24, 2]), "entry 1: the first parts of a command are missing"),
        (entry(1, 0, b"part", &[8, 9, 16, 2, 24, 2]), "entry 1: part 2 of 2"),
        (vec![1], "entry 1: "),
    ] {
        let error = Replay::default().add(Coding::Binary, &bytes).unwrap_err();
        assert!(error.contains(part), "{error}");
    }
}

fn message(kind: u8, body: &serde_json::Value) -> Vec<u8> {
    [vec![kind], wire::msgpack::to_vec(body).unwrap()].concat()
}

/// Replays commands after a snapshot of index 10 with these records.
fn replay(records: &[Vec<u8>], commands: &[(Vec<u8>, &[u8])]) -> Result<super::Replayed, String> {
    let snapshot = [wire::msgpack::to_vec(&json!({"LastIndex": 10})).unwrap(), records.concat()].concat();
    let mut replay = Replay::after_snapshot(&snapshot[..], 10, 2).unwrap();
    for (index, (data, extensions)) in (11..).zip(commands) {
        replay.add(Coding::Binary, &entry(index, 0, data, extensions))?;
    }
    Ok(replay.finish())
}

#[test]
fn verification_checkpoints_are_skipped() {
    let replayed = replay(&[], &[(vec![0xa9, 0xc0], b"\x03\xa5\x92\x03\xd6\xf9\xd1\xaf and a sum")]).unwrap();
    assert_eq!((replayed.index, replayed.passed_over.len()), (11, 0));
}

#[test]
fn a_large_command_may_begin_in_the_snapshot() {
    let large = put("large");
    let parts = b"\x1d\x81\xa8ChunkMap\x81\x09\x92\x81\xa4Data\xa1\x02\xc0".to_vec();
    let replayed = replay(&[parts], &[(large[1..].to_vec(), &[8, 9, 16, 1, 24, 2])]).unwrap();
    assert!(replayed.state.records().any(|record| matches!(record, Record::Kv(entry) if *entry.key == *b"large")));
}

#[test]
fn peerings_are_kept_and_unknown_fields_are_named() {
    let imported = |node| message(0, &json!({"Node": node, "Address": "127.0.0.1", "PeerName": "far"}));
    let unknown = message(0, &json!({"Node": "local", "Service": {"ID": "a", "Service": "a", "New": 1, "Unset": 0}}));
    let peering = b"\x23\xa8\x0a\x011\x12\x03far".to_vec();
    let replayed = replay(&[peering, imported("a")], &[(imported("b"), b""), (unknown, b"")]).unwrap();
    assert_eq!(json!(replayed.passed_over), json!({"Register, field Service.New": 1}));
    assert_eq!(["a", "b", "local"].map(|node| replayed.state.node_by_name(node).is_some()), [false, false, true]);
    let is_imported = |record: &Record| matches!(record, Record::Register(request) if request.peer_name == "far");
    assert_eq!(replayed.state.records().filter(is_imported).count(), 2);
    assert!(replayed.state.peering("far").is_some());
}

#[test]
fn a_secondary_replicates_old_intentions_in_transactions() {
    let intention = |id: &str| json!({"ID": id, "SourceNS": "default", "SourceName": "web", "DestinationNS": "default", "DestinationName": id, "Action": "deny"});
    let op = |op: &str, id| json!({"Intention": {"Op": op, "Intention": intention(id)}});
    let txn = message(8, &json!({"Ops": [op("delete", "old"), op("update", "new")]}));
    let state = replay(&[message(12, &intention("old"))], &[(txn, b"")]).unwrap().state;
    let exists = |name| state.has_config_entry(&state::config_entry::Entry::named("service-intentions", name).unwrap());
    assert_eq!(["old", "new"].map(exists), [false, true]);
}

#[test]
fn a_check_and_set_of_a_lost_index_is_refused() {
    let server = json!({"Node": "n", "Service": {"ID": "consul", "Service": "consul", "Meta": {"version": "1.7.3"}}});
    let cas = json!({"Ops": [{"Node": {"Verb": "cas", "Node": {"Node": "n", "ModifyIndex": 5}}}]});
    let error = replay(&[message(0, &server)], &[(message(8, &cas), b"")]).unwrap_err();
    assert!(error.contains("outcome is unknown"), "{error}");
}
