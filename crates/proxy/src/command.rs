//! `connect proxy`: flags, start and shutdown.

use cli::client::{CLIENT, Client, Path, SERVER};
use cli::{Command, CommandError, Exit, Invocation, Io};
use go::flags::{Flag, Kind, Parsed};
use observe::logbook::{self, Logbook};
use observe::telemetry::Telemetry;
use state::catalog::CONNECT_PROXY;

use super::follow::Followed;
use super::register::Registration;
use super::settings::{Registered, Route, Settings, parse_address, parse_upstream};

const FLAGS: &[Flag] = &[
    Flag::new("listen", Kind::Text, "Address for connections from the mesh. Needs -service and -service-addr."),
    Flag::new("log-json", Kind::Bool, "Write the log as JSON."),
    Flag::new("log-level", Kind::Text, "The lowest level that is logged.").or("INFO"),
    Flag::new("pprof-addr", Kind::Text, "Not supported yet.").hidden(),
    Flag::new("proxy-id", Kind::Text, "ID of a proxy that is registered with the agent. Also CONNECT_PROXY_ID."),
    Flag::new("register", Kind::Bool, "Register the proxy with the agent while it runs. Needs -listen."),
    Flag::new("register-id", Kind::Text, "Suffix for the ID of that registration."),
    Flag::new("service", Kind::Text, "Name of the service that the proxy stands for."),
    Flag::new("service-addr", Kind::Text, "Address of the local service."),
    Flag::new("sidecar-for", Kind::Text, "ID of the service whose sidecar this is. Also CONNECT_SIDECAR_FOR."),
    Flag::new("upstream", Kind::List, "A service to offer on a local port: name[.query]:[host:]port. Repeatable."),
];

pub const COMMANDS: &[Command] = &[Command {
    path: "connect proxy",
    synopsis: "Runs the built-in service mesh proxy",
    shape: "[options]",
    about: "Connects a service to the mesh over mutual TLS until it is interrupted. The token needs\nservice:write for \
            that service.\n\n    $ {name} connect proxy -sidecar-for web\n    $ {name} connect proxy -service web \
            -upstream db:8181",
    flags: &[CLIENT, SERVER, FLAGS],
    run: Some(run),
}];

fn run(invocation: &mut Invocation<'_>) -> Exit {
    let parsed = &invocation.parsed;
    if !parsed.arguments.is_empty() {
        return Err("Should have no non-flag arguments.".into());
    }
    if !parsed.text("pprof-addr").is_empty() {
        return Err("-pprof-addr is not supported yet".into());
    }
    let level = parsed.text("log-level");
    let level = logbook::level_of(level).ok_or_else(|| format!("Invalid log level: {level}"))?;
    let log = logbook::Config { level, json: parsed.bool("log-json"), ..logbook::Config::default() };
    let logbook = Logbook::install(log).map_err(|error| error.to_string())?;
    let id = proxy_id(invocation)?;
    let parsed = &invocation.parsed;
    if parsed.bool("register") && (id.is_some() || parsed.text("listen").is_empty()) {
        return Err("-register may only be specified with -service and -listen".into());
    }
    // The runtime of other commands has one thread, and the connections of their client belong to it.
    let client = Client::new(cli::client::Settings::of(parsed, &invocation.io.environment)?)?;
    let runtime = tokio::runtime::Runtime::new().map_err(|error| error.to_string())?;
    let result = runtime.block_on(serve(client, id, parsed, invocation.io));
    runtime.shutdown_background();
    // A blocked standard output must not prevent the exit.
    if logbook.flush() && result.is_ok() {
        invocation.io.say("Consul Connect proxy shutdown");
    }
    result
}

/// The registered proxy to run; `None` if flags describe the proxy.
fn proxy_id(invocation: &mut Invocation<'_>) -> Result<Option<String>, CommandError> {
    match (invocation.setting("proxy-id", "CONNECT_PROXY_ID"), invocation.setting("sidecar-for", "CONNECT_SIDECAR_FOR"))
    {
        (None, Some(service)) => cli::connect::sidecar_of(invocation, &service).map(Some),
        (id, _) => Ok(id),
    }
}

async fn serve(client: Client, id: Option<String>, parsed: &Parsed, io: &mut Io) -> Exit {
    io.say("Consul Connect proxy starting...");
    let unprepared = |error| format!("Error preparing configuration: {error}");
    let mut updates = id.as_ref().map(|id| Followed::new(&client, Path::to("/v1/agent/service/", id)));
    let registered = match &mut updates {
        Some(updates) => updates.first().await,
        None => from_flags(parsed),
    };
    let registered = registered.map_err(unprepared)?;
    let settings = registered.settings().map_err(unprepared)?;
    describe(io, id.as_deref(), &settings);
    if let Some(config) = registered.telemetry() {
        tokio::spawn(Telemetry::install(config).run());
    }
    let registration = parsed.bool("register").then(|| Registration::new(&registered, parsed.text("register-id")));
    tokio::select! {
        Err(error) = super::serve(client.clone(), settings, updates, registration.as_ref()) => {
            return Err(format!("Failed running proxy: {error}").into());
        }
        _ = platform::signals::interrupted_by() => {}
    }
    if let Some(registration) = registration {
        registration.remove(&client).await;
    }
    Ok(0)
}

fn from_flags(parsed: &Parsed) -> Result<Registered, String> {
    if parsed.text("service").is_empty() {
        return Err("-service or -proxy-id must be specified so that proxy can configure itself.".to_owned());
    }
    let mut registered = Registered { kind: CONNECT_PROXY.to_owned(), ..Registered::default() };
    let proxy = &mut registered.proxy;
    proxy.destination_service_name = parsed.text("service").to_owned();
    proxy.upstreams = parsed.list("upstream").iter().map(|text| parse_upstream(text)).collect::<Result<_, _>>()?;
    match (parsed.text("listen"), parsed.text("service-addr")) {
        ("", _) => {}
        (_, "") => return Err("-service-addr must be specified with -listen".to_owned()),
        (listen, local) => {
            (registered.address, registered.port) = parse_address(listen)?;
            let (host, port) = parse_address(local)?;
            (proxy.local_service_address, proxy.local_service_port) = (host, port.into());
        }
    }
    Ok(registered)
}

fn describe(io: &mut Io, id: Option<&str>, settings: &Settings) {
    match id {
        Some(id) => io.say(format!("Configuration mode: Agent API\n          Proxy ID: {id}")),
        None => io.say("Configuration mode: Flags"),
    }
    io.say(format!("           Service: {}", settings.service));
    for listener in &settings.listeners {
        io.say(match &listener.route {
            Route::Inbound { local, .. } => format!("   Public listener: {} => {local}", listener.address),
            Route::Upstream(to) => format!("          Upstream: {} => {}", to.name, listener.address),
        });
    }
    io.say("\nLog data will now stream in as it occurs:\n");
}
