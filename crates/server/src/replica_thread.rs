//! The thread that runs the replica: it collects requests, appends them together, publishes the new state, wakes
//! watchers and answers the requests.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use net::meter::record_ms;
use replica::founding::BootstrapRequest;
use replica::{
    Configuration, Moment, ProposalId, RaftMessage, Replica, Role, Room, SnapshotMeta, Stats, StoreError, Turn, codec,
};
use state::txn::{TxnError, TxnResponse};
use state::{Index, Outcome, State, Topic, Touched};
use tokio::sync::oneshot;

use crate::mailbox::Receiver;
use crate::monitoring::Saturation;
use crate::queue::Queue;
use crate::stall::StallDetector;
use crate::transport::RaftReceiver;
use crate::upkeep::{self, Upkeep};
use crate::{ClusterView, Error, Locks, Request, Shared, Stage, Write, leadership, now, wall_clock};

/// The pause after a snapshot has failed. It doubles up to 16 s.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(1);
const SNAPSHOT_DOUBLINGS_MAX: u32 = 4;
/// Even before the snapshot interval is over, a snapshot is written when the log reaches this many times its threshold.
const THRESHOLDS_MAX: u64 = 16;
/// After a slow snapshot, the next one waits this many times as long as it took. That limits them to 5% of a core.
const SNAPSHOT_PAUSE_FACTOR: u32 = 20;
const SLOW_SNAPSHOT: Duration = Duration::from_secs(1);
/// How often the thread checks whether a snapshot has been written.
const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) struct ReplicaLoop {
    /// `None` after a fatal error or an expulsion: see [`ReplicaLoop::halt`].
    replica: Option<Replica>,
    /// The replica of an expelled server. It keeps the data directory locked, and can describe its log.
    expelled: Option<Replica>,
    shared: Arc<Shared>,
    writers: HashMap<u64, oneshot::Sender<Result<Outcome, Error>>>,
    confirming: HashMap<u64, oneshot::Sender<Result<(), Error>>>,
    next_id: u64,
    /// The snapshot that is being written. Its thread also returns the CPU time that it took.
    snapshot: Option<JoinHandle<Result<(SnapshotMeta, Duration), StoreError>>>,
    /// The keys written since the last snapshot. Replaying a transaction takes as long as that many single writes.
    keys_written: u64,
    /// The earliest time for the next snapshot.
    next_snapshot: Instant,
    /// The error that made this server stop taking part in the cluster.
    fenced: Option<Error>,
    /// How many snapshots in a row have failed, and when the next may be tried.
    snapshot_failures: Option<(u32, Instant)>,
    upkeep: Upkeep,
    reception: RaftReceiver,
    /// A repair has emptied the replica's state. Readers keep the old one until the new one is complete.
    is_withholding: bool,
    /// `None` if the server was started outside of a runtime.
    stall: Option<StallDetector>,
}

impl Drop for ReplicaLoop {
    /// When the thread ends, even by a panic, this server must stop claiming leadership.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.give_up("the raft thread has panicked");
        }
        self.stand_down();
        // These writes are in the log, so another leader may still commit them. They must not be sent again.
        for (_, answer) in self.writers.drain() {
            let _ = answer.send(Err(Error::LeadershipLost));
        }
    }
}

impl ReplicaLoop {
    pub(crate) fn new(
        replica: Replica,
        shared: Arc<Shared>,
        activity: disk::Activity,
        reception: RaftReceiver,
    ) -> Self {
        stand(&shared, &replica, true);
        ReplicaLoop {
            replica: Some(replica),
            expelled: None,
            shared,
            writers: HashMap::new(),
            confirming: HashMap::new(),
            next_id: 0,
            snapshot: None,
            keys_written: 0,
            next_snapshot: Instant::now(),
            fenced: None,
            snapshot_failures: None,
            upkeep: Upkeep::new(activity),
            reception,
            is_withholding: false,
            stall: tokio::runtime::Handle::try_current().ok().map(StallDetector::new),
        }
    }

