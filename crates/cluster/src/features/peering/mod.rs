//! The streams between peered clusters. What they store and export is in `state::peering`.
//!
//! Invariants: only the leader has streams, at most one for each peering. A stream that starts sends everything again,
//! so nothing that was missed stays missing.
//!
//! `endpoint` has the operator's requests, `accept` and `dial` open a stream, `session` runs it with `export` and
//! `import`, and `certificate` keeps the one that servers show to peers.

mod accept;
mod certificate;
mod dial;
mod endpoint;
mod export;
mod import;
mod message;
mod session;
#[cfg(test)]
mod tests;
mod upkeep;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use acl::Authorizer;
use net::tls::enrolled::IssuedIdentity;
use parking_lot::Mutex;
use server::{QueryResult, ReadOptions};
use state::peering::{Peering, PeeringList, PeeringRead, Phase, RemoteLocality, StreamStatus};
use state::{ReadSet, State};
use tokio_util::sync::CancellationToken;

pub(crate) use self::accept::stream_method;
pub(crate) use self::certificate::SignForPeers;
use super::ca::Ca;
use crate::rpc::RpcQuery;
use crate::{Error, LocalServer};

/// The part of a server's configuration that concerns its peers.
#[derive(Default)]
pub struct PeeringSettings {
    /// Gets the certificate for `ports.grpc_tls`. `None` if that port is off.
    pub identity: Option<IssuedIdentity>,
    pub locality: Option<RemoteLocality>,
}

/// What a server keeps about peerings outside the replicated state.
pub struct Peerings {
    server: LocalServer,
    ca: Arc<Ca>,
    settings: PeeringSettings,
    /// By the ID of the peering. Held only to copy values in or out.
    links: Mutex<HashMap<String, Link>>,
    /// Held from reading a peering until its replacement is stored.
    changing: tokio::sync::Mutex<()>,
}

/// The stream of a peering, as far as the leader knows it.
#[derive(Default)]
struct Link {
    status: StreamStatus,
    /// Ends the stream that is connected.
    stream: Option<Arc<CancellationToken>>,
    /// The last stream or the last attempt has failed.
    has_failed: bool,
    /// The kinds of resources whose last update one side has refused.
    refusals: BTreeSet<(session::Refuser, Option<message::Kind>)>,
}

impl Peerings {
    pub(crate) fn new(server: LocalServer, ca: Arc<Ca>, settings: PeeringSettings) -> Self {
        Peerings { server, ca, settings, links: Mutex::default(), changing: tokio::sync::Mutex::default() }
    }

    pub(crate) fn forget_streams(&self) {
        self.links.lock().clear();
    }

    fn note(&self, id: &str, change: impl FnOnce(&mut Link)) {
        change(self.links.lock().entry(id.to_owned()).or_default());
    }

    fn add_status(&self, peering: &mut Peering) {
        let links = self.links.lock();
        let link = links.get(&peering.id).filter(|_| peering.is_active());
        peering.stream_status = Some(link.map(|link| link.status.clone()).unwrap_or_default());
        match link {
            Some(Link { stream: Some(_), .. }) => peering.set_phase(Phase::Active),
            Some(Link { has_failed: true, .. }) => peering.set_phase(Phase::Failing),
            _ => {}
        }
    }
}

/// A query whose answer has peerings. The leader adds the status of their streams, so it is never cached.
pub trait PeeringQuery: RpcQuery {
    fn peerings(answer: &mut Self::Answer) -> &mut [Peering];
}

impl PeeringQuery for PeeringRead {
    fn peerings(answer: &mut Self::Answer) -> &mut [Peering] {
        answer.peering.as_mut_slice()
    }
}

impl PeeringQuery for PeeringList {
    fn peerings(answer: &mut Self::Answer) -> &mut [Peering] {
        &mut answer.peerings
    }
}

impl Peerings {
    fn require_peering(&self) -> Result<(), Error> {
        if self.server.config().limits.peering_enabled { Ok(()) } else { Err(Error::PeeringDisabled) }
    }

    /// Whether a peer may dial this cluster.
    #[must_use]
    pub fn accepts_peers(&self) -> bool {
        certificate::accepts_peers(&self.server.state(), &mut ReadSet::default())
    }

    pub(crate) fn peering_facts(&self, state: &State, has_names: bool) -> Vec<doctor::facts::Peering> {
        let links = self.links.lock();
        let kept = state.peerings(&mut ReadSet::default()).filter(|peering| peering.phase() != Phase::Deleting);
        let facts = kept.map(|peering| {
            let link = links.get(&peering.id);
            // A new leader has no link until the peer dials it. The peer's roots show that there has been a stream.
            let is_established =
                link.is_some_and(|link| link.has_failed) || state.trust_bundle(&peering.name).is_some();
            doctor::facts::Peering {
                name: has_names.then(|| peering.name.clone()),
                is_disconnected: is_established && link.is_none_or(|link| link.stream.is_none()),
                has_refusal: link.is_some_and(|link| !link.refusals.is_empty()),
                is_terminated: peering.phase() == Phase::Terminated,
            }
        });
        facts.collect()
    }

    pub(crate) async fn read_peerings<Q: PeeringQuery>(
        &self,
        query: &Q,
        options: &ReadOptions,
        may: &Arc<dyn Authorizer>,
    ) -> Result<QueryResult<Q::Answer>, Error> {
        self.require_peering()?;
        let mut found = self.server.read(query, options, may).await?;
        Q::peerings(&mut found.answer).iter_mut().for_each(|peering| self.add_status(peering));
        Ok(found)
    }
}

fn refused(text: impl Into<String>) -> Error {
    Error::Refused(state::Error::failed(text.into()))
}

fn random_id() -> String {
    uuid::Uuid::new_v4().to_string()
}
