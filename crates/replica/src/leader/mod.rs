//! Everything that only the leader does, one task per file.
//!
//! Each task is a pure function of the state, the gossip members, the time and the configuration. It returns commands
//! and membership changes. [`Tasks`] runs a task when leadership begins, when its inputs change and when its deadline
//! passes. `run.rs` executes the results.
//!
//! To add a task, create its file, add a variant to [`Task`], and call and schedule it in [`Tasks::run`].
//!
//! Invariants:
//! - Only actual differences lead to proposals.
//! - A task does not run again before everything that it proposed was applied or refused, so it never acts twice on one
//!   difference.
//! - Proposals that could not be stored are retried shortly, by this leader or the next.
//!
//! Not here: executing the decisions ([`crate::Replica`]), and gossip, whose members the agent supplies.

mod acl;
mod api_gateways;
mod autopilot;
mod catalog;
mod config_entries;
mod epoch;
mod feature_gates;
mod feature_level;
mod key_expiry;
mod key_history;
mod lock_delay;
mod member;
mod raft_membership;
mod relocation;
mod run;
mod session_expiry;
mod tombstones;
mod wall_clock;

use std::collections::BTreeMap;

use ::acl::Secret;
use state::catalog::Node;
use state::config_entry::Entry;
use state::session::Session;
use state::{Command, Effect, Index, Level, Outcome, State};
use wire::time::GoTime;

pub use self::autopilot::{CuruleReport, Progress, Report, ServerReport};
pub(crate) use self::feature_level::Offer;
pub use self::member::{Admission, GrpcPorts, Member, ServerMember, Status};
use self::raft_membership::Step;
pub use self::wall_clock::WallClock;
use crate::migration::Stage;
use crate::{Change, Configuration, Error, Moment, number_of};

/// The delay before a failed action is retried.
const RETRY_NS: i64 = 1_000_000_000;
/// The interval between full reconciliations of the catalog with the gossip members.
const RECONCILE_NS: i64 = 60 * 1_000_000_000;
/// An agent that has left and registers again may have returned. Gossip tells that within this time.
const RETURN_NS: i64 = 3_000_000_000;
/// Reconciling takes about 2 µs per member, so this delay per member limits it to 10% of the time.
const PAUSE_PER_MEMBER_NS: i64 = 20_000;
/// The interval between server health checks.
const CHECK_INTERVAL_NS: i64 = 1_000_000_000;
/// The shorter interval used while a server only needs to catch up to become a voter.
const FAST_CHECK_INTERVAL_NS: i64 = 100_000_000;
/// The status of API gateways is computed once for all config entries that are written within this time.
const STATUS_DELAY_NS: i64 = 100_000_000;
/// The maximum number of dependent steps to run without a delay.
const STEPS_MAX: u32 = 64;
/// A failed server keeps its vote for this long unless the configuration says otherwise.
pub const DEAD_SERVER_PATIENCE_NS: i64 = 10 * 60 * 1_000_000_000;

/// Settings for the leader's tasks. By default, only the timers run and the feature level rises.
#[derive(Debug, Clone)]
pub struct Settings {
    pub datacenter: String,
    /// This server's node; `None` leaves the catalog alone.
    pub node: Option<OwnNode>,
    /// The initial management token, which may be empty; `None` while ACLs are off.
    pub acls: Option<Secret>,
    /// Whether policies, roles and global tokens are replicated from a primary datacenter instead of created here.
    pub follows_primary: bool,
    /// The initial autopilot configuration.
    pub autopilot: Option<state::autopilot::Config>,
    /// Config entries that are created if they do not exist.
    pub config_entries: Vec<Entry>,
    /// `feature_gates.bootstrap`
    pub feature_gates: BTreeMap<String, bool>,
    /// How long a failed server keeps its vote without a replacement.
    pub dead_server_patience_ns: i64,
    /// This server holds the feature level back at this one, also as a follower.
    pub max_level: Level,
    /// A blank cluster stores nothing of its own, and waits for a migration from Consul.
    pub awaits_migration: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            datacenter: String::new(),
            node: None,
            acls: None,
            follows_primary: false,
            autopilot: None,
            config_entries: Vec::new(),
            feature_gates: BTreeMap::new(),
            dead_server_patience_ns: DEAD_SERVER_PATIENCE_NS,
            max_level: Level::LATEST,
            awaits_migration: false,
        }
    }
}

