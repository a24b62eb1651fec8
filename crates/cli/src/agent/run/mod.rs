//! `services run`: runs a program, and keeps its services registered meanwhile.
//!
//! Invariants: the services leave discovery before the program is asked to stop. No failure of the agent stops a program
//! that has started.

mod definition;
mod presence;

use std::cell::RefCell;
use std::io::IsTerminal as _;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use futures_util::future::join_all;
use go::flags::{Flag, Kind};
use platform::programs::{self, Child};
use platform::signals;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use self::presence::{CALL_TIMEOUT, Phase, Presence};
use super::services::SERVICE_FLAGS;
use crate::client::{CLIENT, Client};
use crate::{Command, Exit, Invocation, Io, child};

const GROUP_POLL: Duration = Duration::from_millis(50);

const FLAGS: &[Flag] = &[
    Flag::new("check", Kind::Text, "How to check the service: an HTTP path such as /health, a URL, or tcp."),
    Flag::new("interval", Kind::Duration, "The interval of that check.").or("2s"),
    Flag::new("drain", Kind::Duration, "How long the program goes on after its service has left discovery.").or("5s"),
    Flag::new("grace", Kind::Duration, "How long the program may take to end after that, before it is killed.")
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

struct Program {
    words: Vec<String>,
    itself: Option<&'static str>,
    drain: Duration,
    grace: Duration,
}

fn run(invocation: &mut Invocation<'_>) -> Exit {
    if let Some(flag) = ["drain", "grace"].into_iter().find(|flag| invocation.duration(flag).nanos() < 0) {
        return Err(format!("-{flag} must not be negative").into());
    }

    let words = definition::take_program(&mut invocation.parsed)?;
    // The registration would replace a running instance with the same ID.
    if let Some(name) = words.first().filter(|name| !programs::is_startable(name.as_ref())) {
        return Err(format!("Error starting the program: {}", child::lookup_refusal(name)).into());
    }

    let services = definition::services(invocation)?.into_iter().map(Presence::new).collect();
    let program = Program {
        words,
        itself: invocation.program.itself,
        drain: invocation.duration("drain").to_std(),
        grace: invocation.duration("grace").to_std(),
    };
    invocation.block_on_with_io(async |client, io| serve(&program, services, &client, io).await)?
}

async fn serve(program: &Program, mut services: Vec<Presence>, client: &Client, io: &mut Io) -> Exit {
    // One listener from the start: a signal between two steps must not get lost.
    let mut signal = signals::ended_by();
    let io = &RefCell::new(io);
    let complain = &|line: String| io.borrow_mut().complain(line);

    let registered = tokio::select! {
        results = join_all(services.iter_mut().map(|service| service.begin(client, complain))) => {
            results.into_iter().collect()
        }
        _ = &mut signal => Err("Stopped before the program has started".to_owned()),
    };

    let ended = match registered.and_then(|()| program.start(&io.borrow())) {
        Ok(child) => {
            let phase = watch::Sender::new(Phase::Serving);
            let keeping =
                join_all(services.iter_mut().map(|service| service.keep(client, phase.subscribe(), complain)));
            tokio::select! {
                ended = program.supervise(child, signal, &phase, complain) => ended.map_err(|error| go::reason(&error)),
                _ = keeping => Err("There is no service to register".to_owned()),
            }
        }
        Err(error) => Err(error),
    };

    join_all(services.iter().map(|service| service.end(client, complain))).await;
    Ok(programs::exit_code(ended?))
}

impl Program {
    fn start(&self, io: &Io) -> Result<Child, String> {
        let mut command = child::command(&self.words, false, &io.environment)?;
        if let Some(bound) = self.itself.and_then(|itself| child::bound(&command, itself)) {
            command = bound;
        }

        // The program is not in the foreground, so reading the terminal would stop it.
        if std::io::stdin().is_terminal() {
            command.stdin(Stdio::null());
        }
        let refusal = |error| format!("Error starting the program: {}", child::start_refusal(&self.words, &error));
        Child::shielded(command).map_err(refusal)
    }

    /// Returns when the program has ended, by itself or after a signal.
    async fn supervise(
        &self,
        mut child: Child,
        signal: impl Future,
        phase: &watch::Sender<Phase>,
        complain: &dyn Fn(String),
    ) -> std::io::Result<ExitStatus> {
        let group = child.group();
        let stop = async {
            signal.await;
            self.drain(phase).await;
        };
        tokio::select! {
            ended = child.wait() => return ended,
            () = stop => {}
        }

        // Signals fail only if the programs have just ended.
        let _ = group.as_ref().map(programs::Group::terminate);
        let all_ended = async {
            let _ = child.wait().await;
            // A shell may end at once, and leave its children to finish their requests.
            while group.as_ref().is_some_and(|group| !group.has_ended()) {
                sleep(GROUP_POLL).await;
            }
        };
        if timeout(self.grace, all_ended).await.is_err() {
            complain(format!("The program has not ended within {:?}; killing it", self.grace));
            let _ = group.as_ref().map(programs::Group::kill);
        }
        child.wait().await
    }

    /// A second signal ends the wait.
    async fn drain(&self, phase: &watch::Sender<Phase>) {
        let second_signal = signals::ended_by();
        phase.send_replace(Phase::Draining);

        let waiting = async {
            // Each service drops its receiver once it has told the agent, or has tried to.
            let _ = timeout(CALL_TIMEOUT, phase.closed()).await;
            sleep(self.drain).await;
        };
        tokio::select! {
            () = waiting => {}
            _ = second_signal => {}
        }
    }
}
