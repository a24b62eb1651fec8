//! Runs the checks of nodes without an agent. The leader keeps the schedule, and the agents that have opted in fetch
//! single runs from it.
//!
//! `board` has the schedule, `checkers` chooses the agents, `round` collects their results, and `entry` decides what follows.
//!
//! Invariants: while no agent has opted in, nothing is read or written. While consul-esm is alive, the checks that it knows are left to it.
//!
//! Not here: which checks these are (`state::health::external`), and running one (`agent`).

mod board;
mod checkers;
mod entry;
mod message;
mod round;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use acl::{AllowAll, Authorizer, Need, Resource};
use doctor::facts::UnattendedChecks;
use parking_lot::Mutex;
use server::ReadMode;
use state::catalog::Permit;
use state::health::external::{self, Method};
use state::health::{CRITICAL, HealthCheck, PASSING, WARNING};
use state::timeline::{Author, Cause};
use state::txn::TxnRequest;
use state::{Command, Level, Outcome, ReadSet, State, Topic};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use self::board::{Beat, Board, Key, Write, key_of};
pub use self::message::{FetchChecks, Heartbeat, JOBS_MAX, Job, Report, RunResult};
use crate::route::endpoint::Endpoint;
use crate::rpc::audit::Object;
use crate::{Error, LocalServer, MethodSpec};

const FEATURE: &str = "external checks";
const TICK: Duration = Duration::from_millis(100);
/// The pause between two listings is this many times as long as one takes. That limits them to 2% of a core.
const PAUSE_FACTOR: u32 = 50;
/// The checks are also listed this often without a change.
const LISTING_INTERVAL: Duration = Duration::from_secs(60);
const OUTPUT_BYTES_MAX: usize = 16 << 10;
/// How often a heartbeat tries again if other writes of its check are in its way, and the pause before that.
const BEAT_ATTEMPTS: u32 = 250;
const BEAT_PAUSE: Duration = Duration::from_millis(20);

/// A server's part.
pub struct External {
    server: LocalServer,
    /// `None` unless it leads. The number tells one board from the next.
    board: Mutex<Option<(u32, Board)>>,
    /// Notified by each call of an agent.
    called: Notify,
    /// The name of consul-esm's service.
    esm_service: OnceLock<String>,
}

impl External {
    pub(crate) fn new(server: LocalServer) -> Self {
        External { server, board: Mutex::default(), called: Notify::new(), esm_service: OnceLock::new() }
    }

    pub(crate) fn forget(&self) {
        if self.board.lock().take().is_some_and(|(_, board)| board.checkers() > 0) {
            measure(0, 0);
        }
    }
}

fn measure(agents: usize, checks: usize) {
    metrics::gauge!("curule.external_checks.agents").set(agents as f64);
    metrics::gauge!("curule.external_checks.checks").set(checks as f64);
}

/// consul-esm runs no TTL, UDP and H2PING checks.
fn is_for_esm(check: &HealthCheck, method: Method) -> bool {
    let targets = [&check.definition.http, &check.definition.tcp, &check.definition.grpc];
    match method {
        Method::Ttl(_) => false,
        Method::Connect(_) => targets.iter().any(|target| !target.is_empty()),
        Method::Ping(_) | Method::EndedPing | Method::Unsupported => true,
    }
}

/// The checks for the board, and whether consul-esm has the others.
fn list(state: &State, esm: &str) -> (BTreeMap<Key, Arc<HealthCheck>>, bool) {
    let mut all: Vec<_> = external::all(state).collect();
    let has_esm = !all.is_empty() && external::has_esm(state, esm);
    all.retain(|(check, method)| !has_esm || !is_for_esm(check, *method));
    (all.into_iter().map(|(check, _)| (key_of(&check), check)).collect(), has_esm)
}

impl External {
    /// Names the service of consul-esm. Call it once.
    pub fn yield_checks_to(&self, service: &str) {
        self.esm_service.get_or_init(|| service.to_owned());
    }

    fn esm_service(&self) -> String {
        self.esm_service.get().cloned().unwrap_or_default()
    }

    /// The state is taken under the lock, so it has every write that the board knows to have ended.
    fn with_board<T>(&self, work: impl FnOnce(&mut Board, &State, Instant) -> T) -> Result<(u32, T), Error> {
        let mut board = self.board.lock();
        let (number, board) = board.as_mut().ok_or(Error::NoLeader)?;
        Ok((*number, work(board, &self.server.state(), Instant::now())))
    }