    /// Runs until it is told to stop or all senders are gone.
    pub(crate) fn run(mut self, requests: &Receiver) {
        let (mut queue, mut batch) = (Queue::default(), Vec::new());
        let mut go_on = true;
        let mut saturation = Saturation::new("consul.raft.thread.main.saturation");
        while go_on && queue.next(requests, self.patience(), &mut batch) {
            let at = now();
            self.shared.turn_edges.fetch_add(1, Ordering::Relaxed);
            self.halt_if_expelled();
            for request in batch.drain(..) {
                go_on &= self.take(request, at);
            }
            self.step_down_if_stalled(at);
            self.turn();
            self.snapshot_written(false);
            if let Some(replica) = &mut self.replica {
                self.upkeep.run(replica, &self.shared);
                publish_shortage(&self.shared, replica);
            }
            self.snapshot_if_due();
            queue.hold_writes(self.replica.as_ref().is_some_and(|replica| replica.is_unanswered(now())));
            self.shared.turn_edges.fetch_add(1, Ordering::Relaxed);
            saturation.add(Duration::from_nanos(now().0.saturating_sub(at.0)));
        }
        self.snapshot_written(true);
    }

    fn patience(&self) -> Duration {
        let due = self.replica.as_ref().and_then(Replica::deadline);
        let patience = due.map_or(Duration::MAX, |due| Duration::from_nanos(due.0.saturating_sub(now().0)));
        let patience = patience.min(upkeep::INTERVAL);
        if self.snapshot.is_some() || self.upkeep.is_measuring() {
            return patience.min(SNAPSHOT_POLL_INTERVAL);
        }
        self.next_snapshot.checked_duration_since(Instant::now()).map_or(patience, |left| left.min(patience))
    }

    /// Handles a request; returns whether to continue.
    fn take(&mut self, request: Request, at: Moment) -> bool {
        self.shared.queued_bytes.fetch_sub(request.weight(), Ordering::Relaxed);
        match request {
            Request::Write(write) => self.propose(write, at),
            Request::Renew { id, answer } => {
                // Only the leader's timers count.
                let renewed = match &mut self.replica {
                    Some(replica) if replica.serves() => Ok(replica.renew(&id, at)),
                    _ => Err(Error::NoLeader),
                };
                let _ = answer.send(renewed);
            }
            Request::Confirm { answer } => self.confirm(answer),
            Request::Restore { state, archive, answer } => {
                let _ = answer.send(self.restore(*state, archive));
            }
            Request::Step { parcel, sender, state, .. } => {
                if self.admits(&parcel, &sender, at) {
                    self.step(*parcel, state.map(|state| *state), at);
                }
            }
            Request::OfferSnapshot { parcel, sender, answer } => {
                let is_admitted = self.admits(&parcel, &sender, at);
                let _ =
                    answer.send(is_admitted && self.replica.as_mut().is_some_and(|it| it.accepts_snapshot(&parcel)));
            }
            Request::DiscardHistory { follow, answer } => {
                let replica = self.replica.as_mut().ok_or(replica::Error::NotLeader);
                let _ = answer.send(replica.and_then(|replica| replica.discard_history(&follow, at)).map_err(failed));
            }
            Request::StoredHistory { answer } => {
                let _ = answer.send(self.replica.as_mut().or(self.expelled.as_mut()).map(Replica::stored_history));
            }
            Request::OlderServer { peer, cluster } => {
                if let Some(Err(error)) =
                    self.replica.as_mut().map(|replica| replica.meet_older_server(peer, cluster, at))
                {
                    self.fence(error);
                }
            }
            Request::Unreachable { number } => {
                if let Some(replica) = &mut self.replica {
                    replica.unreachable(number);
                }
            }
            Request::Gone { number } => {
                if let Some(replica) = &mut self.replica {
                    replica.peer_is_gone(number, at);
                }
            }
            Request::Runs { number } => {
                if let Some(replica) = &mut self.replica {
                    replica.peer_runs(number);
                }
            }
            Request::AnnounceStop => {
                if let Some(replica) = &mut self.replica {
                    replica.announce_stop(at);
                }
            }
            Request::Gossiped(servers) => {
                if let Some(replica) = &mut self.replica {
                    replica.set_gossiped(servers);
                }
            }
            Request::Searched { search, occupants } => {
                if let Some(Err(error)) = self.replica.as_mut().map(|it| it.take_search(&search, &occupants, at)) {
                    self.fence(error);
                }
            }
            Request::TermEnded(end) => {
                if let Some(replica) = &mut self.replica {
                    replica.learn_term_end(end);
                }
            }
            Request::SnapshotSent { number, arrived } => {
                if let Some(replica) = &mut self.replica {
                    replica.snapshot_sent(number, arrived);
                }
            }
            Request::Change { change, answer } => self.ask(answer, |replica, id| replica.change(id, &change)),
            Request::HandOver { id, answer } => {
                let _ = answer.send(self.hand_over(id));
            }
            Request::Promise { wish, answer } => {
                let done = self.replica.as_mut().ok_or(replica::Error::NotLeader).and_then(|replica| match wish {
                    BootstrapRequest::BootstrapStatus => Ok(()),
                    BootstrapRequest::Promise(promise) => replica.promise(promise),
                    BootstrapRequest::Release(promise) => replica.release(promise),
                });
                // The caller reads the position next, so it must be current.
                self.publish_cluster_view();
                let _ = answer.send(done.map_err(failed));
            }
            Request::Found { configuration, answer } => {
                let _ = answer.send(self.found(&configuration, at));
            }
            Request::Members(members) => {
                if let Some(replica) = &mut self.replica {
                    replica.set_members(members, at);
                }
            }
            Request::Report { answer } => {
                let _ = answer.send(self.replica.as_mut().and_then(|replica| replica.report(at)));
            }
            Request::Stop => return false,
        }
        true
    }