/// This server as the catalog shows it.
#[derive(Debug, Clone)]
pub struct OwnNode {
    pub node: Node,
    /// The RPC port.
    pub port: u16,
    pub grpc_ports: GrpcPorts,
    pub version: String,
    /// Whether it takes part in network coordinates.
    pub has_coordinate: bool,
}

/// The inputs of the tasks.
pub(crate) struct TaskContext<'a> {
    pub state: &'a State,
    /// Raft's configuration.
    pub servers: &'a Configuration,
    pub members: &'a [Member],
    pub settings: &'a Settings,
    /// Replication progress by raft id.
    pub progress: &'a BTreeMap<u64, Progress>,
    /// This server's raft id.
    pub leader: u64,
    pub last_term: u64,
    /// Random for each start of a server.
    pub seed: u64,
    pub now: Moment,
    pub wall: GoTime,
    /// Like `wall`, but it does not follow a jump forward at once. Use it to decide what is deleted.
    pub steady: GoTime,
}

/// The tasks that reconcile the actual state with the desired state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    Acl,
    ApiGateways,
    Catalog,
    ConfigEntries,
    Epoch,
    FeatureGates,
    FeatureLevel,
    KeyExpiry,
    KeyHistory,
    RaftMembership,
}

const TASKS: [Task; 10] = [
    Task::Epoch,
    Task::FeatureLevel,
    Task::Acl,
    Task::ApiGateways,
    Task::Catalog,
    Task::ConfigEntries,
    Task::FeatureGates,
    Task::KeyExpiry,
    Task::KeyHistory,
    Task::RaftMembership,
];

/// Which tasks run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Scope {
    #[default]
    All,
    /// Curule leads during a migration. It writes nothing that only Curule needs.
    Shared,
    /// Consul's leader maintains the state. This leader looks after its own servers, and its timers do not run.
    OwnServers,
}

impl Scope {
    fn includes(self, task: Task) -> bool {
        match task {
            Task::FeatureLevel | Task::RaftMembership => true,
            Task::Acl | Task::Catalog => self != Scope::OwnServers,
            Task::ApiGateways
            | Task::ConfigEntries
            | Task::Epoch
            | Task::FeatureGates
            | Task::KeyExpiry
            | Task::KeyHistory => self == Scope::All,
        }
    }
}

/// An action for the leader to execute.
#[derive(Debug)]
pub(crate) struct Action {
    /// `None` for timers, which handle their own retries.
    task: Option<Task>,
    /// The prefix of the error message if the action is rejected.
    about: String,
    pub what: ActionKind,
}

#[expect(clippy::large_enum_variant, reason = "nearly all are commands")]
#[derive(Debug)]
pub(crate) enum ActionKind {
    Write(Command),
    Change(Change),
    /// Force-leaves this failed member from the gossip pool.
    ForceLeave(String),
}

/// A log message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    pub is_error: bool,
    pub text: String,
}

impl Notice {
    fn info(text: String) -> Self {
        Notice { is_error: false, text }
    }

    fn error(text: String) -> Self {
        Notice { is_error: true, text }
    }
}

#[derive(Debug)]
struct Proposed {
    task: Task,
    about: String,
}

/// The leader's tasks. Followers keep the timers of keys, lock-delays and tombstones as well, since they may lead next.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    scope: Scope,
    sessions: session_expiry::SessionExpiry,
    keys: key_expiry::KeyExpiry,
    /// Since when no time was added to the ages in the history of keys.
    history_aged: Moment,
    tombstones: tombstones::Tombstones,
    lock_delays: lock_delay::LockDelays,
    catalog: catalog::Catalog,
    membership: raft_membership::RaftMembership,
    stability: autopilot::Stability,
    offers: feature_level::Offers,
    /// When each task runs next.
    next_look: BTreeMap<Task, Moment>,
    /// The tasks' pending proposals, by proposal number.
    proposed: BTreeMap<u64, Proposed>,
    acl_steps: u32,
    /// The last look did not find this leader's number in the state.
    lacks_epoch: bool,
    /// Servers whose rejection has already been logged, with the reason.
    refused: BTreeMap<String, String>,
}

impl Tasks {
    pub(crate) fn new(state: &State, now: Moment) -> Self {
        let mut tasks = Tasks::default();
        tasks.replace_state(state, now);
        tasks
    }

