//! `/v1/watch`: parses the request and starts the stream.

use agent::features::streams::Origin;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName};
use percent_encoding::percent_decode_str;

use server::ReadMode;
use state::watch::{EventId, Kind, Numbering, Selection};
use wire::json::Value;

use super::blocked::refuse_blocked;
use super::events::{EventWriter, error_event};
use crate::Api;
use crate::http::{
    Body, Caller, Decides, Facts, Failure, Guard, Reply, Request, Route, decode, elsewhere, read_options,
};

pub const PATH: &str = "/v1/watch";
const EVENT_STREAM: &str = "text/event-stream";
/// The maximum number of selectors of one stream.
const SELECTORS_MAX: usize = 100_000;
/// Each kind of selector with its query parameter and its field in a body.
const SELECTORS: [(Kind, &str, &str); 6] = [
    (Kind::Key, "key", "Keys"),
    (Kind::Prefix, "prefix", "Prefixes"),
    (Kind::Service, "service", "Services"),
    (Kind::Check, "check", "Checks"),
    (Kind::ServiceChecks, "service-checks", "ServiceChecks"),
    (Kind::NodeChecks, "node-checks", "NodeChecks"),
];
/// The other parameters. Unknown ones are refused, because a misspelled selector would silently deliver nothing.
const OPTIONS: [&str; 12] = [
    "consistent",
    "datacenter",
    "dc",
    "index",
    "last-event-id",
    "leader",
    "max_stale",
    "ns",
    "partition",
    "pretty",
    "stale",
    "token",
];
/// Parameters of ordinary reads that streams lack.
const NOT_YET: [&str; 8] = ["cached", "filter", "near", "node-meta", "passing", "peer", "tag", "wait"];
const HINT: &str = "select records with key, prefix, service, check, service-checks or node-checks";

/// The routes of this module.
#[must_use]
pub fn routes() -> Vec<Route> {
    vec![Route {
        pattern: PATH,
        methods: &["GET", "POST"],
        guard: Guard::Executed,
        facts: Facts::PLAIN.only_reading(),
        handler: |api, req, caller| Box::pin(watch(api, req, caller)),
    }]
}

async fn watch(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?.read;
    // The default mode satisfies any `max_stale`.
    let mode = if options.max_stale.is_some() { ReadMode::Default } else { options.mode };
    let body = decode::whole(req).await?;
    let selection = selection(req, &body)?;
    let (numbering, cursor) = Numbering::new(&selection, last_event_id(req)?);
    refuse_blocked(&api.settings.block_endpoints, &selection)?;
    // The default token may have changed while the body arrived. Read it before resolving it, to notice later changes.
    let default_token = caller.token.is_empty().then(|| api.agent.with_own_tokens(|own| own.default.clone()));
    let caller = match elsewhere(api, req) {
        Some(datacenter) => api.resolve_for(datacenter, &caller.token),
        None => api.resolve(&caller.token, Decides::There).await?,
    };
    let token = caller.may.secret().cloned().unwrap_or_default();
    let origin =
        Origin { cluster: caller.cluster(api).clone(), token, address: req.remote.map(|remote| remote.ip()), mode };
    let mut subscription = api.agent.subscribe(origin, selection, cursor)?;
    let first = tokio::select! {
        first = subscription.next() => first?,
        () = api.agent.streams_ended() => return Err(cluster::Error::Stopping.into()),
    };
    let index = first.cursor.index.to_string();
    let (writer, body) = EventWriter::new(numbering, caller.elsewhere.is_some() && api.settings.translate_wan_addrs);
    tokio::spawn(writer.run(api.agent.clone(), default_token, subscription, first));
    Ok(events(body).with_header(HeaderName::from_static("x-consul-index"), &index))
}

/// `EventSource` closes for good after any status but 200. So it gets a temporary error as an event, and reconnects.
pub(crate) fn keep_event_source_open(req: &Request, failure: Failure) -> Result<Reply, Failure> {
    let is_event_source = req.path == PATH && req.header("accept").is_some_and(|accept| accept.contains(EVENT_STREAM));
    let is_temporary = matches!(failure.status.as_u16(), 429 | 500 | 503);
    if is_event_source && is_temporary { Ok(events(Body::Full(error_event(&failure)))) } else { Err(failure) }
}