    fn propose(&mut self, write: Write, at: Moment) {
        let Some(replica) = &mut self.replica else {
            let _ = write.answer.send(Err(self.fenced.clone().unwrap_or(Error::NoLeader)));
            return;
        };
        // Only the leader decides about lock delays, and before the proposal: see `Effect::LockDelayed`.
        if let Some(refusal) = refused_lock(&write.locks, |key| replica.is_lock_delayed(key, at)) {
            let _ = write.answer.send(Ok(refusal));
            return;
        }
        self.next_id += 1;
        match replica.propose(ProposalId(self.next_id), write.data) {
            Ok(()) => {
                self.writers.insert(self.next_id, write.answer);
            }
            Err(error) => {
                let _ = write.answer.send(Err(failed(error)));
            }
        }
    }

    fn confirm(&mut self, answer: oneshot::Sender<Result<(), Error>>) {
        metrics::counter!("consul.raft.verify_leader").increment(1);
        self.ask(answer, Replica::confirm);
    }

    /// Starts an operation that completes in a later turn, without an outcome.
    fn ask(
        &mut self,
        answer: oneshot::Sender<Result<(), Error>>,
        ask: impl FnOnce(&mut Replica, ProposalId) -> Result<(), replica::Error>,
    ) {
        self.next_id += 1;
        let asked = self.replica.as_mut().ok_or(replica::Error::NotLeader);
        match asked.and_then(|replica| ask(replica, ProposalId(self.next_id))) {
            Ok(()) => {
                self.confirming.insert(self.next_id, answer);
            }
            Err(error) => {
                let _ = answer.send(Err(failed(error)));
            }
        }
    }

    fn admits(&mut self, parcel: &RaftMessage, sender: &str, at: Moment) -> bool {
        self.replica.as_mut().is_some_and(|replica| replica.admits(parcel, sender, at))
    }

    fn step(&mut self, parcel: RaftMessage, state: Option<State>, at: Moment) {
        if self.replica.as_ref().is_some_and(Replica::awaits_repair) {
            // A snapshot of the old state must not appear among the new files.
            self.snapshot_written(true);
        }
        let Some(replica) = &mut self.replica else { return };
        if let Err(error) = replica.step(parcel, state, at) {
            self.fence(error);
        }
    }

    fn hand_over(&mut self, id: Option<String>) -> Result<(), Error> {
        let replica = self.replica.as_mut().ok_or(Error::NoLeader)?;
        let heir = id.or_else(|| replica.heir().map(|peer| peer.id.clone()));
        let heir = heir.ok_or_else(|| failed(replica::Error::NoChange("cannot find peer".to_owned())))?;
        replica.hand_over(&heir).map_err(failed)
    }

