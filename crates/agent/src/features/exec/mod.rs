//! Remote execution: the protocol between the `exec` command and the agents. It is the same as Consul's.
//!
//! The command creates a session, stores a [`Job`] in the KV store and fires an event with a [`Notice`]. Each agent that
//! the event selects runs the job and writes its progress next to it. All keys are locked by the session, so they are
//! deleted when the command ends.
//!
//! Invariants: an agent runs nothing unless `disable_remote_exec` is false, and it has acknowledged the job under a
//! live session.

mod run;

use serde::{Deserialize, Serialize};
use state::kv::Octets;

pub(crate) use self::run::Jobs;

/// The name of the event. Agents do not list it with the user events.
pub const EVENT: &str = "_rexec";
/// The key of the job, in [`Notice::directory`].
pub const JOB_KEY: &str = "job";

/// The payload of the event: where the job is stored.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Notice {
    pub prefix: String,
    pub session: String,
}

impl Notice {
    /// The prefix of all keys of this job. It ends with a slash.
    #[must_use]
    pub fn directory(&self) -> String {
        let parts = self.prefix.split('/').filter(|part| !matches!(*part, "" | "."));
        parts.chain([self.session.as_str()]).flat_map(|part| [part, "/"]).collect()
    }
}

/// What to run: the first of `args`, `script` and `command` that is set.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Job {
    /// A command line for the agent's shell.
    pub command: String,
    /// A program and its arguments.
    pub args: Vec<String>,
    /// The content of an executable file.
    pub script: Octets,
    /// An agent sends a heartbeat if the program prints nothing for this long.
    #[serde(rename = "Wait")]
    pub wait_ns: i64,
}

/// What an agent reports about a job, in the order in which it happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Progress {
    Acknowledged,
    /// A numbered piece of output. An empty one is a heartbeat.
    Output(u64),
    /// The value is the exit code.
    Exited,
}

impl Progress {
    /// The key of this report, in [`Notice::directory`].
    fn key(self, node: &str) -> String {
        match self {
            Progress::Acknowledged => format!("{node}/ack"),
            Progress::Output(number) => format!("{node}/out/{number:05x}"),
            Progress::Exited => format!("{node}/exit"),
        }
    }

    /// The node and the report that a key stands for.
    #[must_use]
    pub fn parse(key: &str) -> Option<(&str, Progress)> {
        match key.rsplit_once('/')? {
            (node, "ack") => Some((node, Progress::Acknowledged)),
            (node, "exit") => Some((node, Progress::Exited)),
            (rest, number) => {
                Some((rest.strip_suffix("/out")?, Progress::Output(u64::from_str_radix(number, 16).ok()?)))
            }
        }
    }
}
