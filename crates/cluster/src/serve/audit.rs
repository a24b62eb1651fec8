//! Records the calls that arrive at the RPC port.

use std::net::IpAddr;

use acl::Secret;
use serde::Deserialize;
use state::kv::Octets;
use wire::msgpack;

use crate::rpc::audit::{Operation, Protocol, Recording};
use crate::{Audited, Error, LocalServer};

/// The fields of arguments that name an object.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Names {
    key: Octets,
    prefix: Octets,
    dir_ent: Entry,
    node: String,
    service_name: String,
    #[serde(rename = "ServiceID")]
    service_id: String,
    kind: String,
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Entry {
    key: Octets,
}

/// Decoded apart, because some methods have a number here.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Verb {
    op: String,
    datacenter: String,
}

pub(crate) fn names(audited: Audited, args: &[u8]) -> impl Iterator<Item = (&'static str, String)> {
    let (names, verb): (Names, Verb) =
        (msgpack::from_slice(args).unwrap_or_default(), msgpack::from_slice(args).unwrap_or_default());
    let key = [names.dir_ent.key, names.key, names.prefix].into_iter().find(|key| !key.0.is_empty());
    let key = key.filter(|_| audited == Audited::NamesAndKey);
    let found = [
        ("op", verb.op),
        ("dc", verb.datacenter),
        ("key", String::from_utf8_lossy(&key.unwrap_or_default().0).into_owned()),
        ("node", names.node),
        ("service", names.service_name),
        ("service_id", names.service_id),
        ("kind", names.kind),
        ("name", names.name),
    ];
    found.into_iter().filter(|(_, value)| !value.is_empty())
}

pub(crate) fn status<T>(result: &Result<T, Error>) -> &'static str {
    match result {
        Ok(_) => "ok",
        Err(error) if error.lacks_permission() => "denied",
        Err(_) => "error",
    }
}

impl LocalServer {
    pub(crate) fn audits_calls(&self) -> bool {
        self.parts.client.audit(Protocol::Rpc).is_some()
    }

    /// Records the start of a call.
    pub(crate) async fn audit_call(
        &self,
        method: &str,
        audited: Audited,
        token: &Secret,
        args: &[u8],
        peer: Option<IpAddr>,
    ) -> Result<Option<Recording>, Error> {
        let audit = self.parts.client.audit(Protocol::Rpc).filter(|_| audited != Audited::Never);
        let Some(audit) = audit else { return Ok(None) };
        let operation = Operation {
            protocol: Protocol::Rpc,
            operation: "call".to_owned(),
            endpoint: method.to_owned(),
            remote_addr: peer.map(|peer| peer.to_string()).unwrap_or_default(),
            query_params: names(audited, args).collect(),
            ..Operation::default()
        };
        audit.begin(operation, self.resolve(token).await).await.map(Some)
    }
}
