//! Runs the binary's commands against an agent.

use std::process::Command;

use conformance::Value;

use crate::harness::{Home, Process, wait_until};

const ROOT: &str = "9b4c5f0e-6d0a-4d3a-8f0e-2f6f1f2c7a11";

/// Runs a command. Returns its exit code and its output.
pub(crate) fn run(agent: &Process, token: &str, arguments: &[&str]) -> (i32, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_curule"))
        .args(arguments)
        .env("CONSUL_HTTP_ADDR", agent.http.to_string())
        .env("CONSUL_HTTP_TOKEN", token)
        .output()
        .expect("the binary runs");
    let said = [output.stdout, output.stderr].concat();
    (output.status.code().expect("it is not killed by a signal"), String::from_utf8_lossy(&said).into_owned())
}

#[test]
fn policies_are_enforced_and_explained() {
    let home = Home::dev().config(&format!(
        "acl {{ enabled = true  default_policy = \"deny\"  tokens {{ initial_management = \"{ROOT}\" }} }}"
    ));
    let agent = home.start_alone();
    wait_until("the first token is there", || run(&agent, ROOT, &["acl", "token", "read", "-self"]).0 == 0);

    let rules = "-rules=key_prefix \"app/\" { policy = \"write\" }";
    assert_eq!(run(&agent, ROOT, &["acl", "policy", "create", "-name=app", rules]).0, 0);
    let (_, made) = run(&agent, ROOT, &["acl", "token", "create", "-policy-name=app", "-format=json"]);
    let made: Value = serde_json::from_str(&made).expect("it is JSON");
    let [secret, accessor] = ["SecretID", "AccessorID"].map(|field| made[field].as_str().expect("it has one"));

    for (key, written, explained) in [("app/x", 0, 0), ("other", 1, 2)] {
        assert_eq!(run(&agent, secret, &["kv", "put", key, "v"]).0, written, "{key}");
        for (token, whose) in [(secret, "-format=pretty"), (ROOT, &*format!("-accessor-id={accessor}"))] {
            let (code, said) = run(&agent, token, &["acl", "explain", whose, "key:write", key]);
            assert_eq!(code, explained, "{key}: {said}");
        }
    }
    let (code, said) = run(&agent, secret, &["acl", "explain", "-accessor-id=anonymous", "key:write", "x"]);
    assert!(code == 1 && said.contains("lacks permission 'acl:read'"), "{said}");
}
