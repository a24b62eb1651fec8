//! A state with every kind of record round-trips through a snapshot and an archive, byte for byte: indexes, ids,
//! metadata, locks, tombstones, ACLs and opaque records.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on should stop")]

use std::collections::BTreeSet;

use replica::codec::{read_state, write_snapshot, write_state};
use serde::de::DeserializeOwned;
use state::config_entry::{ConfigEntryRequest, Entry, Op};
use state::peering::{BundleWrite, PeeringCommand, SecretChange, SecretPair};
use state::snapshot::Record;
use state::system_metadata::SystemMetadataRequest;
use state::{Command, Index, Limits, Outcome, State};
use wire::json::{self, Options};

/// Access control as a Consul 1.22 wrote it, then a resource, of which only the bytes are known.
const BEGINNING: [&[u8]; 2] =
    [include_bytes!("../src/acl_records.bin"), b"\x2a\x82\xa2ID\xa1x\xa4Name\xa3\xff\xfe\xfd"];

/// Names every record kind. A new kind must be added here and to the state below.
fn kind(record: &Record) -> &'static str {
    match record {
        Record::Register(_) => "register",
        Record::Coordinates(_) => "coordinates",
        Record::Session(_) => "session",
        Record::Kv(_) => "kv",
        Record::KvExtension(_) => "TTL or history",
        Record::Tombstone(_) => "tombstone",
        Record::PreparedQuery(_) => "prepared query",
        Record::Autopilot(_) => "autopilot",
        Record::ConfigEntry(_) | Record::LegacyIntention(_) => "config entry",
        Record::VirtualIp(_) => "virtual IP",
        Record::FreeVirtualIp(_) => "free virtual IP",
        Record::AclToken(_) => "token",
        Record::AclPolicy(_) => "policy",
        Record::AclRole(_) => "role",
        Record::AclBindingRule(_) => "binding rule",
        Record::AclAuthMethod(_) => "auth method",
        Record::SystemMetadata(_) => "system metadata",
        Record::CaRoot(_) => "CA root",
        Record::CaProviderState(_) => "CA key",
        Record::CaConfig(_) => "CA config",
        Record::FeatureGates(_) => "feature gates",
        Record::FederationState(_) => "federation state",
        Record::Peering(_) => "peering",
        Record::TrustBundle(_) => "trust bundle",
        Record::PeeringSecrets(_) => "peering secrets",
        Record::LockDelay(_) => "lock-delay",
        Record::Restored(_) => "restored",
        Record::Receipt(_) => "receipt",
        Record::Member(_) => "member",
        Record::Timeline(_) => "timeline",
        Record::FeatureLevel(_) => "feature level",
        Record::Index { .. } => "index",
        Record::Foreign(_) => "foreign",
        Record::Migration(_) => unreachable!("the simulation of a migration restarts its servers from snapshots"),
    }
}

const KINDS: usize = 33;

fn decode<T: DeserializeOwned>(text: &str) -> T {
    json::from_slice(text.as_bytes(), Options::STRICT).unwrap()
}

