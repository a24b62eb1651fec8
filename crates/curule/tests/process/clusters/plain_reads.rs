//! Plain reads of small keys take a shortcut around the HTTP pipeline. Clients must not be able to tell.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use crate::clusters::cluster_acl::{ACL, ROOT, token};
use crate::harness::{Home, Process, WAIT_TIMEOUT};

/// The lines of a response, without the date.
fn read(agent: &Process, key: &str, headers: &str) -> Vec<String> {
    let mut stream = TcpStream::connect(agent.http).expect("the agent accepts");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("the socket takes a timeout");
    let request = format!("GET /v1/kv/{key} HTTP/1.1\r\nHost: h\r\nAccept-Encoding: gzip\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).and_then(|()| stream.shutdown(Shutdown::Write)).expect("the agent reads");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).expect("the agent answers");
    String::from_utf8_lossy(&response).lines().filter(|line| !line.starts_with("Date: ")).map(str::to_owned).collect()
}

/// Compares reads with and without an unknown header, which prevents the shortcut. Returns the status for `open`.
fn compare(agent: &Process, headers: &str) -> String {
    for key in ["open", "open?stale", "open?raw", "%6fpen", "x/../open", "empty", "large", "missing", ""] {
        assert_eq!(read(agent, key, headers), read(agent, key, &format!("{headers}Unknown: 1\r\n")), "{key} {headers}");
    }
    read(agent, "open", headers).remove(0)
}

fn start(home: Home, config: &str) -> (Home, Process) {
    let home = home.config(config).flag("-log-level=info");
    let agent = home.start();
    for (key, length) in [("open", 10), ("empty", 0), ("large", 5000)] {
        agent.put(format!("/v1/kv/{key}"), vec![b'v'; length]).header("X-Consul-Token", ROOT).status(200);
    }
    (home, agent)
}

#[test]
fn settings_and_headers_have_the_same_effect() {
    for config in ["", "translate_wan_addrs = true", r#"http_config { response_headers { Extra = "1" } }"#] {
        let (_home, agent) = start(Home::dev(), config);
        assert_eq!(compare(&agent, ""), "HTTP/1.1 200 OK");
        assert_eq!(compare(&agent, "Connection: close\r\n"), "HTTP/1.1 200 OK");
        for header in ["Host: other\r\n", "X-Consul-Namespace: n\r\n"] {
            assert_eq!(compare(&agent, header), "HTTP/1.1 400 Bad Request");
        }
    }
}

#[test]
fn tokens_have_the_same_effect() {
    let (_home, agent) = start(Home::durable(), ACL);
    let limited = token(&agent, "limited", r#"key "empty" { policy = "read" }"#);
    for (token, status) in [(ROOT, "200"), (&limited, "403"), ("unknown", "403"), ("", "403")] {
        for header in ["X-Consul-Token:", "Authorization: Bearer"] {
            assert!(compare(&agent, &format!("{header} {token}\r\n")).contains(status), "{header} {token}");
        }
    }
}