    /// Called when a snapshot or an archive replaces the state.
    pub(crate) fn replace_state(&mut self, state: &State, now: Moment) {
        self.lock_delays.restart(state, now);
        self.keys = key_expiry::KeyExpiry::new(now);
        self.tombstones = Default::default();
        self.lead(state, now);
    }

    /// Called when leadership begins. Restarts the session timers and schedules every task.
    pub(crate) fn lead(&mut self, state: &State, now: Moment) {
        self.sessions.restart(state, now);
        self.keys.follow(state, now);
        self.history_aged = now;
        self.tombstones.made(state.applied(), now);
        self.catalog.lead(now);
        self.membership.lead();
        self.stability = Default::default();
        self.proposed.clear();
        self.acl_steps = 0;
        self.next_look = TASKS.map(|task| (task, now)).into();
    }

    /// Starts all timers again if a migration has changed which tasks run. Renewals of sessions are not in the log.
    pub(crate) fn set_stage(&mut self, stage: Option<Stage>, state: &State, now: Moment) {
        let scope = stage.map_or(Scope::All, |stage| if stage.relays() { Scope::OwnServers } else { Scope::Shared });
        if std::mem::replace(&mut self.scope, scope) != scope {
            self.lead(state, now);
        }
    }

    /// Called when pending proposals will never complete, because leadership was lost or the store is full.
    pub(crate) fn not_stored(&mut self, now: Moment) {
        self.sessions.not_stored();
        self.tombstones.not_stored(now);
        self.proposed.clear();
        let retry = now.after_ns(RETRY_NS);
        for at in self.next_look.values_mut() {
            *at = retry;
        }
    }

    /// Call it before the members or raft's configuration change, on followers, too.
    pub(crate) fn meet(&mut self, members: &[Member], configuration: &Configuration) {
        self.membership.meet(members, configuration);
    }

    /// Called when a server says that it was told to stop, on followers, too.
    pub(crate) fn server_stops(&mut self, number: u64, now: Moment) {
        self.membership.note_stop(number, now);
    }

    /// Called when the gossip members have changed. `count` is the size of the pool.
    pub(crate) fn members_changed(&mut self, count: usize, now: Moment) {
        // Many agents may join at once, so avoid reconciling for each one.
        let pause = PAUSE_PER_MEMBER_NS.saturating_mul(i64::try_from(count).unwrap_or(i64::MAX));
        self.look_soon(Task::Catalog, now.after_ns(pause));
        self.look_soon(Task::RaftMembership, now);
    }

    fn look_soon(&mut self, task: Task, at: Moment) {
        if let Some(next) = self.next_look.get_mut(&task) {
            *next = at.min(*next);
        }
    }

    /// Handles the effects of an applied command.
    pub(crate) fn applied(&mut self, effects: &[Effect], index: Index, now: Moment) {
        for effect in effects {
            match effect {
                Effect::SessionCreated { id, ttl_ns } => self.sessions.start(id, *ttl_ns, now),
                Effect::SessionDestroyed { id } => self.sessions.stop(id),
                Effect::LockDelayed { key, delay_ns } => {
                    self.lock_delays.begin(key, *delay_ns, now);
                    // The state retains lock-delays for as long as tombstones.
                    self.tombstones.made(index, now);
                }
                Effect::TombstonesMade => self.tombstones.made(index, now),
                Effect::KeyRenewed { key, ttl_ns } => {
                    let due = self.keys.start(key, index, *ttl_ns, now);
                    self.look_soon(Task::KeyExpiry, due);
                }
                Effect::KeyTtlEnded { key } => self.keys.stop(key),
                Effect::ExpiryTicked => self.keys.ticked(now),
                Effect::HistoryNeedsUpkeep => self.look_soon(Task::KeyHistory, now.after_ns(key_history::CONTINUE_NS)),
                Effect::HistoryAged => self.history_aged = now,
            }
        }
    }

    /// Called before the writes of clients are appended. If the epoch was refused, its retry must not come after them.
    fn hurry_epoch(&mut self, now: Moment) {
        if self.lacks_epoch {
            self.look_soon(Task::Epoch, now);
        }
    }

