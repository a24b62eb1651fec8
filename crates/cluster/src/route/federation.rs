//! Federation: how this server reaches other datacenters, which one owns ACLs and config entries, and which
//! tokens it must look up elsewhere.
//!
//! Not here: replication from the primary datacenter (`features/replication`).

use std::sync::Arc;

use acl::{Authorizer, ForwardedToken, Secret};
use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use net::gateways::Gateways;
use server::{QueryResult, ReadOptions, RemoteToken};

use super::handle::Caller;
use super::servers::Datacenters;
use crate::rpc::{RpcClient, RpcQuery};
use crate::{Error, LocalServer, MethodSpec, Owner, Route};

/// How this datacenter relates to the primary one.
#[derive(Default)]
pub struct FederationSettings {
    /// The datacenter that owns policies, roles, global tokens and config entries; `None` if it is this one.
    pub primary: Option<String>,
    /// Whether tokens are replicated from the primary, which also enables local tokens
    /// (`acl.enable_token_replication`).
    pub replicates_tokens: bool,
    /// Whether local objects that the primary datacenter lacks may be deleted (`acl.replace_on_join`).
    pub replaces_own: bool,
}

/// Resolves the tokens that this server does not store. Its calls take the route themselves, so the futures are boxed.
pub(crate) trait Resolver: Send + Sync {
    /// If the primary datacenter is unreachable, `acl.down_policy` applies. `None` for an unknown token.
    fn at_primary<'a>(&'a self, server: &'a LocalServer, token: &'a Secret) -> BoxFuture<'a, Option<RemoteToken>>;

    /// Whether `at_primary` needs no call for this token.
    fn is_fresh(&self, token: &Secret) -> bool;

    /// Resolves a token as a client agent of Consul does, while this server relays.
    fn at_consul<'a>(
        &'a self,
        server: &'a LocalServer,
        token: &'a Secret,
    ) -> BoxFuture<'a, Result<Arc<dyn Authorizer>, Error>>;

    /// The default policy and the down policy, as the configuration spells them.
    fn policy_words(&self) -> (&'static str, &'static str);
}

pub(crate) struct Federation {
    pub settings: FederationSettings,
    datacenters: Datacenters,
    replication_token: ArcSwap<Secret>,
}

impl Federation {
    pub(crate) fn new(settings: FederationSettings, client: RpcClient) -> Self {
        Federation { settings, datacenters: Datacenters::new(client), replication_token: ArcSwap::default() }
    }
}

impl LocalServer {
    #[must_use]
    pub fn datacenters(&self) -> &Datacenters {
        &self.parts.federation.datacenters
    }

    /// The datacenter that owns access control and config entries, unless it is this one.
    #[must_use]
    pub fn remote_primary(&self) -> Option<&str> {
        self.parts.federation.settings.primary.as_deref()
    }

    /// Set if other datacenters are reached through mesh gateways.
    #[must_use]
    pub fn gateways(&self) -> Option<&Arc<Gateways>> {
        self.client().pool.gateways()
    }

    /// Whether local objects that the primary datacenter lacks may be deleted.
    pub(crate) fn replaces_own(&self) -> bool {
        self.parts.federation.settings.replaces_own
    }

    /// Whether local tokens can be created. Without token replication, tokens are resolved in the primary datacenter,
    /// which would not know a local token.
    pub(crate) fn keeps_tokens(&self) -> bool {
        self.remote_primary().is_none() || self.parts.federation.settings.replicates_tokens
    }

    /// Sets the token for this server's own requests to the primary datacenter.
    pub fn set_replication_token(&self, token: Secret) {
        self.parts.federation.replication_token.store(Arc::new(token));
    }

    pub(crate) fn replication_token(&self) -> Secret {
        Secret::clone(&self.parts.federation.replication_token.load())
    }

    /// The remote datacenter that must handle this method, if any.
    pub(crate) fn owner_of(&self, spec: &MethodSpec) -> Option<&str> {
        match spec.owner {
            Owner::Asked => None,
            Owner::Primary => self.remote_primary(),
            Owner::TokenStore => self.remote_primary().filter(|_| !self.keeps_tokens()),
        }
    }

    /// Like `owner_of`. A write with an identity goes to the datacenter that it is `named_for`, which has its receipt.
    pub(super) fn executor_of(&self, spec: &MethodSpec, named_for: Option<&str>) -> Result<Option<&str>, Error> {
        match (self.owner_of(spec), named_for) {
            (owner, None) => Ok(owner),
            _ if named_for == self.remote_primary() => Ok(self.remote_primary()),
            (Some(owner), _) => Err(Error::OwnedBy(owner.to_owned())),
            (None, Some(datacenter)) if datacenter == self.config().datacenter => Ok(None),
            (None, Some(_)) => Err(Error::OutdatedIdentity),
        }
    }

