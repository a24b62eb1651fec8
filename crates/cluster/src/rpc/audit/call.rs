//! What the audit log says about a call at the RPC port.

use serde::Deserialize;
use state::kv::Octets;
use wire::msgpack;

use crate::{Audited, Error};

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
