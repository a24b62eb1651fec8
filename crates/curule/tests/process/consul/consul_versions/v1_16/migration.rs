//! A live migration from a real Consul server. `tests/upgrades/migration.py` runs larger ones, with crashes.

use conformance::json;

use crate::clusters::tls::Authority;
use crate::consul::consul_versions::{Node, Program, ROOT};
use crate::consul::migration::{check, migrate};
use crate::harness::wait_until;

#[test]
fn curule_takes_over_gives_back_and_finishes() {
    let authority = Authority::new();
    let Some(old) = Node::start(Program::Consul1_16, &authority, "dc1-server", &json!({})) else { return };
    let joining = json!({"node_name": "new", "retry_join": [old.lan], "migrate_from_consul": true});
    let new = Node::start(Program::Curule, &authority, "dc1-server", &joining).unwrap();
    let session = old.write("PUT /v1/session/create", json!({"Name": "holder", "Node": "new"})).json()["ID"].clone();
    old.write(&format!("PUT /v1/kv/lock?acquire={}", session.as_str().unwrap()), json!(1));

    let steps =
        [("follow", "following"), ("take-over", "leading"), ("roll-back", "following"), ("take-over", "leading")];
    for (number, (command, phase)) in steps.into_iter().enumerate() {
        check(migrate(&new.agent, ROOT, command), true, &format!("Phase: {phase}"));
        for (writer, reader, key) in [(&old, &new, "old"), (&new, &old, "new")] {
            writer.write(&format!("PUT /v1/kv/{key}"), json!(number));
            reader.wait_for(&format!("/v1/kv/{key}?raw&stale"), |value| *value == number);
        }
        check(migrate(&new.agent, ROOT, "status -compare"), true, "ago, 0 differ");
    }

    old.write("PUT /v1/agent/service/register", json!({"Name": "beside-consul"}));
    new.wait_for("/v1/catalog/service/beside-consul", |instances| instances[0].is_object());
    check(migrate(&new.agent, ROOT, "finish"), false, r#"service "beside-consul" on dc1-server"#);
    check(migrate(&new.agent, ROOT, "finish -accept-losses"), true, "Phase: finishing");
    old.agent.crash();
    wait_until("the migration ends", || migrate(&new.agent, ROOT, "status").1.contains("Phase: none"));
    assert_eq!(new.agent.get("/v1/kv/lock").json()[0]["Session"], session);
}