    fn step_down_if_stalled(&mut self, at: Moment) {
        let leads_others = self.replica.as_ref().is_some_and(|replica| replica.is_leader() && !replica.is_alone());
        if leads_others
            && self.stall.as_mut().is_some_and(|stall| stall.finds_stall(at))
            && self.hand_over(None).is_ok()
        {
            tracing::error!(target: "agent.server", "this server has stopped serving requests: transferring leadership");
        }
    }

    fn found(&mut self, configuration: &Configuration, at: Moment) -> Result<(), Error> {
        let replica = self.replica.as_mut().ok_or(Error::NoLeader)?;
        let turn = replica.found(configuration, at).map_err(failed)?;
        self.publish(turn);
        Ok(())
    }

    /// Publishes this server's position if it has changed.
    fn publish_cluster_view(&self) {
        let Some(replica) = &self.replica else { return };
        self.shared.stand(|standing| standing.own = Arc::new(position(replica)));
    }

    fn turn(&mut self) {
        let Some(replica) = &mut self.replica else { return };
        replica.set_wall_clock(wall_clock(), now());
        match replica.turn(now()) {
            Ok(turn) => self.publish(turn),
            Err(error) => self.fence(error),
        }
    }

    /// Publishes the results of a turn: the state, then cache invalidations, then responses to writers. Watchers wake
    /// last, because the runtime runs tasks in order and a writer must not queue behind thousands of them.
    fn publish(&mut self, mut turn: Turn) {
        let Some(replica) = &self.replica else { return };
        let index = replica.state().applied();
        self.upkeep.note(&turn);
        self.keys_written += turn.touched.topics().filter(|topic| matches!(topic, Topic::Key(_))).count() as u64;
        let (has_caught_up, had_caught_up) = (is_readable(replica), self.shared.has_caught_up.load(Ordering::Acquire));
        let is_behind = index < self.shared.state.load().applied();
        let withholds = !replica.has_caught_up() && (self.is_withholding || is_behind);
        let is_released = std::mem::replace(&mut self.is_withholding, withholds) && !withholds;
        let begins_again = is_released || is_behind && !withholds;
        if begins_again {
            self.shared.change_times.clear();
        }
        turn.changed |= is_released;
        let state = (turn.changed && !withholds).then(|| Arc::new(replica.state().clone()));
        let (old_state, marked) = self.shared.answers.suspended(|| {
            let (old_state, registry) = (state.map(|state| self.shared.state.swap(state)), &self.shared.registry);
            let touched = if withholds { Touched::default() } else { turn.touched };
            (old_state, if begins_again { registry.begin_again(index) } else { registry.mark(touched, index) })
        });
        // Freeing a state can take long, so the cache does not wait for it.
        drop(old_state);
        crate::restore::free(turn.discarded);
        if turn.changed || turn.leadership_changed || replica.role() != self.shared.stats.load().role {
            self.shared.stats.store(Arc::new(replica.stats()));
        }
        // Entries replayed after a start were written earlier, so the current time would be wrong for them.
        if has_caught_up && (turn.changed || !had_caught_up) {
            self.shared.change_times.record(index, wall_clock().unix_seconds());
        }
        let (stage, known) = (replica.stage(), Arc::clone(&self.shared.position.borrow()));
        self.shared.relays.store(stage.is_some_and(Stage::relays), Ordering::Release);
        if let Some(heard) = replica.last_contact(now())
            && self.shared.heard.swap(heard.0, Ordering::AcqRel) != heard.0
        {
            self.shared.heard_as_leader.store(replica.role() == Role::Leader, Ordering::Release);
        }
        self.shared.doubted_from.store(replica.doubted_from().map_or(u64::MAX, |from| from.0), Ordering::Release);
        if turn.leadership_changed {
            log_role_change(known.leads_raft(), replica);
        }
        stand(&self.shared, replica, turn.leadership_changed || stage != known.stage);
        if turn.changed && stage.is_some() {
            self.shared.journal_changes.send_replace(());
        }
        if !turn.answers.is_empty() {
            metrics::counter!("consul.raft.apply").increment(turn.answers.len() as u64);
            metrics::gauge!("consul.raft.commitNumLogs").set(turn.answers.len() as f64);
        }
        for (ProposalId(id), outcome) in turn.answers {
            let outcome = outcome.map_err(failed);
            if let Some(answer) = self.writers.remove(&id) {
                let _ = answer.send(outcome);
            } else if let Some(answer) = self.confirming.remove(&id) {
                let _ = answer.send(outcome.map(drop));
            }
        }
        for ProposalId(id) in turn.confirmed {
            if let Some(answer) = self.confirming.remove(&id) {
                let _ = answer.send(Ok(()));
            }
        }
        let woken = marked.wake();
        self.shared.answers.touched(woken.answers);
        if woken.watchers > 0 {
            metrics::counter!("curule.watch.woken").increment(woken.watchers as u64);
        }
        if turn.changed {
            self.shared.history.wake_readers();
        }
        leadership::log(&turn.notices);
        if let Some(checkpoint) = turn.checkpoint {
            self.shared.digests.keep(*checkpoint);
        }
        if let Some(leader) = turn.silent_leader {
            self.shared.raft_runtime.handle().spawn(self.reception.clone().check_silent(leader));
        }
        for search in turn.searches {
            self.shared.raft_runtime.handle().spawn(self.reception.clone().search(search));
        }
        if let Some(term) = turn.undecided_term {
            let Configuration { cluster, peers, .. } = replica.configuration();
            for peer in peers.values().filter(|peer| peer.id != self.shared.config.node_id) {
                let asking = self.reception.clone().ask_for_term_end(peer.clone(), *cluster, term);
                self.shared.raft_runtime.handle().spawn(asking);
            }
        }
        if !turn.force_leave.is_empty() {
            self.shared.force_leaves.send_replace(turn.force_leave);
        }
    }