fn events(body: Body) -> Reply {
    Reply { body, ..Reply::empty() }
        .with_header(CONTENT_TYPE, EVENT_STREAM)
        .with_header(CACHE_CONTROL, "no-cache, no-store")
        // Otherwise nginx holds events back until its buffer is full.
        .with_header(HeaderName::from_static("x-accel-buffering"), "no")
}

/// The header takes precedence, because `EventSource` reconnects to its original URL.
fn last_event_id(req: &Request) -> Result<Option<EventId>, Failure> {
    let header = req.header("last-event-id").filter(|id| !id.is_empty());
    let Some(text) = header.or_else(|| req.filled("last-event-id")).or_else(|| req.filled("index")) else {
        return Ok(None);
    };
    let invalid =
        || Failure::bad_request(format!("Invalid Last-Event-ID {text:?}: expected the id of an event, or an index"));
    EventId::parse(text).map(Some).ok_or_else(invalid)
}

fn selection(req: &Request, body: &[u8]) -> Result<Selection, Failure> {
    let (mut selection, mut count) = (Selection::default(), 0);
    let mut add = |kind: Kind, parameter: &str, name: &[u8]| {
        count += 1;
        if count > SELECTORS_MAX {
            return Err(format!("Too many selectors: a stream may have {SELECTORS_MAX}"));
        }
        if name.is_empty() && kind != Kind::Prefix {
            let all = if kind == Kind::Key { "an empty prefix" } else { "*" };
            return Err(format!("Missing name in {parameter}: use {all} to watch all"));
        }
        selection.add(kind, name);
        Ok(())
    };
    read_query(&req.raw_query, &mut add).map_err(Failure::bad_request)?;
    if !body.is_empty() {
        read_body(body, &mut add).map_err(|error| Failure::bad_request(format!("Request decode failed: {error}")))?;
    }
    if count == 0 { Err(Failure::bad_request(format!("Nothing to watch: {HINT}"))) } else { Ok(selection) }
}

/// Takes the kind of a selector, the parameter or field that it came from, and its name.
type AddSelector<'a> = &'a mut dyn FnMut(Kind, &str, &[u8]) -> Result<(), String>;

/// Reads the undecoded query, because keys need not be UTF-8.
fn read_query(query: &str, add: AddSelector<'_>) -> Result<(), String> {
    for pair in query.replace('+', " ").split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = &*percent_decode_str(name).decode_utf8_lossy();
        match SELECTORS.iter().find(|(_, parameter, _)| *parameter == name) {
            Some((kind, ..)) => add(*kind, name, &percent_decode_str(value).collect::<Vec<u8>>())?,
            None if OPTIONS.contains(&name) => {}
            None if NOT_YET.contains(&name) => {
                return Err(format!("?{name} is not supported yet for streaming watches"));
            }
            None => return Err(format!("Unknown parameter {name:?}: {HINT}")),
        }
    }
    Ok(())
}

fn read_body(body: &[u8], add: AddSelector<'_>) -> Result<(), String> {
    let Value::Object(fields) = decode::document(body)? else { return Err("expected a JSON object".to_owned()) };
    for (name, value) in fields.iter().filter(|(_, value)| *value != Value::Null) {
        let known =
            SELECTORS.iter().find(|(_, parameter, field)| name.eq_ignore_ascii_case(field) || name == parameter);
        let expected = || format!("unknown field {name:?}, expected {}", SELECTORS.map(|(.., field)| field).join(", "));
        let (kind, ..) = known.ok_or_else(expected)?;
        let wrong_type = || format!("{name} must be a list of strings");
        let Value::Array(elements) = value else { return Err(wrong_type()) };
        for element in elements {
            add(*kind, name, element.as_str().ok_or_else(wrong_type)?.as_bytes())?;
        }
    }
    Ok(())
}
