//! `validate`: would the agent start with this configuration?
//!
//! Not here: reading the configuration. `config` does that, and the binary passes it in.

use go::flags::{Flag, Kind};

use crate::{Command, Exit, Invocation, ToValidate};

const FLAGS: &[Flag] = &[
    Flag::new("config-format", Kind::Text, "Read every file as this format, whatever its extension: 'hcl' or 'json'."),
    Flag::new(
        "print-data-dir",
        Kind::Bool,
        "Only print the data_dir that the files set, or fail if there is none. The configuration may be incomplete.",
    ),
    Flag::new("quiet", Kind::Bool, "Print nothing when the configuration is valid."),
];

pub(super) const COMMANDS: &[Command] = &[Command {
    path: "validate",
    synopsis: "Checks a configuration without starting an agent",
    shape: "[options] FILE_OR_DIRECTORY...",
    about: "Reads configuration files and directories as the agent would and says whether it would\nstart with them. \
            Give everything the agent would be given: a fragment alone may not be\nvalid.\n\nExits with 0 if the \
            configuration is valid and with 1 if not.",
    flags: &[FLAGS],
    run: Some(run),
}];

fn run(invocation: &mut Invocation<'_>) -> Exit {
    let what = ToValidate {
        paths: invocation.parsed.arguments.clone(),
        format: invocation.parsed.text("config-format").to_owned(),
    };
    if what.paths.is_empty() {
        return Err("Must specify at least one config file or directory".into());
    }
    if !matches!(what.format.as_str(), "" | "json" | "hcl") {
        // Compat: Consul leaves this quote open.
        return Err("-config-format must be either 'hcl' or 'json".into());
    }

    let failed = |reason| format!("Config validation failed: {reason}");
    if invocation.parsed.bool("print-data-dir") {
        invocation.io.say((invocation.program.read_data_dir)(&what).map_err(failed)?);
        return Ok(0);
    }

    let warnings = (invocation.program.validate)(&what).map_err(failed)?;
    if !invocation.parsed.bool("quiet") {
        for warning in warnings {
            invocation.io.complain(warning);
        }
        invocation.io.say("Configuration is valid!");
    }
    Ok(0)
}
