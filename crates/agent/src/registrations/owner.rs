//! The task that owns this agent's services and checks. It feeds `local::owner::Owner`, and performs its effects.
//!
//! Invariants: the task waits only for its next input. Readers get the last published state, without a lock. A change
//! goes on if its client hangs up.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use acl::Authorizer;
use cluster::Error;
use futures_util::future::{AbortHandle, Abortable, BoxFuture};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use local::Now;
use local::change::Change;
use local::owner::{Effect, Input, Notice, Owner, Request};
use local::sync::Outcome;
use state::health::{HealthCheck, PASSING};
use state::member::Refusal;
use state::timeline::check_output_for_records;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Duration, Instant, sleep_until};

use crate::Agent;
use crate::registrations::check::Reporter;
use crate::registrations::check::runner::Runner;
use crate::registrations::sync;

/// Inputs wait here for the task. Their senders wait when it is full.
pub(crate) const INBOX_MAX: usize = 256;
/// How often the gauges are set. Those that are not set expire.
const GAUGE_INTERVAL: Duration = Duration::from_secs(5);
/// How often the lag of the catalog is measured, while there may be one.
const LAG_INTERVAL: Duration = Duration::from_millis(500);

type Answer = oneshot::Sender<Result<(), state::Error>>;

pub(crate) enum Message {
    Change(Change, Arc<dyn Authorizer>, Answer),
    /// See [`Input::WriteOutputs`].
    WriteOutputs(Answer),
    Input(Input),
    /// Answered when readers see the earlier inputs.
    Flush(oneshot::Sender<()>),
}

impl Agent {
    /// Changes the services or checks. It returns when the change is stored and the catalog has it, or when the servers
    /// do not answer.
    pub async fn change(&self, change: Change, may: &Arc<dyn Authorizer>) -> Result<(), Error> {
        cluster::rpc::audit::report(|| crate::node::audit::object_of(&change, &self.settings().node_name));
        let offers_service =
            matches!(change, Change::RegisterService { .. } | Change::RegisterCheck { .. } | Change::Heartbeat { .. });
        if offers_service && self.is_expelled() {
            return Err(state::Error::from(Refusal::Expelled).into());
        }

        let registered = match &change {
            Change::RegisterService { definition: own, .. } => {
                Some(if own.id.is_empty() { &own.name } else { &own.id }.clone())
            }
            _ => None,
        };
        let (answer, result) = oneshot::channel();
        self.shared.inbox.send(Message::Change(change, Arc::clone(may), answer)).await.map_err(|_| Error::Stopping)?;
        result.await.map_err(|_| Error::Stopping)??;
        if let Some(id) = registered {
            self.await_central_defaults(&id).await;
        }
        Ok(())
    }

    /// Returns when readers see the inputs that were sent so far.
    pub(crate) async fn flush_owner(&self) {
        let (done, flushed) = oneshot::channel();
        // The task has ended only if the agent stops.
        let _ = self.shared.inbox.send(Message::Flush(done)).await;
        let _ = flushed.await;
    }

    /// Returns when the task has ended. If the agent is not stopping, the task has panicked and no check runs any more.
    pub async fn owner_ended(&self) {
        self.shared.inbox.closed().await;
    }

    pub(crate) async fn tell_owner(&self, input: Input) {
        // It has ended only if the agent stops.
        let _ = self.shared.inbox.send(Message::Input(input)).await;
    }
}

/// The time since `started`, and what else the rules need.
pub(crate) fn now(started: Instant) -> Now {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let unix_seconds = i64::try_from(since_1970.as_secs()).unwrap_or(i64::MAX);
    Now { uptime: started.elapsed(), unix_seconds, jitter: rand::random() }
}

