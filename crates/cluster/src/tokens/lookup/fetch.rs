//! Fetches a token with its roles and policies from servers of any version.
//!
//! Invariants: the result has every policy that applies here, since a missing one might deny something.

use std::collections::BTreeSet;
use std::sync::Arc;

use acl::{Authorizer, Denied, ForwardedToken, Secret};
use serde::Serialize;

use state::acl::{ANONYMOUS_SECRET, Expanded, Policy, Role, Token, TokenAnswer, TokenRead};

use super::Source;
use crate::route::endpoint::Endpoint;
use crate::rpc::{DeclaredQuery as _, Fields, RpcQuery, unfit};
use crate::tokens::endpoint::{PolicyResolve, RoleResolve};
use crate::{Error, MethodSpec};

/// How often the lookup starts again because the token has changed between two calls.
const ATTEMPTS_MAX: usize = 3;

pub(crate) async fn fetch_token(source: &impl Source, secret: &Secret) -> Result<TokenAnswer, Error> {
    let secret = if secret.is_empty() { Secret::new(ANONYMOUS_SECRET) } else { secret.clone() };
    let lookup = Lookup { source, secret };
    for _ in 0..ATTEMPTS_MAX {
        let answer = lookup.token().await?;
        let (Some(token), None) = (&answer.token, &answer.expanded) else { return Ok(answer) };
        if let Some(expanded) = lookup.expand(token).await? {
            return Ok(TokenAnswer { expanded: Some(expanded), ..answer });
        }
    }
    Err(state::Error::from(Denied::because("the token keeps changing")).into())
}

struct Lookup<'a, S> {
    source: &'a S,
    secret: Secret,
}

