//! Each rule of level 8, with the result that the same commands had at level 7.

use acl::AllowAll;
use serde_json::{Value, json};

use crate::catalog::InternalServiceDump;
use crate::consul::Version;
use crate::kv::KvList;
use crate::migration::Migration;
use crate::prepared_query::{PreparedQueryExplain, PreparedQueryGet};
use crate::session::SessionGet;
use crate::snapshot::Restore;
use crate::{Command, Effect, Index, Level, Limits, Query, ReadSet, State, execute};

const ID: &str = "abcdef00-0000-0000-0000-000000000001";
const UPPER: &str = "ABCDEF00-0000-0000-0000-000000000001";

fn decode<T: serde::de::DeserializeOwned>(value: &Value) -> T {
    T::deserialize(value).unwrap()
}

fn check(status: &str) -> Command {
    let check = json!({"Node": "n", "CheckID": "alive", "Status": status});
    Command::Register(decode(&json!({"Node": "n", "Address": "10.0.0.1", "Check": check})))
}

fn session(op: &str, id: &str) -> Command {
    Command::Session(decode(&json!({"Op": op, "Session": {"ID": id, "Node": "N", "NodeChecks": ["Alive"]}})))
}

fn key(op: &str, key: &str, session: &str) -> Command {
    Command::Kvs(decode(&json!({"Op": op, "DirEnt": {"Key": key, "Session": session}})))
}

fn query(op: &str, id: &str, name: &str, session: &str) -> Command {
    let query = json!({"ID": id, "Name": name, "Session": session, "Service": {"Service": "web"}});
    Command::PreparedQuery(decode(&json!({"Op": op, "Query": query})))
}

fn reloaded(state: &State) -> State {
    let mut restore = Restore::new(Limits::default(), state.applied());
    state.records().chain(state.own_records()).for_each(|record| restore.add(record));
    State { consul: state.consul, migration: state.migration.clone(), ..restore.finish() }
}

/// Runs `test` under each set of rules, on a state with a session that names its check in another case and holds `k`.
/// Its second argument says whether IDs ignore case.
fn under_all_rules(test: impl Fn(State, bool)) {
    let (consul, live) = (Some(Version::ASSUMED), Some(Migration::default().into()));
    for (level, consul, migration, ignores_case) in [
        (Level::HISTORY, None, None, false),
        (Level::FOLDED_IDS, None, None, true),
        (Level::HISTORY, consul, live.clone(), false),
        (Level::FOLDED_IDS, consul, live, true),
        // The log of a stopped Consul server.
        (Level::FIRST, consul, None, true),
    ] {
        let mut state = State { level, consul, migration, ..State::default() };
        for command in [check("passing"), session("create", ID), key("lock", "k", ID)] {
            state.commit(command).unwrap();
        }
        test(reloaded(&state), ignores_case);
        test(state, ignores_case);
    }
}

fn is_locked(state: &State, key: &str) -> bool {
    state.kv.get(key.as_bytes()).is_some_and(|entry| !entry.session.is_empty())
}

#[test]
fn a_session_ends_with_a_check_that_it_names_in_another_case() {
    for loss in [check("critical"), Command::Deregister(decode(&json!({"Node": "n", "CheckID": "ALIVE"})))] {
        under_all_rules(|mut state, ignores_case| {
            state.commit(loss.clone()).unwrap();
            assert_eq!((state.sessions().next().is_none(), !is_locked(&state, "k")), (ignores_case, ignores_case));
        });
    }
}

#[test]
fn level_8_ends_the_sessions_that_have_outlived_a_check() {
    for (status, sessions) in [("passing", 1), ("critical", 0)] {
        let mut state = State { level: Level::HISTORY, ..State::default() };
        for command in [check("passing"), session("create", ID), check(status), Level::HISTORY.command()] {
            state.commit(command).unwrap();
        }
        assert_eq!(state.sessions().count(), 1);
        state.commit(Level::FOLDED_IDS.command()).unwrap();
        assert_eq!(state.sessions().count(), sessions);
    }
}

