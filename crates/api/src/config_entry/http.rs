//! `/v1/config`, and `/v1/exported-services`, which expands the `exported-services` entry.

use std::collections::BTreeSet;

use http::{Method, StatusCode};
use serde::Serialize;
use serde_json::Value;
use state::config_entry::{
    ConfigEntryGet, ConfigEntryList, ConfigEntryRequest, ConfigEntryResolvedExports, Entry, Op, Selectable,
    service_defaults_shape,
};
use state::{Command, Index, Outcome};

use crate::Api;
use crate::http::{
    Caller, Facts, Failure, Filtering, Guard, Rendered, Reply, Request, Route, decode, read_options, serve_query,
};

/// Anybody may have a text parsed, so it must be small.
const PARSED_BYTES_MAX: usize = 64 << 10;

/// The routes of this module.
#[must_use]
pub fn routes() -> Vec<Route> {
    vec![
        Route {
            pattern: "/v1/exported-services",
            methods: &["GET"],
            guard: Guard::Executed,
            facts: Facts::PLAIN,
            handler: |api, req, caller| Box::pin(exported(api, req, caller)),
        },
        Route {
            pattern: "/v1/config",
            methods: &["PUT"],
            guard: Guard::Executed,
            facts: Facts::PLAIN,
            handler: |api, req, caller| Box::pin(put(api, req, caller)),
        },
        Route {
            pattern: "/v1/config-parse",
            methods: &["POST"],
            guard: Guard::Open("it returns only what the caller has sent"),
            facts: Facts::AGENT.only_reading(),
            handler: |_, req, _| Box::pin(parse(req)),
        },
        Route {
            pattern: "/v1/config/",
            methods: &["GET", "DELETE"],
            guard: Guard::Executed,
            facts: Facts::PLAIN,
            handler: |api, req, caller| {
                if req.method == Method::DELETE {
                    return Box::pin(delete(api, req, caller));
                }
                match kind_and_name(req) {
                    (kind, Some(name)) => Box::pin(get(api, req, caller, kind, name)),
                    (kind, None) => Box::pin(list(api, req, caller, kind)),
                }
            },
        },
    ]
}

/// Kind, and name if one is given.
fn kind_and_name(req: &Request) -> (String, Option<String>) {
    match req.rest("/v1/config/").split_once('/') {
        Some((kind, name)) => (kind.to_owned(), Some(name.to_owned())),
        None => (req.rest("/v1/config/").to_owned(), None),
    }
}

async fn get(api: &Api, req: &Request, caller: &Caller, kind: String, name: String) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let missing = format!("Config entry not found for {} / {}", go::quote(&kind), go::quote(&name));
    serve_query(api, req, caller, &options, &ConfigEntryGet { kind, name }, None, |entry| {
        Ok(match entry {
            Some(entry) => Rendered::json(&*entry),
            None => {
                let reply = Reply::text(missing.clone()).with_status(StatusCode::NOT_FOUND);
                Rendered::Reply(Box::new(reply))
            }
        })
    })
    .await
}

async fn list(api: &Api, req: &Request, caller: &Caller, kind: String) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let is_known = kind.is_empty() || Entry::named(&kind, "").is_ok();
    if req.filled("filter").is_some() && is_known && kind != "service-defaults" {
        return Err(Failure::internal(format!("filtering not supported for config entry kind={kind}")));
    }
    let filtering = if is_known { Filtering::of(req, service_defaults_shape())? } else { Filtering::none() };
    serve_query(api, req, caller, &options, &ConfigEntryList { kind }, None, |mut entries| {
        entries.retain(|entry| filtering.keeps(&Selectable::new(entry)));
        Ok(Rendered::json(&entries))
    })
    .await
}

/// `api.ResolvedExportedService`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Exported {
    service: String,
    consumers: Consumers,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Consumers {
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    peers: BTreeSet<String>,
}

async fn exported(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    serve_query(api, req, caller, &options, &ConfigEntryResolvedExports {}, None, |exports| {
        let exports = exports.into_iter();
        let rows = exports.map(|(service, peers)| Exported { service, consumers: Consumers { peers } });
        Ok(Rendered::json(&rows.collect::<Vec<_>>()))
    })
    .await
}

async fn put(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let body = decode::whole(req).await?;
    let refused = |reason: String| Failure::bad_request(format!("Request decoding failed: {reason}"));
    let entry = decode::weakly(&body, |tree| match tree {
        Value::Null => Entry::from_tree(&Value::Object(serde_json::Map::new())),
        Value::Object(_) => Entry::from_tree(tree),
        other => Err(format!("'' expected a map, got '{}'", wire::weak::kind(other))),
    });
    let entry = entry.map_err(refused)?;
    write(api, req, caller, (Op::Upsert, Op::UpsertCas), entry).await
}

/// Returns an entry in HCL as the JSON that `config write` would send. A Curule extension.
async fn parse(req: &mut Request) -> Result<Reply, Failure> {
    let body = decode::at_most(req, PARSED_BYTES_MAX).await?;
    Ok(Reply::json(&decode::hcl(&body, Entry::from_tree).map_err(Failure::bad_request)?))
}

async fn delete(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    let (kind, Some(name)) = kind_and_name(req) else {
        return Err(Failure::not_found("Must provide both a kind and name to delete"));
    };
    let entry = Entry::named(&kind, &name).map_err(|error| Failure::bad_request(error.to_string()))?;
    let reply = write(api, req, caller, (Op::Delete, Op::DeleteCas), entry).await?;
    // Compat: only a check-and-set delete returns its result.
    Ok(if req.filled("cas").is_some() { reply } else { Reply::json(&serde_json::Map::new()) })
}

/// Writes an entry with the first of `ops`, or with the second for check-and-set.
async fn write(api: &Api, req: &Request, caller: &Caller, ops: (Op, Op), mut entry: Entry) -> Result<Reply, Failure> {
    let op = match req.filled("cas") {
        None => ops.0,
        Some(text) => {
            let index = go::parse_decimal(text).map_err(|error| Failure::internal(error.to_string()))?;
            entry.modify_index = Index(index);
            ops.1
        }
    };
    let request = ConfigEntryRequest { op, datacenter: api.settings.datacenter.clone(), entry: Box::new(entry) };
    match caller.cluster(api).write(Command::ConfigEntry(request), &caller.may).await? {
        Outcome::Decided(done) => Ok(Reply::json(&done)),
        _ => Ok(Reply::json(&true)),
    }
}
