//! Signing requests as other agents send them to the RPC port.

use conformance::{Agent, Value, json};
use net::rpc::{Pool, PoolLimits};
use rcgen::{CertificateParams, SanType};

use super::{ACLS, ROOT, ROOTS, configure, get, key, text, web_token};
use crate::harness::{Home, WAIT_TIMEOUT};

/// A request for URIs, mail addresses and DNS names.
pub(super) fn csr(names: &[&str]) -> String {
    let mut params = CertificateParams::default();
    params.subject_alt_names.extend(names.iter().map(|name| {
        let kind = match name {
            _ if name.contains("://") => SanType::URI,
            _ if name.contains('@') => SanType::Rfc822Name,
            _ => SanType::DnsName,
        };
        kind((*name).try_into().expect("it is ASCII"))
    }));
    params.serialize_request(&key()).and_then(|request| request.pem()).expect("it can be signed")
}

/// The error of a call; empty if it succeeds.
fn call(agent: &Agent, method: &str, args: &Value) -> String {
    let leader = text(&get(agent, "/v1/status/leader")).parse().expect("there is a leader");
    let args = wire::msgpack::to_vec(args).expect("it can be encoded");
    let call = async { Pool::new(PoolLimits::default()).call(leader, method, args, WAIT_TIMEOUT).await };
    let answer = tokio::runtime::Runtime::new().expect("there is room for a runtime").block_on(call);
    answer.err().map(|error| error.to_string()).unwrap_or_default()
}

#[test]
fn a_token_gets_certificates_only_for_its_own_service() {
    let home = Home::dev().config(ACLS);
    let agent = home.start_alone();
    let (token, own) = (web_token(&agent), format!("spiffe://{}", text(&get(&agent, ROOTS)["TrustDomain"])));
    let sign = |csr: String| call(&agent, "ConnectCA.Sign", &json!({"CSR": csr, "Token": token["SecretID"]}));
    let (web, db) = (format!("{own}/ns/default/dc/dc1/svc/web"), format!("{own}/ns/default/dc/dc1/svc/db"));
    for (request, cause) in [
        (csr(&[&db]), "'service:write' on \"db\""),
        (csr(&[&web, &db]), "invalid number of URIs: 2"),
        (csr(&["web"]), "invalid number of URIs: 0"),
        (csr(&[&web, "a@example.com"]), "email addresses"),
        (csr(&[&web, "SERVER.dc1.consul"]), "reserved for servers"),
        (csr(&[&web, "*.dc1.consul"]), "reserved for servers"),
        (csr(&[&web.replace("/dc1/", "/dc2/")]), "different datacenter"),
        (csr(&[&web.replace(&own, "spiffe://other.consul")]), "different trust domain"),
        (csr(&[&format!("{own}/agent/client/dc/dc1/id/web")]), "node:write"),
        (csr(&[&format!("{own}/agent/server/dc/dc1")]), "acl:write"),
        (csr(&[&format!("{own}/gateway/mesh/dc/dc1")]), "mesh:write"),
        (csr(&[&own]), "must be a service"),
        (csr(&[&web.replace("/web", "/%77eb")]), "must be written as"),
        ("x".to_owned(), "no PEM-encoded data"),
        ("x".repeat(100_000), "larger than"),
    ] {
        let error = sign(request);
        assert!(error.contains(cause), "{cause}: {error}");
    }
    let intermediate =
        |uri, token| call(&agent, "ConnectCA.SignIntermediate", &json!({"CSR": csr(&[uri]), "Token": token}));
    assert!(intermediate(&own, text(&token["SecretID"])).contains("operator:write"));
    assert!(intermediate("spiffe://other.consul", ROOT).contains("not valid for our domain"));

    configure(&agent, "consul", json!({"CSRMaxPerSecond": 0.0001})).status(200);
    assert_eq!(sign(csr(&[&web, "*.ingress.consul"])), "");
    assert!(sign(csr(&[&web])).ends_with("Rate limit reached, try again later"));
}
