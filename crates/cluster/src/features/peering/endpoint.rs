//! The requests that create and delete peerings.

use std::sync::Arc;
use std::time::Duration;

use acl::{AllowAll, Authorizer, Need, Resource, Secret};
use go::quote;
use server::wall_clock;
use state::catalog::StringMap;
use state::peering::admit::{self, PEERINGS_MAX};
use state::peering::{
    Peering, PeeringCommand, Phase, Remote, SecretChange, SecretPair, SecretsWrite, Token, TokenRemote, server_name,
};
use state::{Command, Level, ReadSet};
use tokio::time::{Instant, timeout_at};

use super::{Peerings, random_id, refused};
use crate::route::endpoint::Endpoint;
use crate::rpc::audit::Object;
use crate::rpc::peering::{
    Establish, ExchangeSecret, Exchanged, GenerateToken, GeneratedToken, Nothing, PeeringDelete,
};
use crate::{Error, MethodSpec};

/// A new leader registers the servers in the catalog within this time.
const ADDRESSES_WAIT: Duration = Duration::from_secs(2);

impl Endpoint for GenerateToken {
    const SPEC: MethodSpec = MethodSpec::once("PeeringService.GenerateToken", Level::PEERING)
        .since_consul([1, 13, 0])
        .timed("consul.peering.generate_token");
    type Part = Arc<Peerings>;
    type Answer = GeneratedToken;

    fn object(&self) -> Option<Object> {
        Some(Object::new("generate-token", "peering", &self.peer_name))
    }

    /// A new token replaces an unused one. A stream that is connected stays.
    async fn run(self, peerings: &Arc<Peerings>, may: &Arc<dyn Authorizer>) -> Result<GeneratedToken, Error> {
        let server = &peerings.server;
        peerings.admit_peering(&self.peer_name, &self.partition, &self.meta, &**may).await?;
        admit::addresses(&self.server_external_addresses).map_err(refused)?;
        if !server.connect_enabled() {
            return Err(refused("connect.enabled must be true on the servers to generate peering tokens"));
        }
        if peerings.settings.identity.is_none() {
            return Err(refused("TLS for gRPC must be enabled when generating peering tokens: set ports.grpc_tls"));
        }
        peerings.ca.await_root().await?;
        let bundle = server.state().own_trust_bundle(&mut ReadSet::default());
        let bundle = bundle.ok_or_else(|| refused("CA has not finished initializing"))?;
        let server_addresses = peerings.await_addresses(self.server_external_addresses.is_empty()).await?;

        let _changing = peerings.changing.lock().await;
        let mut peering = peerings.peering_to_change(&self.peer_name, false)?;
        if peering.create_index == 0 || !self.meta.is_empty() {
            peering.meta = self.meta;
        }
        peering.set_phase(Phase::Pending);
        let (peering_id, secret) = (peering.id.clone(), random_id());
        let command = PeeringCommand::write(peering, Some(SecretChange::Generate(SecretPair::one(&secret))));
        let datacenter = server.config().datacenter.clone();
        let token = Token {
            server_name: server_name(&datacenter, &bundle.trust_domain),
            roots: bundle.root_pems,
            manual_server_addresses: self.server_external_addresses,
            server_addresses,
            peering_id,
            establishment_secret: Secret::new(secret),
            remote: TokenRemote {
                partition: "default".to_owned(),
                datacenter,
                locality: peerings.settings.locality.clone(),
            },
        };

        let generated = GeneratedToken { peering_token: token.encode() };
        server.commit(command, &generated, &**may).await?;
        Ok(generated)
    }
}

impl Endpoint for Establish {
    const SPEC: MethodSpec = MethodSpec::write("PeeringService.Establish", Level::PEERING)
        .since_consul([1, 13, 0])
        .timed("consul.peering.establish");
    type Part = Arc<Peerings>;
    type Answer = Nothing;

    fn object(&self) -> Option<Object> {
        Some(Object::new("establish", "peering", &self.peer_name))
    }

    async fn run(self, peerings: &Arc<Peerings>, may: &Arc<dyn Authorizer>) -> Result<Nothing, Error> {
        let server = &peerings.server;
        peerings.admit_peering(&self.peer_name, &self.partition, &self.meta, &**may).await?;
        let token = Token::decode(&self.peering_token)?;
        let own = server.state().trust_domain(&mut ReadSet::default());
        if own.as_ref().is_some_and(|domain| server_name(&server.config().datacenter, domain) == token.server_name) {
            return Err(refused(format!(
                "cannot create a peering within the same cluster {}",
                quote(&token.server_name)
            )));
        }
        if let Some(domain) = own.filter(|domain| token.server_name.ends_with(&format!(".peering.{domain}"))) {
            return Err(refused(format!("the peer has this cluster's trust domain {}", quote(&domain))));
        }
        let (before, TokenRemote { partition, datacenter, locality }) =
            (peerings.peering_to_change(&self.peer_name, true)?, token.remote);
        let peering = Peering {
            id: before.id.clone(),
            name: self.peer_name,
            meta: self.meta,
            peer_id: token.peering_id,
            peer_server_name: token.server_name,
            peer_server_addresses: token.server_addresses,
            manual_server_addresses: token.manual_server_addresses,
            peer_ca_pems: token.roots,
            remote: Some(Remote { partition, datacenter, locality }),
            phase: Phase::Establishing.into(),
            ..Peering::default()
        };
        // Gateways learn the peer's addresses from the stored peering. Without them, a failure needs no write at all.
        let is_announced = server.state().peers_through_gateways(&mut ReadSet::default());
        if is_announced {
            peerings.store_peering(peering.clone(), None).await?;
        }
        match peerings.exchange_secret(&peering, &token.establishment_secret).await {
            Ok(secret) => {
                peerings.store_peering(peering, Some(SecretChange::Establish(SecretPair::one(&secret)))).await?
            }
            Err(error) => {
                if is_announced {
                    peerings.store_peering(if before.dials() { before } else { deleted(&peering) }, None).await?;
                }
                return Err(error);
            }
        }
        Ok(Nothing {})
    }
}

