//! The timelines of services: `/v1/service-history/`. This is a Curule extension.

use http::HeaderName;
use state::Level;
use state::timeline::{ServiceTimeline, Timeline, VanishedServices};
use wire::duration::GoDuration;
use wire::time::GoTime;

use crate::Api;
use crate::http::{Caller, Facts, Failure, Guard, Rendered, Reply, Request, Route, read_options, serve_query};

const PATH: &str = "/v1/service-history/";
/// Why the list of vanished services may be incomplete.
const PARTIAL: HeaderName = HeaderName::from_static("x-curule-partial");
/// How long a vanished service is listed, unless `?since` says otherwise.
const LISTED: GoDuration = GoDuration::from_secs(7 * 24 * 3600);

pub(super) fn route() -> Route {
    Route {
        pattern: PATH,
        methods: &["GET"],
        guard: Guard::Executed,
        facts: Facts::PLAIN,
        handler: |api, req, caller| Box::pin(history(api, req, caller)),
    }
}

fn ago(span: GoDuration) -> GoTime {
    server::wall_clock().plus(GoDuration(-span.0))
}

fn since(req: &Request) -> Result<Option<GoTime>, Failure> {
    let Some(text) = req.filled("since") else { return Ok(None) };
    let span = GoDuration::parse(text).ok().filter(|span| span.0 > 0);

    span.map(ago).or_else(|| GoTime::parse(text).ok()).map(Some).ok_or_else(|| {
        Failure::bad_request(format!("?since must be a duration such as 12h, or a time in RFC 3339, not {text:?}"))
    })
}

async fn history(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    if req.filled("peer").is_some() {
        return Err(Failure::bad_request("The services of a peer have no timeline here. Ask that cluster"));
    }
    let options = read_options(api, req)?;
    let since = since(req)?;

    let service_name = req.rest(PATH).to_owned();
    if service_name.is_empty() {
        let query = VanishedServices { since: since.or_else(|| Some(ago(LISTED))) };
        let reply = serve_query(api, req, caller, &options, &query, None, |rows| Ok(Rendered::json(&rows))).await?;

        let of_all = ServiceTimeline { service_name, since: query.since };
        let at_once = options.read.at_once();
        let notes = match caller.cluster(api).read(&of_all, &at_once, &caller.may).await {
            Ok(found) => found.answer.notes.join(" "),
            Err(error) => format!("It is not known whether entries are missing: {error}"),
        };
        return Ok(if notes.is_empty() { reply } else { reply.with_header(PARTIAL, &notes) });
    }
    let query = ServiceTimeline { service_name, since };
    serve_query(api, req, caller, &options, &query, None, |mut timeline| {
        if caller.elsewhere.is_none() {
            note_older_agents(api, &mut timeline);
        }
        Ok(Rendered::json(&timeline))
    })
    .await
}

/// Only gossip knows the versions of agents.
fn note_older_agents(api: &Api, timeline: &mut Timeline) {
    let older = api.agent.nodes_below(Level::TIMELINE);

    if let Some(entry) = timeline.entries.iter().find(|entry| older.contains(&entry.node)) {
        timeline.partial = true;
        timeline.notes.push(format!(
            "Agents of Consul or of an older Curule, such as {}, do not report changes from a time without a leader.",
            entry.node
        ));
    }
}