    /// The state keeps receipts for as long as tombstones.
    pub(crate) fn receipt_made(&mut self, index: Index, now: Moment) {
        self.tombstones.made(index, now);
    }

    /// Called when tombstones up to `index` have been removed.
    pub(crate) fn tombstones_removed(&mut self, index: Index) {
        self.tombstones.removed(index);
    }

    /// Called when keys have been locked.
    pub(crate) fn locked(&mut self, keys: &[state::kv::Key]) {
        for key in keys {
            self.lock_delays.locked(key);
        }
    }

    /// Called for each response of a follower.
    pub(crate) fn level_offered(&mut self, server: u64, offer: Offer, now: Moment) {
        if self.offers.note(server, offer, now) {
            self.look_soon(Task::FeatureLevel, now);
        }
    }

    /// Schedules every task, since it may have commands that needed this level.
    pub(crate) fn level_raised(&mut self, level: Level, now: Moment) -> Notice {
        self.next_look = TASKS.map(|task| (task, now)).into();
        Notice::info(format!("the feature level of the cluster is now {level}"))
    }

    /// Called for each registration. Consul's agents go on syncing while they leave, after their node was removed.
    pub(crate) fn node_registered(&mut self, name: &str, now: Moment) {
        if self.catalog.left.contains(name) {
            self.look_soon(Task::Catalog, now.after_ns(RETURN_NS));
        }
    }

    /// Called when tokens or policies have changed.
    pub(crate) fn acls_changed(&mut self, now: Moment) {
        self.look_soon(Task::Acl, now.after_ns(RETRY_NS));
    }

    pub(crate) fn config_entries_changed(&mut self, now: Moment) {
        self.look_soon(Task::ApiGateways, now.after_ns(STATUS_DELAY_NS));
    }

    pub(crate) fn renew(&mut self, session: &Session, now: Moment) -> bool {
        self.sessions.renew(session, now)
    }

    pub(crate) fn is_lock_delayed(&self, key: &[u8], now: Moment) -> bool {
        self.lock_delays.holds(key, now)
    }

    pub(crate) fn timed_sessions(&self) -> usize {
        self.sessions.len()
    }

    /// When the leader has something to do next.
    pub(crate) fn deadline(&self) -> Option<Moment> {
        let looks = self.next_look.iter().filter(|(task, _)| !self.waits(**task)).map(|(_, at)| *at).min();
        let timers = [self.sessions.deadline(), self.tombstones.deadline()];
        timers.into_iter().filter(|_| self.scope != Scope::OwnServers).chain([looks]).flatten().min()
    }

    fn is_due(&self, task: Task, now: Moment) -> bool {
        self.next_look.get(&task).is_some_and(|at| *at <= now) && !self.waits(task)
    }

    /// Tasks wait for a new level, and a new level waits for a change of membership. Otherwise an old server could be
    /// added while the level rises.
    fn waits(&self, task: Task) -> bool {
        self.proposed.values().any(|proposed| match (task, proposed.task) {
            (Task::Epoch, pending) => pending == Task::Epoch,
            (_, Task::FeatureLevel) | (Task::FeatureLevel, Task::RaftMembership) => true,
            (task, pending) => task == pending,
        })
    }

    /// Whether every task has run and no proposal is pending.
    pub(crate) fn are_done(&self, now: Moment) -> bool {
        self.proposed.is_empty() && self.next_look.values().all(|at| *at > now)
    }

    /// Runs the tasks that are due and returns their actions. Commands above the feature level wait until it rises.
    pub(crate) fn due(&mut self, look: &TaskContext<'_>) -> (Vec<Action>, Vec<Notice>) {
        let timer = |command| Action { task: None, about: String::new(), what: ActionKind::Write(command) };
        let mut actions: Vec<Action> = Vec::new();
        if self.scope != Scope::OwnServers {
            actions.extend(self.sessions.due(look.state, look.now).into_iter().map(timer));
            actions.extend(self.tombstones.due(look.now).map(timer));
        }
        let mut notices = Vec::new();
        for task in TASKS {
            if self.is_due(task, look.now) {
                let (found, pause_ns) = self.run(task, look, &mut notices);
                self.next_look.insert(task, look.now.after_ns(pause_ns));
                let raises_level = task == Task::FeatureLevel && !found.is_empty();
                actions.extend(found.into_iter().map(|(what, about)| Action { task: Some(task), about, what }));
                if raises_level {
                    break;
                }
            }
        }
        actions.retain(|action| match &action.what {
            ActionKind::Write(command) => {
                action.task == Some(Task::FeatureLevel) || command.level() <= look.state.level()
            }
            ActionKind::Change(_) | ActionKind::ForceLeave(_) => true,
        });
        (actions, notices)
    }

