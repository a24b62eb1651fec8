//! `watch -stream`: follows `/v1/watch`, reconnects and resumes.

use std::cell::Cell;
use std::time::Duration;

use go::flags::Parsed;
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use state::watch::EventId;
use wire::duration::GoDuration;

use super::command::handle;
use super::stream_view::StreamView;
use super::{Cursor, Plan, Subject, WatchUpdate};
use crate::Io;
use crate::client::{Client, Failure, Request};

const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// A connection that misses several heartbeats is broken.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The longest line of an event.
const LINE_BYTES_MAX: usize = 256 << 20;

/// A streaming watch and its position.
pub(super) struct Stream {
    /// The body of the request.
    selection: Value,
    stale: bool,
    /// Only with `-type`.
    view: Option<StreamView>,
    handler: Vec<String>,
    shell: bool,
    last_id: String,
}

/// Why a connection has ended.
enum End {
    Failed(Failure),
    /// The command is over, with this exit code.
    Exit(i32),
}

/// The fields of the event that is being read.
#[derive(Default)]
struct Fields {
    id: String,
    name: String,
    data: String,
}

impl Stream {
    /// `plan` is the watch that `-type` describes.
    pub(super) fn new(parsed: &Parsed, plan: Option<Plan>) -> Result<Stream, String> {
        if !parsed.text("filter").is_empty() {
            return Err("-filter is not supported yet with -stream".to_owned());
        }
        let selection = match &plan {
            Some(plan) => selection_of_type(parsed, plan)?,
            None => selection_of_flags(parsed)?,
        };
        Ok(Stream {
            selection,
            stale: parsed.bool("stale"),
            view: plan.map(|plan| StreamView::new(plan.subject)),
            handler: parsed.arguments.clone(),
            shell: parsed.bool("shell"),
            last_id: String::new(),
        })
    }

    /// Returns the exit code after an error that reconnecting cannot fix.
    pub(super) async fn follow(mut self, client: Client, running: &Cell<Option<u32>>, io: &mut Io) -> i32 {
        let mut pause = RETRY_MIN;
        loop {
            let before = self.last_id.clone();
            let failure = match self.read(&client, running, io).await {
                Ok(()) => Failure::Transport("the connection was closed".to_owned()),
                Err(End::Failed(failure)) => failure,
                Err(End::Exit(code)) => return code,
            };
            if let Failure::Status { code: 404, .. } = failure {
                io.complain("Error watching: this agent does not support streaming watches; try without -stream");
                return 1;
            }
            if !failure.is_passing() && !matches!(failure, Failure::Status { code: 429 | 502..=504, .. }) {
                io.complain(format!("Error watching: {failure}"));
                return 1;
            }
            pause = if self.last_id == before { (pause * 2).min(RETRY_MAX) } else { RETRY_MIN };
            let (error, retry) = (go::quote(&failure.to_string()), GoDuration::from(pause));
            io.log("ERROR", "watch.stream", format_args!("Watch errored: error={error} retry={retry}"));
            tokio::time::sleep(pause).await;
        }
    }

