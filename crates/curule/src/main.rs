//! The binary. `curule agent` runs an agent, every other command is a client of one. Under the name `consul`
//! it behaves the same.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests may block"))]

mod agent_command;
mod authority;
mod auto_reload;
mod backups;
mod banner;
mod commands;
mod completion;
mod data_lock;
mod definitions;
mod enrollment;
mod exec_command;
mod files;
mod free_ports;
mod grpc;
mod identities;
mod inherited;
mod initial_config;
mod last_seen;
mod listeners;
mod member;
mod monitoring;
mod node_id;
mod orders;
mod pid_file;
mod rate_limits;
mod role;
mod settings;
mod systemd;
mod usage;
mod watches;

use std::process::ExitCode;

use cli::{Io, Program, Version};
use platform::programs;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The release of Consul that this is compatible with. Clients and scripts compare it.
pub const COMPATIBLE_VERSION: &str = "2.1.0";
/// Curule's own version and commit.
pub const BUILD: api::Build = api::Build { version: env!("CARGO_PKG_VERSION"), commit: env!("CURULE_COMMIT") };
/// The range of supported agent protocols.
pub const PROTOCOL_MIN: u32 = 2;
pub const PROTOCOL_MAX: u32 = 3;
/// The date of the commit, so that builds are reproducible.
pub const BUILD_DATE: &str = env!("CURULE_DATE");

fn main() -> ExitCode {
    ExitCode::from(programs::run_as_launcher().unwrap_or_else(|| programs::run_main(run)))
}

/// The name under which this binary was started, and its arguments.
fn invocation() -> (String, Vec<String>) {
    let mut arguments = std::env::args_os().map(|argument| argument.to_string_lossy().into_owned());
    let invoked = arguments.next().unwrap_or_default();
    let name = invoked.rsplit(std::path::is_separator).next().filter(|name| !name.is_empty()).unwrap_or("curule");
    (name.strip_suffix(std::env::consts::EXE_SUFFIX).unwrap_or(name).to_owned(), arguments.collect())
}

fn run_agent() -> u8 {
    let (name, arguments) = invocation();
    programs::prepare_process();
    agent_command::run(&name, &arguments[1..])
}

fn run() -> u8 {
    if let Some(line) = completion::requested_line() {
        let mut io = Io::of_process();
        let candidates = completion::candidates(&line, |names| names.look_up(&io.environment));
        candidates.iter().for_each(|candidate| io.say(candidate));
        return 0;
    }
    let (name, arguments) = invocation();
    if let Some(code) = completion::install::run(&name, &arguments, &mut Io::of_process()) {
        return code;
    }
    match arguments.first().map(String::as_str) {
        Some("agent") => {
            return match programs::supervise_as_init() {
                None => platform::service::run(run_agent),
                Some(Ok(code)) => code,
                Some(Err(error)) => {
                    Io::of_process().complain(format_args!("==> Failed to run the agent under process 1: {error}"));
                    1
                }
            };
        }
        // The configuration is checked against the limit of open files, so raise it as an agent does.
        Some("validate") => programs::raise_open_files(),
        _ => {}
    }
    let program = Program {
        name,
        version: Version {
            version: COMPATIBLE_VERSION.to_owned(),
            build_date: BUILD_DATE.to_owned(),
            protocol: 2,
            protocol_min: PROTOCOL_MIN,
            protocol_max: PROTOCOL_MAX,
            curule_version: BUILD.version,
            curule_commit: BUILD.commit,
            ..Version::default()
        },
        validate: Box::new(definitions::validate),
        read_data_dir: definitions::read_data_dir,
        read_services: Box::new(definitions::read_services),
        expand_address: |text| config::host::Host::of_this_process().expand(text),
        itself: programs::BINDING_BINARY,
        elsewhere: vec![("agent", "Starts a server or a client agent")],
        added: commands::ADDED,
    };
    // Byte for byte: names and values of keys need not be UTF-8.
    let given: Vec<_> = std::env::args_os().skip(1).collect();
    let code = cli::run(&program, &given, &mut Io::of_process());
    u8::try_from(code).unwrap_or(1)
}