    /// Runs one task. Returns its actions, each with an error prefix, and the delay until its next periodic run.
    fn run(
        &mut self,
        task: Task,
        look: &TaskContext<'_>,
        notices: &mut Vec<Notice>,
    ) -> (Vec<(ActionKind, String)>, i64) {
        let written = |commands: Vec<(Command, String)>| {
            commands.into_iter().map(|(command, about)| (ActionKind::Write(command), about)).collect()
        };
        match task {
            _ if !self.scope.includes(task) => (Vec::new(), i64::MAX),
            Task::Acl => {
                let Some(token) = &look.settings.acls else { return (Vec::new(), RECONCILE_NS) };
                let about = "ACLs could not be brought up to date".to_owned();
                let step = acl::missing(look, token).map(|command| (command, about));
                if step.is_none() {
                    self.acl_steps = 0;
                }
                (written(step.into_iter().collect()), acl::pause_ns(look))
            }
            Task::ApiGateways => (written(api_gateways::outdated(look)), i64::MAX),
            Task::Catalog => {
                let about = |name| format!("failed to reconcile member {name}");
                let commands = self.catalog.differences(look).into_iter();
                let pause_ns = if self.catalog.is_unfinished { RETRY_NS } else { RECONCILE_NS };
                (written(commands.map(|(command, name)| (command, about(name))).collect()), pause_ns)
            }
            Task::ConfigEntries => (written(config_entries::missing(look)), i64::MAX),
            Task::KeyExpiry => {
                let (command, pause_ns) = self.keys.due(look);
                (
                    written(Vec::from_iter(command.map(|command| (command, "failed to expire keys".to_owned())))),
                    pause_ns,
                )
            }
            Task::KeyHistory => {
                let (command, pause_ns) = key_history::due(look, self.history_aged);
                let step = command.map(|command| (command, "failed to trim the history of keys".to_owned()));
                (written(step.into_iter().collect()), pause_ns)
            }
            Task::Epoch => {
                let step = epoch::missing(look).map(|command| (command, "failed to begin an epoch".to_owned()));
                self.lacks_epoch = step.is_some();
                (written(step.into_iter().collect()), i64::MAX)
            }
            Task::FeatureGates => {
                let (command, pause_ns) = feature_gates::bootstrap(look, notices);
                let step = command.map(|command| (command, "failed to bootstrap feature gates".to_owned()));
                (written(step.into_iter().collect()), pause_ns)
            }
            Task::FeatureLevel => {
                let step = self.offers.raise(look).map(|command| (command, "failed to raise the feature level".into()));
                let may_rise = look.state.level() < look.settings.max_level;
                (written(step.into_iter().collect()), if may_rise { CHECK_INTERVAL_NS } else { i64::MAX })
            }
            Task::RaftMembership => {
                if look.members.is_empty() {
                    // This server has not entered the pool yet.
                    return (Vec::new(), RECONCILE_NS);
                }
                let is_alone = look.servers.peers.len() < 2 && !look.members.iter().any(is_other_server(look.leader));
                let (step, pause_ns) = self.look_after_servers(look, notices);
                let step = step.map(|step| match step {
                    Step::Change(change) => {
                        (ActionKind::Change(change), "the raft configuration could not be changed".into())
                    }
                    Step::ForceLeave(name) => (ActionKind::ForceLeave(name), String::new()),
                });
                (step.into_iter().collect(), if is_alone { RECONCILE_NS } else { pause_ns })
            }
        }
    }

