//! `watch -stream`.

use conformance::{Agent, Value};

use super::{Program, Stream, delete, put, register, summary};
use crate::harness::Home;
use crate::single::commands::run;

fn watch(agent: &Agent, arguments: &[&str]) -> (Program, Stream) {
    let address = format!("-http-addr={}", agent.http);
    Program::start(env!("CARGO_BIN_EXE_curule"), &[&["watch", "-stream", &address], arguments].concat())
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).expect("the output is JSON")
}

#[test]
fn events_are_printed_across_a_restart() {
    let home = Home::durable();
    let agent = home.start();
    let (_watch, mut output) = watch(&agent, &["-key=/a", "-key=b"]);
    let mut expect = |event: &str| assert_eq!(summary(&parse(&output.line())), event);
    expect("synced");
    let port = agent.http.port();
    agent.crash();
    // On another port, where the command cannot see it.
    let agent = home.start();
    put(&agent, "kv/a", 1);
    delete(&agent, "kv/a");
    put(&agent, "kv/b", 1);
    agent.crash();
    let home = home.flag(format!("-http-port={port}"));
    let _agent = home.launch();
    ["key put a", "key delete a", "key put b", "synced"].into_iter().for_each(expect);
}

#[test]
fn handlers_get_the_same_data_as_without_streaming() {
    let agent = Home::dev().start();
    let mut watches = [
        "-type=key -key=app/a",
        "-type=keyprefix -prefix=app/",
        "-type=service -service=web -passingonly=true",
        "-type=checks -service=web",
        "-type=checks -state=passing",
        "-type=services",
    ]
    .map(|flags| flags.split(' ').collect::<Vec<_>>())
    .map(|flags| (watch(&agent, &[&flags[..], &["cat"]].concat()), flags));
    let mut compare = || {
        for ((_, output), flags) in &mut watches {
            assert_eq!(
                parse(&output.line()),
                parse(&run(&agent, "", &[&["watch"], &flags[..]].concat()).1),
                "{flags:?}"
            );
        }
    };
    compare();
    put(&agent, "kv/app/a", 1);
    register(&agent, "web", "passing");
    compare();
    delete(&agent, "kv/app/a");
    register(&agent, "web", "critical");
    register(&agent, "other", "critical");
    compare();
    let refusal = run(&agent, "", &["watch", "-stream", "-type=nodes"]);
    assert_eq!(refusal, (1, "Type nodes is not supported yet with -stream\n".to_owned()));
}
