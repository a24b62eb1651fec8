//! An open stream. From here on, both sides do the same.
//!
//! Invariants: reading never waits for sending, so two peers cannot block each other. An update is built only when the
//! previous one was taken, so a peer that does not read holds one message. It is disconnected after [`SILENCE_MAX`].

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use acl::AllowAll;
use futures_util::{Stream, stream};
use server::wall_clock;
use state::peering::{Named, Peering, PeeringCommand};
use state::{Command, ReadSet};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status, Streaming};

use super::import::Fault;
use super::message::{Frame, Kind, Payload, Refusal, Request, Update};
use super::{Link, Peerings};
use crate::shortened;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// How long the peer may send nothing, or read nothing.
const SILENCE_MAX: Duration = Duration::from_secs(120);
/// How long the peer has to read the last message.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(5);
/// Answers to updates that wait to be sent. Further ones are dropped; no peer depends on them.
const ANSWERS_MAX: usize = 1024;
/// An answer repeats the nonce and the type of its update, so their size is limited.
const ECHO_BYTES_MAX: usize = 512;

pub(super) struct Outbox {
    frames: mpsc::Sender<Frame>,
    answers: mpsc::Sender<Frame>,
}

/// The stream ends when the outbox is dropped.
pub(super) fn outbox() -> (Outbox, impl Stream<Item = Frame> + Send + 'static) {
    let ((frames, mut queued), (answers, mut answered)) = (mpsc::channel(1), mpsc::channel(ANSWERS_MAX));
    let queued = stream::poll_fn(move |context| queued.poll_recv(context));
    (Outbox { frames, answers }, stream::select(queued, stream::poll_fn(move |context| answered.poll_recv(context))))
}

impl Outbox {
    pub(super) async fn send(&self, payload: Payload) -> Result<(), Status> {
        let sent = timeout(SILENCE_MAX, self.frames.send(payload.into())).await;
        if sent.map_err(|_| Status::deadline_exceeded("the peer has stopped reading"))?.is_err() {
            // The other direction has the reason.
            sleep(FAREWELL_TIMEOUT).await;
            return Err(ended_early());
        }
        Ok(())
    }
}

pub(super) fn ended_early() -> Status {
    Status::unavailable("the stream ended unexpectedly")
}

pub(super) struct Session {
    pub peerings: Arc<Peerings>,
    /// As it was when the stream began.
    pub peering: Arc<Peering>,
    pub outbox: Outbox,
    /// Cancelled when a newer stream of this peering arrives.
    replaced: Arc<CancellationToken>,
}

impl Session {
    pub(super) fn new(peerings: Arc<Peerings>, peering: Arc<Peering>, outbox: Outbox) -> Self {
        let replaced = Arc::new(CancellationToken::new());
        peerings.note(&peering.id, |link| {
            link.stream.replace(Arc::clone(&replaced)).inspect(|older| older.cancel());
            (link.has_failed, link.refusals) = (false, BTreeSet::new());
        });
        Session { peerings, peering, outbox, replaced }
    }

    /// Changes what is known about this stream, unless it has been replaced.
    pub(super) fn note(&self, change: impl FnOnce(&mut Link)) {
        let mut links = self.peerings.links.lock();
        let is_own = |link: &&mut Link| link.stream.as_ref().is_some_and(|own| Arc::ptr_eq(own, &self.replaced));
        links.get_mut(&self.peering.id).filter(is_own).map(change);
    }

    /// Returns `Ok` if one side has deleted the peering.
    pub(super) async fn run(self, first: Option<Frame>, mut incoming: Streaming<Frame>) -> Result<(), Status> {
        let peer_name = &self.peering.name;
        tracing::info!(target: "agent.server.peering", peer_name, "the stream of a peering is connected");
        let ((subscribe, subscriptions), mut views) = (mpsc::channel(Kind::ALL.len()), self.peerings.server.position());
        let term = views.borrow().led_term;
        let result = tokio::select! {
            biased;
            () = async { drop(views.wait_for(|view| !view.leads || view.led_term != term).await) } => {
                Err(Status::failed_precondition("node is not a leader anymore; cannot continue streaming"))
            }
            () = self.replaced.cancelled() => Err(Status::aborted("a newer stream has replaced this one")),
            ended = self.receive(first, &mut incoming, subscribe) => ended,
            ended = self.until_deleted() => ended,
            Err(status) = self.subscribe_and_beat() => Err(status),
            Err(status) = self.export(subscriptions) => Err(status),
        };
        if let Err(status) = result {
            let error = shortened(status.message().to_owned().into());
            tracing::warn!(target: "agent.server.peering", peer_name, %error, "the stream of a peering has ended");
            return Err(status);
        }
        // Dropping the incoming side at once could reset the stream before the last message has left.
        drop(self);
        let _ = timeout(FAREWELL_TIMEOUT, async { while let Ok(Some(_)) = incoming.message().await {} }).await;
        Ok(())
    }