    /// Refuses to write a kind of config entry that is not copied from the primary datacenter. The write would go
    /// there like all others, and replace an entry that the caller cannot see here.
    pub(crate) fn require_replicated(&self, kind: &str) -> Result<(), Error> {
        if kind == "exported-services" && self.remote_primary().is_some() {
            return Err(state::Error::failed("exported-services writes must not target secondary datacenters.").into());
        }
        Ok(())
    }

    /// Carries a caller's token to another datacenter. Local tokens are unknown there, so they are stripped.
    pub(crate) fn forwarded(&self, token: Option<&Secret>) -> Arc<dyn Authorizer> {
        let is_local =
            |token: &&Secret| self.state().acl_token_by_secret(token.expose()).is_some_and(|known| known.local);
        Arc::new(ForwardedToken::granting(token.filter(|token| !is_local(token)).cloned().unwrap_or_default()))
    }

    /// A handle for this server's own requests to another datacenter.
    pub(crate) fn in_datacenter(&self, datacenter: &str) -> Route {
        self.route_for(Caller::Task).of_datacenter(datacenter)
    }

    /// Runs a query in another datacenter for replication. Fails with `refusal` if ACLs filtered the result, so that a
    /// partial result is not mistaken for a complete one.
    pub(crate) async fn read_all<Q: RpcQuery>(
        &self,
        datacenter: &str,
        query: &Q,
        options: &ReadOptions,
        token: Secret,
        refusal: &'static str,
    ) -> Result<QueryResult<Q::Answer>, Error> {
        // Compat: Consul 1.16 reports filtering to the anonymous token only if the request names it.
        let token = if token.is_empty() { Secret::new(state::acl::ANONYMOUS_SECRET) } else { token };
        let may: Arc<dyn Authorizer> = Arc::new(ForwardedToken::granting(token));
        let answer = self.in_datacenter(datacenter).quiet().query(query, options, &may).await?;
        if answer.meta.filtered { Err(state::Error::failed(refusal).into()) } else { Ok(answer) }
    }

    /// Resolves a token: in the primary datacenter if necessary, or at Consul while this server relays.
    pub async fn resolve(&self, token: &Secret) -> Result<Arc<dyn Authorizer>, Error> {
        if self.relays() {
            return self.resolver().at_consul(self, token).await;
        }
        self.fetch_token(token).await;
        Ok(self.authorizer(token.expose())?)
    }

    /// Resolves the token of a request, unless that was done when it arrived.
    pub(crate) async fn decide(&self, may: &Arc<dyn Authorizer>) -> Result<Arc<dyn Authorizer>, Error> {
        match may.secret().filter(|_| may.is_undecided()) {
            Some(token) => self.resolve_for_call(token).await,
            None => Ok(Arc::clone(may)),
        }
    }

    /// A server that has not caught up cannot tell that a token does not exist, so the call needs another one.
    async fn resolve_for_call(&self, token: &Secret) -> Result<Arc<dyn Authorizer>, Error> {
        let may_lack_it = !self.has_caught_up() && !self.relays();
        self.resolve_recent(token)
            .await
            .map_err(|error| if may_lack_it && error.is_unknown_token() { Error::NoLeader } else { error })
    }

    /// If only the primary datacenter knows this token, resolves it there for [`server::Server::authorizer`]. If the
    /// primary is unreachable, `acl.down_policy` applies.
    pub(crate) async fn fetch_token(&self, token: &Secret) {
        if self.remote_primary().is_none() || !self.acls_enabled() {
            return;
        }
        if !self.has_token(token) {
            self.set_remote_token(token, self.resolver().at_primary(self, token).await);
        }
        // Replication deletes a token from the state only. An earlier lookup must not keep it valid.
        if self.has_remote_tokens() && self.has_all_tokens() {
            self.forget_remote_tokens();
        }
    }

    /// Whether [`LocalServer::fetch_token`] may have to ask the primary datacenter.
    pub(crate) fn must_fetch(&self, token: &Secret) -> bool {
        self.is_remote_token(token) && !self.resolver().is_fresh(token)
    }

    /// Whether only the primary datacenter can know this token. This server then learns of no change to it.
    pub(crate) fn is_remote_token(&self, token: &Secret) -> bool {
        self.remote_primary().is_some() && self.acls_enabled() && !self.has_token(token)
    }

    /// Whether the token can be resolved locally. Once tokens have been replicated, a local miss is authoritative too.
    pub(crate) fn has_token(&self, token: &Secret) -> bool {
        let state = self.state();
        let secret = if token.is_empty() { state::acl::ANONYMOUS_SECRET } else { token.expose() };
        state.acl_token_by_secret(secret).is_some() || self.has_all_tokens()
    }

    fn has_all_tokens(&self) -> bool {
        self.keeps_tokens() && !self.state().token_rows_are_empty()
    }
}
