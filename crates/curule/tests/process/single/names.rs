//! Names are escaped: no name that a command puts into a path can lead to another route.

use conformance::{Value, json};

use crate::harness::{Home, Process};
use crate::single::commands::run;

fn registered(agent: &Process) -> Vec<String> {
    let services = agent.get("/v1/agent/services").json();
    services.as_object().expect("an object").keys().cloned().collect()
}

#[test]
fn every_service_that_can_be_registered_can_be_removed() {
    let home = Home::dev();
    let agent = home.start_alone();
    let odd = [
        "a b",
        "a/b",
        "a//b",
        "a/../b",
        "../b",
        "..",
        ".",
        "/",
        "a/",
        "a?b=c",
        "a#b",
        "a%2Fb",
        "a%",
        "ü",
        "a\tb",
        "a\nb",
        "a\u{0}b",
        "a\u{7f}b",
        "a\u{2028}b",
        "a\u{200b}b",
        "a+b",
        "a;b",
        "a&b=c",
        "https://example.com",
        "\"",
        "\\",
        "a*b",
    ];
    for id in odd {
        let register = || {
            agent.put_json("/v1/agent/service/register", &json!({"Name": "web", "ID": id})).status(200);
            agent.put_json("/v1/agent/service/register", &json!({"Name": "web", "ID": "b"})).status(200);
            assert!(registered(&agent).iter().any(|known| known == id), "{id:?}");
        };
        register();
        let escaped: String = id.bytes().map(|byte| format!("%{byte:02X}")).collect();
        agent.put(format!("/v1/agent/service/deregister/{escaped}"), "").status(200);
        assert_eq!(registered(&agent), ["b"], "{id:?} over HTTP");
        // Arguments of a command cannot contain this character.
        if id.contains('\0') {
            continue;
        }
        register();
        let (code, said) = run(&agent, "", &["services", "deregister", &format!("-id={id}")]);
        assert_eq!((code, registered(&agent)), (0, vec!["b".to_owned()]), "{id:?} with the command: {said}");
    }
}

#[test]
fn no_name_on_the_command_line_reaches_another_route() {
    const ROOT: &str = "11111111-2222-3333-4444-555555555555";
    let home = Home::dev().config(&format!(
        "acl {{ enabled = true  default_policy = \"deny\"  tokens {{ initial_management = \"{ROOT}\" }} }}"
    ));
    let agent = home.start_alone();
    let put = |path: &str, body: Value| agent.put_json(path, &body).header("X-Consul-Token", ROOT).status(200);
    let policy = put("/v1/acl/policy", json!({"Name": "kept"})).json();
    let policy = policy["ID"].as_str().expect("it has an id");
    put("/v1/kv/kept", json!("v"));
    put("/v1/agent/service/register", json!({"Name": "kept"}));
    let session = put("/v1/session/create", json!({"Checks": []})).json();
    let session = session["ID"].as_str().expect("it has an id");
    let everything = || {
        let read = |path: &str| agent.get(path).header("X-Consul-Token", ROOT).status(200).text();
        let paths = ["/v1/acl/policies", "/v1/acl/tokens", "/v1/kv/kept", "/v1/agent/services", "/v1/session/list"];
        paths.map(read)
    };
    let before = everything();
    let up = |route: &str| format!("../../../../v1/{route}");
    let (policy, key) = (up(&format!("acl/policy/{policy}")), up("kv/kept"));
    let (service, session) = (up("agent/service/deregister/kept"), up(&format!("session/destroy/{session}")));
    for arguments in [
        // Commands that send DELETE.
        &["kv", "delete", &policy] as &[&str],
        &["kv", "delete", &key],
        &["kv", "delete", "-recurse", &key],
        &["acl", "policy", "delete", &format!("-id={key}")],
        &["acl", "token", "delete", &format!("-accessor-id={policy}")],
        &["acl", "role", "delete", &format!("-id={policy}")],
        &["acl", "binding-rule", "delete", &format!("-id={policy}")],
        &["acl", "auth-method", "delete", &format!("-name={policy}")],
        &["config", "delete", "-kind=service-defaults", &format!("-name={policy}")],
        &["config", "delete", &format!("-kind={policy}"), "-name=x"],
        // Commands that send PUT.
        &["services", "deregister", &format!("-id={session}")],
        &["maint", "-enable", &format!("-service={service}")],
        &["event", &format!("-name={service}")],
        &["join", &service],
        &["force-leave", &service],
        &["kv", "put", &service, "x"],
    ] {
        let (_, said) = run(&agent, ROOT, arguments);
        assert_eq!(everything(), before, "{arguments:?}: {said}");
    }
}
