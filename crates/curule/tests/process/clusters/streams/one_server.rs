//! The protocol, resuming, limits and transports, on one server.

use conformance::{Value, json};
use nix::sys::signal::Signal;

use super::{Program, Stream, delete, put, register};
use crate::harness::Home;

#[test]
fn the_state_comes_first_and_then_every_change() {
    let agent = Home::dev().start();
    put(&agent, "kv/app/a", 1);
    register(&agent, "web", "passing");
    let mut stream = Stream::open(&agent, "prefix=app/&key=app/a&key=%FF&service=WEB&check=web");
    for (event, path) in [
        ("key put app/a", "kv/app/a"),
        ("service put web", "health/service/web"),
        ("check put web", "health/checks/web"),
    ] {
        assert_eq!(stream.expect(&[event])["Record"], agent.get(format!("/v1/{path}")).json()[0]);
    }
    stream.expect(&["synced"]);
    register(&agent, "other", "passing");
    register(&agent, "web", "critical");
    put(&agent, "catalog/deregister", json!({"Node": "n"}));
    stream.expect(&["service put web", "check put web", "service delete web", "check delete web"]);

    std::thread::scope(|scope| {
        for writer in 0..10 {
            let agent = &*agent;
            scope.spawn(move || (0..10).for_each(|round| put(agent, "kv/app/a", format!("{writer} {round}"))));
        }
    });
    let indexes: Vec<_> = (0..100).map(|_| stream.expect(&["key put app/a"])["Index"].as_u64()).collect();
    assert!(indexes.is_sorted_by(|one, next| one < next));

    let key = "app/\r\n\nevent: synced\ndata: {}\n\nx";
    put(&agent, "txn", json!([{"KV": {"Verb": "set", "Key": key}}]));
    assert_eq!(stream.event()["Key"], key);
    put(&agent, "kv/%FF", 1);
    assert_eq!(stream.event()["KeyBase64"], "/w==");
    assert_eq!([stream.line(), stream.line()], ["", ": heartbeat"]);
}

#[test]
fn bad_requests_name_their_cause() {
    let agent = Home::dev().config(r#"http_config { allow_write_http_from = ["10.0.0.0/8"] }"#).start();
    let too_many = json!({"Keys": vec!["a"; 100_001]}).to_string();
    for (query, body, cause) in [
        ("", "", "Nothing to watch"),
        ("service=", "", "Missing name in service"),
        ("key=a&services=b", "", "Unknown parameter \"services\""),
        ("service=a&passing", "", "not supported yet"),
        ("key=a&last-event-id=x", "", "Invalid Last-Event-ID"),
        ("", r#"{"Keys": "a"}"#, "list of strings"),
        ("", r#"{"Nodes": []}"#, "unknown field"),
        ("", &too_many, "Too many selectors"),
    ] {
        let answer = agent.call("POST", &format!("/v1/watch?{query}")).body(body).status(400);
        assert!(answer.text().contains(cause), "{}", answer.text());
    }
    agent.get("/v1/watch?key=a&dc=nowhere").expect(500, "No path to datacenter");
}

#[test]
fn a_stream_resumes_or_says_why_it_cannot() {
    let (home, query) = (Home::durable(), "prefix=");
    let agent = home.start();
    put(&agent, "kv/a", 1);
    let archive = agent.get("/v1/snapshot").status(200).body;
    put(&agent, "kv/b", 1);
    let mut stream = Stream::open(&agent, query);
    stream.expect(&["key put a"]);
    stream = stream.resume(&agent, query);
    let index = stream.expect(&["reset incomplete", "key put a", "key put b", "synced"])["Index"].clone();
    delete(&agent, "kv/?recurse");
    stream.expect(&["key delete a"]);
    put(&agent, "kv/c", 1);
    agent.crash();

    let agent = home.start();
    stream = stream.resume(&agent, query);
    stream.expect(&["key delete b", "key put c", "synced"]);
    Stream::open(&agent, &format!("key=a&consistent&index={index}")).expect(&["key delete a", "synced"]);
    Stream::open(&agent, "key=c&stale&index=999999").expect(&["reset history", "key put c", "synced"]);
    agent.put("/v1/snapshot", &archive).status(200);
    stream.expect(&["reset restore", "key put a", "synced"]);
    stream = stream.resume(&agent, "key=a");
    stream.expect(&["reset scope", "key put a", "synced"]);
    stream.resume(&Home::dev().start(), "key=a").expect(&["reset scope", "synced"]);
}

#[test]
fn a_client_that_does_not_read_gets_every_change_or_a_reset() {
    let agent = Home::dev().start();
    let (mut slow, mut quiet) = (Stream::open(&agent, "key=big"), Stream::open(&agent, "key=small"));
    let value = "x".repeat(500_000);
    let write = |count| (0..count).for_each(|flags| put(&agent, &format!("kv/big?flags={flags}"), &value));
    // More than the queue holds, but less than the history.
    write(40);
    slow.expect(&["synced"]);
    (0..40).for_each(|flags| assert_eq!(slow.event()["Record"]["Flags"], flags));
    let mut slow = slow.resume(&agent, "key=big");
    slow.expect(&["synced"]);
    write(150);
    let gap = (0..150).map(|flags| (flags, slow.event())).find(|(flags, event)| event["Record"]["Flags"] != *flags);
    assert_eq!(gap.map(|(_, event)| event["Reason"].clone()), Some(Value::from("history")));
    assert_eq!(slow.event()["Record"]["Flags"], 149);
    put(&agent, "kv/small", 1);
    quiet.expect(&["synced", "key put small"]);
}

#[test]
fn every_transport_streams_until_shutdown() {
    if !crate::single::http2::has_curl() {
        return;
    }
    let (home, address) = crate::single::https::home("");
    let [socket, authority] = ["socket", "ca.pem"].map(|name| home.path().join(name).display().to_string());
    let home = home.config(&format!(r#"addresses {{ http = "127.0.0.1 unix://{socket}" }}"#));
    let agent = home.start();
    let (plain, tls) = (format!("http://{}/v1/watch?key=a", agent.http), format!("https://{address}/v1/watch?key=a"));
    let common = ["--silent", "--no-buffer", "--compressed", "--noproxy", "*", "--cacert", &authority];
    let transports: [&[&str]; 4] =
        [&[&plain], &["--unix-socket", &socket, &plain], &["--http1.1", &tls], &["--http2", &tls]];
    let mut clients = transports.map(|flags| Program::start("curl", &[&common, flags].concat()));
    let mut expect = |event| clients.iter_mut().for_each(|(_, stream)| drop(stream.expect(&[event])));
    expect("synced");
    // Larger than a chunk, and than the send buffer of HTTP/2.
    for size in [1, 400_000, 2] {
        put(&agent, "kv/a", "x".repeat(size));
        expect("key put a");
    }
    agent.signal(Signal::SIGTERM);
    expect("error");
}
