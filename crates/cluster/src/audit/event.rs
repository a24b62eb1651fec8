//! The JSON of an event. Consul Enterprise documents this form for HTTP.

use std::collections::BTreeMap;

use acl::Authorizer;
use serde::Serialize;
use state::acl::ANONYMOUS_ID;
use wire::time::GoTime;

/// Longer texts are cut, because clients choose them.
const TEXT_BYTES_MAX: usize = 1024;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub enum Protocol {
    #[default]
    #[serde(rename = "HTTPEvent")]
    Http,
    #[serde(rename = "RPCEvent")]
    Rpc,
    #[serde(rename = "GRPCEvent")]
    Grpc,
}

/// What a client has asked for. It must not have secrets or values.
#[derive(Debug, Default, Serialize)]
pub struct Operation {
    #[serde(skip)]
    pub protocol: Protocol,
    /// The HTTP method, or `call`.
    pub operation: String,
    /// The path or the method.
    pub endpoint: String,
    pub remote_addr: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user_agent: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    /// For RPC, the names in the arguments.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub query_params: BTreeMap<&'static str, String>,
}

#[derive(Serialize)]
struct Auth {
    /// Empty if the token is not known.
    accessor_id: String,
}

pub(super) struct Event {
    request_id: String,
    auth: Auth,
    request: Operation,
}

#[derive(Serialize)]
struct Envelope<'a> {
    created_at: GoTime,
    event_type: &'static str,
    payload: Payload<'a>,
}

#[derive(Serialize)]
struct Payload<'a> {
    id: &'a str,
    request_id: &'a str,
    version: &'static str,
    r#type: Protocol,
    timestamp: GoTime,
    auth: &'a Auth,
    request: &'a Operation,
    #[serde(skip_serializing_if = "Option::is_none")]
    response: Option<Response<'a>>,
    stage: &'static str,
}

#[derive(Serialize)]
struct Response<'a> {
    status: &'a str,
}

fn random_id() -> String {
    uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string()
}

impl Event {
    pub(super) fn new(mut request: Operation, caller: Option<&dyn Authorizer>) -> Self {
        let Operation { operation, endpoint, user_agent, host, query_params, .. } = &mut request;
        for text in [operation, endpoint, user_agent, host].into_iter().chain(query_params.values_mut()) {
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        }
        let accessor = caller.map(|may| may.accessor().unwrap_or(ANONYMOUS_ID));
        Event { request_id: random_id(), auth: Auth { accessor_id: accessor.unwrap_or_default().to_owned() }, request }
    }

    /// The event for the start of the request, or with a status for its end.
    pub(super) fn line(&self, status: Option<&str>, now: GoTime) -> Vec<u8> {
        let payload = Payload {
            id: &random_id(),
            request_id: &self.request_id,
            version: "1",
            r#type: self.request.protocol,
            timestamp: now,
            auth: &self.auth,
            request: &self.request,
            response: status.map(|status| Response { status }),
            stage: if status.is_some() { "OperationComplete" } else { "OperationStart" },
        };
        let mut line = Vec::with_capacity(512);
        serde_json::to_writer(&mut line, &Envelope { created_at: now, event_type: "audit", payload })
            .expect("texts and the current time can be encoded");
        line.push(b'\n');
        line
    }
}
