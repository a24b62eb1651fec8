//! `agent`: starts an agent step by step, and stops it in reverse order.

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use agent::Agent;
use api::{Api, Hooks};
use config::flags::FlagError;
use config::runtime::Runtime;
use config::{Flags, Loaded, debug_config};
use go::flags::Fault;
use net::blocking::Lane;
use observe::logbook::{Level, Logbook};
use observe::telemetry::Telemetry;
use parking_lot::Mutex;
use platform::signals::Signal;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use crate::definitions::Definitions;
use crate::grpc::Grpc;
use crate::identities::Identities;
use crate::inherited::Inherited;
use crate::listeners::Listeners;
use crate::monitoring::Monitoring;
use crate::orders::{self, ControlCommand, Inbox, Orders, order};
use crate::pid_file::PidFile;
use crate::role::Role;
use crate::systemd::Systemd;
use crate::{
    COMPATIBLE_VERSION, auto_reload, banner, data_lock, definitions, free_ports, initial_config, member, node_id,
    rate_limits, settings, usage, watches,
};

/// How long readiness waits for the join. By default, systemd stops a unit that is not ready after 90 s.
const JOIN_WAIT: Duration = Duration::from_secs(20);

/// Runs an agent until it is told to stop; returns the exit code.
#[expect(clippy::disallowed_macros, reason = "prints before the agent runs")]
pub(crate) fn run(name: &str, arguments: &[String]) -> u8 {
    let flags = match Flags::parse(arguments) {
        Ok(flags) => flags,
        Err(FlagError::Fault(Fault::Help)) => {
            print!("{}", usage::help(name));
            return 0;
        }
        Err(FlagError::Fault(error)) => {
            eprintln!("==> error parsing flags: {error}");
            if let Some(question) = cli::suggestion::for_flag(&error, config::flags::all().iter()) {
                eprintln!("{question}");
            }
            eprintln!("Run `{name} agent -h` for all flags.");
            return 1;
        }
        Err(error) => {
            eprintln!("==> {error}");
            return 1;
        }
    };
    let prepared = with_free_ports(flags, arguments).and_then(|line| Ok((line, Inherited::of_environment()?)));
    let ((flags, arguments, _ports), inherited) = match prepared {
        Ok(prepared) => prepared,
        Err(error) => {
            eprintln!("==> {error}");
            return 1;
        }
    };
    match tokio::runtime::Builder::new_multi_thread().enable_all().thread_name("curule").build() {
        Ok(tokio) => {
            let code = tokio.block_on(serve(flags, arguments, inherited));
            // Dropping the tasks kills the programs of checks. A blocked thread may never end.
            tokio.shutdown_timeout(Duration::from_secs(1));
            code
        }
        Err(error) => {
            eprintln!("==> the runtime cannot be started: {error}");
            1
        }
    }
}

/// A reload reads the command line again, so the ports of `-free-ports` become part of it.
fn with_free_ports(
    flags: Flags,
    arguments: &[String],
) -> Result<(Flags, Vec<String>, Option<free_ports::Block>), String> {
    if !flags.free_ports {
        return Ok((flags, arguments.to_vec(), None));
    }
    if !flags.dev {
        return Err("-free-ports needs -dev".to_owned());
    }

    let block = free_ports::Block::find()?;
    let arguments = block.with_ports(arguments);
    Ok((Flags::parse(&arguments).map_err(|error| error.to_string())?, arguments, Some(block)))
}

/// Everything that is loaded before the agent starts.
struct Prepared {
    arguments: Vec<String>,
    runtime: Runtime,
    warnings: Vec<String>,
    node_id: String,
    identities: Identities,
    started: SystemTime,
    files: auto_reload::Files,
    logbook: Arc<Logbook>,
    telemetry: Arc<Telemetry>,
}

impl Prepared {
    fn new(flags: Flags, arguments: Vec<String>) -> Result<Self, String> {
        let started = SystemTime::now();
        let files = auto_reload::Files::of_configuration(&flags);
        let uses_stderr = flags.free_ports;
        let loaded = config::load_here(flags).map_err(|error| error.to_string())?;
        let Loaded { runtime, warnings } = definitions::checked(loaded)?;
        crate::files::require_features(&runtime)?;
        let logbook = Logbook::install(observe::logbook::Config { uses_stderr, ..settings::logbook(&runtime)? })
            .map_err(|error| format!("Failed to setup logging: {error}"))?;
        let files = files.with_identities(&runtime);
        let identities = Identities::load(&runtime)?;
        let node_id = node_id::of_agent(&runtime)?;
        let telemetry = Telemetry::install(settings::telemetry(&runtime));
        telemetry.declare(runtime.server);
        Ok(Prepared { arguments, runtime, warnings, node_id, identities, started, files, logbook, telemetry })
    }

