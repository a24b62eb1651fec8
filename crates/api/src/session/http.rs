//! `/v1/session`.

use http::StatusCode;
use local::Local;
use serde::{Deserialize, Serialize};
use state::session::{CREATE, DESTROY, NodeSessions, ServiceCheck, Session, SessionGet, SessionList, SessionRequest};
use state::{Command, Outcome};
use wire::duration::GoDuration;
use wire::json;

use super::restarts;
use crate::Api;
use crate::http::{Caller, Facts, Failure, Guard, Rendered, Reply, Request, Route, decode, read_options, serve_query};

/// As for the value of a key.
const BODY_MAX: usize = 512 << 10;
/// A lock-delay given as a number below this is interpreted as seconds.
const SECONDS_BELOW: i64 = 1000;

/// The routes of this module.
#[must_use]
pub fn routes() -> Vec<Route> {
    let guard = Guard::Executed;
    vec![
        Route {
            pattern: "/v1/session/create",
            methods: &["PUT"],
            guard,
            facts: Facts::PLAIN.with_error_meta(),
            handler: |api, req, caller| Box::pin(create(api, req, caller)),
        },
        Route {
            pattern: "/v1/session/destroy/",
            methods: &["PUT"],
            guard,
            facts: Facts::PLAIN.with_error_meta(),
            handler: |api, req, caller| Box::pin(destroy(api, req, caller)),
        },
        Route {
            pattern: "/v1/session/renew/",
            methods: &["PUT"],
            guard,
            facts: Facts::PLAIN.with_error_meta(),
            handler: |api, req, caller| Box::pin(renew(api, req, caller)),
        },
        Route {
            pattern: "/v1/session/info/",
            methods: &["GET"],
            guard,
            facts: Facts::PLAIN.with_error_meta(),
            handler: |api, req, caller| Box::pin(info(api, req, caller)),
        },
        Route {
            pattern: "/v1/session/node/",
            methods: &["GET"],
            guard,
            facts: Facts::PLAIN.with_error_meta(),
            handler: |api, req, caller| Box::pin(node(api, req, caller)),
        },
        Route {
            pattern: "/v1/session/list",
            methods: &["GET"],
            guard,
            facts: Facts::PLAIN.with_error_meta(),
            handler: |api, req, caller| Box::pin(list(api, req, caller)),
        },
    ]
}

/// The body of a create request. Omitted fields get the agent's defaults.
#[derive(Debug, Deserialize)]
#[serde(default, rename = "Session|Alias|struct { LockDelay interface {}; *structs.Alias }", rename_all = "PascalCase")]
struct Create {
    name: String,
    node: Option<String>,
    lock_delay: LockDelay,
    behavior: Option<String>,
    #[serde(rename = "TTL")]
    ttl: String,
    /// If absent, the default applies; `[]` and `null` mean no checks.
    node_checks: Vec<String>,
    service_checks: Option<Vec<ServiceCheck>>,
    /// The name of `node_checks` in clients up to 1.6.
    checks: Vec<String>,
}

/// By default, a session is invalidated when its node fails.
fn node_alive() -> Vec<String> {
    vec!["serfHealth".to_owned()]
}

impl Default for Create {
    fn default() -> Self {
        Create {
            name: String::new(),
            node: None,
            lock_delay: LockDelay::default(),
            behavior: None,
            ttl: String::new(),
            node_checks: node_alive(),
            service_checks: None,
            checks: node_alive(),
        }
    }
}

impl Create {
    fn read(body: &[u8]) -> Result<Create, String> {
        if body.is_empty() {
            return Ok(Create::default());
        }
        // Many clients send `null` for "no checks", which must not leave the default in place.
        decode::with_options(body, json::Options { tell_null: true, ..json::Options::LENIENT })
    }

    /// The checks under their old and their new name, as they are stored.
    fn bound(&mut self) -> (Vec<String>, Vec<String>) {
        let (old, new) = (std::mem::take(&mut self.checks), std::mem::take(&mut self.node_checks));
        // Compat: an empty `Checks` means no checks at all. Otherwise its checks are added to the default, unless
        // `NodeChecks` is explicitly empty.
        if old.is_empty() {
            (Vec::new(), Vec::new())
        } else if old == node_alive() || new.is_empty() {
            (Vec::new(), new)
        } else {
            (old, new)
        }
    }
}

/// A duration text, a number of seconds (below 1000), or a number of nanoseconds.
#[derive(Debug, Default)]
struct LockDelay(Option<i64>);

impl<'de> Deserialize<'de> for LockDelay {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match serde_json::Value::deserialize(deserializer)? {
            serde_json::Value::String(text) => {
                let delay = GoDuration::parse(&text).map_err(serde::de::Error::custom)?;
                Ok(LockDelay(Some(delay.0)))
            }
            serde_json::Value::Number(number) => {
                #[allow(clippy::cast_possible_truncation, reason = "Go converts the float in the same way")]
                let number = number.as_i64().or_else(|| number.as_f64().map(|number| number as i64)).unwrap_or(0);
                let nanos = if number < SECONDS_BELOW { number.saturating_mul(1_000_000_000) } else { number };
                Ok(LockDelay(Some(nanos)))
            }
            serde_json::Value::Null => Ok(LockDelay(None)),
            // Compat: other types count as zero.
            _ => Ok(LockDelay(Some(0))),
        }
    }
}

