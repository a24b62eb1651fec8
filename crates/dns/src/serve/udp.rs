//! The UDP loop: answers one packet after the other, and starts a task only if the state cannot answer.
//!
//! On a server, it runs on its own thread with a blocking socket: waking a scheduler for each packet takes three times
//! as long as the answer itself (measured). A client agent needs a task for every request, so its loop is a task too.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use tokio::io::Interest;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::datagrams::{Client, Datagrams, control_buffer};
use super::{Incoming, Responder};
use crate::answer::{Aliases, Handled, Outcome, ReplyCache, Subject, Transport};

const MAX_PACKET_BYTES: usize = 65535;

/// Answers until `shutdown` is cancelled. Send the socket a packet then, so that the loop notices at once. Must be
/// called within a runtime, on a thread that may block.
pub(super) fn run(socket: &Arc<Datagrams>, responder: &Arc<Responder>, shutdown: &CancellationToken) {
    let mut packet = vec![0; MAX_PACKET_BYTES];
    let mut control = control_buffer();
    let mut reply = Vec::with_capacity(4096);
    let aliases = Aliases::default();
    let mut kept = ReplyCache::default();
    let mut waiting = Waiting { socket, responder, tasks: JoinSet::new() };
    while !shutdown.is_cancelled() {
        let (length, client) = match socket.receive(&mut packet, &mut control) {
            Ok(received) => received,
            // No packet for a while: check for shutdown, and clear the cache, which may be outdated.
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                kept.forget();
                continue;
            }
            Err(error) => {
                // Errors of earlier sends are reported here, such as a closed port.
                tracing::debug!(%error, "receiving a DNS request failed");
                std::thread::yield_now();
                continue;
            }
        };
        let since = Instant::now();
        let request = &packet[..length];
        let from = client.address();
        let answered = responder.answer_over_udp(request, from.ip(), &aliases, &mut reply, &mut kept);
        responder.warnings.note(answered.limit, request, from.ip());
        match answered.outcome {
            Outcome::Ignore => continue,
            Outcome::Reply => send(socket, &reply, &client),
            outcome @ (Outcome::Recurse | Outcome::Resolve(..) | Outcome::Fetch) => {
                // A request that needs a server has no reply yet.
                let so_far = if outcome == Outcome::Fetch { &[][..] } else { &reply };
                waiting.complete(Handled { outcome, ..answered }, request, so_far, client, since);
                continue;
            }
        }
        responder.served(answered.subject, request, Transport::Udp, from, since);
    }
}

/// The loop of a client agent, which asks a server about every request. Returns the requests that still wait at shutdown.
pub(super) async fn run_on_client(
    socket: &Arc<Datagrams>,
    responder: &Arc<Responder>,
    shutdown: &CancellationToken,
) -> io::Result<JoinSet<()>> {
    let (mut packet, mut control) = (vec![0; MAX_PACKET_BYTES], control_buffer());
    let mut waiting = Waiting { socket, responder, tasks: JoinSet::new() };
    let readiness = socket.without_blocking()?;
    let mut stopping = std::pin::pin!(shutdown.cancelled());
    loop {
        let received = tokio::select! {
            biased;
            () = &mut stopping => return Ok(waiting.tasks),
            received = readiness.async_io(Interest::READABLE, || socket.receive(&mut packet, &mut control)) => received,
        };
        match received {
            Ok((length, client)) => {
                let unanswered = Handled::new(Outcome::Fetch, Subject::Elsewhere);
                waiting.complete(unanswered, &packet[..length], &[], client, Instant::now());
            }
            Err(error) => tracing::debug!(%error, "receiving a DNS request failed"),
        }
    }
}

/// The requests that wait for a server or a recursor. Dropping this stops them.
struct Waiting<'a> {
    socket: &'a Arc<Datagrams>,
    responder: &'a Arc<Responder>,
    tasks: JoinSet<()>,
}

impl Waiting<'_> {
    /// If too many requests wait, this sends the reply so far.
    fn complete(&mut self, handled: Handled, request: &[u8], so_far: &[u8], client: Client, since: Instant) {
        while self.tasks.try_join_next().is_some() {}
        let Handled { outcome, subject, .. } = handled;
        let from = client.address();
        let Some(place) = self.responder.admit(&outcome, Incoming { request, transport: Transport::Udp, client: from })
        else {
            return send(self.socket, so_far, &client);
        };

        let socket = Arc::clone(self.socket);
        let responder = Arc::clone(self.responder);
        let request = request.to_vec();
        let mut reply = so_far.to_vec();
        self.tasks.spawn(async move {
            let incoming = Incoming { request: &request, transport: Transport::Udp, client: from };
            if outcome == Outcome::Fetch {
                let next = responder.fetch(incoming, &Aliases::default(), &mut reply).await;
                drop(place);
                responder.recurse_if_needed(next, incoming, &mut reply).await;
            } else {
                Box::pin(responder.recurse(outcome, incoming, &mut reply)).await;
                drop(place);
            }

            send(&socket, &reply, &client);
            responder.served(subject, &request, Transport::Udp, from, since);
        });
    }
}

/// An empty reply is not sent.
fn send(socket: &Datagrams, reply: &[u8], client: &Client) {
    // A reply that cannot be sent is lost as any packet may be; the client asks again.
    if !reply.is_empty()
        && let Err(error) = socket.reply(reply, client)
    {
        tracing::debug!(%error, to = %client.address(), "sending a DNS reply failed");
    }
}
