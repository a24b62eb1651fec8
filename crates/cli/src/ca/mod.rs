//! `connect ca`: reads and changes the configuration of the certificate authority.

use go::flags::{Flag, Kind};
use state::ca::Config;

use crate::client::{CLIENT, Request, SERVER};
use crate::text::indented;
use crate::{Command, Exit, Invocation};

const PATH: &str = "/v1/connect/ca/configuration";
const FORCE: &str = "force-without-cross-signing";

pub(crate) const COMMANDS: &[Command] = &[
    Command::group("connect", "Interact with the service mesh", "Manages the service mesh and runs its proxies."),
    Command::group(
        "connect ca",
        "Interact with the Certificate Authority (CA) of the service mesh",
        "Reads and changes the configuration of the certificate authority.",
    ),
    Command {
        path: "connect ca get-config",
        synopsis: "Prints the settings of the mesh's CA",
        shape: "[options]",
        about: "Prints the configuration as JSON, including any private key or Vault token in it.",
        flags: &[CLIENT, SERVER],
        run: Some(get_config),
    },
    Command {
        path: "connect ca set-config",
        synopsis: "Changes the settings of the mesh's CA",
        shape: "[options]",
        about: "Replaces the configuration. A new provider, key, key type or root certificate rotates the root.",
        flags: &[
            &[
                Flag::new("config-file", Kind::Text, "JSON file with the new configuration."),
                Flag::new(
                    FORCE,
                    Kind::Bool,
                    "Rotate without a signature of the old root. Connections may fail until every proxy has the new root.",
                ),
            ],
            CLIENT,
            SERVER,
        ],
        run: Some(set_config),
    },
];

fn get_config(invocation: &mut Invocation<'_>) -> Exit {
    const ERROR_PREFIX: &str = "Error querying CA configuration";
    invocation.connect_with_prefix("Error initializing client")?;
    let answer = invocation.ask(Request::get(PATH).with_if(invocation.stale(), "stale"), ERROR_PREFIX)?;
    let config: Config = answer.json().map_err(|failure| format!("{ERROR_PREFIX}: {failure}"))?;
    let compact = wire::json::to_vec(&config).map_err(|error| format!("{ERROR_PREFIX}: {error}"))?;
    invocation.io.say(indented(&String::from_utf8_lossy(&compact), "\t"));
    Ok(0)
}

fn set_config(invocation: &mut Invocation<'_>) -> Exit {
    const ERROR_PREFIX: &str = "Error setting CA configuration";
    invocation.connect_with_prefix("Error initializing client")?;
    let path = invocation.parsed.given("config-file").filter(|path| !path.is_empty());
    let path = path.ok_or("The -config-file flag is required")?;
    let text = std::fs::read(path)
        .map_err(|error| format!("Error reading config file: open {path}: {}", go::reason(&error)))?;
    let mut config: Config = wire::json::from_slice(&text, wire::json::Options::LENIENT)
        .map_err(|error| format!("Error parsing config file: {error}"))?;
    // Only the flag counts: the output of `get-config` still has the value of the last change.
    config.force_without_cross_signing = invocation.parsed.bool(FORCE);
    let request = Request::put(PATH).json(&config).map_err(|failure| format!("{ERROR_PREFIX}: {failure}"))?;
    invocation.ask(request, ERROR_PREFIX)?;
    invocation.io.say("Configuration updated!");
    Ok(0)
}
