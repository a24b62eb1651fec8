//! Metrics about the replica: elections, appends, applied commands and the leader's tasks. The same hooks feed the
//! history of changes.
//!
//! Invariants: storing and applying look up no metric by name, except for the first command of each kind.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use metrics::{Gauge, Histogram, counter, gauge, histogram};
use net::meter::{millis, record_ms};
use raft::eraftpb::{Message, MessageType};
use replica::{Peer, Probe, ProposalId, Role, codec};
use state::acl::AclCommand;
use state::ca::CaCommand;
use state::kv::Op;
use state::{Applied, Command, State, intention};

use super::Saturation;
use super::messages::Messages;
use crate::history::Recorder;

/// The operations that commands name in free text. Other texts get no label.
const OPERATIONS: &[&str] = &["delete", "create", "update", "upsert", "destroy", "reap", "replace"];

pub(crate) struct ReplicaMeter {
    history: Recorder,
    role: Role,
    /// When this server won its election, until it has applied the entries of earlier terms.
    elected: Option<Instant>,
    /// The leader has asked this server to take over, so its next election is not caused by a timeout.
    takes_over: bool,
    /// The start of the current step. Steps do not overlap.
    started: Instant,
    storing: usize,
    dispatched: Gauge,
    dispatch: Histogram,
    store: Histogram,
    apply: Histogram,
    process: Histogram,
    commands: Vec<(CommandKind, Histogram)>,
    /// The position in `commands` of the command that is being applied.
    current: usize,
    applying_in_turn: Duration,
    saturation: Saturation,
    messages: Messages,
    /// Open proposals of the leader's tasks, with their timers.
    tasks: BTreeMap<ProposalId, (&'static str, Instant)>,
}

impl ReplicaMeter {
    pub(crate) fn new(history: Recorder) -> Self {
        counter!("consul.raft.state.follower").increment(1);
        ReplicaMeter {
            history,
            role: Role::Follower,
            elected: None,
            takes_over: false,
            started: Instant::now(),
            storing: 0,
            dispatched: gauge!("consul.raft.leader.dispatchNumLogs"),
            dispatch: histogram!("consul.raft.leader.dispatchLog"),
            store: histogram!("consul.raft.rpc.appendEntries.storeLogs"),
            apply: histogram!("consul.raft.fsm.apply"),
            process: histogram!("consul.raft.rpc.appendEntries.processLogs"),
            commands: Vec::new(),
            current: 0,
            applying_in_turn: Duration::ZERO,
            saturation: Saturation::new("consul.raft.thread.fsm.saturation"),
            messages: Messages::new(),
            tasks: BTreeMap::new(),
        }
    }
}

impl Probe for ReplicaMeter {
    fn role(&mut self, role: Role) {
        let before = std::mem::replace(&mut self.role, role);
        if before == role {
            return;
        }
        // A single server goes from follower to leader in one step.
        if role == Role::Candidate || before == Role::Follower {
            counter!("consul.raft.state.candidate").increment(1);
        }
        match role {
            Role::Follower => counter!("consul.raft.state.follower").increment(1),
            Role::Candidate if self.takes_over => {}
            Role::Candidate => counter!("consul.raft.transition.heartbeat_timeout").increment(1),
            Role::Leader => counter!("consul.raft.state.leader").increment(1),
        }
        gauge!("consul.server.isLeader").set(u8::from(role == Role::Leader));
        self.elected = (role == Role::Leader).then(Instant::now);
        self.takes_over = false;
        self.messages = Messages::new();
        self.tasks.clear();
    }

    fn turned(&mut self, leads: bool) {
        if let Some(elected) = self.elected.take_if(|_| leads) {
            counter!("consul.raft.barrier").increment(1);
            record_ms("consul.leader.barrier", elected);
        }
        let applying = std::mem::take(&mut self.applying_in_turn);
        self.saturation.add(applying);
        if self.role == Role::Follower && !applying.is_zero() {
            self.process.record(millis(applying));
        }
    }

    fn storing(&mut self, entries: usize) {
        self.storing = entries;
        self.started = Instant::now();
    }

    fn stored(&mut self) {
        if self.storing == 0 {
            return;
        }
        let took = millis(self.started.elapsed());
        if self.role == Role::Leader {
            self.dispatched.set(self.storing as f64);
            self.dispatch.record(took);
        } else {
            self.store.record(took);
        }
    }