    /// Reads the events of one connection.
    async fn read(&mut self, client: &Client, running: &Cell<Option<u32>>, io: &mut Io) -> Result<(), End> {
        let silent = |_| End::Failed(Failure::Transport("the agent has stopped responding".to_owned()));
        let request = Request::post("/v1/watch").with_if(self.stale, "stale").with_some("last-event-id", &self.last_id);
        let opening = client.open(request.json(&self.selection).map_err(End::Failed)?);
        let (_, mut body) = tokio::time::timeout(SILENCE_MAX, opening).await.map_err(silent)?.map_err(End::Failed)?;
        let (mut line, mut fields) = (Vec::new(), Fields::default());
        while let Some(Ok(frame)) = tokio::time::timeout(SILENCE_MAX, body.frame()).await.map_err(silent)? {
            for part in frame.into_data().unwrap_or_default().split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(part);
                if line.len() > LINE_BYTES_MAX {
                    return Err(invalid("an event is too long"));
                }
                let Some(complete) = line.strip_suffix(b"\n") else { continue };
                match String::from_utf8_lossy(complete).split_once(": ") {
                    Some(("id", id)) => id.clone_into(&mut fields.id),
                    Some(("event", name)) => name.clone_into(&mut fields.name),
                    Some(("data", data)) => data.clone_into(&mut fields.data),
                    None if complete.is_empty() => self.dispatch(std::mem::take(&mut fields), running, io).await?,
                    _ => {}
                }
                line.clear();
            }
        }
        Ok(())
    }

    async fn dispatch(&mut self, fields: Fields, running: &Cell<Option<u32>>, io: &mut Io) -> Result<(), End> {
        if !fields.id.is_empty() {
            self.last_id.clone_from(&fields.id);
        }
        let Some(update) = self.update(&fields)? else { return Ok(()) };
        if self.handler.is_empty() {
            // The reader of a pipe may have seen enough.
            return writeln!(io.out, "{}", update.json).and_then(|()| io.out.flush()).map_err(|_| End::Exit(0));
        }
        handle(&update, &self.handler, self.shell, running, io).await.map_err(|complaint| {
            io.complain(complaint);
            End::Exit(1)
        })
    }

    /// The JSON to print or to give to the handler, if there is any for this event.
    fn update(&mut self, Fields { id, name, data }: &Fields) -> Result<Option<WatchUpdate>, End> {
        if data.is_empty() {
            return Ok(None);
        }
        let Ok(mut event @ Value::Object(_)) = serde_json::from_str(data) else { return Err(invalid("invalid event")) };
        if name == "error" {
            let code = event["Status"].as_u64().and_then(|code| code.try_into().ok()).unwrap_or(500);
            return Err(End::Failed(Failure::Status {
                code,
                body: event["Error"].as_str().unwrap_or_default().to_owned(),
                is_excluded: false,
            }));
        }
        let id = EventId::parse(id).ok_or_else(|| invalid("invalid event ID"))?;
        event["Event"] = name.as_str().into();
        let is_relevant = self.view.as_mut().is_none_or(|view| view.apply(&mut event));
        let json = match self.view.as_mut().filter(|_| !self.handler.is_empty()) {
            None => is_relevant.then(|| event.to_string()),
            Some(view) if matches!(id, EventId::After { .. }) => view.changed().map_err(|error| invalid(&error))?,
            // A handler never sees half of a state or of a transaction.
            Some(_) => None,
        };
        Ok(json.map(|json| WatchUpdate { cursor: Cursor::Index(id.index().0), json }))
    }
}

fn invalid(text: &str) -> End {
    End::Failed(Failure::Answer(text.to_owned()))
}

fn selection_of_type(parsed: &Parsed, plan: &Plan) -> Result<Value, String> {
    if parsed.lists(&["key", "prefix", "service"]).len() > 1 || parsed.given("check").is_some() {
        return Err("Leave out -type to use -check, or to watch several keys, prefixes or services".to_owned());
    }
    let (field, name) = match &plan.subject {
        Subject::Key { key } => ("Keys", without_slash(key)),
        Subject::KeyPrefix { prefix } => ("Prefixes", without_slash(prefix)),
        Subject::Services { .. } => ("Services", "*"),
        Subject::Service { service, .. } => ("Services", service.as_str()),
        Subject::Checks { service, .. } if service.is_empty() => ("Checks", "*"),
        Subject::Checks { service, .. } => ("ServiceChecks", service.as_str()),
        _ => return Err(format!("Type {} is not supported yet with -stream", plan.kind)),
    };
    Ok(json!({field: [name]}))
}

fn selection_of_flags(parsed: &Parsed) -> Result<Value, String> {
    if let Some(flag) = ["tag", "passingonly", "state", "name"].into_iter().find(|flag| parsed.given(flag).is_some()) {
        return Err(format!("-{flag} needs -type"));
    }
    if parsed.lists(&["key", "prefix", "service", "check"]).is_empty() {
        return Err("Nothing to watch: -stream needs -type, -key, -prefix, -service or -check".to_owned());
    }
    let keys = |flag| parsed.list(flag).iter().map(|key| without_slash(key)).collect::<Value>();
    let (services, checks) = (parsed.list("service"), parsed.list("check"));
    Ok(json!({"Keys": keys("key"), "Prefixes": keys("prefix"), "Services": services, "Checks": checks}))
}

/// All commands ignore the leading slash of a key.
fn without_slash(key: &str) -> &str {
    key.strip_prefix('/').unwrap_or(key)
}
