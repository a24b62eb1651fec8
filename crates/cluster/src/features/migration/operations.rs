//! The operator's commands. Each runs in the background, and the status shows its progress.
//!
//! Invariants: an operation first looks at the stored phase, so it can be repeated after any failure. The operator's
//! token is kept only while it runs.

use std::sync::Arc;
use std::time::Duration;

use acl::Secret;
use bridge::{Journal, Order, Phase};
use replica::migration::Step;
use state::Level;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::driver::Event;
use super::{Action, ConsulServer, Migration, MigrationOptions, OperationStatus, refused};
use crate::Error;
use crate::rpc::LIST_DATACENTERS;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Enough to transfer the largest snapshot.
const CATCH_UP_MAX: Duration = Duration::from_secs(900);
/// Consul's autopilot needs up to 25 seconds with its default settings.
const PROMOTION_MAX: Duration = Duration::from_secs(90);
const SWITCH_MAX: Duration = Duration::from_secs(15);
const TRANSFER_ATTEMPTS: usize = 3;
/// A Consul server that was silent for longer does not count for a roll-back.
const SILENCE_MAX: Duration = Duration::from_secs(2);
const TOO_LATE: &str =
    "the roll-back has given Consul's servers their votes, so it cannot be cancelled. Start a majority of them";
const BACKUP: &str = "before-take-over.snap";

/// The running or the last operation. Dropping it stops it.
pub(super) struct Operation {
    pub status: OperationStatus,
    _task: AbortOnDropHandle<()>,
}

/// An operation while it runs.
struct Run {
    migration: Arc<Migration>,
    options: MigrationOptions,
    token: Secret,
}

impl Migration {
    /// A roll-back replaces any running operation. A take-over replaces a roll-back that is stuck.
    pub(super) fn start_operation(
        self: &Arc<Self>,
        action: Action,
        options: MigrationOptions,
        token: Secret,
    ) -> Result<(), Error> {
        if self.server.stage().is_none() {
            return Err(refused(
                "no migration is under way. It needs new servers with empty data directories and migrate_from_consul = true",
            ));
        }
        let rolling_back = self.journal().ok().filter(|journal| journal.phase() == Phase::RollingBack);
        let resumes = match rolling_back.filter(|_| action == Action::TakeOver) {
            Some(journal) if !journal.can_resume() => return Err(refused(TOO_LATE)),
            journal => journal.is_some(),
        };
        let mut operation = self.operation.lock();
        match operation.as_ref().map(|operation| &operation.status).filter(|status| !status.has_ended) {
            Some(running) if running.action == action.word() => return Ok(()),
            Some(running) if action != Action::RollBack && !resumes => {
                return Err(refused(format!("`migrate {}` is still running", running.action)));
            }
            _ => {}
        }
        let run = Run { migration: Arc::clone(self), options, token };
        let task = tokio::spawn(async move {
            let error = run.perform(action).await.err().map(|error| error.to_string()).unwrap_or_default();
            run.update(|status| (status.has_ended, status.error) = (true, error));
        });
        let status = OperationStatus { action: action.word().to_owned(), ..OperationStatus::default() };
        *operation = Some(Operation { status, _task: AbortOnDropHandle::new(task) });
        Ok(())
    }

    /// Consul's leader. While Curule leads, all Consul servers that answer the feed.
    pub(super) fn servers_to_compare(&self) -> Vec<ConsulServer> {
        let (leader, report) = (self.server.consul_leader(), self.report.lock());
        let is_fed = |id: &String| {
            let silence = report.progress.get(id).and_then(|progress| report.age(progress.replied_at?));
            silence.is_some_and(|silence| silence < SILENCE_MAX)
        };
        self.pool()
            .consul
            .iter()
            .filter(|server| Some(server.address) == leader || is_fed(&server.id))
            .cloned()
            .collect()
    }
}

impl Run {
    fn update(&self, change: impl FnOnce(&mut OperationStatus)) {
        if let Some(operation) = &mut *self.migration.operation.lock() {
            change(&mut operation.status);
        }
    }

    fn begin(&self, step: impl Into<String>) {
        let step = step.into();
        tracing::info!(target: "agent.server.migration", "{step}");
        self.update(|status| status.steps.push(step));
    }