    /// Runs until it is stopped.
    pub(crate) async fn direct_external_checks(self: Arc<Self>) {
        self.server
            .across_restores(|_| async {
                let number = rand::random();
                *self.board.lock() = Some((number, Board::new(Instant::now(), number)));
                loop {
                    self.called.notified().await;
                    tokio::select! {
                        () = self.keep_schedule() => {}
                        () = self.follow_catalog() => {}
                    }
                }
            })
            .await;
    }

    /// Returns when all agents were gone, even if one has returned since. The checks must then be listed again.
    async fn keep_schedule(self: &Arc<Self>) {
        let (mut last_count, mut first_staffing) = (0, None);
        let tick = |board: &mut Board, state: &State, now| {
            (board.tick(state, now), board.checkers(), board.checks(), board.staffed_since())
        };
        while let Ok((number, (writes, agents, checks, staffing))) = self.with_board(tick) {
            for write in writes {
                tokio::spawn(self.clone().store(number, write));
            }
            measure(agents, checks);
            if std::mem::replace(&mut last_count, agents) != agents {
                tracing::info!(target: "agent.external", agents, "the number of agents that run external checks has changed");
            }
            if agents == 0 || *first_staffing.get_or_insert(staffing) != staffing {
                return;
            }
            sleep(TICK).await;
        }
    }

    async fn follow_catalog(&self) {
        let (mut topics, mut had_esm) = (ReadSet::default(), false);
        [Topic::Nodes, Topic::Services, Topic::Checks].into_iter().for_each(|topic| topics.note(topic));
        loop {
            if !self.with_board(|board, _, now| board.is_ready(now)).is_ok_and(|(_, is_ready)| is_ready) {
                sleep(TICK).await;
                continue;
            }
            let (state, began) = (self.server.state(), Instant::now());
            let changes = self.server.watch(&topics, &state);
            let esm = self.esm_service();
            if let Ok((listed, has_esm)) = tokio::task::spawn_blocking(move || list(&state, &esm)).await {
                let _ = self.with_board(|board, state, now| board.follow(listed, state, now));
                match (std::mem::replace(&mut had_esm, has_esm), has_esm) {
                    (false, true) => tracing::info!(target: "agent.external", "consul-esm runs the checks"),
                    (true, false) => tracing::info!(target: "agent.external", "consul-esm is gone; taking over"),
                    _ => {}
                }
            }
            sleep((began.elapsed() * PAUSE_FACTOR).clamp(TICK, 50 * TICK)).await;
            let _ = timeout(LISTING_INTERVAL, changes.touched()).await;
        }
    }

    /// Returns whether the check was unchanged, so that the write has taken effect. Run it as a task, so that the board
    /// learns of its end.
    async fn store(self: Arc<Self>, board_number: u32, Write { key, ops }: Write) -> Result<bool, Error> {
        let removed = ops.iter().find_map(|op| op.service.as_ref()).map(|op| op.service.id.clone());
        let author = removed.is_some().then(|| Author::of_removal(Cause::Timeout, ""));
        let request = TxnRequest { datacenter: self.server.config().datacenter.clone(), ops, stamp: None, author };
        let results = self.server.write(Command::Txn(request), &AllowAll).await.map(|outcome| match outcome {
            Outcome::Txn(response) => response.results,
            _ => None,
        });
        let stored = results.iter().flatten().flatten().find_map(|result| result.check.clone());
        if let Some(service) = removed.filter(|_| stored.is_some()) {
            tracing::info!(target: "agent.external", node = &*key.0, service, "deregistered a service whose check was critical for too long");
        }
        let mut board = self.board.lock();
        if let Some((_, board)) = board.as_mut().filter(|(number, _)| *number == board_number) {
            board.written(&key, stored, Instant::now());
        }
        Ok(results?.is_some())
    }

    /// The checks that no agent runs, although some should.
    pub(crate) async fn unattended_checks(&self, may: &dyn Authorizer) -> UnattendedChecks {
        let state = self.server.state();
        let esm = self.esm_service();
        let has_agents = self.with_board(|board, _, _| board.checkers()).is_ok_and(|(_, agents)| agents > 0);
        let left_to = (has_agents && external::has_esm(&state, &esm)).then(|| esm.clone());

        let listed = tokio::task::spawn_blocking(move || expected(&state, &esm)).await.unwrap_or_default();
        let find = |board: &mut Board, state: &State, now| {
            let found =
                listed.iter().filter(|(check, is_runnable)| board.is_unattended(check, *is_runnable, state, now));
            found.map(|(check, _)| check).collect::<Vec<_>>()
        };
        let found = self.with_board(find).map(|(_, found)| found).unwrap_or_default();
        let is_visible = |check: &&&Arc<HealthCheck>| {
            may.allows(Need::read(Resource::Node(&check.node)))
                && (check.service_id.is_empty() || may.allows(Need::read(Resource::Service(&check.service_name))))
        };
        let example = found.iter().find(is_visible).map(|check| format!("{:?} on {:?}", check.check_id, check.node));
        UnattendedChecks { count: found.len(), example, left_to }
    }
}