    /// Marks this server as neither leading nor knowing the leader, so that it does not answer for the cluster.
    fn stand_down(&self) {
        self.shared.stand(|standing| {
            let own = ClusterView { leads: false, led_term: 0, leader: None, ..ClusterView::clone(&standing.own) };
            standing.own = Arc::new(own);
        });
        let stats = Stats { is_leader: false, role: Role::Follower, ..Stats::clone(&self.shared.stats.load()) };
        self.shared.stats.store(Arc::new(stats));
    }

    /// Stops all reads, and asks the process to exit.
    fn give_up(&self, reason: &str) {
        tracing::error!(target: "agent.server", error = reason, "this server cannot go on");
        self.shared.stand(|standing| standing.is_readable = false);
        self.shared.has_failed.cancel();
    }

    /// The log cannot be applied, or a server without peers has lost it.
    fn fence(&mut self, error: replica::Error) {
        self.give_up(&error.to_string());
        self.halt(failed(error));
    }

    /// Its votes and heartbeats would keep a cluster alive for other servers that were expelled and do not know it.
    fn halt_if_expelled(&mut self) {
        if self.replica.is_some() && self.shared.is_withheld.load(Ordering::Acquire) {
            self.expelled = self.replica.take();
            self.halt(Error::LeadershipLost);
        }
    }

    /// Ends this server's part in raft. The writes that wait fail with this error.
    fn halt(&mut self, error: Error) {
        self.stand_down();
        self.replica = None;
        for (_, answer) in self.writers.drain() {
            let _ = answer.send(Err(error.clone()));
        }
        for (_, answer) in self.confirming.drain() {
            let _ = answer.send(Err(Error::NoLeader));
        }
        self.fenced = Some(error);
    }

