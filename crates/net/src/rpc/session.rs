//! A session of many streams on one connection, for both sides. The owner must keep calling [`Session::next`], which
//! drives the connection.
//!
//! Invariants: a session ends, and its streams with it, if the other side sends or reads nothing for too long; the
//! windows of streams do not grow, so a session buffers at most 256 KiB for each stream, and nothing for unused ones.
//! Not here: the content of the streams.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::debug;
use yamux::{Config, Connection, DEFAULT_CREDIT, Mode};

use super::carrier::Carrier;
use super::conversation::{Common, Transport, converse};
use super::own_wakes::OwnWakes;
use super::pulse::Pulse;
use super::stream::{BoxedStream, MuxStream, Watched};
use crate::gathering::Gathering;

/// How long closing a session may take.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A connection with streams on it.
pub(super) struct Session<S> {
    connection: Connection<Carrier<S>>,
    carrier: Carrier<S>,
    /// Set once other tasks have had their chance to add frames: how many bytes were collected before that.
    gathered_from: Option<usize>,
    gathering: Gathering,
    own_wakes: OwnWakes,
    pulse: Arc<Pulse>,
    keep_alive: Duration,
    timeout: Duration,
    next: KeepAliveStep,
}

/// The next keep-alive step.
#[derive(Clone, Copy)]
enum KeepAliveStep {
    /// Send a ping at this time, if the other side stays silent.
    Ask(Instant),
    /// Something must have arrived by this time, since the ping was sent.
    Expect(Instant),
}

/// An event of a session.
pub(super) enum SessionEvent {
    /// The other side opened a stream.
    Opened(MuxStream),
    /// A timer fired; the owner should run its periodic work.
    Tick,
    /// The requested outgoing stream.
    New(MuxStream),
    /// The session ended, for this reason.
    Over(String),
}

impl<S: AsyncRead + AsyncWrite + Unpin> Session<S> {
    pub(super) fn new(
        stream: S,
        mode: Mode,
        streams_max: usize,
        keep_alive: Duration,
        timeout: Duration,
    ) -> Session<S> {
        let streams_max = streams_max.max(1);
        let mut config = Config::default();
        // Keep the windows at their initial size.
        config.set_max_connection_receive_window(None);
        config.set_max_num_streams(streams_max);
        config.set_max_connection_receive_window(Some(streams_max * DEFAULT_CREDIT as usize));
        let pulse = Arc::new(Pulse::new());
        let carrier = Carrier::new(Watched::new(stream, Arc::clone(&pulse)));
        let connection = Connection::new(carrier.clone(), config, mode);
        Session {
            connection,
            carrier,
            gathered_from: None,
            gathering: Gathering::default(),
            own_wakes: OwnWakes::new(),
            pulse,
            keep_alive,
            timeout,
            next: KeepAliveStep::Ask(Instant::now() + keep_alive),
        }
    }

    pub(super) fn pulse(&self) -> Arc<Pulse> {
        Arc::clone(&self.pulse)
    }

    /// Waits for the next event; `wanted` asks for a stream of our own. Nothing is lost if the call is cancelled.
    pub(super) async fn next(&mut self, wanted: bool) -> SessionEvent {
        let at = match self.next {
            KeepAliveStep::Ask(at) | KeepAliveStep::Expect(at) => at,
        };
        let turn = async {
            loop {
                if let Some(event) = poll_fn(|cx| self.poll_turn(cx, wanted)).await {
                    return event;
                }
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            happening = turn => happening,
            () = sleep_until(at) => self.beat(),
        }
    }

    /// Drives the connection. `None` asks to yield: calls and responses often become ready together, and are then sent
    /// in one write.
    fn poll_turn(&mut self, cx: &mut Context<'_>, wanted: bool) -> Poll<Option<SessionEvent>> {
        // Always poll this first: only this drives the connection and removes streams that were dropped.
        if let Poll::Ready(opened) = self.own_wakes.poll(cx, |cx| self.connection.poll_next_inbound(cx)) {
            return Poll::Ready(Some(match opened {
                Some(Ok(stream)) => SessionEvent::Opened(MuxStream::new(stream)),
                Some(Err(error)) => SessionEvent::Over(error.to_string()),
                None => SessionEvent::Over("EOF".to_owned()),
            }));
        }
        if wanted && let Poll::Ready(opened) = self.connection.poll_new_outbound(cx) {
            return Poll::Ready(Some(match opened {
                Ok(stream) => SessionEvent::New(MuxStream::new(stream)),
                Err(error) => SessionEvent::Over(error.to_string()),
            }));
        }
        if let Some(collected) = self.carrier.unflushed() {
            match self.gathered_from.replace(collected) {
                None if self.gathering.should_yield() => return Poll::Ready(None),
                Some(before) if collected > before => self.gathering.note_gain(),
                _ => {}
            }
        }
        if let Err(error) = ready!(self.carrier.poll_send(cx)) {
            return Poll::Ready(Some(SessionEvent::Over(error.to_string())));
        }
        self.gathered_from = None;
        Poll::Pending
    }

    fn beat(&mut self) -> SessionEvent {
        if self.pulse.stuck() >= self.timeout {
            return SessionEvent::Over("connection write timeout".to_owned());
        }
        let (now, silence) = (Instant::now(), self.pulse.silence());
        self.next = match self.next {
            // The library sends no ping if its last one was answered recently, so an answer must not be expected.
            _ if silence < self.keep_alive => KeepAliveStep::Ask(now + (self.keep_alive - silence)),
            // The next poll of the connection sends a ping.
            KeepAliveStep::Ask(_) => KeepAliveStep::Expect(now + self.timeout),
            KeepAliveStep::Expect(_) => return SessionEvent::Over("keepalive timeout".to_owned()),
        };
        SessionEvent::Tick
    }

    /// Tells the other side that the session ends, and closes it.
    pub(super) async fn close(mut self) {
        // The session is over, even if this fails.
        let _ = timeout(CLOSE_TIMEOUT, poll_fn(|cx| self.connection.poll_close(cx))).await;
    }
}

/// Answers calls on all streams that the other side opens, each in its own task.
pub(super) async fn serve(stream: BoxedStream, peer: SocketAddr, common: &Common) {
    let limits = common.limits;
    let mut session =
        Session::new(stream, Mode::Server, limits.streams_per_session, limits.keep_alive, limits.keep_alive_timeout);
    // When this is dropped, all conversations end.
    let mut conversations = JoinSet::new();
    loop {
        tokio::select! {
            happening = session.next(false) => match happening {
                SessionEvent::Opened(mut stream) => {
                    stream.acknowledge();
                    let common = common.clone();
                    conversations.spawn(async move { converse(&mut stream, Transport::Stream, peer, &common).await });
                }
                SessionEvent::Tick | SessionEvent::New(_) => {}
                SessionEvent::Over(why) => return debug!(%peer, why, "RPC session ended"),
            },
            // If a conversation panicked, only its stream is lost.
            Some(_) = conversations.join_next() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Mode, Session, SessionEvent};

    #[test]
    fn only_a_silent_session_expects_an_answer_to_a_ping() {
        for (keep_alive, ends) in [(Duration::from_secs(3600), false), (Duration::ZERO, true)] {
            let mut session = Session::new(tokio::io::empty(), Mode::Server, 1, keep_alive, Duration::from_secs(10));
            session.pulse.heard();
            assert!(matches!(session.beat(), SessionEvent::Tick));
            assert_eq!(matches!(session.beat(), SessionEvent::Over(_)), ends);
        }
    }
}
