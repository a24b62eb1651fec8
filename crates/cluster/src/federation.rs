//! Federation: how this server reaches other datacenters, and which datacenter owns ACLs and config entries.
//!
//! Not here: replication from the primary datacenter (`replication`).

use std::sync::Arc;

use acl::{Authorizer, Denied, ForwardedToken, Secret};
use state::acl::{Policy, PolicyRead, TokenAnswer, TokenRead};
use state::{Query, ReadSet};

use crate::endpoint::Endpoint;
use crate::lookup::{Source, TokenCache, fetch_token};
use crate::replication::Replicated;
use crate::rpc::{Datacenters, Fields, unfit};
use crate::{Error, LocalServer};

/// The other datacenters and the federation settings.
pub struct Federation {
    pub datacenters: Datacenters,
    /// The datacenter that owns policies, roles, global tokens and config entries; `None` if it is this one.
    pub primary: Option<String>,
    /// Whether tokens are replicated from the primary, which also enables local tokens
    /// (`acl.enable_token_replication`).
    pub replicates_tokens: bool,
    /// Cached lookups in the primary datacenter, for tokens that are not replicated.
    pub lookups: TokenCache,
}

impl LocalServer {
    /// Enables forwarding to other datacenters. Call once, before serving requests.
    pub fn federate(&self, federation: Federation) {
        assert!(self.parts.federation.set(federation).is_ok(), "a server is federated once");
    }

    #[must_use]
    pub fn federation(&self) -> Option<&Federation> {
        self.parts.federation.get()
    }

    /// The datacenter that owns access control and config entries, unless it is this one.
    #[must_use]
    pub fn remote_primary(&self) -> Option<&str> {
        self.federation()?.primary.as_deref()
    }

    /// Whether local tokens can be created. Without token replication, tokens are resolved in the primary datacenter,
    /// which would not know a local token.
    #[must_use]
    pub fn keeps_tokens(&self) -> bool {
        self.federation().is_none_or(|federation| federation.primary.is_none() || federation.replicates_tokens)
    }

    /// The token to forward to another datacenter. Local tokens are unknown there, so they are stripped.
    #[must_use]
    pub fn token_to_forward(&self, token: &Secret) -> Secret {
        let known = self.state().acl_token_by_secret(token.expose());
        if known.is_some_and(|known| known.local) { Secret::default() } else { token.clone() }
    }

    /// The remote datacenter that must handle this method regardless of the one requested, if any. The primary handles
    /// config entry writes, and token reads if tokens are not replicated.
    #[must_use]
    pub fn owner_of(&self, method: &str) -> Option<&str> {
        let primary = self.remote_primary()?;
        let belongs_to_primary = match method {
            "ConfigEntry.Apply" | "ConfigEntry.Delete" => true,
            "ACL.TokenRead" | "ACL.TokenList" | "ACL.TokenBatchRead" | "ACL.Get" | "ACL.List" => !self.keeps_tokens(),
            _ => false,
        };
        belongs_to_primary.then_some(primary)
    }

    /// Runs an endpoint request, forwarding it to the primary datacenter if the primary owns the affected data.
    pub async fn run<E: Endpoint>(&self, request: E, may: &Arc<dyn Authorizer>) -> Result<E::Answer, Error> {
        let Some(primary) = self.remote_primary().filter(|_| request.belongs_to_primary(self, &**may)) else {
            let timer = self.time_call(Some(E::METHOD), None);
            return request.run(self, may).await.inspect(|_| timer.succeeded());
        };
        let datacenters = self.datacenters()?;
        let far = &datacenters.far(primary);
        let may: &dyn Authorizer =
            &ForwardedToken::granting(self.token_to_forward(&may.secret().cloned().unwrap_or_default()));
        let request = &request;
        let ask = |server| async move { far.ask(server, E::METHOD, request, may).await };
        datacenters.ask(primary, |error| matches!(error, Error::NoLeader | Error::Unreachable(_)), ask).await
    }

    /// Resolves a token in the primary datacenter and caches it for [`Server::authorizer`]. If the primary is
    /// unreachable, `acl.down_policy` applies.
    pub async fn learn(&self, token: &Secret) {
        let Some(federation) = self.federation().filter(|federation| federation.primary.is_some()) else { return };
        if !self.acls_enabled() || self.has_token(token) {
            return;
        }
        // Boxed, so that other requests do not keep room for it.
        let may = Box::pin(federation.lookups.authorizer(&Primary(self), token)).await;
        self.set_remote_token(token, may.ok());
    }

    /// A token with its policies and roles, from the primary datacenter if it is not stored here.
    pub(crate) async fn expanded_token(&self, token: &Secret) -> Result<TokenAnswer, Error> {
        if self.remote_primary().is_some() && !self.has_token(token) {
            return Box::pin(fetch_token(&Primary(self), token)).await;
        }
        let secret = if token.is_empty() { state::acl::ANONYMOUS_SECRET } else { token.expose() };
        let query = TokenRead { token_id: secret.to_owned(), token_id_type: "secret".to_owned(), expanded: true };
        Ok(query.run(&self.state(), &mut ReadSet::default())?.answer)
    }

    /// Whether the token can be resolved locally. Once tokens have been replicated, a local miss is authoritative too.
    fn has_token(&self, token: &Secret) -> bool {
        let state = self.state();
        let secret = if token.is_empty() { state::acl::ANONYMOUS_SECRET } else { token.expose() };
        state.acl_token_by_secret(secret).is_some() || (self.keeps_tokens() && !state.token_rows_are_empty())
    }

    pub(crate) fn replicated(&self) -> &Replicated {
        &self.parts.replicated
    }

    /// The routes to other datacenters. Fails if this server is not federated.
    pub(crate) fn datacenters(&self) -> Result<&Datacenters, Error> {
        self.federation().map(|federation| &federation.datacenters).ok_or(Error::NoPath)
    }
}

/// Looks up tokens in the primary datacenter.
struct Primary<'a>(&'a LocalServer);

impl Source for Primary<'_> {
    fn datacenter(&self) -> &str {
        // Policies can be scoped to datacenters, so resolve the token for the datacenter where it is used.
        &self.0.config().datacenter
    }

    async fn call(&self, method: &'static str, args: &Fields, may: &dyn Authorizer) -> Result<Fields, Error> {
        let (datacenters, primary) = (self.0.datacenters()?, self.0.remote_primary().ok_or(Error::NoPath)?);
        let far = &datacenters.far(primary);
        let ask = |server| async move { far.ask(server, method, args, may).await };
        let fields: Fields = datacenters.ask(primary, |error| matches!(error, Error::Unreachable(_)), ask).await?;
        // Older servers do not say where a token comes from.
        Ok(fields.and(Fields::of("SourceDatacenter", primary).map_err(|error| unfit(&error))?))
    }

    fn withheld_policy(&self, id: &str) -> Result<Option<Arc<Policy>>, Error> {
        let query = PolicyRead { policy_id: id.to_owned(), ..PolicyRead::default() };
        let copy = query.run(&self.0.state(), &mut ReadSet::default())?.answer;
        copy.map(Some).ok_or_else(|| Error::Refused(Denied::because("a policy is not replicated yet").into()))
    }
}