    #[expect(clippy::disallowed_methods, reason = "writes on its own thread")]
    fn snapshot_if_due(&mut self) {
        let Some(replica) = &mut self.replica else { return };
        let config = &self.shared.config;
        let entries = match replica.entries_since_snapshot() {
            0 => 0,
            entries => entries.max(self.keys_written),
        };
        let is_urgent =
            entries >= config.snapshot_threshold.saturating_mul(THRESHOLDS_MAX) || self.upkeep.wants_snapshot();
        let is_worthwhile = entries >= config.snapshot_threshold || replica.log_holds_restore();
        let is_due = is_worthwhile && Instant::now() >= self.next_snapshot;
        if self.snapshot.is_some() || replica.is_restoring() || !(is_due || is_urgent) {
            return;
        }
        if replica.awaits_repair() || self.snapshot_failures.is_some_and(|(_, retry_at)| Instant::now() < retry_at) {
            return;
        }
        self.keys_written = 0;
        let began = Instant::now();
        let (state, meta) = (replica.state().clone(), replica.snapshot_meta());
        record_ms("consul.raft.fsm.snapshot", began);
        let Some(dir) = config.data_dir.clone() else {
            // Without a disk the log is not needed for recovery, so applied entries may be dropped.
            self.next_snapshot = Instant::now() + config.snapshot_interval;
            let trailing = config.trailing_logs;
            if let Err(error) = replica.snapshot_taken(meta, trailing) {
                self.fence(error);
            }
            return;
        };
        self.next_snapshot = Instant::now() + config.snapshot_interval;
        // The clone does not change, so it can be written while the replica continues.
        let spawned = std::thread::Builder::new().name("snapshot".to_owned()).spawn(move || {
            let started = Instant::now();
            let write = &mut |out: &mut dyn std::io::Write| {
                record_ms("consul.raft.snapshot.create", started);
                let _timer = net::meter::Timer::start(metrics::histogram!("consul.fsm.persist"));
                codec::write_snapshot(&state, out).map_err(io_error)
            };
            disk::write_snapshot(&dir, meta, write)?;
            record_ms("consul.raft.snapshot.persist", started);
            record_ms("consul.raft.snapshot.takeSnapshot", began);
            // Removing a large file takes a while, so the raft thread should not have to do it.
            disk::prune_snapshots(&dir);
            Ok((meta, platform::clocks::thread_cpu_time()))
        });
        match spawned {
            Ok(thread) => self.snapshot = Some(thread),
            // Tried again after the interval.
            Err(error) => tracing::error!(%error, "failed to start the snapshot thread"),
        }
    }

    /// Processes the result of writing a snapshot; waits for it if `wait` is set.
    fn snapshot_written(&mut self, wait: bool) {
        if !self.snapshot.as_ref().is_some_and(|thread| wait || thread.is_finished()) {
            return;
        }
        let Some(thread) = self.snapshot.take() else { return };
        let written = thread.join().unwrap_or_else(|_| Err(StoreError::Broken("the writer panicked".to_owned())));
        match (written, &mut self.replica) {
            (Err(error), _) => {
                tracing::error!(%error, "the state could not be written as a snapshot; the log is kept");
                let failures = self.snapshot_failures.map_or(0, |(failures, _)| failures.saturating_add(1));
                let pause = SNAPSHOT_RETRY * (1 << failures.min(SNAPSHOT_DOUBLINGS_MAX));
                self.snapshot_failures = Some((failures, Instant::now() + pause));
            }
            (Ok((meta, took)), Some(replica)) => {
                if took > SLOW_SNAPSHOT {
                    self.next_snapshot = self.next_snapshot.max(Instant::now() + took * SNAPSHOT_PAUSE_FACTOR);
                }
                // The next turn deals with an error of the store.
                let _ = replica.snapshot_taken(meta, self.shared.config.trailing_logs);
                self.snapshot_failures = None;
                self.upkeep.snapshot_taken(&self.shared);
                self.shared.stats.store(Arc::new(replica.stats()));
            }
            (Ok(_), None) => {}
        }
    }

    /// Replaces the state with that of an archive: first writes it as this server's own snapshot, then publishes it.
    #[expect(clippy::disallowed_methods, reason = "runs on the replica's thread")]
    fn restore(&mut self, state: State, archive: Index) -> Result<(), Error> {
        // Complete pending proposals first.
        self.turn();
        let replica = self.replica.as_mut().ok_or(Error::NoLeader)?;
        if let Some(error) = replica.refuses_writes() {
            return Err(failed(error));
        }
        if !replica.is_alone() {
            return Err(failed(replica::Error::NoChange(
                "cannot restore locally in a multi-server cluster".to_owned(),
            )));
        }
        let meta = replica.restore_meta(archive);
        if let Some(dir) = &self.shared.config.data_dir {
            let mut state = state.clone();
            state.restored_at(Index(meta.index), replica.state().level());
            state.keep_members_of(replica.state());
            disk::write_snapshot(dir, meta, &mut |out| codec::write_snapshot(&state, out).map_err(io_error))
                .map_err(|error| failed(error.into()))?;
        }
        match replica.replace_state(state, meta, now()) {
            Ok(turn) => {
                self.publish(turn);
                Ok(())
            }
            Err(error) => {
                self.fence(error);
                Err(self.fenced.clone().unwrap_or(Error::NoLeader))
            }
        }
    }
}

