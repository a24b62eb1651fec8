//! The certificate authority of the mesh. Chains are verified by `webpki`, which shares no code with the authority.

mod clocks;
mod cluster;
pub(crate) mod enrollment;
mod grpc;
mod leaves;
mod requests;
mod rotation;
mod vault;
mod vault_stand_in;

use std::sync::Arc;

use conformance::{Agent, Answer, Call, Value, json};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;

use crate::harness::wait_until;

const ROOTS: &str = "/v1/connect/ca/roots";
const CONFIGURATION: &str = "/v1/connect/ca/configuration";
const WEB: &str = "/v1/agent/connect/ca/leaf/web";
const TOKEN: &str = "X-Consul-Token";
/// The management token. Agents without ACLs ignore it.
const ROOT: &str = "root";
const ACLS: &str = r#"acl { enabled = true default_policy = "deny" tokens { initial_management = "root" } }"#;

fn text(value: &Value) -> &str {
    value.as_str().expect("it is text")
}

/// The first successful answer: a new cluster needs a leader and a root.
fn get(agent: &Agent, path: &str) -> Value {
    let mut last = None;
    wait_until(path, || last.insert(agent.get(path).header(TOKEN, ROOT).send()).code == 200);
    last.expect("it was asked").json()
}

fn active_root(agent: &Agent) -> Value {
    let roots = get(agent, ROOTS);
    let mut all = roots["Roots"].as_array().into_iter().flatten();
    all.find(|root| root["ID"] == roots["ActiveRootID"]).expect("one root is active").clone()
}

fn configure(agent: &Agent, provider: &str, config: Value) -> Call {
    agent.put_json(CONFIGURATION, &json!({"Provider": provider, "Config": config})).header(TOKEN, ROOT)
}

/// Returns the new root.
fn rotate(agent: &Agent) -> Value {
    configure(agent, "consul", json!({"PrivateKey": key().serialize_pem()})).status(200);
    active_root(agent)
}

fn key() -> rcgen::KeyPair {
    rcgen::KeyPair::generate().expect("a key can be generated")
}

/// Blocks until the certificate of `web` is replaced.
fn next_leaf(agent: &Agent, leaf: &Value) -> Answer {
    agent.get(format!("{WEB}?index={}&wait=25s", leaf["ModifyIndex"])).header(TOKEN, ROOT).send()
}

/// Whether a peer that has only this root accepts the leaf now.
fn trusts(root: &Value, leaf: &Value) -> bool {
    let parse = |pem| CertificateDer::pem_slice_iter(text(pem).as_bytes()).map(|der| der.expect("it is PEM"));
    let (mut roots, chain): (_, Vec<_>) = (RootCertStore::empty(), parse(&leaf["CertPEM"]).collect());
    roots.add_parsable_certificates(parse(&root["RootCert"]));
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().expect("the root can be read");
    verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now()).is_ok()
}

/// A token that may write only the service `web`.
fn web_token(agent: &Agent) -> Value {
    agent.put_json("/v1/acl/token", &json!({"ServiceIdentities": [{"ServiceName": "web"}]})).header(TOKEN, ROOT).json()
}
