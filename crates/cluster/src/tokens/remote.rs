//! The servers at which tokens are looked up: those of a client agent, the primary datacenter, or Consul in a migration.

use std::sync::Arc;
use std::time::Duration;

use acl::{Authorizer, Denied, Secret};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use server::{ReadMode, RemoteToken};
use state::acl::{Policy, PolicyRead, TokenAnswer, TokenRead};
use state::{Query, ReadSet};

use super::lookup::{Source, TokenCache, fetch_token};
use crate::route::call::{Attempt, Request};
use crate::route::federation::Resolver;
use crate::route::handle::Caller;
use crate::rpc::{Fields, Meta, unfit};
use crate::{Error, LocalServer, MethodSpec, Route};

/// A server that has not heard from its leader for this long is cut off. A non-voter still names its leader then.
const CUT_OFF: Duration = Duration::from_secs(5);

/// The tokens that others have resolved for this server.
pub(crate) struct RemoteTokens {
    at_primary: TokenCache,
    at_consul: TokenCache,
}

impl RemoteTokens {
    pub(crate) fn new(lookups: TokenCache) -> Self {
        RemoteTokens { at_consul: lookups.another(), at_primary: lookups }
    }
}

impl Resolver for RemoteTokens {
    fn at_primary<'a>(&'a self, server: &'a LocalServer, token: &'a Secret) -> BoxFuture<'a, Option<RemoteToken>> {
        Box::pin(async { self.at_primary.resolve(&Primary(server.clone()), token).await.ok() })
    }

    fn is_fresh(&self, token: &Secret) -> bool {
        self.at_primary.is_fresh(token)
    }

    fn at_consul<'a>(
        &'a self,
        server: &'a LocalServer,
        token: &'a Secret,
    ) -> BoxFuture<'a, Result<Arc<dyn Authorizer>, Error>> {
        Box::pin(async move { self.at_consul.authorizer(&server.route_for(Caller::Task), token).await })
    }

    fn policy_words(&self) -> (&'static str, &'static str) {
        self.at_primary.policy_words()
    }
}

/// A token with its policies and roles, from the primary datacenter if it is not stored here.
pub(crate) async fn expanded_token(server: &LocalServer, token: &Secret) -> Result<TokenAnswer, Error> {
    if server.remote_primary().is_some() && !server.has_token(token) {
        return Box::pin(fetch_token(&Primary(server.clone()), token)).await;
    }
    let secret = if token.is_empty() { state::acl::ANONYMOUS_SECRET } else { token.expose() };
    let query = TokenRead { token_id: secret.to_owned(), token_id_type: "secret".to_owned(), expanded: true };
    Ok(query.run(&server.state(), &mut ReadSet::default())?.answer)
}

impl Source for Route {
    fn datacenter(&self) -> &str {
        &self.client.datacenter
    }

    async fn call(&self, spec: &'static MethodSpec, args: &Fields, may: &Arc<dyn Authorizer>) -> Result<Fields, Error> {
        Route { is_token_lookup: true, ..self.clone().prompt() }.ask(spec, args, may).await
    }

    async fn until_given_up(&self) {
        match self.servers() {
            Some(servers) if self.is_prompt => servers.none().await,
            _ => std::future::pending().await,
        }
    }

    fn withheld_policy(&self, _id: &str) -> Result<Option<Arc<Policy>>, Error> {
        Ok(None)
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
        let (route, doubtful) = (self.0.in_datacenter(primary).prompt(), &Mutex::new(None));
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
        match route.call(Request::new(spec, may), attempt).await {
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
