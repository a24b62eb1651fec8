//! Runs the bridge on the leader of Curule's servers.
//!
//! Invariants: every step reads a journal that was current after its inputs arrived. Its changes are stored before
//! anything is sent. After any failure, a new bridge starts from the stored journal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bridge::message::{Reply, Request};
use bridge::{Bridge, Change, Contact, Effects, Identity, Input, Order, Progress, TICK};
use replica::migration::Step;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::Migration;
use super::connection::Connections;
use crate::Error;

const EVENTS_MAX: usize = 64;
/// One entry of Curule's log carries about this much of Consul's.
const STEP_BYTES_MAX: usize = 4 << 20;

type Replier = oneshot::Sender<Result<Reply, &'static str>>;

/// An input from outside the driver.
pub(super) enum Event {
    Request(Identity, Request, Replier),
    Order(Order),
}

/// What the bridge knew after its last step.
#[derive(Debug, Default)]
pub(super) struct Report {
    /// The bridge's times count from here.
    began: Option<Instant>,
    pub contact: Option<Contact>,
    pub progress: BTreeMap<String, Progress>,
}

impl Report {
    /// How long ago the bridge's clock showed this time.
    pub(super) fn age(&self, at: Duration) -> Option<Duration> {
        Some(self.began?.elapsed().saturating_sub(at))
    }

    /// The time since the last sign of life from Consul's leader.
    pub(super) fn silence(&self) -> Option<Duration> {
        self.age(self.contact.as_ref()?.at)
    }
}

/// Clears what only the leader knows.
struct Leading<'a>(&'a Migration);

impl Drop for Leading<'_> {
    fn drop(&mut self) {
        let migration = self.0;
        *migration.inbox.lock() = None;
        *migration.report.lock() = Report::default();
        *migration.operation.lock() = None;
        migration.records.lock().clear();
    }
}

impl Migration {
    /// Returns when the server has stopped.
    pub(super) async fn lead_migration(self: &Arc<Self>) {
        let mut views = self.server.position();
        while let Ok(term) = views.wait_for(|view| view.leads_raft()).await.map(|view| view.led_term) {
            let _leading = Leading(self);
            tokio::select! {
                () = self.keep_bridge_running() => {}
                () = self.keep_migration_tidy() => {}
                () = self.keep_comparing() => {}
                () = async { drop(views.wait_for(|view| view.led_term != term).await) } => {}
            }
        }
    }

    /// Passes an event to the bridge, if it runs here.
    pub(super) async fn tell_bridge(&self, event: Event) -> Result<(), Error> {
        let inbox = self.inbox.lock().clone().ok_or(Error::NoLeader)?;
        inbox.send(event).await.map_err(|_| Error::NoLeader)
    }

    pub(super) fn identity(&self) -> Identity {
        Identity { id: self.server.node_id().to_owned(), address: self.server.config().address.clone() }
    }

    async fn keep_bridge_running(self: &Arc<Self>) {
        let (sender, mut events) = mpsc::channel(EVENTS_MAX);
        *self.inbox.lock() = Some(sender);
        loop {
            if self.server.state().migration().is_some()
                && let Err(error) = self.run_bridge(&mut events).await
            {
                tracing::debug!(target: "agent.server.migration", %error, "restarting the bridge");
            }
            sleep(TICK).await;
        }
    }

    async fn run_bridge(self: &Arc<Self>, events: &mut mpsc::Receiver<Event>) -> Result<(), Error> {
        let (began, connections) = (Instant::now(), Arc::new(Connections::default()));
        let mut bridge = Bridge::new(self.identity(), Duration::ZERO, rand::random());
        let (mut inputs, mut calls, mut journal_changes) =
            (Inputs::default(), JoinSet::new(), self.server.journal_changes());
        loop {
            std::iter::from_fn(|| events.try_recv().ok()).take(EVENTS_MAX).for_each(|event| inputs.add(event));
            inputs.list.extend(std::iter::from_fn(|| calls.try_join_next()).flatten());
            journal_changes.mark_unchanged();
            self.server.confirm_journal().await?;
            let state = self.server.state();
            let Some(migration) = state.migration() else { return Ok(()) };
            let Effects { changes, replies, calls: new_calls } =
                bridge.step(began.elapsed(), &migration.journal, inputs.list.drain(..));
            let has_changes = !changes.is_empty();
            self.store_changes(migration.revision, changes).await?;
            for (replier, reply) in
                replies.into_iter().filter_map(|(number, reply)| Some((inputs.repliers.remove(&number)?, reply)))
            {
                // The connection may have closed.
                let _ = replier.send(reply);
            }
            for call in new_calls {
                calls.spawn(self.clone().call_consul(Arc::clone(&connections), call, Arc::clone(&state)));
            }
            drop(state);
            let progress = bridge.progress().map(|(id, progress)| (id.to_owned(), progress.clone())).collect();
            *self.report.lock() = Report { began: Some(began), contact: bridge.contact().cloned(), progress };
            if !has_changes {
                tokio::select! {
                    Some(event) = events.recv() => inputs.add(event),
                    Some(answered) = calls.join_next() => inputs.list.extend(answered),
                    _ = journal_changes.changed() => {}
                    () = sleep(TICK) => {}
                }
            }
        }
    }

    /// Only appended entries make a step large. A part of them is a valid journal too.
    async fn store_changes(&self, mut revision: u64, changes: Vec<Change>) -> Result<(), Error> {
        let phase =
            changes.iter().rev().find_map(|change| if let Change::Phase(phase) = change { Some(*phase) } else { None });
        let mut rest = changes.into_iter().peekable();
        while rest.peek().is_some() {
            let (mut changes, mut bytes) = (Vec::new(), 0);
            while let Some(change) = rest.next_if(|_| bytes < STEP_BYTES_MAX) {
                bytes += if let Change::Append(entry) = &change { entry.bytes() } else { 0 };
                changes.push(change);
            }
            self.server.store_step(&Step::Change { revision, changes }).await?;
            revision += 1;
        }
        if let Some(phase) = phase {
            tracing::info!(target: "agent.server.migration", ?phase, "the migration has entered a new phase");
        }
        Ok(())
    }
}

/// The inputs of the next step, and the requests that wait for their reply.
#[derive(Default)]
struct Inputs {
    list: Vec<Input>,
    repliers: BTreeMap<u64, Replier>,
    requests: u64,
}

impl Inputs {
    fn add(&mut self, event: Event) {
        self.list.push(match event {
            Event::Order(order) => Input::Order(order),
            Event::Request(from, request, replier) => {
                self.requests += 1;
                self.repliers.insert(self.requests, replier);
                Input::Request { number: self.requests, from, request }
            }
        });
    }
}