    async fn until_deleted(&self) -> Result<(), Status> {
        let is_active = |state: &state::State, seen: &mut ReadSet| {
            state.peerings(seen).any(|peering| peering.id == self.peering.id && peering.is_active())
        };
        loop {
            let (is_active, changes) = self.peerings.server.look(is_active);
            if !is_active {
                return self.outbox.send(Payload::Terminated(())).await;
            }
            changes.touched().await;
            if changes.signal().is_replaced() {
                // The peer keeps its side, because the next restore may bring this one back.
                return Err(Status::unavailable("a snapshot was restored"));
            }
        }
    }

    async fn subscribe_and_beat(&self) -> Result<Infallible, Status> {
        for kind in Kind::ALL.into_iter().filter(|kind| *kind != Kind::Addresses || self.peering.dials()) {
            let (peering_id, url) = (self.peering.peer_id.clone(), kind.url().to_owned());
            self.outbox.send(Payload::Request(Request { peering_id, url, ..Request::default() })).await?;
        }
        loop {
            sleep(HEARTBEAT_INTERVAL).await;
            self.outbox.send(Payload::Heartbeat(())).await?;
        }
    }

    async fn receive(
        &self,
        mut first: Option<Frame>,
        incoming: &mut Streaming<Frame>,
        subscribe: mpsc::Sender<Kind>,
    ) -> Result<(), Status> {
        let mut subscribed = BTreeSet::new();
        loop {
            let frame = match first.take() {
                Some(frame) => frame,
                None => {
                    let next = timeout(SILENCE_MAX, incoming.message()).await;
                    next.map_err(|_| Status::deadline_exceeded("heartbeat timeout"))??.ok_or_else(ended_early)?
                }
            };
            let now = Some(wall_clock().into());
            self.note(|link| link.status.last_receive = now);
            match frame.payload {
                Some(Payload::Request(request)) => {
                    let unknown = || Status::invalid_argument("subscription request to unknown resource URL");
                    let kind = Kind::of(&request.url).ok_or_else(unknown)?;
                    if subscribed.insert(kind) {
                        let _ = subscribe.try_send(kind);
                    } else {
                        self.note_answer(Refuser::Peer, Some(kind), request.error.map(|refusal| refusal.message));
                    }
                }
                Some(Payload::Update(update)) => self.take_update(update).await?,
                Some(Payload::Heartbeat(())) => self.note(|link| link.status.last_heartbeat = now),
                Some(Payload::Terminated(())) => {
                    let terminate = PeeringCommand::Terminate(Named { name: self.peering.id.clone() });
                    return Ok(self.peerings.server.write(Command::Peering(terminate), &AllowAll).await.map(drop)?);
                }
                Some(Payload::Open(_)) => return Err(Status::invalid_argument("the stream is open already")),
                // A newer version may know more messages.
                None => {}
            }
        }
    }

    async fn take_update(&self, update: Update) -> Result<(), Status> {
        if update.nonce.len() + update.url.len() > ECHO_BYTES_MAX {
            return Err(Status::invalid_argument("the nonce or the type of an update is too long"));
        }
        let (nonce, url) = (update.nonce.clone(), update.url.clone());
        let refusal = match self.import(update).await {
            Ok(()) => None,
            Err(Fault::Refused(reason)) => Some(shortened(reason.into()).into_owned()),
            // The next stream sends this update again.
            Err(Fault::NotStored(error)) => {
                return Err(Status::unavailable(format!("failed to store an update: {error}")));
            }
        };
        self.note_answer(Refuser::ThisCluster, Kind::of(&url), refusal.clone());
        let error = refusal.map(|message| Refusal { code: Code::InvalidArgument.into(), message });
        let _ =
            self.outbox.answers.try_send(Payload::Request(Request { nonce, url, error, ..Request::default() }).into());
        Ok(())
    }

    /// Logs only the first of a series of refusals.
    fn note_answer(&self, by: Refuser, kind: Option<Kind>, refusal: Option<String>) {
        let mut is_first = false;
        self.note(|link| match refusal {
            Some(_) => is_first = link.refusals.insert((by, kind)),
            // No update of an unknown kind is ever accepted, so any other one ends that refusal.
            None => link.refusals.retain(|known| *known != (by, kind) && *known != (by, None)),
        });
        if let Some(reason) = refusal.filter(|_| is_first).map(|reason| shortened(reason.into())) {
            let what = match by {
                Refuser::Peer => "the peer has refused an update",
                Refuser::ThisCluster => "an update of the peer was refused",
            };
            tracing::warn!(target: "agent.server.peering", peer_name = self.peering.name, %reason, "{what}");
        }
    }
}

/// The side that has refused an update.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Refuser {
    ThisCluster,
    Peer,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.note(|link| (link.stream, link.has_failed) = (None, true));
    }
}