impl<S: Source> Lookup<'_, S> {
    async fn token(&self) -> Result<TokenAnswer, Error> {
        let token_id = self.secret.expose().to_owned();
        let query = TokenRead { token_id, token_id_type: "secret".to_owned(), expanded: true };
        let fields = self.call(&TokenRead::SPEC, &query).await?;
        let answer = query.unpack(&fields).map_err(|error| unfit(&error))?;
        let origin: String = fields.get("SourceDatacenter").map_err(|error| unfit(&error))?;
        let is_foreign = !origin.is_empty() && origin != self.source.datacenter();
        let is_local = answer.token.as_ref().is_some_and(|token| token.local);
        Ok(if is_local && is_foreign { TokenAnswer::default() } else { answer })
    }

    /// Does what servers before Consul 1.12 cannot do in one call. `None` if the token has changed meanwhile.
    async fn expand(&self, token: &Arc<Token>) -> Result<Option<Expanded>, Error> {
        let Some(roles) = self.roles(token).await? else { return Ok(None) };
        let links = token.policies.iter().chain(roles.iter().flat_map(|role| &role.policies));
        let mut missing: BTreeSet<String> = links.map(|link| link.id.clone()).collect();
        let mut policies = Vec::new();
        if let Some(all) = self.policies(missing.iter().cloned().collect()).await? {
            policies = all;
        } else {
            // Compat: Consul refuses the whole call if a role has a policy for another datacenter.
            for id in &missing {
                policies.extend(self.policies(vec![id.clone()]).await?.unwrap_or_default());
            }
            if self.token().await?.token.as_ref() != Some(token) || self.roles(token).await?.as_ref() != Some(&roles) {
                return Ok(None);
            }
        }
        for policy in &policies {
            missing.remove(&policy.id);
        }
        for id in &missing {
            policies.extend(self.source.withheld_policy(id)?);
        }
        Ok(Some(Expanded::with_identities(token, roles, policies)))
    }

    async fn roles(&self, token: &Token) -> Result<Option<Vec<Arc<Role>>>, Error> {
        if token.roles.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let role_ids = token.roles.iter().map(|link| link.id.clone()).collect();
        let fields = self.unless_refused(&RoleResolve { role_ids }).await?;
        fields.map(|fields| fields.get("Roles")).transpose().map_err(|error| unfit(&error))
    }

    async fn policies(&self, policy_ids: Vec<String>) -> Result<Option<Vec<Arc<Policy>>>, Error> {
        if policy_ids.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let fields = self.unless_refused(&PolicyResolve { policy_ids }).await?;
        fields.map(|fields| fields.get("Policies")).transpose().map_err(|error| unfit(&error))
    }

    async fn unless_refused<E: Endpoint>(&self, request: &E) -> Result<Option<Fields>, Error> {
        match self.call(&E::SPEC, request).await {
            Err(Error::Refused(_)) => Ok(None),
            answered => answered.map(Some),
        }
    }

    async fn call(&self, spec: &'static MethodSpec, args: &(impl Serialize + Sync)) -> Result<Fields, Error> {
        let args = Fields::all(args).and_then(|args| Ok(args.and(Fields::of("AllowStale", &true)?)));
        let args = args.map_err(|error| unfit(&error))?;
        let may: Arc<dyn Authorizer> = Arc::new(ForwardedToken::refusing(self.secret.clone()));
        self.source.call(spec, &args, &may).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use acl::{Authorizer, DefaultPolicy, Denied, Need, Resource, Secret};
    use serde_json::{Value, json};
    use state::acl::Policy;

    use crate::Error;
    use crate::rpc::Fields;
    use crate::tokens::lookup::{LookupSettings, Source, TokenCache};

    /// Ignores `Expanded`, and gives this response to `ACL.TokenRead`. The policy `write` allows the service `write`,
    /// and `deny` denies the service `deny`. The policy `elsewhere` is for another datacenter.
    #[derive(Clone)]
    struct OldServer(Value);

    impl Source for OldServer {
        fn datacenter(&self) -> &'static str {
            "dc1"
        }

        async fn call(
            &self,
            spec: &'static crate::MethodSpec,
            args: &Fields,
            _may: &Arc<dyn Authorizer>,
        ) -> Result<Fields, Error> {
            let ids: Vec<String> = args.get("PolicyIDs").unwrap();
            let policy = |id| json!({"ID": id, "Rules": format!("service {id:?} {{ policy = {id:?} }}")});
            let response = match spec.name {
                "ACL.TokenRead" => self.0.clone(),
                "ACL.RoleResolve" => json!({"Roles": [{"ID": "role",
                    "Policies": [{"ID": "write"}, {"ID": "elsewhere"}],
                    "ServiceIdentities": [{"ServiceName": "web"}]}]}),
                _ if ids.iter().any(|id| id == "elsewhere") => return Err(Error::Refused(Denied::because("").into())),
                _ => json!({"Policies": ids.iter().map(policy).collect::<Vec<_>>()}),
            };
            Ok(Fields::all(&response).unwrap())
        }

        fn withheld_policy(&self, _id: &str) -> Result<Option<Arc<Policy>>, Error> {
            Ok(None)
        }
    }

    async fn writable(response: Value, default: DefaultPolicy) -> Option<String> {
        let cache = TokenCache::new(LookupSettings { enabled: true, default, ..LookupSettings::default() });
        let may = cache.authorizer(&OldServer(response), &Secret::new("secret")).await.ok()?;
        let mut services = vec!["write", "deny", "web", "other"];
        services.retain(|service| may.allows(Need::write(Resource::Service(service))));
        Some(services.join(" "))
    }

    #[tokio::test]
    async fn tokens_have_their_permissions_if_the_server_cannot_expand_them() {
        for (token, default, expected) in [
            (json!({"Roles": [{"ID": "role"}]}), DefaultPolicy::Deny, "write web"),
            (json!({"Policies": [{"ID": "deny"}]}), DefaultPolicy::Allow, "write web other"),
            (json!({"ServiceIdentities": [{"ServiceName": "web"}]}), DefaultPolicy::Deny, "web"),
            (json!({"ServiceIdentities": [{"ServiceName": "web", "Datacenters": ["dc2"]}]}), DefaultPolicy::Deny, ""),
            (json!({"Type": "management"}), DefaultPolicy::Deny, "write deny web other"),
            (
                json!({"Type": "client", "Rules": r#"service "w" { policy = "write" }"#}),
                DefaultPolicy::Deny,
                "write web",
            ),
        ] {
            assert_eq!(writable(json!({"Token": token}), default).await.as_deref(), Some(expected), "{token}");
        }
    }

    #[tokio::test]
    async fn the_rights_for_discovery_change_only_with_its_rules() {
        let cache = TokenCache::new(LookupSettings { enabled: true, ..LookupSettings::default() });
        let secret = Secret::new("secret");
        let rights = async |more: &str| {
            let rules = format!(r#"service "a" {{ policy = "read" }} {more} "b" {{ policy = "read" }}"#);
            let server = OldServer(json!({"Token": {"Type": "client", "Rules": rules}}));
            cache.rights(&server, Some(&secret)).await.unwrap().unwrap()
        };

        assert_eq!(rights("key").await.discovery, rights("event").await.discovery);
        assert_ne!(rights("key").await.discovery, rights("node").await.discovery);
        assert_eq!(rights("key").await.version, rights("key").await.version);
        assert!(rights("key").await.version < rights("event").await.version);
    }

    #[tokio::test]
    async fn unknown_tokens_and_local_tokens_of_other_datacenters_are_refused() {
        for response in [json!({"Token": null}), json!({"Token": {"Local": true}, "SourceDatacenter": "dc2"})] {
            assert_eq!(writable(response, DefaultPolicy::Allow).await, None);
        }
    }
}
