//! Logins of service accounts, with a simulated Kubernetes API.

use serde_json::{Value, json};

use super::stand_in::StandIn;
use super::{AuthMethod, Identity, RSA, Verifier, check_refused, log_in, method};

const REVIEWS: &str = "/sub/apis/authentication.k8s.io/v1/tokenreviews";
const ACCOUNT: &str = "/sub/api/v1/namespaces/default/serviceaccounts/demo";

struct Cluster {
    api: StandIn,
    method: AuthMethod,
    token: String,
}

impl Cluster {
    /// Knows one account and its token.
    async fn start() -> Cluster {
        let api = StandIn::encrypted().await;
        let config = json!({
            "Host": format!("{}/sub/", api.url),
            "CACert": api.authority,
            "ServiceAccountJWT": RSA.token("RS256", &json!({ "sub": "consul" })),
        });
        let cluster = Cluster { api, method: method("kubernetes", config), token: RSA.token("RS256", &json!({})) };
        cluster.review(json!({
            "authenticated": true,
            "user": { "username": "system:serviceaccount:default:demo", "uid": "u-1" },
        }));
        cluster.api.answer_json(ACCOUNT, &json!({ "kind": "ServiceAccount", "metadata": { "name": "demo" } }));
        cluster
    }

    fn review(&self, status: Value) {
        self.api.answer(REVIEWS, 201, json!({ "kind": "TokenReview", "status": status }).to_string());
    }

    async fn log_in(&self) -> Result<Identity, String> {
        log_in(&Verifier::default(), &self.method, &self.token).await
    }
}

#[tokio::test]
async fn the_cluster_vouches_for_its_accounts() {
    let cluster = Cluster::start().await;
    Verifier::default().check(&cluster.method).await.unwrap();
    let identity = cluster.log_in().await.unwrap();
    let values = ["namespace", "name", "uid"].map(|name| identity.values[&format!("serviceaccount.{name}")].as_str());
    assert_eq!(values, ["default", "demo", "u-1"]);
    assert!(identity.selected("serviceaccount.namespace == default and serviceaccount.name matches \"^d\""));
    assert!(!identity.selected("serviceaccount.uid == x"));
    let asked = cluster.api.asked();
    assert!(asked[0].starts_with("POST ") && asked[0].contains(&cluster.token), "{asked:?}");
    assert!(asked[1].starts_with("GET "), "{asked:?}");
    let ours = cluster.method.config.as_ref().unwrap()["ServiceAccountJWT"].as_str().unwrap();
    assert!(asked.iter().all(|request| request.contains(&format!("Bearer {ours}"))), "{asked:?}");
}

#[tokio::test]
async fn an_annotation_names_the_service() {
    let cluster = Cluster::start().await;
    let annotations = json!({ "consul.hashicorp.com/service-name": "web" });
    cluster.api.answer_json(ACCOUNT, &json!({ "metadata": { "annotations": annotations } }));
    assert_eq!(cluster.log_in().await.unwrap().values["serviceaccount.name"], "web");
}

#[tokio::test]
async fn unknown_accounts_are_rejected() {
    let cluster = Cluster::start().await;
    let user = |name: &str| json!({ "authenticated": true, "user": { "username": name } });
    for (status, text) in [
        (json!({}), "service account jwt not valid"),
        (json!({ "authenticated": false, "user": { "username": "system:serviceaccount:default:demo" } }), "service"),
        (json!({ "authenticated": true, "error": "bad thing" }), "bad thing"),
        (user("jim"), "unexpected username format"),
        (user("system:serviceaccount:a:b:c"), "unexpected username format"),
        (user("system:node:default:demo"), "username returned is not a service account"),
    ] {
        cluster.review(status);
        check_refused(cluster.log_in().await, &format!("lookup failed: {text}"));
    }
    for (name, text) in [
        ("system:serviceaccount::demo", "namespace may not be empty"),
        ("system:serviceaccount:a/b:demo", "invalid namespace \"a/b\": [may not contain '/']"),
        ("system:serviceaccount:default:..", "invalid resource name \"..\": [may not be '..']"),
        ("system:serviceaccount:default:a?b", "invalid resource name \"a?b\": [may not contain '?']"),
        ("system:serviceaccount:default:gone", "the server could not find the requested resource"),
    ] {
        cluster.review(user(name));
        check_refused(cluster.log_in().await, &format!("annotation lookup failed: {text}"));
    }
}

#[tokio::test]
async fn login_fails_if_the_api_rejects_our_credentials() {
    let cluster = Cluster::start().await;
    let refusal = json!({ "kind": "Status", "message": "tokenreviews is forbidden" }).to_string();
    for (status, body, text) in [
        (403, refusal.as_str(), "tokenreviews is forbidden"),
        (401, "", "the server has asked for the client to provide credentials (post tokenreviews"),
        (500, "", "an error on the server (\"unknown\") has prevented the request from succeeding (post tokenreviews"),
        (302, "/elsewhere", "unknown (post tokenreviews"),
        (201, "oops", "couldn't get version/kind; json parse error: invalid character 'o'"),
        (201, "{\"status\":{\"authenticated\":\"true\"}}", "couldn't get version/kind; json parse error: "),
        (201, "{\"kind\":\"Pod\",\"status\":{\"authenticated\":true}}", "lookup failed: service account jwt not valid"),
    ] {
        cluster.api.answer(REVIEWS, status, body);
        check_refused(cluster.log_in().await, text);
    }
    let told = log_in(&Verifier::default(), &cluster.method, "x").await;
    let text = "failed to parse and validate JWT: go-jose/go-jose: compact JWS format must have three parts";
    check_refused(told, text);
}