pub(crate) struct Task {
    agent: Agent,
    owner: Owner,
    started: Instant,
    answers: HashMap<u64, Answer>,
    flushes: Vec<oneshot::Sender<()>>,
    last_ticket: u64,
    /// Dropping a runner stops its check.
    runners: HashMap<String, Runner>,
    /// The commit and the calls that are under way.
    under_way: FuturesUnordered<BoxFuture<'static, Input>>,
    /// Withdraws the write with this number.
    withdrawals: HashMap<u64, AbortHandle>,
    /// The versions of the state and of its services that readers have.
    published: (u64, u64),
    gauges_due: Duration,
    lag_due: Option<Duration>,
}

impl Task {
    /// The agent must have published the owner's state.
    pub(crate) fn new(agent: Agent, owner: Owner, started: Instant) -> Self {
        Task {
            published: (owner.version(), owner.services_version()),
            agent,
            owner,
            started,
            answers: HashMap::new(),
            flushes: Vec::new(),
            last_ticket: 0,
            runners: HashMap::new(),
            under_way: FuturesUnordered::new(),
            withdrawals: HashMap::new(),
            gauges_due: Duration::ZERO,
            lag_due: None,
        }
    }

    /// Runs until the agent stops.
    pub(crate) async fn run(mut self, mut inbox: mpsc::Receiver<Message>) {
        let agent = self.agent.clone();
        let (mut stopped, mut timer) = (pin!(agent.stopped()), pin!(sleep_until(self.started)));
        let mut messages = Vec::new();
        loop {
            let now = now(self.started);
            messages.drain(..).for_each(|message| self.handle(message, now));
            let effects = self.owner.poll(now);
            self.publish();
            for done in self.flushes.drain(..) {
                let _ = done.send(());
            }
            effects.into_iter().for_each(|effect| self.perform(effect));
            self.set_gauges(now);
            self.publish_lag(now);

            let due = [self.owner.deadline(), self.lag_due].into_iter().flatten().fold(self.gauges_due, Duration::min);
            let deadline = self.started + due;
            // Most inputs only postpone the deadline. Waking too early is cheaper than moving the timer each time.
            if timer.is_elapsed() || deadline < timer.deadline() {
                timer.as_mut().reset(deadline);
            }
            tokio::select! {
                _ = inbox.recv_many(&mut messages, INBOX_MAX) => {}
                Some(input) = self.under_way.next() => messages.push(Message::Input(input)),
                () = &mut timer => {}
                () = &mut stopped => return,
            }
        }
    }

    fn handle(&mut self, message: Message, now: Now) {
        let input = match message {
            Message::Input(input) => input,
            Message::Flush(done) => return self.flushes.push(done),
            Message::Change(change, may, answer) => {
                Input::Request(Request { ticket: self.ticket(answer), change, may })
            }
            Message::WriteOutputs(answer) => Input::WriteOutputs { ticket: self.ticket(answer) },
        };
        if let Input::Written { number, .. } = &input {
            self.withdrawals.remove(number);
        }
        if matches!(input, Input::Compared(_) | Input::ServerUp) {
            self.owner.handle(Input::Members(self.agent.lan_view().map_or(0, |members| members.len())), now);
        }
        self.owner.handle(input, now);
    }

    fn ticket(&mut self, answer: Answer) -> u64 {
        self.last_ticket += 1;
        self.answers.insert(self.last_ticket, answer);
        self.last_ticket
    }

    fn publish(&mut self) {
        let current = (self.owner.version(), self.owner.services_version());
        let (state, services) = std::mem::replace(&mut self.published, current);
        if (state, services) != current {
            self.agent.shared.local.store(Arc::new(self.owner.local().clone()));
        }
        if services != current.1 {
            self.agent.shared.version.send_replace(current.1);
        }
    }

    fn publish_lag(&mut self, now: Now) {
        if self.lag_due.take_if(|due| *due <= now.uptime).is_some() {
            let lag = self.owner.sample_lag(now);
            self.agent.shared.sync_lag.send_if_modified(|known| std::mem::replace(known, lag) != lag);
        }
        if self.owner.awaits_servers() {
            self.lag_due.get_or_insert(now.uptime + LAG_INTERVAL);
        }
    }