    fn look_after_servers(&mut self, look: &TaskContext<'_>, notices: &mut Vec<Notice>) -> (Option<Step>, i64) {
        let config = look.state.autopilot_config().cloned().unwrap_or_default();
        let servers = autopilot::servers(look, &config);
        self.stability.note(&servers, look.now, look.wall);
        self.membership.meet(look.members, look.servers);
        let refused = autopilot::refused(&servers);
        for (name, reason) in &refused {
            if self.refused.get(name) != Some(reason) {
                notices.push(Notice::error(format!("not adding server {name} to the cluster: {reason}")));
            }
        }
        self.refused = refused;
        let patience = look.settings.dead_server_patience_ns;
        let step = match relocation::due(look, &servers) {
            Some(relocation) => Some(Step::Change(Change::Relocate(relocation))),
            None => self.membership.decide(&servers, &self.stability, &config, patience, look.now),
        };
        (step, if self.membership.has_pending_promotion(&servers) { FAST_CHECK_INTERVAL_NS } else { CHECK_INTERVAL_NS })
    }

    /// Reports the health of the servers.
    pub(crate) fn report(&mut self, look: &TaskContext<'_>) -> Report {
        let config = look.state.autopilot_config().cloned().unwrap_or_default();
        let servers = autopilot::servers(look, &config);
        self.stability.note(&servers, look.now, look.wall);
        autopilot::report(look, &servers, &self.stability, &self.offers)
    }

    /// Describes an action in a log message.
    pub(crate) fn describe(action: &Action) -> Option<Notice> {
        let text = match &action.what {
            ActionKind::Change(Change::Put(peer)) => {
                format!("adding server: id={} address={} voter={}", peer.id, peer.address, peer.voter)
            }
            ActionKind::Change(Change::Relocate(relocation)) => {
                let addresses: Vec<_> = relocation.voters.iter().map(|peer| peer.address.as_str()).collect();
                format!("voters have moved, so the history gets a new ID: addresses={}", addresses.join(","))
            }
            ActionKind::Change(Change::Remove(id) | Change::Dismiss(id)) => format!("removing server: id={id}"),
            ActionKind::ForceLeave(name) => format!("Attempting removal of failed server node: name={name}"),
            ActionKind::Write(Command::Register(request)) if action.task == Some(Task::Catalog) => {
                let status = request.checks.iter().chain(&request.check).map(|check| check.status.as_str()).next();
                format!("member is registered: member={} status={}", request.node, status.unwrap_or_default())
            }
            ActionKind::Write(Command::Deregister(request)) => format!("deregistering member: member={}", request.node),
            ActionKind::Write(_) => return None,
        };
        Some(Notice::info(text))
    }

    /// Records that an action was proposed with this number.
    pub(crate) fn note_proposed(&mut self, number: u64, action: Action) {
        if let Action { task: Some(task), about, .. } = action {
            self.proposed.insert(number, Proposed { task, about });
        }
    }

    /// Records that an action could not be proposed.
    pub(crate) fn note_refused(&mut self, action: Action, error: &Error, now: Moment) -> Option<Notice> {
        let Action { task: Some(task), about, .. } = action else { return None };
        // If a member's data is invalid, retry only after something changes.
        let is_lasting = matches!(error, Error::Unfit(_));
        if !is_lasting {
            self.look_soon(task, now.after_ns(FAST_CHECK_INTERVAL_NS));
        }
        is_lasting.then(|| Notice::error(format!("{about}: {error}")))
    }

    /// Handles the result of the proposal with this number.
    pub(crate) fn answered(
        &mut self,
        number: u64,
        answer: Result<Option<&Outcome>, &Error>,
        now: Moment,
    ) -> Option<Notice> {
        let Proposed { task, about } = self.proposed.remove(&number)?;
        match answer {
            Ok(Some(Outcome::Failed(error))) => Some(Notice::error(format!("{about}: {error}"))),
            Ok(_) => {
                // Each ACL step determines the next. The other tasks propose everything at once.
                if task == Task::Acl && self.acl_steps < STEPS_MAX {
                    self.acl_steps += 1;
                    self.look_soon(task, now);
                }
                if task == Task::RaftMembership {
                    self.look_soon(task, now);
                }
                None
            }
            Err(error) => {
                self.look_soon(task, now.after_ns(RETRY_NS));
                // The next leader does that work.
                let has_stepped_down = matches!(error, Error::NotLeader | Error::Lost);
                (!has_stepped_down).then(|| Notice::error(format!("{about}: {error}")))
            }
        }
    }
}

/// Whether a member is a server other than the one with this number.
fn is_other_server(number: u64) -> impl Fn(&Member) -> bool {
    move |member| member.server.is_some() && number_of(&member.id) != number
}

#[cfg(test)]
pub(crate) mod tests;