impl Endpoint for PeeringDelete {
    const SPEC: MethodSpec = MethodSpec::write("PeeringService.PeeringDelete", Level::PEERING)
        .since_consul([1, 13, 0])
        .repeatable()
        .timed("consul.peering.delete");
    type Part = Arc<Peerings>;
    type Answer = Nothing;

    fn object(&self) -> Option<Object> {
        Some(Object::delete("peering", &self.name))
    }

    async fn run(self, peerings: &Arc<Peerings>, may: &Arc<dyn Authorizer>) -> Result<Nothing, Error> {
        let server = &peerings.server;
        peerings.permit_peering_change(&**may)?;
        let stored = server.state().peering(&self.name).filter(|stored| stored.phase() != Phase::Deleting).cloned();
        if let Some(stored) = stored {
            peerings.store_peering(deleted(&stored), None).await?;
        }
        Ok(Nothing {})
    }
}

fn deleted(peering: &Peering) -> Peering {
    Peering { phase: Phase::Deleting.into(), deleted_at: Some(wall_clock().into()), ..peering.clone() }
}

impl Endpoint for ExchangeSecret {
    const SPEC: MethodSpec = MethodSpec::write("PeerStreamService.ExchangeSecret", Level::PEERING)
        .without_token()
        .timed("consul.peering.exchange_secret");
    type Part = Arc<Peerings>;
    type Answer = Exchanged;

    async fn run(self, peerings: &Arc<Peerings>, _may: &Arc<dyn Authorizer>) -> Result<Exchanged, Error> {
        let server = &peerings.server;
        peerings.require_peering()?;
        let ExchangeSecret { peering_id, establishment_secret: secret } = self;
        let state = server.state();
        let is_active = state.peering_by_id(&peering_id).is_some_and(|peering| peering.is_active());
        if !is_active || !state.peering_secrets(&peering_id).is_some_and(|stored| stored.establishes(&secret)) {
            return Err(Error::WrongPeeringSecret);
        }
        drop(state);
        let stream_secret = random_id();
        let change = Some(SecretChange::Exchange(SecretPair { secret, pending: stream_secret.clone() }));
        server.write(Command::Peering(PeeringCommand::Secrets(SecretsWrite { peering_id, change })), &AllowAll).await?;
        Ok(Exchanged { stream_secret })
    }
}

impl Peerings {
    fn permit_peering_change(&self, may: &dyn Authorizer) -> Result<(), Error> {
        self.require_peering()?;
        Ok(may.require(Need::write(Resource::Peering)).map_err(state::Error::from)?)
    }

    async fn admit_peering(
        &self,
        name: &str,
        partition: &str,
        meta: &StringMap,
        may: &dyn Authorizer,
    ) -> Result<(), Error> {
        self.permit_peering_change(may)?;
        crate::rpc::grpc::require_default_tenant("", partition)?;
        admit::peering(name, meta)?;
        Ok(self.server.require_level(Level::PEERING).await?)
    }

    /// The stored peering, or a new one.
    fn peering_to_change(&self, name: &str, dials: bool) -> Result<Peering, Error> {
        let state = self.server.state();
        let obstacle = match state.peering(name) {
            Some(stored) if stored.phase() == Phase::Deleting => "it is being deleted".to_owned(),
            Some(stored) if stored.dials() == dials => return Ok(Peering::clone(stored)),
            Some(_) if dials => "there is an existing peering expecting to be dialed".to_owned(),
            Some(_) => "there is already an established peering".to_owned(),
            None if state.peerings(&mut ReadSet::default()).count() >= PEERINGS_MAX => {
                format!("there are {PEERINGS_MAX} already")
            }
            None => return Ok(Peering { id: random_id(), name: name.to_owned(), ..Peering::default() }),
        };
        Err(refused(format!("cannot create peering with name: {}; {obstacle}", quote(name))))
    }

    async fn store_peering(&self, peering: Peering, change: Option<SecretChange>) -> Result<(), Error> {
        let _changing = self.changing.lock().await;
        self.server.write(PeeringCommand::write(peering, change), &AllowAll).await.map(drop)
    }

    async fn await_addresses(&self, are_needed: bool) -> Result<Vec<String>, Error> {
        let deadline = Instant::now() + ADDRESSES_WAIT;
        loop {
            let (addresses, changes) = self.server.look(|state, seen| state.addresses_for_peers(seen));
            if !addresses.is_empty() || !are_needed {
                return Ok(addresses);
            }
            if timeout_at(deadline, changes.touched()).await.is_err() {
                return Err(refused(if self.server.state().peers_through_gateways(&mut ReadSet::default()) {
                    "PeerThroughMeshGateways is on, but no mesh gateway is registered"
                } else {
                    "no live server has ports.grpc_tls"
                }));
            }
        }
    }
}
