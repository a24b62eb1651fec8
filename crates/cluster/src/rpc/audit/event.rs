//! The JSON of an event. Consul Enterprise documents this form for HTTP.

use std::collections::BTreeMap;

use acl::{Authorizer, Secret};
use serde::Serialize;
use state::acl::ANONYMOUS_ID;
use uuid::fmt::Hyphenated;
use wire::time::GoTime;

use super::Object;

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
    /// It shows whether the log works, so it never waits for the log.
    #[serde(skip)]
    pub is_monitoring: bool,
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
struct Auth<'a> {
    /// Empty if the token is not known.
    accessor_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<&'a str>,
}

/// The fields of the payload that both events of a request have.
#[derive(Serialize)]
struct Shared<'a> {
    request_id: &'a str,
    version: &'static str,
    r#type: Protocol,
    auth: Auth<'a>,
    request: &'a Operation,
}

pub(super) struct Event {
    /// [`Shared`] as JSON. Encoding it is most of the work, so that is done once.
    shared: Vec<u8>,
    /// That of the caller's token, if the token is known.
    secret: Option<Secret>,
}

fn cut(text: &mut String) {
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
}

fn random_id(buffer: &mut [u8; Hyphenated::LENGTH]) -> &str {
    uuid::Builder::from_random_bytes(rand::random()).into_uuid().hyphenated().encode_lower(buffer)
}

fn encode(value: &impl Serialize, capacity: usize) -> Vec<u8> {
    let mut json = Vec::with_capacity(capacity);
    serde_json::to_writer(&mut json, value).expect("texts and the current time can be encoded");
    json
}

impl Event {
    pub(super) fn new(mut request: Operation, caller: Option<&dyn Authorizer>) -> Self {
        let Operation { operation, endpoint, user_agent, host, query_params, .. } = &mut request;
        [operation, endpoint, user_agent, host].into_iter().chain(query_params.values_mut()).for_each(cut);
        let (mut id, accessor) = ([0; _], caller.map(|may| may.accessor().unwrap_or(ANONYMOUS_ID)));
        let shared = Shared {
            request_id: random_id(&mut id),
            version: "1",
            r#type: request.protocol,
            auth: Auth { accessor_id: accessor.unwrap_or_default(), subject: caller.and_then(Authorizer::subject) },
            request: &request,
        };
        let secret = caller.and_then(Authorizer::secret).filter(|secret| !secret.is_empty());
        let secret = secret.filter(|_| caller.is_some_and(|may| may.accessor().is_some())).cloned();
        Event { shared: encode(&shared, 512), secret }
    }

    /// The field with the objects, and its comma.
    fn objects(&self, mut objects: Vec<Object>) -> Vec<u8> {
        if objects.is_empty() {
            return Vec::new();
        }
        for Object { name, .. } in &mut objects {
            if let Some(secret) = self.secret.as_ref().filter(|secret| name.contains(secret.expose())) {
                *name = name.replace(secret.expose(), acl::secret::HIDDEN);
            }
            cut(name);
        }
        [br#""objects":"#, &encode(&objects, 128)[..], b","].concat()
    }

    /// The event for the start of the request, or with a status and objects for its end.
    pub(super) fn line(&self, end: Option<(&str, Vec<Object>)>, now: GoTime) -> Vec<u8> {
        let (status, objects) = end.map(|(status, objects)| (encode(&status, 24), self.objects(objects))).unzip();
        let (time, mut id, objects) = (encode(&now, 40), [0; _], objects.unwrap_or_default());
        let stage: [&[u8]; 3] = match &status {
            Some(status) => [br#","stage":"OperationComplete","response":{"status":"#, status, b"},"],
            None => [br#","stage":"OperationStart","#, b"", b""],
        };
        let parts: [&[u8]; 12] = [
            br#"{"created_at":"#,
            &time,
            br#","event_type":"audit","payload":{"id":""#,
            random_id(&mut id).as_bytes(),
            br#"","timestamp":"#,
            &time,
            stage[0],
            stage[1],
            stage[2],
            &objects,
            // Its closing brace ends the payload.
            &self.shared[1..],
            b"}\n",
        ];
        parts.concat()
    }
}
