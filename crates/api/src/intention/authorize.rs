//! `/v1/agent/connect/authorize`: proxies and native applications ask here about each new connection.
//!
//! A client agent answers from its cache of the target's intentions, which it keeps current in the background. The
//! caller has verified the client's certificate; only the name in it matters here.

use acl::{Need, Resource};
use ca::{SpiffeId, Subject};
use cluster::{CacheControl, Cached, Leeway, Read};
use serde::{Deserialize, Serialize};
use server::{ReadMode, ReadOptions};
use state::intention::{Decision, IntentionMatch, is_default_tenant};

use crate::Api;
use crate::http::{Caller, Decides, Failure, Reply, Request, decode, set_cache};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ConnectAuthorizeRequest {
    target: String,
    #[serde(rename = "ClientCertURI")]
    client_cert_uri: String,
    /// Unused: certificates are not revoked.
    #[serde(rename = "ClientCertSerial")]
    _serial: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Response {
    authorized: bool,
    reason: String,
}

pub(super) async fn authorize(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let ConnectAuthorizeRequest { target, client_cert_uri, .. } = decode::strict(&decode::whole(req).await?)
        .map_err(|error| Failure::bad_request(format!("Request decode failed: {error}")))?;
    if target.is_empty() {
        return Err(Failure::bad_request("Target service must be specified"));
    }
    let (namespace, client) = client_service(&client_cert_uri)?;
    caller.may.require(Need::write(Resource::Service(&target)))?;

    let may = api.resolve(&caller.token, Decides::There).await?.may;
    let query = IntentionMatch::destination(&target);
    let options = ReadOptions { mode: ReadMode::Stale, ..ReadOptions::default() };
    let read = Read { query: &query, options: &options, may: &may, key: None };
    let control = CacheControl::default();
    let Cached { answer, age } = api.cluster.read_for_client(&read, Leeway::with_cache(Some(&control))).await?;

    let mut intentions = answer.decoded(&query)?.of::<IntentionMatch>().answer.into_iter().flatten();
    let deciding = intentions.find(|intention| intention.source_ns == namespace && intention.matches_source(&client));
    let Decision { allowed, reason, .. } = Decision::new(deciding, api.settings.default_intention);
    let mut reply = Reply::json(&Response { authorized: allowed, reason });
    set_cache(&mut reply.headers, age);
    Ok(reply)
}

/// The namespace and name in a SPIFFE ID.
fn client_service(uri: &str) -> Result<(String, String), Failure> {
    let id = SpiffeId::parse(uri).map_err(|_| Failure::bad_request("ClientCertURI not a valid Connect identifier"))?;
    let Subject::Service { partition, namespace, name, .. } = id.subject else {
        return Err(Failure::bad_request("ClientCertURI not a valid Service identifier"));
    };
    if !is_default_tenant(&partition) {
        return Err(Failure::bad_request(format!("Mismatched partitions: {} != \"default\"", go::quote(&partition))));
    }
    Ok((namespace, name))
}