    fn set_gauges(&mut self, now: Now) {
        if self.gauges_due <= now.uptime {
            self.gauges_due = now.uptime + GAUGE_INTERVAL;
            let backlog = self.owner.backlog();
            metrics::gauge!("curule.local.unstored_files").set(backlog.unstored_files as f64);
            metrics::gauge!("curule.local.unsynced_records").set(backlog.unsynced_records as f64);
        }
    }

    fn perform(&mut self, effect: Effect) {
        let (agent, writer) = (&self.agent, self.agent.shared.writer.as_ref());
        match effect {
            Effect::Answer { ticket, result } => drop(self.answers.remove(&ticket).map(|answer| answer.send(result))),
            Effect::Start(run) => {
                let reporter =
                    Reporter { check_id: run.check_id.clone(), run: run.number, inbox: agent.shared.inbox.clone() };
                self.runners.insert(run.check_id.clone(), agent.shared.runners.start(agent, run, reporter));
            }
            Effect::Stop { check_id } => drop(self.runners.remove(&check_id)),
            Effect::Commit(commit) => {
                let writer = writer.expect("only an agent with a data directory commits files");
                self.under_way.push(writer.commit(commit).map(Input::Committed).boxed());
            }
            Effect::StoreStatus { check_id, status } => {
                if let Some(writer) = writer {
                    writer.store_status(check_id, status);
                }
            }
            Effect::Compare { latest } => self.under_way.push(sync::compare(agent.clone(), latest).boxed()),
            Effect::Write(call) => {
                let (withdrawal, registration) = AbortHandle::new_pair();
                let withdrawn = Input::Written { number: call.number, outcome: Outcome::NoResponse };
                self.withdrawals.insert(call.number, withdrawal);

                let writing = Abortable::new(sync::write(agent.clone(), *call), registration);
                self.under_way.push(writing.map(|written| written.unwrap_or(withdrawn)).boxed());
            }
            Effect::Withdraw { number } => self.withdrawals.get(&number).into_iter().for_each(AbortHandle::abort),
            Effect::Log(notice) => log(notice),
        }
    }
}

/// Compat: people alert on the words of the warnings. Consul repeats them at each run.
fn log_status(own: &HealthCheck, has_missed_ttl: bool) {
    let check = own.check_id.as_str();
    let output = check_output_for_records(&own.output).replace(char::is_control, " ");

    match own.status.as_str() {
        PASSING => tracing::info!(target: "agent", check, output, "Check is now passing"),
        _ if has_missed_ttl => tracing::warn!(target: "agent", check, output, "Check missed TTL, is now critical"),
        status => tracing::warn!(target: "agent", check, output, "Check is now {status}"),
    }
}

fn log(notice: Notice) {
    match notice {
        Notice::Status { check, has_missed_ttl } => log_status(&check, has_missed_ttl),
        Notice::Maintenance { service_id, is_on } => {
            let verb = if is_on { "entered" } else { "left" };
            match service_id.as_str() {
                "" => tracing::info!(target: "agent", "Node {verb} maintenance mode"),
                service => tracing::info!(target: "agent", service, "Service {verb} maintenance mode"),
            }
        }
        Notice::Reaped { service_id } => {
            tracing::info!(service = %service_id, "deregistering a service that was critical for too long");
        }
        Notice::NotExposed { check_id } => {
            tracing::warn!(check = check_id, "cannot expose a check: no port is free, or its proxy has no IP address");
        }
        Notice::BrokenCheck { check_id, reason } => {
            tracing::error!(check = %check_id, error = reason, "failed to start a persisted check; it stays critical");
        }
        Notice::Mistake { service_id, text } => tracing::warn!(service = %service_id, "{text}"),
        Notice::DiskFailed { reason } => {
            tracing::error!(error = reason, "cannot store registrations; new ones are refused, and checks go on");
        }
        Notice::DiskRecovered => tracing::info!("registrations are stored again"),
    }
}
