//! `services run`: runs a program, and keeps its services registered meanwhile.
//!
//! Invariants: the services leave discovery before the program is asked to stop. No failure of the agent stops a program
//! that has started.

mod arguments;
mod calls;
mod dns_ttl;
mod ports;
mod presence;
mod program;
mod service;

use std::cell::RefCell;

use futures_util::future::join_all;
use go::flags::{Flag, Kind};
use platform::{programs, signals};
use tokio::sync::watch;

use self::presence::{Phase, Presence};
use self::program::Program;
use self::service::Service;
use super::services::SERVICE_FLAGS;
use crate::client::{CLIENT, Client};
use crate::{Command, Exit, Invocation, Io};

const FLAGS: &[Flag] = &[
    Flag::new("check", Kind::Text, "How to check the service: an HTTP path such as /health, a URL, or tcp."),
    Flag::new("interval", Kind::Duration, "The interval of that check.").or("2s"),
    Flag::new("drain", Kind::Duration, "How long the program goes on after its service has left discovery.").or("5s"),
    Flag::new(
        "signal",
        Kind::Text,
        "The signal that stops the program: TERM (the default), INT, QUIT, HUP, USR1, USR2 or WINCH. nginx needs QUIT to complete \
         its requests.",
    )
    .or("TERM"),
    Flag::new("grace", Kind::Duration, "How long the program may take to end after its signal, before it is killed.")
        .or("30s"),
];

pub(super) const RUN: Command = Command {
    path: "services run",
    synopsis: "Runs a program, and registers it meanwhile",
    shape: "[options] [FILE...] -- PROGRAM [args]",
    about: "Runs a program, and registers the service that the flags or the files describe. On SIGTERM or\nCtrl-C, it takes \
            the service out of discovery, waits, stops the program and deregisters\nthe service. It exits with the \
            program's code.\n\n    $ {name} services run -name=web -port=8080 -check=/health -- python app.py",
    flags: &[SERVICE_FLAGS, FLAGS, CLIENT],
    run: Some(run),
};

/// Prints a line to stderr.
type Complain<'a> = &'a dyn Fn(String);

fn run(invocation: &mut Invocation<'_>) -> Exit {
    let program = arguments::program(invocation)?;
    let services = arguments::services(invocation)?;
    invocation.block_on_with_io(async |client, io| serve(&program, services, &client, io).await)?
}

async fn serve(program: &Program, services: Vec<Service>, client: &Client, io: &mut Io) -> Exit {
    // One listener from the start: a signal between two steps must not get lost.
    let mut signal = signals::ended_by();
    let io = &RefCell::new(io);
    let complain = &|line: String| io.borrow_mut().complain(line);

    let ports: Vec<u16> = services.iter().flat_map(Service::ports).collect();
    let names: Vec<String> = services.iter().map(|service| service.name().to_owned()).collect();
    let mut services: Vec<_> = services.into_iter().map(|one| Presence::new(one, client.clone(), complain)).collect();

    let registered = tokio::select! {
        results = join_all(services.iter_mut().map(Presence::begin)) => results.into_iter().collect(),
        _ = &mut signal => Err("Stopped before the program has started".to_owned()),
    };

    let phase = watch::Sender::new(Phase::Serving);
    let ended = match registered.and_then(|()| program.start(&io.borrow().environment)) {
        Ok(running) => {
            let keeping = join_all(services.iter_mut().map(|service| service.keep(phase.subscribe())));
            let advising = dns_ttl::warn(client, &names, program.drain, complain);

            tokio::select! {
                ended = program.supervise(running, &ports, signal, &phase, complain) => {
                    ended.map_err(|error| go::reason(&error))
                }
                _ = async { tokio::join!(keeping, advising) } => Err("There is no service to register".to_owned()),
            }
        }
        Err(error) => Err(error),
    };

    let code = ended.map(programs::exit_code);
    let failure = code.clone().ok().filter(|code| *code != 0 && *phase.borrow() != Phase::Draining);
    join_all(services.iter_mut().map(|service| service.end(failure))).await;
    Ok(code?)
}
