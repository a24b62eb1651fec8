//! The dialing side of a peering.
//!
//! Invariants: a secret is sent only to a server with the name and a root from the peer's token or trust bundle.

use std::sync::Arc;
use std::time::Duration;

use acl::Secret;
use go::quote;
use net::grpc::Channel;
use state::peering::{Peering, Remote};
use state::{ReadSet, State};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Request, Status};

use super::message::{Open, Payload, STREAM};
use super::session::{self, Session};
use super::{Peerings, refused};
use crate::rpc::peering::{EXCHANGE_SECRET, ExchangeSecret, Exchanged};
use crate::{Backoff, Error};

/// For a connection with its handshake, and again for the first answer.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// An exchange is repeated for this long. The peer may still be signing its certificate, or updating its gateways.
const EXCHANGE_PATIENCE: Duration = Duration::from_secs(4);
/// After that, addresses that were not tried yet get this much more time.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(25);
const EXCHANGE_PAUSE: Duration = Duration::from_millis(100);
/// The pause after all addresses have failed.
const BACKOFF: Backoff = Backoff::millis(200, 10_000);
/// The same if a follower has answered. A gateway or a load balancer may choose the leader next time.
const FOLLOWER_BACKOFF: Backoff = Backoff::millis(10, 1000);

/// What a stream is opened with. If it changes, the peering was established again.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Terms {
    peer_id: String,
    secret: Secret,
}

impl Terms {
    /// `None` unless this cluster has to dial.
    pub(super) fn of(state: &State, id: &str) -> Option<Terms> {
        let peering = state.peering_by_id(id).filter(|peering| peering.is_active() && peering.dials())?;
        Some(Terms { peer_id: peering.peer_id.clone(), secret: state.peering_secrets(id)?.active()? })
    }
}

#[expect(clippy::disallowed_methods, reason = "these settings name no file")]
async fn connect(peering: &Peering, address: &str) -> Result<Channel, Status> {
    let failed = |error: &dyn std::fmt::Display| Status::unavailable(error.to_string());
    let tls = net::tls::Settings {
        ca_pem: Some(peering.peer_ca_pems.join("\n")),
        server_name: Some(peering.peer_server_name.clone()),
        ..net::tls::Settings::default()
    };
    let tls = tls.load().map_err(|error| failed(&error))?.with_protocols(&[b"h2"]);
    let stream = net::dial::tcp(address, Some(ATTEMPT_TIMEOUT)).await.map_err(|error| failed(&error))?;
    let stream = tls.connect(stream, "", Some(ATTEMPT_TIMEOUT)).await.map_err(|error| failed(&error))?;
    Channel::open(Box::new(stream)).await
}

async fn in_time<T>(attempt: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    timeout(ATTEMPT_TIMEOUT, attempt).await.map_err(|_| Status::deadline_exceeded("the peer has not answered"))?
}

impl Peerings {
    /// The local gateways if they are to be used, and then the peer's own addresses.
    fn addresses_to_dial(&self, peering: &Peering) -> Vec<String> {
        let (state, seen) = (self.server.state(), &mut ReadSet::default());
        let gateways = if state.peers_through_gateways(seen) { state.mesh_gateways(seen) } else { Vec::new() };
        let gateways = gateways.iter().map(|gateway| gateway.socket_address(false));
        gateways.chain(peering.addresses_to_dial().iter().cloned()).collect()
    }

    /// Returns the stream secret.
    pub(super) async fn exchange_secret(&self, peering: &Peering, secret: &Secret) -> Result<String, Error> {
        let request =
            ExchangeSecret { peering_id: peering.peer_id.clone(), establishment_secret: secret.expose().to_owned() };
        let (addresses, began) = (self.addresses_to_dial(peering), Instant::now());
        let mut failure = String::new();
        for (tried, address) in addresses.iter().cycle().enumerate() {
            if began.elapsed() > if tried < addresses.len() { EXCHANGE_TIMEOUT } else { EXCHANGE_PATIENCE } {
                break;
            }
            let attempt = async {
                let channel = connect(peering, address).await?;
                in_time(channel.call::<_, Exchanged>(EXCHANGE_SECRET, Request::new(request.clone()))).await
            };
            match attempt.await {
                Ok(answer) => return Ok(answer.into_inner().stream_secret),
                Err(status) if status.code() == Code::PermissionDenied => {
                    return Err(refused(format!(
                        "a new peering token must be generated: {}",
                        Error::WrongPeeringSecret
                    )));
                }
                Err(status) => failure = format!("through address {}: {}", quote(address), status.message()),
            }
            sleep(EXCHANGE_PAUSE).await;
        }
        Err(refused(format!("failed to exchange peering secret {failure}")))
    }

    /// Keeps the stream of a peering connected. Returns when the peering has ended or has other terms.
    pub(super) async fn keep_dialing(self: Arc<Self>, id: String, terms: Terms) {
        let replaced = self.server.until(|state, seen| {
            state.peerings(seen).next();
            Terms::of(state, &id).filter(|current| *current != terms)
        });
        tokio::select! {
            _ = replaced => {}
            () = self.dial_in_rounds(&id, &terms) => {}
        }
    }

    async fn dial_in_rounds(self: &Arc<Self>, id: &str, terms: &Terms) {
        let (mut rounds, mut logged) = (0_u32, None);
        let active = || self.server.state().peering_by_id(id).filter(|peering| peering.is_active()).cloned();
        while let Some(peering) = active() {
            let (began, mut backoff) = (Instant::now(), BACKOFF);
            for address in self.addresses_to_dial(&peering) {
                let Some(peering) = active() else { return };
                let Err(status) = self.dial_once(Arc::clone(&peering), terms, &address).await else { return };
                if status.code() == Code::FailedPrecondition {
                    backoff = FOLLOWER_BACKOFF;
                    continue;
                }
                self.note(id, |link| link.has_failed = true);
                if logged.replace(status.code()) != Some(status.code()) {
                    let (peer_name, error) = (&peering.name, crate::shortened(status.message().to_owned().into()));
                    tracing::warn!(target: "agent.server.peering", peer_name, address, %error, "a peer is not connected, will retry");
                }
            }
            // A round this long has had a stream, or has waited enough.
            rounds = if began.elapsed() > BACKOFF.max { 1 } else { rounds.saturating_add(1) };
            sleep(backoff.pause(rounds, rand::random())).await;
        }
    }

    /// Returns `Ok` if the peering has ended.
    async fn dial_once(self: &Arc<Self>, peering: Arc<Peering>, terms: &Terms, address: &str) -> Result<(), Status> {
        let channel = connect(&peering, address).await?;
        let (outbox, frames) = session::outbox();
        let locality = self.settings.locality.clone();
        let remote = Remote { datacenter: self.server.config().datacenter.clone(), locality, ..Remote::default() };
        let open =
            Open { peering_id: terms.peer_id.clone(), secret: terms.secret.expose().to_owned(), remote: Some(remote) };
        outbox.send(Payload::Open(open)).await?;
        let mut incoming = in_time(channel.stream(STREAM, frames)).await?;
        // The peer subscribes once it has accepted the secret.
        let first = in_time(incoming.message()).await?.ok_or_else(session::ended_early)?;
        Session::new(self.clone(), peering, outbox).run(Some(first), incoming).await
    }
}