    fn applying(&mut self, command: &Command) {
        let kind = CommandKind::of(command);
        self.current = self.commands.iter().position(|(known, _)| *known == kind).unwrap_or_else(|| {
            self.commands.push((kind, kind.timer()));
            self.commands.len() - 1
        });
        self.started = Instant::now();
    }

    fn changed(&mut self, state: &State, applied: &Applied) {
        self.history.record(state, applied);
    }

    fn replaced(&mut self, state: &State, term: u64) {
        self.history.restart(state, term);
    }

    fn term_began(&mut self, state: &State, term: u64) {
        self.history.begin_term(state, term);
    }

    fn applied(&mut self) {
        let took = self.started.elapsed();
        self.applying_in_turn += took;
        self.commands[self.current].1.record(millis(took));
        self.apply.record(millis(took));
    }

    fn received(&mut self, message: &Message) {
        self.takes_over |= message.get_msg_type() == MessageType::MsgTimeoutNow;
        self.messages.received(message);
    }

    fn sending(&mut self, peer: &Peer, message: &Message) {
        self.messages.sending(peer, message);
    }

    fn reconciling(&mut self) {
        self.started = Instant::now();
    }

    fn reconciled(&mut self) {
        record_ms("consul.leader.reconcile", self.started);
    }

    fn task_proposed(&mut self, id: ProposalId, command: &Command) {
        let name = match command {
            Command::Register(_) | Command::Deregister(_) => "consul.leader.reconcileMember",
            Command::Session(_) => "consul.session_ttl.invalidate",
            Command::Tombstone(_) => "consul.leader.reapTombstones",
            Command::KeyExpiry(request) => return counter!("curule.kv.expired").increment(request.keys.len() as u64),
            _ => return,
        };
        self.tasks.insert(id, (name, Instant::now()));
    }

    fn task_answered(&mut self, id: ProposalId) {
        if let Some((name, started)) = self.tasks.remove(&id) {
            record_ms(name, started);
        }
    }
}

/// Selects the timer of a command: `consul.fsm.<word>[.<kind of config entry>]`, with the label `op`.
#[derive(Clone, Copy, PartialEq, Eq)]
struct CommandKind {
    word: &'static str,
    entry: Option<&'static str>,
    op: Option<&'static str>,
}

impl CommandKind {
    fn of(command: &Command) -> Self {
        let entry = if let Command::ConfigEntry(request) = command { Some(request.entry.kind()) } else { None };
        CommandKind { word: codec::word(command), entry, op: operation(command) }
    }

    fn timer(self) -> Histogram {
        let name = ["consul.fsm", self.word].into_iter().chain(self.entry).collect::<Vec<_>>().join(".");
        match self.op {
            Some(op) => histogram!(name, "op" => op),
            None => histogram!(name),
        }
    }
}

fn operation(command: &Command) -> Option<&'static str> {
    let known = |op: &str| OPERATIONS.iter().copied().find(|known| *known == op);
    match command {
        Command::Kvs(request) => match request.op {
            Op::Set => Some("set"),
            Op::Cas => Some("cas"),
            Op::Lock => Some("lock"),
            Op::Unlock => Some("unlock"),
            Op::Delete => Some("delete"),
            Op::DeleteCas => Some("delete-cas"),
            Op::DeleteTree => Some("delete-tree"),
            _ => None,
        },
        Command::Session(request) => known(&request.op),
        Command::Tombstone(request) => known(&request.op),
        Command::PreparedQuery(request) => known(&request.op),
        Command::SystemMetadata(request) => known(&request.op),
        Command::ConfigEntry(request) if request.op.deletes() => Some("delete"),
        Command::Ca(CaCommand::Change(request)) => known(&request.op),
        Command::Ca(CaCommand::Leaf(_)) => Some("increment-index"),
        Command::Intention(request) => Some(match request.op {
            intention::Op::Create => "create",
            intention::Op::Update => "update",
            intention::Op::Upsert => "upsert",
            intention::Op::Delete => "delete",
            intention::Op::DeleteAll => "delete-all",
        }),
        Command::Acl(AclCommand::Legacy(_)) => None,
        Command::Acl(AclCommand::Bootstrap(_)) => Some("bootstrap"),
        Command::Acl(
            AclCommand::TokenDelete(_)
            | AclCommand::PolicyDelete(_)
            | AclCommand::RoleDelete(_)
            | AclCommand::BindingRuleDelete(_)
            | AclCommand::AuthMethodDelete(_),
        ) => Some("delete"),
        Command::Acl(_) | Command::ConfigEntry(_) => Some("upsert"),
        _ => None,
    }
}
