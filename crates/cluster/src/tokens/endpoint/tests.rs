//! Endpoints on a whole server in memory.

use std::sync::Arc;

use acl::{Authorizer, DefaultPolicy, Secret};
use server::Config;
use state::acl::{LegacyToken, Link, Policy, Token};

use super::{
    AuthorizationRequest, BootstrapTokens, Explain, LegacyApply, PolicyResolve, PolicySet, TokenDelete, TokenSet,
};
use crate::LocalServer;
use crate::route::endpoint::Endpoint;
use crate::tests::{config, start};

async fn server() -> LocalServer {
    let config = Config { acls: Some(DefaultPolicy::Deny), ..config() };
    let server = start(config);
    server.settle_acls(&Secret::new("root")).await.unwrap();
    server
}

fn of(server: &LocalServer, secret: &str) -> Arc<dyn Authorizer> {
    server.authorizer(secret).unwrap()
}

fn text<T: std::fmt::Debug>(refused: Result<T, impl ToString>) -> String {
    refused.unwrap_err().to_string()
}

#[tokio::test]
async fn a_token_is_made_with_a_policy_and_explains_itself() {
    let server = server().await;
    let root = of(&server, "root");
    let rules = "key_prefix \"a/\" { policy = \"write\" }".to_owned();
    let policy = PolicySet { policy: Policy { name: "p".into(), rules, ..Policy::default() } };
    let policy = policy.run(&server, &root).await.unwrap();
    let policies = vec![Link { id: String::new(), name: "p".into() }];
    let create = TokenSet { acl_token: Token { policies, ..Token::default() }, create: true };
    assert!(text(create.clone().run(&server, &of(&server, "")).await).contains("lacks permission 'acl:write'"));
    let token = create.run(&server, &root).await.unwrap();
    assert_eq!((token.policies[0].id.as_str(), token.policies[0].name.as_str()), (policy.id.as_str(), "p"));

    let own = of(&server, token.secret_id.expose());
    let explain = |segment: &str| Explain {
        wanted: AuthorizationRequest { resource: "key".into(), segment: segment.into(), access: "write".into() },
        ..Explain::default()
    };
    let why = explain("a/b").run(&server, &own).await.unwrap();
    assert_eq!((why.allowed, why.policy.as_deref(), why.needed), (true, Some("p"), None));
    let why = explain("b").run(&server, &own).await.unwrap();
    assert_eq!((why.allowed, why.default), (false, true));
    assert_eq!(why.needed.as_deref(), Some("key \"b\" { policy = \"write\" }"));

    // A token can resolve only its own policies.
    let mine = PolicyResolve { policy_ids: vec![policy.id.clone()] }.run(&server, &own).await.unwrap();
    assert_eq!(mine.get::<Vec<Policy>>("Policies").unwrap()[0].id, policy.id);
    let others = PolicyResolve { policy_ids: vec![state::acl::MANAGEMENT_ID.into()] };
    assert_eq!(text(others.run(&server, &own).await), "Permission denied");

    let delete = TokenDelete { token_id: token.accessor_id };
    assert_eq!(delete.clone().run(&server, &root).await.unwrap(), delete.token_id);
    assert_eq!(text(delete.run(&server, &root).await), "token does not exist: ACL not found");
    assert_eq!(text(server.authorizer(token.secret_id.expose()).map(drop)), "ACL not found");
}

#[tokio::test]
async fn a_cluster_is_bootstrapped_once() {
    let server = server().await;
    let again = BootstrapTokens::default().run(&server, &of(&server, "")).await;
    assert!(text(again).starts_with("ACL bootstrap no longer allowed (reset index: "));
}

#[tokio::test]
async fn legacy_tokens_are_known_by_their_secret() {
    let server = server().await;
    let root = of(&server, "root");
    let set = |id: &str, r#type: &str, rules: &str| LegacyApply {
        op: state::acl::SET.into(),
        acl: LegacyToken { id: Secret::new(id), r#type: r#type.into(), rules: rules.into(), ..LegacyToken::default() },
    };
    let rules = "key \"a\" { policy = \"write\" }";
    assert_eq!(set("not-a-uuid", "client", rules).run(&server, &root).await.unwrap(), "not-a-uuid");
    let need = acl::Need::write(acl::Resource::Key(b"abc"));
    assert!(of(&server, "not-a-uuid").allows(need), "names of legacy rules are prefixes");
    assert!(!of(&server, "").allows(need));
    set("anonymous", "client", rules).run(&server, &root).await.unwrap();
    assert!(of(&server, "").allows(need), "the anonymous token has the rules that it was given");
    assert_eq!(text(set("x", "zork", "").run(&server, &root).await), "Invalid ACL Type");
    assert!(text(set("x", "client", "zork {").run(&server, &root).await).starts_with("ACL rule compilation failed: "));
    assert!(server.authorizer("x").is_err(), "nothing was stored");
}