    /// `what` completes the sentence "Waiting until …".
    async fn wait(&self, limit: Duration, what: &str, is_done: impl Fn(&Journal) -> bool) -> Result<(), Error> {
        let deadline = Instant::now() + limit;
        if !is_done(&self.migration.journal()?) {
            self.begin(format!("Waiting until {what}"));
        }
        while !is_done(&self.migration.journal()?) {
            if Instant::now() > deadline {
                return Err(refused(format!("gave up waiting until {what}")));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn order(&self, order: Order) -> Result<(), Error> {
        self.migration.tell_bridge(Event::Order(order)).await
    }

    async fn perform(&self, action: Action) -> Result<(), Error> {
        if self.migration.journal().is_ok_and(|journal| self.migration.has_lost_consul(&journal)) {
            return Err(refused(super::status::CONSUL_IS_LOST));
        }
        let phase = self.migration.journal().map(|journal| journal.phase());
        match (action, phase) {
            (Action::Follow, Err(_)) => self.follow().await,
            (_, Err(error)) => Err(error),
            (Action::Follow, Ok(Phase::Following)) => self.catch_up_and_compare().await.map(drop),
            (Action::Reload, Ok(Phase::Following)) => self.reload(self.catch_up_and_compare().await?).await,
            (Action::Compare, Ok(Phase::Following | Phase::TakingOver)) => self.catch_up_and_compare().await.map(drop),
            (Action::Compare, Ok(Phase::Leading | Phase::Finishing)) => self.compare_fed_servers(false).await,
            (Action::TakeOver, Ok(Phase::Following | Phase::TakingOver | Phase::Leading)) => self.take_over().await,
            (Action::TakeOver, Ok(Phase::RollingBack)) if self.migration.journal()?.can_resume() => {
                self.order(Order::TakeOver).await?;
                self.wait(SWITCH_MAX, "Curule leads again", |journal| journal.phase() == Phase::Leading).await
            }
            (Action::RollBack, Ok(Phase::Following | Phase::TakingOver | Phase::Leading | Phase::RollingBack)) => {
                self.roll_back().await
            }
            (Action::Finish, Ok(Phase::Leading | Phase::Finishing)) => self.finish().await,
            (_, Ok(phase)) => Err(refused(format!(
                "`migrate {}` is not possible in the phase {}",
                action.word(),
                super::status::word(phase)
            ))),
        }
    }

    async fn follow(&self) -> Result<(), Error> {
        let version = self.migration.version_to_follow(self.options.allow_untested_version)?;
        self.migration.server.require_level(Level::MIGRATION).await?;
        self.begin(format!("Joining the servers of Consul {version} as a non-voter"));
        self.migration.server.store_step(&Step::Begin { version, bridge: self.migration.identity() }).await?;
        let archive = self.catch_up_and_compare().await?;
        // Consul's state is not only the result of its log. An upgrade or a restart may have changed it.
        let differs = self.migration.records.lock().values().any(|compared| compared.comparison.differing > 0);
        if differs && self.migration.server.state().level() >= Level::REPAIR {
            self.reload(archive).await
        } else {
            Ok(())
        }
    }

    /// Replaces Curule's state with that in an archive of Consul's leader.
    async fn reload(&self, archive: bytes::Bytes) -> Result<(), Error> {
        self.migration.server.require_level(Level::REPAIR).await?;
        self.begin("Loading Consul's snapshot");
        let marked = tokio::task::spawn_blocking(move || replica::migration::marked_for_reload(&archive));
        self.migration.server.store_consul_archive(&marked.await.map_err(Error::other)?.map_err(refused)?).await?;
        self.catch_up_and_compare().await.map(drop)
    }

    /// Returns the archive that Consul's leader has saved.
    async fn catch_up_and_compare(&self) -> Result<bytes::Bytes, Error> {
        let migration = &self.migration;
        let is_ready = |journal: &Journal| {
            migration.has_caught_up_with_consul(journal) && migration.server.consul_leader().is_some()
        };
        self.wait(CATCH_UP_MAX, "Curule has Consul's log", is_ready).await?;
        let leader = migration.servers_to_compare().pop().ok_or(Error::NoLeader)?;
        self.begin(format!("Comparing all records with {}", leader.name));
        Ok(migration.compare_records(&leader, &self.token).await?.1)
    }

    async fn compare_fed_servers(&self, repairs: bool) -> Result<(), Error> {
        let fed = self.migration.servers_to_compare();
        if fed.is_empty() {
            return Err(refused("none of Consul's servers gets the log"));
        }
        for consul in fed {
            let name = &consul.name;
            let differs = async || {
                self.begin(format!("Comparing all records with {name}"));
                Ok::<_, Error>(self.migration.compare_records(&consul, &self.token).await?.0.comparison.differing > 0)
            };
            if differs().await? && repairs {
                self.begin(format!("Replacing the state of {name}, which differs"));
                self.order(Order::Repair(consul.id.clone())).await?;
                let is_due = || self.migration.report.lock().progress.get(&consul.id).map(|known| known.needs_repair);
                sleep(bridge::TICK * 2).await;
                self.wait(CATCH_UP_MAX, &format!("{name} has the snapshot"), |_| is_due() == Some(false)).await?;
                if differs().await? {
                    return Err(refused(format!(
                        "{name} still differs. To go back with its state, add -keep-consul-state"
                    )));
                }
            }
        }
        Ok(())
    }

    async fn require_no_blockers(&self) -> Result<(), Error> {
        match self.migration.blockers(self.options.accept_differing_answers).await?.join("; ") {
            none if none.is_empty() => Ok(()),
            blockers => Err(refused(format!("the take-over is blocked: {blockers}"))),
        }
    }

    async fn take_over(&self) -> Result<(), Error> {
        let is_leading = |journal: &Journal| journal.phase() == Phase::Leading;
        let journal = self.migration.journal()?;
        if journal.leads() && journal.phase() != Phase::Following {
            return self.wait(SWITCH_MAX, "Consul's servers are demoted", is_leading).await;
        }
        drop(journal);
        let archive = self.catch_up_and_compare().await?;
        self.require_no_blockers().await?;
        if let Some(dir) = self.migration.server.config().data_dir.clone() {
            self.begin(format!(
                "Saving Consul's snapshot as {} on {}",
                dir.join(BACKUP).display(),
                self.migration.server.config().node_name
            ));
            #[expect(clippy::disallowed_methods, reason = "runs on one blocking thread")]
            let saving = tokio::task::spawn_blocking(move || disk::write_backup(&dir, BACKUP, &archive));
            saving.await.map_err(Error::other)?.map_err(Error::other)?;
        }
        self.order(Order::TakeOver).await?;
        let won = self.win_election().await;
        if won.is_err() && !self.migration.journal()?.leads() {
            self.order(Order::RollBack).await?;
        }
        won?;
        self.wait(SWITCH_MAX, "Consul's servers are demoted", is_leading).await
    }

    async fn win_election(&self) -> Result<(), Error> {
        let (migration, id) = (&self.migration, self.migration.server.node_id());
        let has_vote =
            |journal: &Journal| journal.phase() != Phase::Following && journal.committed_configuration().votes(id);
        self.wait(PROMOTION_MAX, "Consul's autopilot gives the bridge a vote", has_vote).await?;
        let leader = || {
            migration
                .server
                .consul_leader()
                .map(|address| migration.remote(address, &self.token))
                .ok_or(Error::NoLeader)
        };
        let datacenters: Vec<String> = leader()?.ask(&LIST_DATACENTERS, &wire::rpc::Empty {}).await?;
        let is_known = |name: &String| {
            *name == migration.server.config().datacenter || migration.server.datacenters().get(name).is_some()
        };
        self.wait(SWITCH_MAX, "the WAN pool shows the other datacenters", |_| datacenters.iter().all(is_known)).await?;
        let mut failure = Error::TimedOut;
        for _ in 0..TRANSFER_ATTEMPTS {
            self.require_no_blockers().await?;
            self.begin("Asking Consul's leader to hand over. Writes pause");
            // The result says little: the leader may step down before it answers.
            failure = leader()?.transfer_leadership(Some(id)).await.err().unwrap_or(Error::TimedOut);
            sleep(bridge::TICK).await;
            let is_decided =
                |journal: &Journal| journal.leads() || migration.has_caught_up_with_consul(journal) && leader().is_ok();
            self.wait(SWITCH_MAX, "the election is decided", is_decided).await?;
            if migration.journal()?.leads() {
                return Ok(());
            }
            sleep(SILENCE_MAX).await;
        }
        Err(refused(format!("Consul's leader did not hand over: {failure}")))
    }

    async fn roll_back(&self) -> Result<(), Error> {
        let migration = &self.migration;
        if migration.journal()?.phase() == Phase::Leading {
            let gossiping = self.await_wiped_servers().await?;
            self.remove_replaced_servers().await?;
            self.require_majority()?;
            if gossiping * 2 <= migration.journal()?.peers().count() {
                return Err(refused(format!(
                    "only {gossiping} of Consul's servers answer gossip, so the IDs of the others are not certain. \
                     Check their gossip port and key"
                )));
            }
            if !self.options.keep_consul_state {
                self.compare_fed_servers(true).await?;
            }
            let applied = migration.server.state().applied().0;
            let has_caught_up =
                |id: &String| migration.report.lock().progress.get(id).is_some_and(|known| known.matched >= applied);
            let is_ready = |_: &Journal| migration.servers_to_compare().iter().all(|consul| has_caught_up(&consul.id));
            self.wait(CATCH_UP_MAX, "Consul's servers have the log", is_ready).await?;
            self.require_majority()?;
            self.begin("Giving Consul's servers their votes back. Writes pause");
        }
        self.order(Order::RollBack).await?;
        let is_back =
            |journal: &Journal| journal.phase() == Phase::Following && migration.server.consul_leader().is_some();
        self.wait(PROMOTION_MAX, "Consul has a leader", is_back).await
    }

    /// A wiped server takes the log under its old ID, but would never use a vote for that ID. Gossip may still show it.
    /// Returns how many servers have told their IDs.
    async fn await_wiped_servers(&self) -> Result<usize, Error> {
        let (migration, gossiping) = (&self.migration, &self.migration.gossiping);
        gossiping.send_replace(None);
        // Without a result, no server counts as having answered.
        drop(timeout(SWITCH_MAX, gossiping.subscribe().wait_for(Option::is_some)).await);
        let answered = gossiping.borrow().unwrap_or(0);
        let journal = migration.journal()?;
        let mut wiped = migration.strays(&journal);
        wiped.retain(|new| journal.peers().any(|old| old.address == new.address.to_string()));
        let is_fed = |new: &ConsulServer| migration.servers_to_compare().iter().any(|fed| fed.id == new.id);
        self.wait(SWITCH_MAX, "Consul's servers get the log under their new IDs", |_| wiped.iter().all(is_fed)).await?;
        Ok(answered)
    }

    /// A server that has left would get a vote that it never uses.
    async fn remove_replaced_servers(&self) -> Result<(), Error> {
        let (migration, pool) = (&self.migration, self.migration.pool());
        let (stay, left): (Vec<_>, Vec<_>) = migration.journal()?.peers().partition(|peer| {
            pool.consul.iter().any(|known| known.id == peer.id || known.address.to_string() == peer.address)
        });
        if stay.is_empty() || !migration.knows_pool() {
            return Ok(());
        }
        for peer in left {
            self.begin(format!("Removing Consul's server at {}, which has left", peer.address));
            self.order(Order::Remove(peer.id.clone())).await?;
            let is_gone =
                |journal: &Journal| journal.committed_configuration().members().all(|(other, _)| other.id != peer.id);
            self.wait(SWITCH_MAX, "it is removed", is_gone).await?;
        }
        Ok(())
    }

    /// With the bridge, the servers that answer must be a majority. Otherwise neither side could go on.
    fn require_majority(&self) -> Result<(), Error> {
        let (fed, all) = (self.migration.servers_to_compare().len(), self.migration.journal()?.peers().count());
        if fed * 2 > all {
            return Ok(());
        }
        Err(refused(format!(
            "only {fed} of Consul's {all} servers answer. Start a majority of them first, or `force-leave` those that were replaced"
        )))
    }

    async fn finish(&self) -> Result<(), Error> {
        if self.migration.journal()?.phase() == Phase::Leading {
            let endings = self.migration.endings();
            if !endings.is_empty() && !self.options.accept_losses {
                let endings = endings.join("; ");
                return Err(refused(format!(
                    "these end with Consul's servers: {endings}. Move them, or add -accept-losses"
                )));
            }
            self.begin("Announcing all of Curule's servers. There is no way back from here");
            self.order(Order::Finish).await?;
        }
        let is_finishing = |journal: &Journal| journal.phase() == Phase::Finishing;
        let mut result = self.wait(SWITCH_MAX, "the phase is stored", is_finishing).await;
        if self.options.end_feed_now && result.is_ok() {
            self.begin("Ending the feed");
            result = self.migration.server.store_step(&Step::End).await.map_err(Error::from);
        }
        // The migration ends by itself if Consul's servers have stopped.
        result.or_else(|error| if self.migration.server.stage().is_none() { Ok(()) } else { Err(error) })
    }
}