#[test]
fn a_session_is_found_by_its_id_in_upper_case() {
    let delete = json!({"Ops": [{"Session": {"Verb": "delete", "Session": {"ID": UPPER}}}]});
    for end in [session("destroy", UPPER), Command::Txn(decode(&delete))] {
        under_all_rules(|mut state, ignores_case| {
            assert_eq!(state.answer(&SessionGet { session_id: UPPER.into() })[0].id, ID);
            assert_eq!(state.commit(key("lock", "upper", UPPER)).is_ok(), ignores_case);
            assert_eq!(state.commit(query("create", ID, "", UPPER)).is_ok(), ignores_case);
            let effects = state.apply(Index(99), end.clone()).effects;
            assert_eq!(effects.contains(&Effect::SessionDestroyed { id: ID.into() }), ignores_case);
            assert_eq!((is_locked(&state, "k"), is_locked(&state, "upper")), (!ignores_case, false));
            assert_eq!(state.prepared_query.iter().count(), 0);
        });
    }
}

#[test]
fn two_spellings_of_an_id_were_two_sessions() {
    under_all_rules(|mut state, ignores_case| {
        state.commit(session("create", UPPER)).unwrap();
        let ids: Vec<_> = reloaded(&state).sessions().map(|session| session.id.clone()).collect();
        assert_eq!(ids, if ignores_case { &[UPPER][..] } else { &[UPPER, ID] });
        state.commit(session("destroy", UPPER)).unwrap();
        assert_eq!(is_locked(&state, "k"), !ignores_case);
    });
}

#[test]
fn a_prepared_query_is_found_by_its_id_in_either_case() {
    for (stored, asked) in [(ID, UPPER), (UPPER, ID)] {
        under_all_rules(|mut state, ignores_case| {
            state.commit(query("create", stored, "q", "")).unwrap();
            assert_eq!(state.answer(&PreparedQueryGet { query_id: asked.into() })[0].name, "q");
            assert_eq!(state.answer(&PreparedQueryExplain { query_id_or_name: asked.into() }).name, "q");
            assert_eq!(state.commit(query("update", asked, "Q", "")).is_ok(), ignores_case);
            assert_eq!(state.prepared_query.iter().count(), 1);
            assert_eq!(state.commit(query("create", &ID.replace('1', "2"), asked, "")).is_err(), ignores_case);
            assert_eq!(state.commit(query("delete", asked, "", "")).is_ok(), ignores_case);
            assert_eq!(state.prepared_query.iter().count(), if ignores_case { 0 } else { 2 });
        });
    }
}

/// The index of a query after these commands, at levels 7 and 8.
fn indexes<Q: Query>(query: &Value, commands: &[Command]) -> [u64; 2] {
    [Level::HISTORY, Level::FOLDED_IDS].map(|level| {
        let mut state = State { level, ..State::default() };
        for command in commands {
            state.commit(command.clone()).unwrap();
        }
        execute(&decode::<Q>(query), &state, &mut ReadSet::default(), &AllowAll).unwrap().index.0
    })
}

#[test]
fn deleting_all_keys_raises_the_index_of_a_folder() {
    let steps = [("set", "app/old"), ("delete", "app/old"), ("set", "app/new"), ("delete-tree", "")];
    assert_eq!(indexes::<KvList>(&json!({"Key": "app/"}), &steps.map(|(op, name)| key(op, name, ""))), [2, 4]);
}

#[test]
fn a_change_of_kind_raises_the_index_of_the_old_kind() {
    let steps = ["", "mesh-gateway"].map(|kind| {
        let service = json!({"Service": "edge", "Kind": kind, "Port": 80});
        Command::Register(decode(&json!({"Node": "n", "Address": "10.0.0.1", "Service": service})))
    });
    assert_eq!(indexes::<InternalServiceDump>(&json!({"UseServiceKind": true}), &steps), [1, 2]);
}
