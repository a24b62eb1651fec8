//! This server among several datacenters: how the others are reached, and which of them owns access control and config
//! entries.
//!
//! Not here: copying what the primary datacenter owns (`agent::replication`).

use std::sync::Arc;

use acl::{Authorizer, ForwardedToken, Secret};
use state::Index;
use state::acl::{TokenAnswer, TokenRead};

use crate::endpoint::Endpoint;
use crate::lookup::{Source, TokenCache};
use crate::replication::Replicated;
use crate::rpc::Datacenters;
use crate::{Error, ReadMode, ReadOptions, Server};

/// The other datacenters, and the rules between them.
pub struct Federation {
    pub datacenters: Datacenters,
    /// The datacenter that owns policies, roles, global tokens and config entries; `None` if it is this one.
    pub primary: Option<String>,
    /// Tokens of the primary datacenter are copied here, and local ones may be made (`acl.enable_token_replication`).
    pub replicates_tokens: bool,
    /// What the primary datacenter said of tokens that are not copied here.
    pub lookups: TokenCache,
}

impl Server {
    /// Lets requests go to other datacenters. Call it once, before the server is asked anything.
    pub fn federate(&self, federation: Federation) {
        assert!(self.shared.federation.set(federation).is_ok(), "a server is federated once");
    }

    #[must_use]
    pub fn federation(&self) -> Option<&Federation> {
        self.shared.federation.get()
    }

    /// The datacenter that owns access control and config entries, unless it is this one.
    #[must_use]
    pub fn primary_elsewhere(&self) -> Option<&str> {
        self.federation()?.primary.as_deref()
    }

    /// Whether tokens may be made that hold in this datacenter only: where those of the primary are not copied, tokens are
    /// looked up there, and a local one would be known to nobody.
    #[must_use]
    pub fn keeps_tokens(&self) -> bool {
        self.federation().is_none_or(|federation| federation.primary.is_none() || federation.replicates_tokens)
    }

    /// The token that goes along to another datacenter. A local one is not known there, so that none goes in its place.
    #[must_use]
    pub fn token_abroad(&self, token: &Secret) -> Secret {
        let known = self.state().acl_token_by_secret(token.expose());
        if known.is_some_and(|known| known.local) { Secret::default() } else { token.clone() }
    }

    /// The datacenter that a method belongs to whatever is asked for, unless that is this one. Config entries are changed in
    /// the primary; so are tokens read there where they are not copied.
    #[must_use]
    pub fn owner_of(&self, method: &str) -> Option<&str> {
        let primary = self.primary_elsewhere()?;
        let is_primary_s = match method {
            "ConfigEntry.Apply" | "ConfigEntry.Delete" => true,
            "ACL.TokenRead" | "ACL.TokenList" | "ACL.TokenBatchRead" => !self.keeps_tokens(),
            _ => false,
        };
        is_primary_s.then_some(primary)
    }

    /// Does what has an endpoint of its own, in the primary datacenter if that owns what is changed.
    pub async fn run<E: Endpoint>(&self, request: E, may: &Arc<dyn Authorizer>) -> Result<E::Answer, Error> {
        let Some(primary) = self.primary_elsewhere().filter(|_| request.is_primary_s(self, &**may)) else {
            let timer = self.time_call(Some(E::METHOD), None);
            return request.run(self, may).await.inspect(|_| timer.succeeded());
        };
        let datacenters = self.datacenters()?;
        let far = &datacenters.far(primary);
        let may: &dyn Authorizer =
            &ForwardedToken::granting(self.token_abroad(&may.secret().cloned().unwrap_or_default()));
        let request = &request;
        let ask = |server| async move { far.ask(server, E::METHOD, request, may).await };
        datacenters.ask(primary, |error| matches!(error, Error::NoLeader | Error::Unreachable(_)), ask).await
    }

    /// Finds out about a token that only the primary datacenter knows, for [`Server::authorizer`] to give. What holds while
    /// that cannot be asked is for `acl.down_policy` to say.
    pub async fn learn(&self, token: &Secret) {
        let Some(federation) = self.federation().filter(|federation| federation.primary.is_some()) else { return };
        if !self.acls_enabled() || self.has_token(token) {
            return;
        }
        let may = federation.lookups.authorizer(&Primary(self), token).await;
        self.shared.tokens.told(token, may.ok());
    }

    /// Whether the own tables say what a token may do. They say that there is none once they were copied.
    fn has_token(&self, token: &Secret) -> bool {
        let state = self.state();
        let secret = if token.is_empty() { state::acl::ANONYMOUS_SECRET } else { token.expose() };
        state.acl_token_by_secret(secret).is_some() || (self.keeps_tokens() && !state.token_rows_are_empty())
    }

    pub(crate) fn replicated(&self) -> &Replicated {
        &self.shared.replicated
    }

    /// How other datacenters are asked; an error in a server that knows of none.
    pub(crate) fn datacenters(&self) -> Result<&Datacenters, Error> {
        self.federation().map(|federation| &federation.datacenters).ok_or(Error::NoPath)
    }
}

/// The primary datacenter as whoever has the tokens.
struct Primary<'a>(&'a Server);

impl Source for Primary<'_> {
    fn datacenter(&self) -> &str {
        // Policies may hold in some datacenters only: what counts is where the token is used.
        &self.0.shared.config.datacenter
    }

    async fn tell(&self, query: &TokenRead, may: &Arc<dyn Authorizer>) -> Result<TokenAnswer, Error> {
        let (datacenters, primary) = (self.0.datacenters()?, self.0.primary_elsewhere().ok_or(Error::NoPath)?);
        let options = &ReadOptions { mode: ReadMode::Stale, min_index: Index(0), ..ReadOptions::default() };
        let far = &datacenters.far(primary);
        let ask = |server| async move { far.read(server, query, options, &**may).await };
        Ok(datacenters.ask(primary, |error| matches!(error, Error::Unreachable(_)), ask).await?.answer)
    }
}
