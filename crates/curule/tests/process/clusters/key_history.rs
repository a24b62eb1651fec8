//! The history of keys, through a client agent and with ACLs.

use conformance::{Call, Value, json};

use crate::clusters::cluster_acl::{ACL, ROOT, token};
use crate::fixture::{Fixture, client, leading};
use crate::harness::{Home, after_crash_and_restore, wait_until};
use crate::single::commands::run;
use crate::wrong_clock::WrongClock;

fn by(token: &str, call: Call) -> Call {
    call.header("X-Consul-Token", token)
}

#[test]
fn a_new_leader_undoes_a_delete_for_those_who_may_write() {
    let mut servers = Fixture::servers(3).acls().start_for_faults();
    let (_home, agent) = client("c1", ACL, &servers);
    wait_until("the client knows servers", || by(ROOT, agent.put("/v1/kv-retention/app/", "")).send().code == 200);
    let writer = token(&agent, "writer", r#"key_prefix "app/" { policy = "write" }"#);
    let reader = token(&agent, "reader", r#"key_prefix "" { policy = "read" }"#);
    let partly = token(&agent, "partly", r#"key_prefix "" { policy = "write" } key "app/secret" { policy = "read" }"#);
    for (key, value) in [("secret", "old"), ("secret", "new"), ("plain", "text")] {
        by(&writer, agent.put(format!("/v1/kv/app/{key}"), value)).status(200);
    }
    let before = by(ROOT, agent.get("/v1/kv/app/?keys")).send().index();
    by(ROOT, agent.delete("/v1/kv/app/?recurse")).status(200);
    servers.remove(leading(&servers)).1.crash();
    wait_until("there is a new leader", || by(ROOT, agent.get("/v1/kv-retention/?consistent")).send().code == 200);

    let accessor = |token| by(token, agent.get("/v1/acl/token/self")).json()["AccessorID"].take();
    let versions = by(&writer, agent.get("/v1/kv-history/app/secret")).json();
    let authors: Vec<&Value> = versions.as_array().unwrap().iter().map(|version| &version["AccessorID"]).collect();
    assert_eq!(authors, [&accessor(ROOT), &accessor(&writer), &accessor(&writer)]);
    by(&writer, agent.get(format!("/v1/kv/app/secret?raw&at={before}"))).expect(200, "new");

    let rollback = format!("/v1/kv-rollback/app/?recurse&to={before}");
    for token in [&reader, &partly] {
        by(token, agent.get("/v1/kv-history/app/secret")).status(403);
        by(token, agent.get(format!("/v1/kv/app/secret?at={before}"))).status(403);
        by(token, agent.put(format!("{rollback}&dry-run"), "")).status(403);
        by(token, agent.put(&rollback, "")).status(403);
        by(token, agent.delete("/v1/kv-history/app/?recurse")).status(403);
        let past = by(token, agent.get(format!("/v1/kv/app/?recurse&at={before}"))).send().text();
        assert!(!past.contains(&conformance::base64("new")), "{past}");
    }
    by(&writer, agent.delete("/v1/kv-retention/app/")).status(403);

    assert_eq!(run(&agent, &writer, &["kv", "rollback", "-recurse", "app/"]).0, 0);
    let keys = by(&reader, agent.get("/v1/kv/app/?recurse")).json();
    assert_eq!((&keys[0]["Key"], &keys[1]["Value"]), (&json!("app/plain"), &json!(conformance::base64("new"))));
    assert_eq!(keys[0]["ModifyIndex"], keys[1]["ModifyIndex"], "it is one step");
    let (_, changes) = run(&agent, &partly, &["kv", "diff", "-recurse", "app/"]);
    assert!(changes.contains("+text") && !changes.contains("app/secret"), "{changes}");
}

#[test]
fn the_commands_say_what_a_limit_or_an_expiry_has_done() {
    let home = Home::dev();
    let agent = home.start();
    agent.put("/v1/kv-retention/small/", r#"{"MaxBytes": 1024}"#).status(200);
    (0..10).for_each(|key| drop(agent.put(format!("/v1/kv/small/{key}"), "v").status(200)));
    agent.delete("/v1/kv/small/?recurse").status(200);
    let (_, said) = run(&agent, "", &["kv", "history", "-recurse", "small/"]);
    assert!(said.contains("at least 3 deleted"), "{said}");

    agent.put("/v1/kv-retention/app/", "").status(200);
    agent.put("/v1/kv/app/short?ttl=1s", "v").status(200);
    wait_until("the key has expired", || agent.get("/v1/kv/app/short").send().code == 404);
    let (code, said) = run(&agent, "", &["kv", "rollback", "-recurse", "-dry-run", "app/"]);
    assert!(code == 0 && said.contains("the last change was an expiry"), "{said}");
}

#[test]
fn it_survives_a_crash_and_an_archive_until_it_is_purged() {
    let home = Home::durable();
    let agent = home.start();
    agent.put("/v1/kv-retention/", "").status(200);
    for value in ["first", "second"] {
        agent.put("/v1/kv/a", value).status(200);
    }
    let versions = agent.get("/v1/kv-history/a").json();
    let first = format!("/v1/kv/a?raw&at={}", versions[1]["Index"]);
    after_crash_and_restore(&home, agent, |agent| {
        assert_eq!(agent.get("/v1/kv-history/a").json(), versions);
        agent.get(&first).expect(200, "first");
        agent.delete("/v1/kv-history/a").status(200);
        agent.get(&first).status(400).contains("key history: ");
        agent.get("/v1/kv/a?raw").expect(200, "second");
    });
}

#[test]
fn old_changes_are_dropped_without_a_write() {
    let home = Home::dev();
    let agent = home.start();
    agent.put("/v1/kv-retention/a", r#"{"MaxAge": "1s"}"#).status(200);
    agent.put("/v1/kv/a", "v").status(200);
    wait_until("the history is empty", || agent.get("/v1/kv-retention/").json()[0]["Bytes"] == 0);
    agent.get("/v1/kv/a?raw").expect(200, "v");
}

#[test]
fn a_clock_that_jumps_deletes_nothing_and_stops_nothing() {
    let clock = WrongClock::new();
    let home = clock.rules(Home::dev().config(ACL));
    let agent = home.start_alone();
    wait_until("the token works", || by(ROOT, agent.put("/v1/kv-retention/app/", "")).send().code == 200);
    by(ROOT, agent.put("/v1/kv-retention/short/", r#"{"MaxAge": "1s"}"#)).status(200);
    let token = by(ROOT, agent.put("/v1/acl/token", r#"{"ExpirationTTL": "1h"}"#)).json();
    for seconds in [0, 365 * 86_400, 0] {
        clock.set_ahead(seconds);
        // This makes the leader look at the tokens.
        by(ROOT, agent.put("/v1/acl/token", "{}")).status(200);
        for key in ["app/a", "short/a"] {
            by(ROOT, agent.put(format!("/v1/kv/{key}"), conformance::free_port().to_string())).status(200);
        }
        wait_until("the short history is empty", || {
            by(ROOT, agent.get("/v1/kv-retention/short/")).json()[0]["Bytes"] == 0
        });
    }
    assert!(by(ROOT, agent.get("/v1/kv-history/app/a")).json()[2]["Cause"].is_string());
    by(token["SecretID"].as_str().unwrap(), agent.get("/v1/acl/token/self")).status(200);
}

#[test]
fn neither_a_rollback_nor_a_partial_restore_touches_locks() {
    let home = Home::dev();
    let agent = home.start();
    let archive = home.path().join("archive.snap").display().to_string();
    let session = |body: &str| agent.put("/v1/session/create", body).json()["ID"].as_str().unwrap().to_owned();
    let acquire = |key: &str, session: &str| agent.put(format!("/v1/kv/app/{key}?acquire={session}"), session);
    let (first, second) = (session(r#"{"Behavior": "delete"}"#), session("{}"));
    agent.put("/v1/kv-retention/app/", "").status(200);
    acquire("gone", &first).expect(200, "true");
    for key in ["config", "taken", "deleted"] {
        agent.put(format!("/v1/kv/app/{key}"), "good").status(200);
    }
    let to = format!("-to={}", agent.get("/v1/kv/app/?keys").send().index());
    assert_eq!(run(&agent, "", &["snapshot", "save", &archive]).0, 0);
    agent.put(format!("/v1/session/destroy/{first}"), "").status(200);
    for key in ["taken", "new-lock"] {
        acquire(key, &second).expect(200, "true");
    }
    let undos: [&[&str]; 2] = [
        &["kv", "rollback", "-recurse", &to, "app/"],
        &["snapshot", "restore", "-kv-prefix=app/", "-delete-newer", &archive],
    ];
    for undo in undos {
        agent.delete("/v1/kv/app/deleted").status(200);
        for key in ["config", "new"] {
            agent.put(format!("/v1/kv/app/{key}"), "bad").status(200);
        }
        let (code, said) = run(&agent, "", undo);
        assert!(code == 0 && said.matches("skip lock app/").count() == 3 && said.contains("changed: 3"), "{said}");
        let keys = agent.get("/v1/kv/app/?keys").json();
        assert_eq!(keys, json!(["app/config", "app/deleted", "app/new-lock", "app/taken"]));
        agent.get("/v1/kv/app/config?raw").expect(200, "good");
        agent.get("/v1/kv/app/taken?raw").expect(200, &second);
    }

    acquire("busy", &second).expect(200, "true");
    for (words, reason) in [(&["rollback", "-recurse", "app/"][..], "that of a lock"), (&["purge", "app/"], "-recurse")]
    {
        let (code, said) = run(&agent, "", &[&["kv"], words].concat());
        assert!(code == 1 && said.contains(reason), "{said}");
    }

    let undone = agent.get("/v1/kv/app/?keys").send().index();
    assert_eq!(run(&agent, "", &["snapshot", "restore", &archive]).0, 0);
    agent.get(format!("/v1/kv/app/taken?at={undone}")).status(400).contains("was undone by the restore");
    let rollback = format!("/v1/kv-rollback/app/config?to={}&cas={undone}", &to["-to=".len()..]);
    assert_eq!(agent.put(rollback, "").status(200).json()["Applied"], false);
}

#[test]
fn a_write_refuses_the_parameters_that_it_would_ignore() {
    let home = Home::dev();
    let agent = home.start();
    agent.put("/v1/kv-retention/", "").status(200);
    for value in ["old", "new"] {
        agent.put("/v1/kv/a", value).status(200);
    }
    agent.put("/v1/agent/service/register", r#"{"Name": "web"}"#).status(200);
    let everything = || {
        ["kv/?recurse", "kv-history/a", "kv-retention/", "agent/services"]
            .map(|it| agent.get(format!("/v1/{it}")).json())
    };
    let before = everything();
    for path in [
        "kv-history/a?dry-run",
        "kv-history/?recurse&before=5",
        "kv-history/a?recurse=true&recurse=false",
        "kv-retention/?cas=1",
        "kv/?recurse&dry-run",
        "kv/?recurse&search=b",
        "kv/?recurse&locked",
        "kv/?recurse&limit=0",
        "kv/a?at=1",
        "kv-history/a?index=3",
        "kv//?recurse",
        "kv/b/..?recurse",
        "kv-history//?recurse",
        "kv-retention//",
    ] {
        agent.delete(format!("/v1/{path}")).status(400).contains("Nothing was changed");
    }
    for path in [
        "kv-rollback/a?to=1&dryrun",
        "kv-rollback//?to=1&recurse",
        "kv-rollback/a?to=1&dry-run=false&dry-run",
        "kv-retention/?max-versions=1",
        "snapshot?kv-prefix=a",
        "txn?dry-run",
        "operator/migration/finish?dry-run",
        "agent/service/deregister/web?anywhere&dry-run",
        "agent/service/deregister/web?node=other",
        "agent/check/deregister/web?anywhere",
    ] {
        agent.put(format!("/v1/{path}"), "").status(400).contains("Nothing was changed");
    }
    let elsewhere = home.write(
        "backups.hcl",
        &format!(
            "snapshot_agent {{ backup_destinations {{ local_storage = [{{ path = {:?} }}] }} }}",
            home.path().join("regular")
        ),
    );
    let config = format!("-config-file={}", elsewhere.display());
    let by_hand = ["snapshot", "agent", "-interval=0", "-retain=1", "-local-path=other", &config];
    for (command, reason) in [(&["kv", "delete", "-recurse", "//"][..], "all keys"), (&by_hand, "has no effect")] {
        let (code, said) = run(&agent, "", command);
        assert!(code == 1 && said.contains(reason), "{said}");
    }
    assert_eq!(everything(), before);
    agent.delete("/v1/kv-history/a?dc=dc1&index=0&stale&wait=1s&dry-run=false").status(200);
    agent.delete("/v1/kv/a?unknown").status(200);
}
