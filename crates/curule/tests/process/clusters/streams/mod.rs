//! Streaming watches, and a client for them.

mod cluster;
mod command;
mod one_server;
mod read_rules;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use conformance::{Agent, Value, json};

use crate::clusters::cluster_acl::ROOT;
use crate::harness::WAIT_TIMEOUT;

/// Heartbeats keep a connection alive, so waiting for an event is limited by their number.
const LINES_PER_EVENT_MAX: usize = 40;

pub(crate) struct Stream {
    input: BufReader<Box<dyn Read>>,
    last_id: String,
}

impl Stream {
    fn of(input: impl Read + 'static) -> Stream {
        Stream { input: BufReader::new(Box::new(input)), last_id: String::new() }
    }

    /// Uses HTTP/1.0, which has no chunks.
    #[track_caller]
    pub(crate) fn request(agent: &Agent, query: &str, last_id: &str, body: &str) -> Stream {
        let mut socket = TcpStream::connect(agent.http).expect("the agent listens");
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).expect("the timeout is not zero");
        let method = if body.is_empty() { "GET" } else { "POST" };
        let headers = format!("Last-Event-ID: {last_id}\r\nContent-Length: {}", body.len());
        write!(socket, "{method} /v1/watch?{query} HTTP/1.0\r\n{headers}\r\n\r\n{body}").expect("the agent reads");
        let mut stream = Stream::of(socket);
        let head: Vec<_> = std::iter::repeat_with(|| stream.line()).take_while(|line| !line.is_empty()).collect();
        assert!(head.iter().any(|line| line == "Content-Type: text/event-stream"), "{head:?} {}", stream.line());
        stream
    }

    #[track_caller]
    fn open(agent: &Agent, query: &str) -> Stream {
        Stream::request(agent, query, "", "")
    }

    #[track_caller]
    fn resume(self, agent: &Agent, query: &str) -> Stream {
        Stream::request(agent, query, &self.last_id, "")
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.input.read_line(&mut line).expect("the stream goes on");
        line.trim_end().to_owned()
    }

    /// The data of the next event, with its name as `Event`.
    #[track_caller]
    pub(crate) fn event(&mut self) -> Value {
        let mut name = String::new();
        for _ in 0..LINES_PER_EVENT_MAX {
            match self.line().split_once(": ") {
                Some(("id", id)) => self.last_id = id.to_owned(),
                Some(("event", event)) => name = event.to_owned(),
                Some(("data", data)) => {
                    let mut data: Value = serde_json::from_str(data).expect("data is JSON");
                    data["Event"] = name.into();
                    return data;
                }
                _ => {}
            }
        }
        panic!("no event after {}", self.last_id)
    }

    /// Reads events and compares their summaries, such as `key put a`. Returns the last one.
    #[track_caller]
    fn expect(&mut self, summaries: &[&str]) -> Value {
        let mut event = Value::Null;
        for expected in summaries {
            event = self.event();
            assert_eq!(summary(&event), *expected, "{event}");
        }
        event
    }
}

fn summary(event: &Value) -> String {
    ["Event", "Op", "Key", "ID", "Reason"]
        .iter()
        .filter_map(|field| event[field].as_str())
        .collect::<Vec<_>>()
        .join(" ")
}

/// A program that is killed on drop, or after two minutes, so that reading its output cannot hang.
struct Program(Child);

impl Program {
    fn start(program: &str, arguments: &[&str]) -> (Program, Stream) {
        let child = Command::new("timeout").args(["120", program]).args(arguments).stdout(Stdio::piped()).spawn();
        let mut program = Program(child.expect("the program starts"));
        let output = Stream::of(program.0.stdout.take().expect("it is piped"));
        (program, output)
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ =
            nix::sys::signal::kill(nix::unistd::Pid::from_raw(self.0.id().cast_signed()), nix::sys::signal::SIGTERM);
        let _ = self.0.wait();
    }
}

#[track_caller]
fn put(agent: &Agent, path: &str, body: impl ToString) {
    agent.put(format!("/v1/{path}"), body.to_string()).header("X-Consul-Token", ROOT).status(200);
}

#[track_caller]
fn delete(agent: &Agent, path: &str) {
    agent.call("DELETE", &format!("/v1/{path}")).header("X-Consul-Token", ROOT).status(200);
}

/// Registers a service on the node `n`, with a check of the same name.
#[track_caller]
fn register(agent: &Agent, name: &str, status: &str) {
    let (service, check) = (json!({"Service": name}), json!({"Name": name, "ServiceID": name, "Status": status}));
    put(agent, "catalog/register", json!({"Node": "n", "Address": "10.0.0.1", "Service": service, "Check": check}));
}