    async fn banner(&self) -> String {
        // Compat: there is no banner before JSON logs.
        if self.runtime.logging.json {
            return String::new();
        }

        let of_member = member::preview(&self.runtime, &self.arguments).await;
        banner::text(of_member.as_ref().unwrap_or(&self.runtime), &self.node_id)
    }
}

#[expect(clippy::disallowed_macros, reason = "prints before the agent runs")]
async fn serve(flags: Flags, arguments: Vec<String>, inherited: Inherited) -> u8 {
    let announces_ports = flags.free_ports;
    // First of all: a signal that comes early must not kill the process.
    let prepared = orders::listen().and_then(|orders| Ok((orders, Prepared::new(flags, arguments)?)));
    let ((orders, mut inbox), prepared) = match prepared {
        Ok(prepared) => prepared,
        Err(error) => {
            eprintln!("==> {error}");
            return 1;
        }
    };
    tokio::spawn(Arc::clone(&prepared.telemetry).run());
    let logbook = Arc::clone(&prepared.logbook);
    logbook.release(Box::pin(prepared.banner()).await);
    for warning in &prepared.warnings {
        tracing::warn!(target: "agent", "{warning}");
    }
    let started = tokio::select! {
        started = Running::start(prepared, &orders, inherited) => started,
        signal = orders::stop_signal(&mut inbox, "cannot reload before agent started") => {
            tracing::info!(target: "agent", %signal, "Caught");
            Err("stopped by a signal".to_owned())
        }
    };
    let code = match started {
        Ok(running) => {
            if announces_ports {
                tokio::spawn(free_ports::announce(running.role.agent().clone(), running.runtime.lock().clone()));
            }
            running.serve(inbox).await
        }
        Err(error) => {
            tracing::error!(target: "agent", error, "Error starting agent");
            1
        }
    };
    tracing::info!(target: "agent", code, "Exit code");
    logbook.flush();
    code
}

/// What has caused a reload.
#[derive(Clone, Copy, PartialEq)]
enum Trigger {
    Operator,
    FileChange,
}

/// A running agent: its parts, in the order in which they are started.
struct Running {
    pid_file: PidFile,
    _data_lock: Option<File>,
    role: Role,
    grpc: Grpc,
    api: Arc<Api>,
    listeners: Listeners,
    watches: watches::Running,
    monitoring: Monitoring,
    file_watcher: Option<AbortOnDropHandle<()>>,
    orders: Orders,
    /// The configuration in use.
    runtime: Arc<Mutex<Runtime>>,
    /// The command line, which is read again at a reload.
    arguments: Vec<String>,
    identities: Arc<Identities>,
    logbook: Arc<Logbook>,
    telemetry: Arc<Telemetry>,
    systemd: Systemd,
}

