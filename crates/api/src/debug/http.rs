//! `/debug/pprof`: profiles of the agent, under the names that Go programs use.
//!
//! Invariants: with ACLs they need `operator:read`; without ACLs they exist only with `enable_debug`.

use std::io::{self, Write as _};
use std::time::Duration;

use acl::Access;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::StatusCode;
use http::header::CONTENT_DISPOSITION;
use observe::profile::{self, Profile};
use wire::http_api::PROFILE_SPAN_MAX;

use crate::Api;
use crate::http::{Facts, Failure, Guard, Reply, Request, Route};

const PREFIX: &str = "/debug/pprof/";
/// The values of flags that start like this may contain secrets.
const SECRET_FLAGS: [&str; 4] = ["encrypt", "hcl", "join", "retry-join"];

const INDEX: &str = r#"<!doctype html>
<title>/debug/pprof/</title>
<ul>
<li><a href="profile">profile</a>: CPU time by call stack, recorded for ?seconds=30
<li><a href="heap?debug=1">heap</a>: resident memory by mapping
<li><a href="goroutine?debug=1">goroutine</a>: threads and the number of async tasks
<li><a href="threadcreate?debug=1">threadcreate</a>: threads
<li><a href="trace">trace</a>: when threads ran or waited for a CPU, recorded for ?seconds=1; open it in Perfetto
<li><a href="cmdline">cmdline</a>: the command line, without secrets
</ul>
"#;

/// The routes of this concept.
#[must_use]
pub fn routes() -> Vec<Route> {
    vec![Route {
        pattern: PREFIX,
        methods: &["GET"],
        guard: Guard::Operator(Access::Read),
        facts: Facts::AGENT,
        handler: |api, req, _| Box::pin(serve(api, req)),
    }]
}

async fn serve(api: &Api, req: &mut Request) -> Result<Reply, Failure> {
    if !api.settings.acls && !api.agent.reloadable().enable_debug {
        return Ok(Reply::status(StatusCode::NOT_FOUND));
    }
    let name = req.rest(PREFIX);
    let profile = match name {
        "" => return Ok(Reply::bytes("text/html; charset=utf-8", INDEX.into())),
        "cmdline" => return Ok(Reply::text(command_line())),
        "trace" => {
            let timeline = profile::timeline(span(req, 1)?).await.map_err(failed("enable tracing"))?;
            return Ok(download(name, timeline.into()));
        }
        "profile" => profile::cpu(span(req, 30)?).await.map_err(failed("enable CPU profiling"))?,
        "heap" => snapshot(profile::memory).await?,
        "goroutine" => snapshot(profile::tasks).await?,
        "threadcreate" => snapshot(profile::threads).await?,
        "allocs" | "block" | "mutex" | "symbol" => {
            return Err(Failure::not_found(format!("{name} is not supported: it needs the Go runtime\n")));
        }
        _ => return Err(Failure::not_found("Unknown profile\n")),
    };
    if req.filled("debug").is_some_and(|level| level != "0") {
        return Ok(Reply::text(profile.text()));
    }
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    let compressed = gzip.write_all(&profile.protobuf()).and_then(|()| gzip.finish());
    Ok(download(name, compressed.map_err(failed("compress the profile"))?))
}

async fn snapshot(take: fn() -> io::Result<Profile>) -> Result<Profile, Failure> {
    async { tokio::task::spawn_blocking(take).await? }.await.map_err(failed("take the profile"))
}

/// Compat: a value that is not a positive number means the default.
fn span(req: &Request, default_s: u32) -> Result<Duration, Failure> {
    let seconds = req.param("seconds").and_then(|text| text.parse::<f64>().ok()).filter(|seconds| *seconds > 0.0);
    let span =
        Duration::try_from_secs_f64(seconds.unwrap_or(default_s.into())).ok().filter(|span| *span <= PROFILE_SPAN_MAX);
    span.ok_or_else(|| Failure::bad_request(format!("seconds must be at most {}\n", PROFILE_SPAN_MAX.as_secs())))
}

fn failed(action: &'static str) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::internal(format!("Could not {action}: {error}\n"))
}

fn download(name: &str, content: Vec<u8>) -> Reply {
    Reply::bytes("application/octet-stream", content.into())
        .with_header(CONTENT_DISPOSITION, &format!("attachment; filename=\"{name}\""))
}

/// The arguments of this process, separated by NUL.
fn command_line() -> String {
    let is_secret = |flag: &str| SECRET_FLAGS.iter().any(|name| flag.trim_start_matches('-').starts_with(name));
    let mut follows_secret_flag = false;
    let shown = std::env::args_os().map(|argument| {
        let argument = argument.to_string_lossy();
        let is_secret_flag = argument.starts_with('-') && is_secret(&argument);
        let is_secret_value = std::mem::replace(&mut follows_secret_flag, is_secret_flag && !argument.contains('='));
        match argument.split_once('=') {
            _ if is_secret_value => "hidden".to_owned(),
            Some((flag, _)) if is_secret_flag => format!("{flag}=hidden"),
            _ => argument.into_owned(),
        }
    });
    shown.collect::<Vec<_>>().join("\0")
}
