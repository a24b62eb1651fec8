//! Log lines about requests name those that were refused and their clients, and contain no secrets.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::harness::{Home, wait_until};

const SECRET: &str = "5ec4e700-1111-2222-3333-444444444444";

/// The log line that contains all of `parts`.
#[track_caller]
fn line(home: &Home, parts: &[&str]) -> String {
    let mut found = None;
    wait_until(&format!("a line with {parts:?}"), || {
        found = home.log().lines().find(|line| parts.iter().all(|part| line.contains(part))).map(str::to_owned);
        found.is_some()
    });
    found.unwrap_or_default()
}

#[test]
fn failed_requests_are_logged_and_others_on_demand() {
    let home = Home::dev().config(&format!(
        r#"log_level = "info"
        acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{SECRET}" }} }}"#
    ));
    let agent = home.start();
    agent.put(format!("/v1/kv/done?token={SECRET}"), "1").status(200);
    agent.get(format!("/v1/acl/info/{SECRET}")).send();
    // The monitor has its own log level, and shows more lines than the log.
    let mut monitor = TcpStream::connect(agent.http).expect("the agent accepts");
    let request =
        format!("GET /v1/agent/monitor?loglevel=debug HTTP/1.1\r\nHost: a\r\nX-Consul-Token: {SECRET}\r\n\r\n");
    monitor.write_all(request.as_bytes()).expect("the agent takes it");
    let mut seen = String::new();
    let mut part = [0; 4096];
    wait_until("a finished request is seen", || {
        agent.get(format!("/v1/kv/watched?raw&token={SECRET}")).send();
        let count = monitor.read(&mut part).expect("the agent goes on");
        seen.push_str(&String::from_utf8_lossy(&part[..count]));
        seen.lines().any(|line| {
            line.contains("[DEBUG] agent.http: Request finished: method=GET url=\"/v1/kv/watched?raw&token=<hidden>\"")
                && line.contains(" from=127.0.0.1:")
                && line.contains(" latency=")
        })
    });
    agent.put(format!("/v1/kv/a b?cas=x&token={SECRET}").replace(' ', "%20"), "1").status(500);
    let told = line(&home, &["[ERROR]", "/v1/kv/a%20b"]);
    let expected = "agent.http: Request error: method=PUT url=\"/v1/kv/a%20b?cas=x&token=<hidden>\" from=127.0.0.1:";
    assert!(told.contains(expected) && told.contains(" error="), "{told}");
    agent.put("/v1/kv/b", "1").status(403);
    line(&home, &["[ERROR] agent.http: Request error: method=PUT url=/v1/kv/b from=127.0.0.1:", "Permission denied"]);
    agent.get(format!("/v1/nowhere?token={SECRET}")).status(404);
    line(&home, &["[ERROR] agent.http: Request error: method=GET url=", "/v1/nowhere?token=<hidden>"]);
    for text in [home.log(), seen] {
        assert!(!text.contains(SECRET), "{text}");
    }
    assert!(!home.log().contains("Request finished"), "{}", home.log());
}