impl Running {
    async fn start(prepared: Prepared, orders: &Orders, inherited: Inherited) -> Result<Self, String> {
        let Prepared {
            arguments, mut runtime, mut node_id, mut identities, started, files, logbook, telemetry, ..
        } = prepared;
        let pid_file = PidFile::create(&runtime.pid_file)?;
        let data_lock = settings::data_dir(&runtime).filter(|_| !runtime.server).and_then(|dir| data_lock::take(&dir));
        if runtime.is_managed() && Box::pin(member::drop_copied_identity(&runtime)).await? {
            node_id = node_id::of_agent(&runtime)?;
        }
        if runtime.is_enrolled() || runtime.is_managed() {
            identities.enroll(&runtime, &node_id).await?;
            runtime = load_again(&arguments, &identities)?.runtime;
            identities.reload(&runtime)?;
        }
        if let Some((_, stored)) = &identities.member {
            member::check(&runtime, &node_id, &stored.grant)?;
        }
        let watches = watches::compile(&runtime)?;
        let tasks = initial_config::compile(&runtime, &node_id)?;
        check_protocol_version(runtime.merged.integer("protocol"))?;
        let role = Role::start(&runtime, &node_id, tasks, &identities).await?;
        member::note_start(&runtime).await;
        register_configured(role.agent(), &runtime).await?;
        role.agent().set_logbook(&logbook);
        role.agent().start_sync();
        if settings::answers_offline(&runtime) {
            role.agent().start_reports();
        }
        if let Some(enrollment) = identities.enrollment.clone() {
            let (agent, orders) = (role.agent().clone(), orders.reloads.clone());
            tokio::spawn(
                async move { enrollment.keep_renewed(&agent, || order(&orders, ControlCommand::Reload)).await },
            );
        }
        if let Some((membership, _)) = identities.member.clone() {
            let agent = role.agent().clone();
            tokio::spawn(async move { membership.keep_current(&agent).await });
        }

        let file_watcher = files.watch(&runtime, &orders.reloads);
        let dns = crate::listeners::dns_sources(&runtime, &role)?;
        let grpc = Grpc::open(&runtime, &identities.grpc, role.agent(), dns.clone())?;
        let api_settings = settings::api(&runtime, &node_id, started, grpc.ports);
        let runtime = Arc::new(Mutex::new(runtime));
        let agent = role.agent().clone();
        let observers = (Arc::clone(&telemetry), Arc::clone(&logbook));
        let hooks = hooks(&runtime, &node_id, orders);
        let api = Arc::new(Api::new(api_settings, agent.cluster().clone(), agent, observers, hooks));
        // A copy, because requests take the lock while sockets are still being opened and files are read.
        let in_use = runtime.lock().clone();
        let listeners = Listeners::open(&in_use, &api, identities.https.as_ref(), &dns, inherited)?;
        member::offer_access(&in_use, role.agent(), &listeners.https, &identities.managed_https).await;
        role.agent().start_checks();
        let watches = watches.start(&api);
        tracing::info!(target: "agent", "Consul agent running!");
        let monitoring = Monitoring::start(role.agent(), &in_use, &telemetry, &identities);
        let mut systemd = Systemd::of_environment();
        // Compat: an agent that has others to join waits for that before it is ready.
        if in_use.joining.lan.addresses.is_empty() {
            systemd.ready();
        }
        let running = Running {
            pid_file,
            _data_lock: data_lock,
            role,
            grpc,
            api,
            listeners,
            watches,
            monitoring,
            file_watcher,
            orders: orders.clone(),
            runtime,
            arguments,
            identities: Arc::new(identities),
            logbook,
            telemetry,
            systemd,
        };
        Ok(running)
    }

    /// Handles signals and API commands until one stops the agent; returns the exit code.
    async fn serve(mut self, mut orders: Inbox) -> u8 {
        let ready_at = Instant::now() + JOIN_WAIT;
        let mut is_joining = !self.systemd.is_ready();

        let (graceful, left) = loop {
            let agent = self.role.agent();
            let order = tokio::select! {
                order = orders.next() => order,
                () = agent.joined(), if is_joining => {
                    is_joining = false;
                    self.systemd.joined();
                    continue;
                }
                () = sleep_until(ready_at), if !self.systemd.is_ready() => {
                    self.systemd.ready_alone();
                    continue;
                }
                // Compat: an agent stops if all its attempts to join others have failed.
                () = agent.join_exhausted() => break (false, None),
                // The catalog would keep the last results of checks that no longer run.
                () = agent.owner_ended() => break (false, None),
                // The server would answer from frozen data.
                () = self.role.server_failed() => break (false, None),
            };
            let (trigger, answer) = match order {
                Some(ControlCommand::Signal(signal @ Signal::Hangup)) => {
                    tracing::info!(target: "agent", %signal, "Caught");
                    (Trigger::Operator, None)
                }
                Some(ControlCommand::Reload(answer)) => (Trigger::Operator, Some(answer)),
                Some(ControlCommand::FilesChanged) => (Trigger::FileChange, None),
                stop => break self.how_to_stop(stop),
            };
            tokio::select! {
                reloaded = self.reload(trigger) => drop(answer.map(|answer| answer.send(reloaded))),
                stop = orders.next_stop() => break self.how_to_stop(stop),
            }
        };
        let stopped = tokio::select! {
            () = self.stop(graceful, left) => true,
            signal = orders::stop_signal(&mut orders, "the agent is stopping") => {
                tracing::info!(target: "agent", %signal, "Caught second signal, Exiting");
                false
            }
        };
        // Compat: an agent that did not leave exits with 1.
        u8::from(!(graceful && stopped))
    }

    /// Whether the agent leaves the cluster before it stops, and the request that waits for that.
    fn how_to_stop(&self, order: Option<ControlCommand>) -> (bool, Option<orders::ResultSender>) {
        match order {
            Some(ControlCommand::Signal(signal)) => (self.is_graceful(signal), None),
            Some(ControlCommand::Leave(left)) => (true, Some(left)),
            _ => (true, None),
        }
    }

