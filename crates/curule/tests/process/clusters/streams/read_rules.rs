//! Streams obey the rules of plain reads, and notice when a position is not from their log.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::process::Command;

use conformance::json;

use super::cluster::server_and_client;
use super::{Stream, delete, put};
use crate::clusters::cluster_acl::{ACL, ROOT, token};
use crate::harness::{Home, WAIT_TIMEOUT, wait_until};

const READ_APP: &str = r#"key_prefix "app/" { policy = "read" }"#;

#[test]
fn a_token_gets_no_value_from_before_it_could_read_it() {
    let agents = server_and_client(ACL);
    let server = &agents[0].1;
    for ((_, agent), name) in agents.iter().zip(["first", "second"]) {
        put(server, "kv/app/password", "secret");
        delete(server, "kv/app/password");
        let secret = token(server, name, READ_APP);
        let query = format!("prefix=app/&token={secret}");
        let mut stream = Stream::open(agent, &format!("{query}&index=1"));
        stream.expect(&["reset scope", "synced"]);
        let (index, tag) = stream.last_id.split_once('-').unwrap();
        Stream::request(agent, &query, &format!("1-{tag}"), "").expect(&["reset scope", "synced"]);
        put(server, "kv/app/new", name);
        delete(server, "kv/app/new");
        Stream::open(agent, &format!("{query}&index={index}")).expect(&["key put app/new", "key delete app/new"]);

        // The token loses its permission and gets it back while the client is away.
        let own = server.get("/v1/acl/token/self").header("X-Consul-Token", &secret).json();
        let policy = format!("acl/policy/{}", own["Policies"][0]["ID"].as_str().unwrap());
        let mut away = Stream::open(agent, &query);
        away.expect(&["synced"]);
        put(server, &policy, json!({"Name": name, "Rules": ""}));
        put(server, "kv/app/password", "secret");
        delete(server, "kv/app/password");
        put(server, &policy, json!({"Name": name, "Rules": READ_APP}));
        away.resume(agent, &query).expect(&["reset scope", "synced"]);
    }
}

#[test]
fn a_stream_without_a_token_ends_when_the_default_token_is_replaced() {
    let agents = server_and_client(ACL);
    let secret = token(&agents[0].1, "reader", READ_APP);
    for (_, agent) in &agents {
        put(agent, "agent/token/default", json!({"Token": secret}));
        let [mut default, mut own] =
            ["", &secret].map(|token| Stream::open(agent, &format!("key=app/a&token={token}")));
        put(agent, "agent/token/dns", json!({"Token": secret}));
        put(agent, "kv/app/a", 1);
        default.expect(&["synced", "key put app/a"]);
        put(agent, "agent/token/default", json!({"Token": ""}));
        delete(agent, "kv/app/a");
        assert_eq!(default.expect(&["error"])["Status"], 503);
        own.expect(&["synced", "key put app/a", "key delete app/a"]);
        agent.get("/v1/watch?key=app/a").status(403);
    }
}

#[test]
fn the_log_stream_ends_when_its_token_is_deleted() {
    let [(_home, agent), _] = server_and_client(ACL);
    let secret = token(&agent, "observer", r#"agent_prefix "" { policy = "read" }"#);
    let own = agent.get("/v1/acl/token/self").header("X-Consul-Token", &secret).json();
    let mut socket = TcpStream::connect(agent.http).unwrap();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    write!(socket, "GET /v1/agent/monitor?token={secret} HTTP/1.0\r\n\r\n").unwrap();
    let mut lines = BufReader::new(socket).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().contains("200"));
    delete(&agent, &format!("acl/token/{}", own["AccessorID"].as_str().unwrap()));
    wait_until("the stream ends", || {
        // A refused request is logged.
        agent.get("/v1/kv/a").status(403);
        !lines.any(|line| line.contains("Request error"))
    });
}

#[test]
fn blocked_endpoints_block_their_selectors() {
    let blocked = r#"http_config { block_endpoints = ["/v1/kv/secret/", "/v1/health/service/DB", "/v1/health/n"] }"#;
    let agent = Home::dev().config(blocked).start();
    for query in ["key=secret/a", "key=a&prefix=secret/", "service=db", "service=*", "node-checks=n"] {
        agent.get(format!("/v1/watch?{query}")).expect(403, "Endpoint is blocked by agent configuration");
    }
    Stream::open(&agent, "key=a&prefix=app/&service=web&check=c").expect(&["synced"]);
}

#[test]
fn a_position_after_the_copy_of_a_data_directory_is_not_valid_in_the_copy() {
    let home = Home::durable();
    let (data, copy) = (home.data_dir(), home.path().join("copy"));
    let agent = home.start();
    put(&agent, "kv/a", 1);
    let mut early = Stream::open(&agent, "prefix=");
    early.expect(&["key put a", "synced"]);
    agent.crash();
    assert!(Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap().success());

    // Both runs are in the same term, and write at the same indexes.
    let agent = home.start();
    put(&agent, "kv/b", 1);
    let mut late = Stream::open(&agent, "prefix=");
    late.expect(&["key put a", "key put b", "synced"]);
    agent.crash();
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&copy, &data).unwrap();
    let agent = home.start();
    put(&agent, "kv/c", 1);
    put(&agent, "kv/d", 1);
    early.resume(&agent, "prefix=").expect(&["key put c", "key put d", "synced"]);
    late.resume(&agent, "prefix=").expect(&["reset scope", "key put a", "key put c", "key put d", "synced"]);
}

#[test]
fn an_event_source_gets_temporary_errors_as_events() {
    let home = Home::dev().config(ACL);
    let agent = home.start_alone();
    let watch = |query: &str| agent.get(format!("/v1/watch?key=a&{query}")).header("Accept", "text/event-stream");
    watch("dc=nowhere").status(200).contains("event: error\ndata: {").contains(r#""Status":500"#);
    watch("unknown").status(400);
    watch("").status(403);
    agent.get(format!("/v1/watch?key=a&dc=nowhere&token={ROOT}")).status(500);
}
