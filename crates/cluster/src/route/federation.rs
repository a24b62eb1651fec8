//! Federation: how this server reaches other datacenters, which one owns ACLs and config entries, and how a secondary
//! datacenter resolves tokens that it does not store.
//!
//! Not here: replication from the primary datacenter (`replication`).

use std::sync::Arc;
use std::time::Duration;

use acl::{Authorizer, Denied, ForwardedToken, Secret};
use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use server::{QueryResult, ReadMode, ReadOptions, RemoteToken};
use state::acl::{Policy, PolicyRead, TokenAnswer, TokenRead};
use state::{Query, ReadSet};

use super::call::{Attempt, Request};
use super::handle::Caller;
use super::servers::Datacenters;
use crate::features::replication::Replicated;
use crate::rpc::{Fields, Meta, RpcClient, RpcQuery, unfit};
use crate::tokens::lookup::{self, Source, TokenCache};
use crate::{Cluster, Error, LocalServer, MethodSpec, Owner};

/// A server that has not heard from its leader for this long is cut off. A non-voter still names its leader then.
const CUT_OFF: Duration = Duration::from_secs(5);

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
    /// Cached lookups in the primary datacenter, for tokens that are not replicated.
    pub lookups: TokenCache,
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
    pub(crate) fn in_datacenter(&self, datacenter: &str) -> Cluster {
        self.cluster_for(Caller::Task).of_datacenter(datacenter)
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
        let answer = self.in_datacenter(datacenter).quiet().read(query, options, &may).await?;
        if answer.meta.filtered { Err(state::Error::failed(refusal).into()) } else { Ok(answer) }
    }

    /// Resolves a token: in the primary datacenter if necessary, or at Consul while this server relays.
    pub async fn resolve(&self, token: &Secret) -> Result<Arc<dyn Authorizer>, Error> {
        if self.relays() {
            return self.resolve_at_consul(token).await;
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
    pub(crate) async fn resolve_for_call(&self, token: &Secret) -> Result<Arc<dyn Authorizer>, Error> {
        let may_lack_it = !self.has_caught_up() && !self.relays();
        self.resolve(token)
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
            self.set_remote_token(token, self.look_up(token).await);
        }
        // Replication deletes a token from the state only. An earlier lookup must not keep it valid.
        if self.has_remote_tokens() && self.has_all_tokens() {
            self.forget_remote_tokens();
        }
    }

    /// Whether [`LocalServer::fetch_token`] may have to ask the primary datacenter.
    pub(crate) fn must_fetch(&self, token: &Secret) -> bool {
        self.remote_primary().is_some()
            && self.acls_enabled()
            && !self.has_token(token)
            && !self.parts.federation.settings.lookups.is_fresh(token)
    }

    /// Boxed, so that other requests do not keep room for it.
    fn look_up<'a>(&'a self, token: &'a Secret) -> BoxFuture<'a, Option<RemoteToken>> {
        Box::pin(async { self.parts.federation.settings.lookups.resolve(&Primary(self.clone()), token).await.ok() })
    }

    /// A token with its policies and roles, from the primary datacenter if it is not stored here.
    pub(crate) async fn expanded_token(&self, token: &Secret) -> Result<TokenAnswer, Error> {
        if self.remote_primary().is_some() && !self.has_token(token) {
            return Box::pin(lookup::fetch_token(&Primary(self.clone()), token)).await;
        }
        let secret = if token.is_empty() { state::acl::ANONYMOUS_SECRET } else { token.expose() };
        let query = TokenRead { token_id: secret.to_owned(), token_id_type: "secret".to_owned(), expanded: true };
        Ok(query.run(&self.state(), &mut ReadSet::default())?.answer)
    }

    /// Whether the token can be resolved locally. Once tokens have been replicated, a local miss is authoritative too.
    fn has_token(&self, token: &Secret) -> bool {
        let state = self.state();
        let secret = if token.is_empty() { state::acl::ANONYMOUS_SECRET } else { token.expose() };
        state.acl_token_by_secret(secret).is_some() || self.has_all_tokens()
    }

    fn has_all_tokens(&self) -> bool {
        self.keeps_tokens() && !self.state().token_rows_are_empty()
    }

    pub(crate) fn replicated(&self) -> &Replicated {
        &self.parts.replicated
    }
}

/// Looks up tokens in the primary datacenter.
#[derive(Clone)]
struct Primary(LocalServer);

impl Primary {
    /// Prefers a server that has a leader. Another one may be cut off, and still have a deleted token. Its answer
    /// counts only if there is no better one, so that tokens work while the primary holds an election.
    async fn ask_connected(
        &self,
        primary: &str,
        spec: &'static MethodSpec,
        args: &Fields,
        may: &Arc<dyn Authorizer>,
    ) -> Result<Fields, Error> {
        let (cluster, doubtful) = (self.0.in_datacenter(primary).prompt(), &Mutex::new(None));
        let attempt = |attempt: Attempt<'_>| {
            let remote = attempt.remote();
            async move {
                let fields: Fields = remote?.ask(spec, args).await?;
                let meta = fields.read::<Meta>().map_err(|error| unfit(&error))?.facts(ReadMode::Stale);
                if meta.known_leader && meta.last_contact < CUT_OFF {
                    return Ok(fields);
                }
                *doubtful.lock() = Some(fields);
                // This moves the server to the end of the list, and the call to the next one.
                Err(Error::Unreachable("the server has no leader".to_owned()))
            }
        };
        match cluster.call(Request::new(spec, may), attempt).await {
            Err(error) if !matches!(error, Error::Refused(_)) => doubtful.lock().take().ok_or(error),
            result => result,
        }
    }
}

impl Source for Primary {
    fn datacenter(&self) -> &str {
        // Policies can be scoped to datacenters, so resolve the token for the datacenter where it is used.
        &self.0.config().datacenter
    }

    async fn call(&self, spec: &'static MethodSpec, args: &Fields, may: &Arc<dyn Authorizer>) -> Result<Fields, Error> {
        let primary = self.0.remote_primary().ok_or(Error::NoPath)?;
        let fields = self.ask_connected(primary, spec, args, may).await?;
        // Older servers do not say where a token comes from.
        Ok(fields.and(Fields::of("SourceDatacenter", primary).map_err(|error| unfit(&error))?))
    }

    fn withheld_policy(&self, id: &str) -> Result<Option<Arc<Policy>>, Error> {
        let query = PolicyRead { policy_id: id.to_owned(), ..PolicyRead::default() };
        let copy = query.run(&self.0.state(), &mut ReadSet::default())?.answer;
        copy.map(Some).ok_or_else(|| Error::Refused(Denied::because("a policy is not replicated yet").into()))
    }
}