    fn is_graceful(&self, signal: Signal) -> bool {
        tracing::info!(target: "agent", %signal, "Caught");
        let runtime = self.runtime.lock();
        let graceful = match signal {
            Signal::Interrupt => !runtime.skip_leave_on_interrupt,
            Signal::Terminate => runtime.leave_on_terminate,
            Signal::Hangup | Signal::Replace => false,
        };
        if graceful {
            tracing::info!(target: "agent", "Gracefully shutting down agent...");
        } else {
            tracing::info!(target: "agent", "Graceful shutdown disabled. Exiting");
        }
        graceful
    }

    /// Stops what [`Running::start`] has started, in reverse.
    async fn stop(self, graceful: bool, left: Option<orders::ResultSender>) {
        self.systemd.stopping();
        let agent = self.role.agent().clone();
        drop(self.file_watcher);
        drop(self.monitoring);
        drop(self.watches);
        if graceful {
            agent.leave().await;
            let drain_time = self.runtime.lock().performance.leave_drain_time;
            agent.drain(drain_time.to_std()).await;
        }
        agent.step_aside().await;
        if let Some(left) = left {
            let _ = left.send(Ok(()));
        }
        tracing::info!(target: "agent", "Requesting shutdown");
        agent.end_streams();
        self.listeners.close().await;
        if !graceful {
            // Only now: while slow requests finish, the other members would declare a silent agent failed.
            agent.stop_gossip();
        }
        drop(self.grpc);
        agent.stop().await;
        self.role.end().await;
        self.pid_file.remove().await;
        tracing::info!(target: "agent", "shutdown complete");
    }

    /// Reloads the configuration, and reports the result to the log and to systemd.
    async fn reload(&mut self, trigger: Trigger) -> Result<(), String> {
        let is_ready = self.systemd.is_ready();
        if is_ready {
            self.systemd.reloading();
        }
        let reloaded = self.apply_configuration(trigger).await;
        self.role.agent().note_reload(reloaded.is_err());
        if let Err(error) = &reloaded {
            tracing::error!(target: "agent", error, "Reload config failed");
        }
        if is_ready {
            self.systemd.ready();
        }
        reloaded
    }

    /// Reads the configuration again and applies what may change while running.
    async fn apply_configuration(&mut self, trigger: Trigger) -> Result<(), String> {
        let (arguments, identities) = (self.arguments.clone(), Arc::clone(&self.identities));
        let in_use = self.runtime.lock().clone();
        // The next reload waits for this one, so they need not share a lane.
        let read = move || Reloaded::read(&arguments, &identities, &in_use, trigger);
        let Reloaded { runtime, files, dns, watches, log_level } = Lane::new(1).run(read).await?;
        let agent = self.role.agent();
        agent.reconfigure_own_tokens(settings::own_tokens(&runtime));
        register_configured(agent, &runtime).await?;
        agent.reconfigure(settings::reloadable(&runtime)).await.map_err(|error| error.to_string())?;
        self.api.settings.max_conns_per_client.store(settings::max_conns(&runtime), Ordering::Relaxed);
        self.grpc.reload(&runtime);
        self.listeners.dns_settings.store(Arc::new(dns));
        self.logbook.set_level(log_level);
        self.telemetry.set_filter(settings::telemetry(&runtime).filter);
        self.monitoring = Monitoring::start(self.role.agent(), &runtime, &self.telemetry, &self.identities);
        rate_limits::apply(&runtime, agent.cluster());
        self.file_watcher = files.watch(&runtime, &self.orders.reloads);
        for key in config::reload::keys_that_need_a_restart(&self.runtime.lock(), &runtime) {
            tracing::warn!(target: "agent", key, "a changed config key takes effect only after a restart");
        }
        *self.runtime.lock() = runtime;
        tracing::info!("configuration reloaded");
        self.watches = watches.start(&self.api);
        Ok(())
    }
}

/// The parts of a reload that need files or name lookups.
struct Reloaded {
    runtime: Runtime,
    files: auto_reload::Files,
    dns: dns::Settings,
    watches: watches::Compiled,
    log_level: Level,
}