/// Publishes what the replica says about itself. Its position is read only if that has `moved`.
fn stand(shared: &Shared, replica: &Replica, moved: bool) {
    if replica.is_departing() {
        shared.continuity.note_departure();
    }

    shared.stand(|standing| {
        let own = &standing.own;
        let is_outdated = own.leads != replica.serves() || own.identity != replica.identity();
        if moved || is_outdated || own.moved != replica.moved_servers() {
            standing.own = Arc::new(position(replica));
        }
        (standing.is_readable, standing.applied) = (is_readable(replica), replica.snapshot_meta().index);
        standing.is_resting = replica.outage().is_some() || replica.awaits_repair();
    });
}

fn publish_shortage(shared: &Shared, replica: &Replica) {
    let shortage = replica.shortage().filter(|_| replica.is_leader());
    if shortage.is_some() || shared.shortage.load().is_some() {
        let explained = |(room, why)| match room {
            Room::Exhausted => Arc::new(why),
            _ => Arc::new(format!("{why}. Deletes, sessions and health updates are still accepted")),
        };
        shared.shortage.store(shortage.map(explained));
    }
}

/// The replica's current position.
fn position(replica: &Replica) -> ClusterView {
    ClusterView {
        leads: replica.serves(),
        stage: replica.stage(),
        identity: replica.identity(),
        moved: replica.moved_servers(),
        led_term: if replica.is_leader() { replica.stats().term } else { 0 },
        leader: replica.leader().cloned(),
        configuration: replica.configuration().clone(),
    }
}

/// Whether the state may answer reads. In a migration, it first needs Consul's data.
pub(crate) fn is_readable(replica: &Replica) -> bool {
    let lacks_data = replica.stage().is_some_and(|stage| stage.phase.is_none() || replica.state().applied().is_zero());
    replica.has_caught_up() && !lacks_data
}

/// Logs a change of role.
fn log_role_change(led: bool, replica: &Replica) {
    let leader = replica.leader().map(|peer| peer.address.as_str());
    match (led, replica.is_leader()) {
        (false, true) => {
            tracing::info!(target: "agent.server", "cluster leadership acquired");
        }
        (true, false) => {
            tracing::info!(target: "agent.server", "cluster leadership lost");
        }
        _ => {
            if let Some(leader) = leader {
                tracing::info!(target: "agent.server", leader, "New leader elected");
            }
        }
    }
}

/// The outcome of a write that would take a lock during its lock-delay; `None` if the write may proceed.
fn refused_lock(locks: &Locks, is_delayed: impl Fn(&[u8]) -> bool) -> Option<Outcome> {
    match locks {
        Locks::None => None,
        Locks::Key(key) => is_delayed(key).then_some(Outcome::Decided(false)),
        Locks::Txn(keys) => {
            let refused = keys.iter().filter(|(_, key)| is_delayed(key));
            let errors: Vec<_> = refused
                .map(|(op_index, key)| TxnError {
                    op_index: *op_index,
                    // Compat: Consul's message, with the key quoted as in Go.
                    what: format!("failed to lock key {key:?} due to lock delay"),
                })
                .collect();
            (!errors.is_empty()).then(|| Outcome::Txn(TxnResponse::failed(errors)))
        }
    }
}

fn io_error(error: codec::Error) -> std::io::Error {
    match error {
        codec::Error::State(wire::state_bin::Error::Io(error)) => error,
        error => std::io::Error::other(error),
    }
}

pub(crate) fn failed(error: replica::Error) -> Error {
    match error {
        replica::Error::Unfit(reason) => Error::Refused(state::Error::failed(reason)),
        replica::Error::NotLeader => Error::NoLeader,
        replica::Error::Lost => Error::LeadershipLost,
        replica::Error::NoChange(reason) => Error::Refused(state::Error::failed(reason)),
        replica::Error::ChangePending => Error::Busy,
        replica::Error::Full(reason) => Error::StorageFull(reason),
        replica::Error::Failing(reason) | replica::Error::Fatal(reason) => Error::StorageBroken(reason),
    }
}