/// The checks that users expect the cluster to run, and whether it can.
fn expected(state: &State, esm: &str) -> Vec<(Arc<HealthCheck>, bool)> {
    let all: Vec<_> = external::all(state).collect();
    let has_esm = !all.is_empty() && external::has_esm(state, esm);
    let judge = |(check, method): (Arc<HealthCheck>, Method)| match method {
        Method::EndedPing => None,
        Method::Unsupported => Some((check, false)),
        _ if has_esm && is_for_esm(&check, method) => {
            // Only its newer releases run gRPC checks. They then replace the output.
            let is_left = !check.definition.grpc.is_empty() && (check.output.is_empty() || round::is_result(&check));
            is_left.then_some((check, false))
        }
        _ => Some((check, true)),
    };
    all.into_iter().filter_map(judge).collect()
}

impl Endpoint for FetchChecks {
    const SPEC: MethodSpec = MethodSpec::read("Catalog.FetchExternalChecks", Level::REPAIR)
        .only_in_curule(FEATURE)
        .sent_to_older_servers()
        .exempt()
        .never_audited();
    type Part = Arc<External>;
    /// `None` if the leader has enough other agents.
    type Answer = Option<Vec<Job>>;

    async fn run(mut self, checks: &Arc<External>, may: &Arc<dyn Authorizer>) -> Result<Self::Answer, Error> {
        let server = &checks.server;
        may.require(Need::write(Resource::Node(&self.node))).map_err(state::Error::from)?;
        if self.reports.len() > JOBS_MAX || server.state().node_by_name(&self.node).is_none() {
            return Err(Error::other("the agent is not in the catalog yet, or has sent too many reports"));
        }
        self.reports.iter_mut().for_each(|report| shorten(&mut report.output));
        let (_, jobs) = checks.with_board(|board, state, now| board.exchange(self, may, state, now))?;
        checks.called.notify_one();
        Ok(jobs)
    }
}

fn shorten(output: &mut String) {
    output.truncate(output.floor_char_boundary(OUTPUT_BYTES_MAX));
}

impl Heartbeat {
    fn check(&self, state: &State, may: &dyn Authorizer) -> Result<Arc<HealthCheck>, state::Error> {
        let Heartbeat { node, check_id, .. } = self;
        let check = state.check_on(node, check_id);
        let check = check
            .ok_or_else(|| state::Error::not_found(format!("Unknown external check {check_id:?} on node {node:?}")))?;
        Permit { records: state, node, may }.change_check(check)?;
        match Method::of(check, state) {
            Some(Method::Ttl(_)) => Ok(Arc::clone(check)),
            _ => Err(state::Error::invalid(format!(
                "Invalid heartbeat: {check_id:?} is not a TTL check of an external node"
            ))),
        }
    }
}

impl Endpoint for Heartbeat {
    const SPEC: MethodSpec = MethodSpec::write("Catalog.Heartbeat", Level::REPAIR)
        .only_in_curule(FEATURE)
        .sent_to_older_servers()
        .repeatable();
    type Part = Arc<External>;
    type Answer = wire::rpc::Empty;

    fn object(&self) -> Option<Object> {
        Some(Object::set("check", self.check_id.clone()))
    }

    async fn run(mut self, checks: &Arc<External>, may: &Arc<dyn Authorizer>) -> Result<Self::Answer, Error> {
        let server = &checks.server;
        if ![PASSING, WARNING, CRITICAL].contains(&&*self.status) {
            return Err(
                state::Error::invalid("Invalid heartbeat: the status must be passing, warning or critical").into()
            );
        }
        shorten(&mut self.output);
        for _ in 0..BEAT_ATTEMPTS {
            // Another leader would not know of this heartbeat.
            server.prove(ReadMode::Default).await?;
            let (number, beat) = checks.with_board(|board, state, now| {
                self.check(state, &**may).map(|check| board.beat(&check, &self.status, &self.output, state, now))
            })?;
            let is_done = match beat? {
                Beat::Nothing => true,
                Beat::Patience => false,
                Beat::Write(write) => {
                    tokio::spawn(checks.clone().store(number, write)).await.map_err(Error::other)??
                }
                Beat::Unattended => {
                    let text =
                        "No agent runs this check: none has external_checks.enabled and a token that may write it";
                    return Err(state::Error::failed(text).into());
                }
            };
            if is_done {
                return Ok(wire::rpc::Empty {});
            }
            sleep(BEAT_PAUSE).await;
        }
        Err(Error::Busy)
    }
}
