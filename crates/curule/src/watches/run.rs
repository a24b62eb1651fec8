//! Runs a watch from a configuration: queries the agent and passes updates to the handler, until it is stopped.
//!
//! Invariants: one request or one handler runs at a time; the last few KiB of a handler's output are kept; the watch
//! goes on if a handler or a request fails. Stopping cancels a request at once, and lets a running handler finish.
//! Not here: what counts as an update (the plan).

use std::future::Future;
use std::process::Stdio;
use std::sync::Arc;

use bytes::Bytes;
use cli::client::{Client, Connector, Settings};
use cli::watch::{Configured, Cursor, Handler, HttpHandler, WatchUpdate};
use cli::{Environment, child};
use local::check::output::Tail;
use net::blocking::PROGRAMS;
use net::http_client::{self, Redirects};
use net::tls;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Child;
use wire::duration::GoDuration;

/// How much of a handler's output is kept.
const OUTPUT_BYTES: usize = 4 * 1024;
/// How much of it is read at a time.
const PIECE_BYTES: usize = 4 * 1024;

/// Runs until `stopped` ends.
pub(super) async fn run(
    watch: Configured,
    own: Connector,
    environment: Arc<Environment>,
    stopped: impl Future<Output = ()>,
) {
    let Configured { mut plan, handler, .. } = watch;
    let client = match Client::new(Settings::within(own, plan.token())) {
        Ok(client) => client,
        Err(error) => {
            tracing::error!(target: "agent", error, "Failed to run watch");
            return;
        }
    };
    tokio::pin!(stopped);
    loop {
        let answered = tokio::select! {
            biased;
            () = &mut stopped => return,
            answered = cli::watch::ask(&mut plan, &client) => answered,
        };
        match answered {
            Ok(None) => {}
            Ok(Some(update)) => handle(&handler, &update, &environment).await,
            Err(error) => {
                let wait = plan.failed();
                let (kind, retry) = (&plan.kind, GoDuration::from(wait).to_string());
                tracing::error!(target: "agent.watch.watch", r#type = kind, error, retry, "Watch errored");
                tokio::select! {
                    () = &mut stopped => return,
                    () = tokio::time::sleep(wait) => {}
                }
            }
        }
    }
}

/// The index for the handler. Compat: it is 0 for watches that have a hash instead.
fn index(update: &WatchUpdate) -> u64 {
    match update.cursor {
        Cursor::Index(index) => index,
        Cursor::Hash(_) => 0,
    }
}

async fn handle(handler: &Handler, update: &WatchUpdate, environment: &Arc<Environment>) {
    match handler {
        Handler::Script(line) => execute(std::slice::from_ref(line), true, update, environment).await,
        Handler::Arguments(words) => execute(words, false, update, environment).await,
        Handler::Http(http) => call(http, update).await,
    }
}

/// Starts a handler. An error has the message for the log, and the reason.
#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
fn start(
    words: &[String],
    shell: bool,
    index: u64,
    environment: &Environment,
) -> Result<Child, (&'static str, String)> {
    let mut command = child::command(words, shell, environment).map_err(|error| ("Failed to setup watch", error))?;
    command.env("CONSUL_INDEX", index.to_string());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    platform::programs::spawn(&mut command)
        .map_err(|error| ("Failed to run watch handler", child::start_refusal(words, &error)))
}

async fn execute(words: &[String], shell: bool, update: &WatchUpdate, environment: &Arc<Environment>) {
    let handler = if shell { words.join(" ") } else { format!("[{}]", words.join(", ")) };
    let (words, index, environment) = (words.to_vec(), index(update), Arc::clone(environment));
    let mut child = match PROGRAMS.run(move || start(&words, shell, index, &environment)).await {
        Ok(child) => child,
        Err((message, error)) => {
            tracing::error!(target: "agent", watch_handler = handler, error, "{message}");
            return;
        }
    };
    let (input, out, err) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let feed = async {
        if let Some(mut input) = input {
            // A handler need not read what it is given.
            let _ = input.write_all(update.json.as_bytes()).await;
            let _ = input.write_all(b"\n").await;
        }
    };
    let tail = parking_lot::Mutex::new(Tail::new(OUTPUT_BYTES));
    let (status, (), (), ()) = tokio::join!(child.wait(), feed, drain(out, &tail), drain(err, &tail));
    let ending = match status {
        Ok(status) => platform::programs::ending(status),
        Err(error) => Some(go::reason(&error)),
    };
    if let Some(error) = ending {
        tracing::error!(target: "agent", watch_handler = handler, error, "Failed to run watch handler");
    }
    let output = tail.lock().report();
    tracing::debug!(target: "agent", watch_handler = handler, output, "watch handler output");
}

async fn drain(stream: Option<impl AsyncRead + Unpin>, tail: &parking_lot::Mutex<Tail>) {
    let Some(mut stream) = stream else { return };
    let mut piece = vec![0; PIECE_BYTES];
    while let Ok(length @ 1..) = stream.read(&mut piece).await {
        tail.lock().write(&piece[..length]);
    }
}

async fn call(http: &HttpHandler, update: &WatchUpdate) {
    let watch = &http.path;
    match exchange(http, update).await {
        Err(error) => tracing::error!(target: "agent", watch, error, "Failed to invoke http watch handler"),
        Ok((status, true, output)) => {
            tracing::trace!(target: "agent", watch, status, output, "http watch handler output");
        }
        Ok((status, false, output)) => {
            tracing::error!(target: "agent", watch, status, output, "http watch handler failed with output");
        }
    }
}

/// The status line, whether it means success, and the tail of the response body.
async fn exchange(http: &HttpHandler, update: &WatchUpdate) -> Result<(String, bool, String), String> {
    let told = |error: http_client::HttpError| error.to_string();
    let mut request = http_client::Request::parse(&http.method, &http.path).map_err(told)?;
    request.header("Content-Type", "application/json").map_err(told)?;
    request.header("X-Consul-Index", &index(update).to_string()).map_err(told)?;
    for (name, values) in &http.header {
        for value in values {
            request.header(name, value).map_err(told)?;
        }
    }
    request.body = Bytes::from(format!("{}\n", update.json));
    let tls = tls::Settings { skip_verify: http.tls_skip_verify, ..tls::Settings::default() };
    let client = http_client::Client {
        tls: Some(tls.when_needed()),
        redirects: Redirects::DEFAULT,
        timeout: Some(http.timeout),
        proxies: http_client::Proxies::of_environment(),
    };
    let mut response = client.send(request).await.map_err(told)?;
    let mut tail = Tail::new(OUTPUT_BYTES);
    // Compat: if the response breaks off, the part that has arrived is used.
    while let Ok(Some(piece)) = response.chunk().await {
        tail.write(&piece);
    }
    Ok((response.status_line(), response.status.is_success(), tail.report()))
}
