//! The UDP loop: answers one packet after the other, and starts a task only if the state cannot answer.
//!
//! It runs on its own thread with a blocking socket: waking a scheduler for each packet takes three times as long as
//! the answer itself (measured).

use std::io;
use std::sync::Arc;
use std::time::Instant;

use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::Responder;
use super::datagrams::{Client, Datagrams, control_buffer};
use crate::answer::{Aliases, Outcome, ReplyCache, Transport};

const MAX_PACKET_BYTES: usize = 65535;

/// Answers until `shutdown` is cancelled. Send the socket a packet then, so that the loop notices at once. Must be
/// called within a runtime, on a thread that may block.
pub(super) fn run(socket: &Arc<Datagrams>, responder: &Arc<Responder>, shutdown: &CancellationToken) {
    let mut packet = vec![0; MAX_PACKET_BYTES];
    let mut control = control_buffer();
    let mut reply = Vec::with_capacity(4096);
    let aliases = Aliases::default();
    let mut kept = ReplyCache::default();
    // Dropped, and thereby stopped, with this loop.
    let mut waiting = JoinSet::new();
    while !shutdown.is_cancelled() {
        while waiting.try_join_next().is_some() {}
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
        match answered.outcome {
            Outcome::Ignore => continue,
            Outcome::Reply => send(socket, &reply, &client),
            outcome @ (Outcome::Recurse | Outcome::Resolve(..) | Outcome::Fetch) => {
                // If too many requests wait, the reply so far is sent. A request that needs a server has none yet.
                if outcome == Outcome::Fetch {
                    reply.clear();
                }
                let Ok(permit) = Arc::clone(&responder.waiting).try_acquire_owned() else {
                    if !reply.is_empty() {
                        send(socket, &reply, &client);
                    }
                    continue;
                };
                let (socket, responder, request) = (Arc::clone(socket), Arc::clone(responder), request.to_vec());
                let mut reply = reply.clone();
                waiting.spawn(async move {
                    let _permit = permit;
                    responder.complete(outcome, &request, Transport::Udp, from.ip(), &mut reply).await;
                    if !reply.is_empty() {
                        send(&socket, &reply, &client);
                    }
                    responder.served(answered.subject, &request, Transport::Udp, from, since);
                });
                continue;
            }
        }
        responder.served(answered.subject, request, Transport::Udp, from, since);
    }
}

fn send(socket: &Datagrams, reply: &[u8], client: &Client) {
    // A reply that cannot be sent is lost as any packet may be; the client asks again.
    if let Err(error) = socket.reply(reply, client) {
        tracing::debug!(%error, to = %client.address(), "sending a DNS reply failed");
    }
}