impl Reloaded {
    /// Reads the configuration, and replaces the certificates. After an error, everything is as it was.
    fn read(arguments: &[String], identities: &Identities, in_use: &Runtime, trigger: Trigger) -> Result<Self, String> {
        let flags = Flags::parse(arguments).map_err(|error| error.to_string())?;
        let files = auto_reload::Files::of_configuration(&flags);
        let Loaded { mut runtime, warnings } = load_again(arguments, identities)?;
        if trigger == Trigger::FileChange && config::reload::keep_tls_policy(in_use, &mut runtime) {
            tracing::warn!(target: "agent", "auto_reload_config does not apply changed TLS settings; run `reload` for that");
        }
        for warning in &warnings {
            tracing::warn!("{warning}");
        }
        let dns = settings::dns(&runtime)?;
        let watches = watches::compile(&runtime).map_err(|error| format!("Failed reloading watches: {error}"))?;
        let log_level = settings::logbook(&runtime)?.level;
        let files = files.with_identities(&runtime);
        identities.reload(&runtime).map_err(|error| format!("Failed reloading tls configuration: {error}"))?;
        Ok(Reloaded { runtime, files, dns, watches, log_level })
    }
}

/// Reads the configuration again, on top of the settings that an enrolled agent has from the servers.
fn load_again(arguments: &[String], identities: &Identities) -> Result<Loaded, String> {
    let flags = Flags::parse(arguments).map_err(|error| error.to_string())?;
    let granted = identities.enrollment.as_ref().map(|enrollment| enrollment.config());
    let checks_name = granted.iter().flat_map(|config| &config.tls).any(|tls| tls.verify_server_hostname);
    let of_member = identities.member.as_ref().map(|(_, at_start)| member::sources(at_start));
    let base = granted.map(|granted| vec![crate::enrollment::source(granted)]).or(of_member);
    let loaded = config::load_here_over(base.unwrap_or_default(), flags);
    let mut loaded = definitions::checked(loaded.map_err(|error| error.to_string())?)?;
    // The agent's own files cannot turn this off.
    loaded.runtime.tls.internal_rpc.verify_server_hostname |= checks_name;
    if let Some((_, at_start)) = &identities.member {
        loaded.runtime.encrypt.key = at_start.grant.gossip.primary.clone();
    }
    Ok(loaded)
}

fn hooks(runtime: &Arc<Mutex<Runtime>>, node_id: &str, orders: &Orders) -> Hooks {
    let (runtime, id) = (Arc::clone(runtime), node_id.to_owned());
    let (reloads, leaves) = (orders.reloads.clone(), orders.stops.clone());
    Hooks {
        debug_config: Box::new(move || {
            let mut shown = debug_config::debug_config(&runtime.lock());
            shown.insert("NodeID".to_owned(), id.clone().into());
            shown.insert("Version".to_owned(), COMPATIBLE_VERSION.into());
            shown.insert("VersionPrerelease".to_owned(), "".into());
            shown.insert("VersionMetadata".to_owned(), "".into());
            shown.insert("Revision".to_owned(), "".into());
            shown.insert("BuildDate".to_owned(), banner::build_date().into());
            let entries = initial_config::config_entries(&runtime.lock()).unwrap_or_default();
            shown.insert("ConfigEntryBootstrap".to_owned(), debug_config::without_secrets(serde_json::json!(entries)));
            serde_json::Value::Object(shown)
        }),
        reload: Box::new(move || order(&reloads, ControlCommand::Reload)),
        leave: Box::new(move || order(&leaves, ControlCommand::Leave)),
    }
}

/// Registers the services and checks of configuration files, and removes those that the files no longer contain.
async fn register_configured(agent: &Agent, runtime: &Runtime) -> Result<(), String> {
    if runtime.service_definitions.iter().any(|service| service.text("Name").is_empty()) {
        return Err("Failed to register service \"\": Service name missing".to_owned());
    }
    let Definitions { services, checks } = Definitions::of(runtime)?;
    agent.reload_configured(services, checks).await.map_err(|error| error.to_string())
}

/// Refuses a `protocol` that the compatible version of Consul does not support.
fn check_protocol_version(protocol: Option<i64>) -> Result<(), String> {
    let (min, max) = (i64::from(crate::PROTOCOL_MIN), i64::from(crate::PROTOCOL_MAX));
    let wrong = match protocol {
        Some(version) if version < min => "low",
        Some(version) if version > max => "high",
        _ => return Ok(()),
    };
    let version = protocol.unwrap_or_default();
    Err(format!(
        "Failed to start Consul server: Protocol version '{version}' too {wrong}. Must be in range: [{min}, {max}]"
    ))
}