fn full() -> State {
    let mut state = read_state(&BEGINNING.concat()[..], Limits::default()).unwrap();
    state.restored_at(Index(1000), state::Level::LATEST);
    for (number, outcome) in [(3, Some(&Outcome::Created("id".to_owned()))), (4, None)] {
        let id = state::receipt::WriteId { origin: u64::MAX, number, open: vec![0, 1, 2], ..Default::default() };
        state.record_write(id, outcome);
    }
    let entry = br#"{"Kind": "service-defaults", "Name": "web", "Protocol": "http", "Meta": {"a": "b"}}"#;
    let entry = Box::new(Entry::from_tree(&json::from_slice(entry, Options::STRICT).unwrap()).unwrap());
    let commands = [
        Command::Register(decode(
            r#"{"ID": "11111111-2222-3333-4444-555555555555", "Node": "n", "Address": "10.0.0.1", "NodeMeta": {"k": "v"},
                "TaggedAddresses": {"wan": "1.2.3.4"}, "Service": {"ID": "web1", "Service": "web", "Tags": ["a"], "Port": 80},
                "Checks": [{"Node": "n", "CheckID": "c", "Name": "c", "Status": "passing", "ServiceID": "web1"}],
                "Author": {"Time": "2026-01-01T00:00:00Z"}}"#,
        )),
        Command::CoordinateBatchUpdate(decode(r#"[{"Node": "n", "Coord": {"Vec": [1.5, -2], "Error": 0.5}}]"#)),
        Command::Session(decode(r#"{"Op": "create", "Session": {"ID": "one", "Node": "n", "TTL": "15s"}}"#)),
        Command::Session(decode(
            r#"{"Op": "create", "Session": {"ID": "two", "Node": "n", "LockDelay": 15000000000}}"#,
        )),
        Command::Kvs(decode(
            r#"{"Op": "lock", "DirEnt": {"Key": "held", "Session": "one", "Flags": 7, "Value": "dg=="}}"#,
        )),
        Command::Kvs(decode(r#"{"Op": "lock", "DirEnt": {"Key": "lost", "Session": "two"}}"#)),
        Command::KeyHistory(decode(r#"{"Op": "set-retention", "Key": "gone/"}"#)),
        Command::Kvs(decode(r#"{"Op": "set", "DirEnt": {"Key": "expiring", "TTL": "1h"}}"#)),
        Command::KeyExpiry(decode(r#"{"Ticks": true}"#)),
        Command::Kvs(decode(r#"{"Op": "set", "DirEnt": {"Key": "gone/1", "TTL": "1h"}}"#)),
        Command::Kvs(decode(r#"{"Op": "delete-tree", "DirEnt": {"Key": "gone/"}}"#)),
        Command::Session(decode(r#"{"Op": "destroy", "Session": {"ID": "two"}}"#)),
        Command::PreparedQuery(decode(
            r#"{"Op": "create", "Query": {"ID": "q", "Name": "near", "Service": {"Service": "web"}}}"#,
        )),
        Command::Ca(state::ca::CaCommand::Change(decode(
            r#"{"Op": "replace", "Index": 1000, "Config": {"Provider": "consul", "Config": {"LeafCertTTL": "1h"}},
                "Roots": [{"ID": "a", "Active": true}, {"ID": "b", "RotatedOutAt": "2026-01-01T00:00:00Z"}],
                "ProviderState": {"ID": "p", "PrivateKey": "k"}}"#,
        ))),
        Command::Autopilot(decode(r#"{"Config": {"CleanupDeadServers": true}}"#)),
        Command::ConfigEntry(ConfigEntryRequest { op: Op::Upsert, datacenter: String::new(), entry }),
        state::virtual_ip::enabling(&state).unwrap(),
        Command::SystemMetadata(SystemMetadataRequest::set("a", "b".to_owned())),
        Command::FeatureGate(decode(r#"{"Policy": {"Settings": {"consul-ai": {"Enabled": true}}}}"#)),
        Command::Member(decode(r#"{"Expel": {"Members": [{"Key": "k", "Name": "gone"}], "Now": 5}}"#)),
        Command::FederationState(decode(r#"{"Op": "upsert", "State": {"Datacenter": "dc2"}}"#)),
        PeeringCommand::write(
            decode(r#"{"ID": "1", "Name": "far"}"#),
            Some(SecretChange::Generate(SecretPair::one("s"))),
        ),
        Command::Peering(PeeringCommand::Bundle(BundleWrite {
            bundle: decode(r#"{"PeerName": "far", "TrustDomain": "far.consul", "RootPEMs": ["root"]}"#),
        })),
        Command::Peering(PeeringCommand::Import(decode(
            r#"{"PeerName": "far", "Node": "n", "Service": {"PeerName": "far", "ID": "db", "Service": "db"}}"#,
        ))),
    ];
    for (at, command) in commands.into_iter().enumerate() {
        let outcome = state.apply(Index(1001 + at as u64), command).outcome;
        assert!(!matches!(outcome, Outcome::Failed(_) | Outcome::Decided(false)), "{outcome:?}");
    }
    state
}

#[test]
fn nothing_is_lost_on_the_way_through_a_snapshot() {
    let state = full();
    let all: Vec<Record> = state.records().chain(state.own_records()).collect();
    assert_eq!(all.iter().map(kind).collect::<BTreeSet<_>>().len(), KINDS, "something of every kind is there");

    let (mut snapshot, mut archive) = (Vec::new(), Vec::new());
    write_snapshot(&state, &mut snapshot).unwrap();
    write_state(&state, &mut archive).unwrap();
    let restored = read_state(&snapshot[..], Limits::default()).unwrap();
    for (was, is) in all.iter().zip(restored.records().chain(restored.own_records())) {
        assert_eq!(*was, is);
    }
    assert_eq!(restored.records().chain(restored.own_records()).count(), all.len());
    assert_eq!(restored.applied(), state.applied());
    let mut again = Vec::new();
    write_snapshot(&restored, &mut again).unwrap();
    assert!(again == snapshot);

    // Archives must be readable by Consul, so they omit Curule's own records. The level follows from the data.
    let mut restored = read_state(&archive[..], Limits::default()).unwrap();
    assert_eq!(restored.own_records().map(|record| kind(&record)).collect::<Vec<_>>(), ["feature level"]);
    restored.raise_level(state::Level::LATEST);
    assert!(state.records().eq(restored.records()));
}

#[test]
fn an_archive_needs_only_the_level_that_its_data_needs() {
    let archived = |state: &State| {
        let mut archive = Vec::new();
        write_state(state, &mut archive).unwrap();
        read_state(&archive[..], Limits::default()).unwrap()
    };
    let mut plain = State::default();
    plain.apply(Index(1), state::Level::MESH.command());
    plain.apply(Index(2), Command::Kvs(decode(r#"{"Op": "set", "DirEnt": {"Key": "a"}}"#)));
    assert!(archived(&plain).records().all(|record| !matches!(record, Record::SystemMetadata(_))));
    plain
        .apply(Index(3), Command::Register(decode(r#"{"Node": "n", "Service": {"ID": "a", "Ports": [{"Port": 1}]}}"#)));
    assert_eq!(archived(&plain).level(), state::Level::MESH);
}
