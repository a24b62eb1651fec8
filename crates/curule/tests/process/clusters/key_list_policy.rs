//! `acl.enable_key_list_policy`: servers enforce it, whichever agent is asked.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use conformance::{Agent, json};

use crate::clusters::cluster_acl::{ACL, ROOT, token};
use crate::clusters::datacenters::server;
use crate::fixture::client;
use crate::harness::{WAIT_TIMEOUT, wait_until};

const READ: &str = r#"key_prefix "app/" { policy = "read" }"#;
const LIST: &str = r#"key_prefix "app/" { policy = "list" }"#;

/// The first lines of the response to a watch of `app/`.
fn watch(agent: &Agent, token: &str) -> impl Iterator<Item = String> + use<> {
    let mut stream = TcpStream::connect(agent.http).expect("the agent listens");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("the timeout is valid");
    write!(stream, "GET /v1/watch?prefix=app/ HTTP/1.0\r\nX-Consul-Token: {token}\r\n\r\n").expect("the agent reads");
    BufReader::new(stream).lines().map_while(Result::ok).take(50)
}

#[test]
fn listing_needs_the_list_permission_on_every_agent() {
    let server =
        server("dc1", "s1", &ACL.replace("enabled = true", "enabled = true enable_key_list_policy = true"), None);
    let client = client("c1", ACL, std::slice::from_ref(&server));
    wait_until("the client reaches the leader", || {
        client.1.put("/v1/kv/app/a", "v").header("X-Consul-Token", ROOT).send().code == 200
    });
    let (reader, lister) = (token(&server.1, "reader", READ), token(&server.1, "lister", LIST));
    let streams = [&server.1, &client.1].map(|agent| {
        for query in ["keys", "keys&stale", "recurse", "recurse&index=1", "recurse&consistent", "search=a"] {
            let ask = |token| agent.get(format!("/v1/kv/app/?{query}")).header("X-Consul-Token", token);
            ask(&lister).status(200).contains("app/a");
            ask(&reader).status(403).contains("key:list");
        }
        agent.get("/v1/kv/app/a?raw").header("X-Consul-Token", &reader).expect(200, "v");
        assert!(watch(agent, &reader).next().unwrap().contains(" 403 "));
        let mut stream = watch(agent, &lister);
        assert!(stream.any(|line| line.contains("synced")));
        stream
    });

    let policy = server.1.get("/v1/acl/policy/name/lister").header("X-Consul-Token", ROOT).json();
    let path = format!("/v1/acl/policy/{}", policy["ID"].as_str().unwrap());
    server.1.put_json(path, &json!({"Name": "lister", "Rules": READ})).header("X-Consul-Token", ROOT).status(200);
    server.1.put("/v1/kv/app/later", "v").header("X-Consul-Token", ROOT).status(200);
    for stream in streams {
        let rest: String = stream.collect();
        assert!(rest.contains("key:list") && !rest.contains("app/later"), "{rest}");
    }
}
