//! The certificate that each server shows to peers. It comes from the mesh's authority, whose roots are in the token.
//!
//! A server has no ACL token of its own. It proves that it is one with a secret from the replicated state.

use std::sync::Arc;
use std::time::Duration;

use acl::{AllowAll, Authorizer, Denied, Secret};
use ca::{Certificate, Csr, KeyKind, Names, SpiffeId, Subject};
use net::tls::enrolled::IssuedIdentity;
use serde::{Deserialize, Serialize};
use server::wall_clock;
use state::ca::IssuedCert;
use state::peering::server_name;
use state::{Level, ReadSet, State};
use tokio::time::sleep;

use super::Peerings;
use crate::features::ca::{Sign, begins_later, generate_key};
use crate::route::endpoint::Endpoint;
use crate::route::handle::{Caller, anonymous};
use crate::{Backoff, Error, MethodSpec};

/// The key in the system metadata.
pub(super) const SERVER_SECRET: &str = "curule-server-secret";
const BACKOFF: Backoff = Backoff::millis(20, 10_000);
/// The first attempts may come before the leader has stored the secret.
const QUIET_FAILURES: u32 = 8;
/// How often the certificate is compared with the wall clock, which may jump. It is not renewed more often.
const TICK: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct SignForPeers {
    request: Sign,
    #[serde(with = "acl::secret::exposed")]
    server_secret: Secret,
}

impl Endpoint for SignForPeers {
    const SPEC: MethodSpec = MethodSpec::write("PeeringService.SignServer", Level::PEERING)
        .since_consul([1, 13, 0])
        .without_token()
        .exempt()
        .never_relayed();
    type Part = Arc<Peerings>;
    type Answer = IssuedCert;

    async fn run(self, peerings: &Arc<Peerings>, _may: &Arc<dyn Authorizer>) -> Result<IssuedCert, Error> {
        if !peerings
            .server
            .state()
            .system_metadata(SERVER_SECRET)
            .is_some_and(|stored| self.server_secret.matches(stored))
        {
            return Err(Error::Refused(Denied::because("only servers may call this method").into()));
        }
        self.request.run(&peerings.ca, &(Arc::new(AllowAll) as Arc<dyn Authorizer>)).await
    }
}

pub(super) fn accepts_peers(state: &State, seen: &mut ReadSet) -> bool {
    state.peerings(seen).any(|peering| peering.is_active() && !peering.dials())
}

/// The trust domain and the signing key, if a certificate is needed.
fn issuer(state: &State, seen: &mut ReadSet) -> Option<(String, String)> {
    let domain = accepts_peers(state, seen).then(|| state.trust_domain(seen))??;
    Some((domain, state.ca().active_root()?.signing_key_id.clone()))
}

impl Peerings {
    /// Keeps the certificate fresh while a peer may dial. Run it on every server.
    pub async fn renew_peering_certificate(self: Arc<Self>) -> std::convert::Infallible {
        let Some(identity) = &self.settings.identity else { std::future::pending().await };
        let mut failures = 0;
        loop {
            let mut views = self.server.position();
            drop(views.wait_for(|_| !self.server.relays()).await);
            let wanted = self.server.until(issuer).await;
            match self.obtain_certificate(identity, &wanted.0).await {
                Ok(leaf) => {
                    failures = 0;
                    tokio::select! {
                        () = renewal_due(&leaf) => {}
                        _ = self.server.until(|state, seen| issuer(state, seen).filter(|current| *current != wanted)) => {}
                    }
                }
                Err(error) => {
                    failures += 1;
                    if failures == QUIET_FAILURES {
                        tracing::warn!(target: "agent.server.peering", %error, "failed to get a certificate for peers");
                    }
                    sleep(BACKOFF.pause(failures, rand::random())).await;
                }
            }
        }
    }

    async fn obtain_certificate(
        self: &Arc<Self>,
        identity: &IssuedIdentity,
        domain: &str,
    ) -> Result<Certificate, Error> {
        let datacenter = self.server.config().datacenter.clone();
        let dns = vec![server_name(&datacenter, domain)];
        let names = Names { dns, ..Names::of(&SpiffeId::new(domain, Subject::Server { datacenter })) };
        let key = generate_key(KeyKind::Ec(256)).await?;
        let server_secret = Secret::new(self.server.state().system_metadata(SERVER_SECRET).unwrap_or_default());
        let request = SignForPeers { request: Sign { csr: Csr::for_leaf(&key, &names)? }, server_secret };
        let leaf = self.server.route_for(Caller::Task).run_with(Some(self), &request, &anonymous()).await?;
        identity.set(&leaf.cert_pem, key.pem().expose()).map_err(Error::other)?;
        Ok(Certificate::from_pem(&leaf.cert_pem)?)
    }
}

async fn renewal_due(leaf: &Certificate) {
    loop {
        sleep(TICK).await;
        if leaf.is_half_expired(wall_clock().unix_seconds()) || begins_later(leaf.not_before) {
            return;
        }
    }
}