#[derive(Serialize)]
struct Created {
    #[serde(rename = "ID")]
    id: String,
}

async fn create(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let body = req.body(BODY_MAX, |size| Failure::body_too_large(size, BODY_MAX, "docs/operate/operations.md")).await?;
    let mut asked =
        Create::read(&body).map_err(|error| Failure::bad_request(format!("Request decode failed: {error}")))?;
    let (checks, node_checks) = asked.bound();
    let mut session = Session {
        id: uuid::Uuid::new_v4().to_string(),
        name: asked.name,
        node: asked.node.unwrap_or_else(|| api.settings.node_name.clone()),
        lock_delay: asked.lock_delay.0.unwrap_or(15_000_000_000),
        behavior: asked.behavior.unwrap_or_default(),
        ttl: asked.ttl,
        node_checks: Some(node_checks),
        service_checks: asked.service_checks,
        checks,
        ..Session::default()
    };

    if caller.elsewhere.is_none() && session.node.eq_ignore_ascii_case(&api.settings.node_name) {
        resolve_shared_ids(&api.agent.local(), &mut session);
        restarts::await_checks(api, caller, &session).await;
    }
    match write(api, caller, CREATE, session).await? {
        Outcome::Created(id) => Ok(Reply::json(&Created { id })),
        _ => Err(Failure::internal("apply failed: unexpected outcome")),
    }
}

/// The catalog may have a check under another ID than its service has given it.
fn resolve_shared_ids(local: &Local, session: &mut Session) {
    let of_services = session.service_checks.iter_mut().flatten().map(|check| &mut check.id);

    for id in session.checks.iter_mut().chain(session.node_checks.iter_mut().flatten()).chain(of_services) {
        if let Some(meant) = local.check_meant_by(id).map(|own| own.check.check_id.clone()) {
            *id = meant;
        }
    }
}

async fn destroy(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let id = session_id(req, "/v1/session/destroy/")?;
    write(api, caller, DESTROY, Session { id, ..Session::default() }).await?;
    Ok(Reply::json(&true))
}

async fn write(api: &Api, caller: &Caller, op: &str, session: Session) -> Result<Outcome, Failure> {
    let request =
        SessionRequest { datacenter: api.settings.datacenter.clone(), op: op.to_owned(), session, author: None };
    Ok(caller.cluster(api).write(Command::Session(request), &caller.may).await?)
}

async fn renew(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let id = session_id(req, "/v1/session/renew/")?;
    match caller.cluster(api).renew_session(&id, &caller.may).await? {
        Some(session) => Ok(Reply::json(&[session])),
        None => Err(Failure::new(StatusCode::NOT_FOUND, format!("Session id '{id}' not found"))),
    }
}

async fn info(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let session_id = session_id(req, "/v1/session/info/")?;
    serve_query(api, req, caller, &options, &SessionGet { session_id }, None, |sessions| Ok(Rendered::json(&sessions)))
        .await
}

async fn node(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let node = req.rest("/v1/session/node/").to_owned();
    if node.is_empty() {
        return Err(Failure::bad_request("Missing node name"));
    }
    serve_query(api, req, caller, &options, &NodeSessions { node }, None, |sessions| Ok(Rendered::json(&sessions)))
        .await
}

async fn list(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    serve_query(api, req, caller, &options, &SessionList {}, None, |sessions| Ok(Rendered::json(&sessions))).await
}

fn session_id(req: &Request, prefix: &str) -> Result<String, Failure> {
    match req.rest(prefix) {
        "" => Err(Failure::bad_request("Missing session")),
        id => Ok(id.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::{Create, node_alive};

    #[test]
    fn null_asks_for_no_checks_and_leaves_the_rest_as_it_is() {
        let bound = |body: &str| Create::read(body.as_bytes()).unwrap().bound();
        for body in ["", "{}", r#"{"LockDelay": null, "Node": null, "TTL": null}"#] {
            assert_eq!(bound(body), (Vec::new(), node_alive()), "{body}");
        }
        for body in [r#"{"Checks": null}"#, r#"{"NodeChecks": null}"#, r#"{"Checks": []}"#, r#"{"nodechecks": []}"#] {
            assert_eq!(bound(body), (Vec::new(), Vec::new()), "{body}");
        }
        let some = r#"{"Checks": null, "NodeChecks": ["a"]}"#;
        assert_eq!(bound(some), (Vec::new(), Vec::new()), "none under the old name is none at all");
        let asked = Create::read(br#"{"LockDelay": null, "Node": null, "Behavior": null}"#).unwrap();
        assert_eq!((asked.lock_delay.0, asked.node, asked.behavior), (None, None, None));
    }
}
