//! Turns the command line of `services run` into a program and its services.

use std::collections::BTreeSet;

use go::Case as _;
use go::flags::Parsed;
use platform::programs;
use platform::signals::StopSignal;

use super::program::Program;
use super::service::{FlagCheck, Service, Target};
use crate::agent::definition::Definition;
use crate::agent::services::{SERVICE_FLAGS, from_files, from_flags};
use crate::{CommandError, Invocation, child};

/// Removes the program from the arguments, and leaves the files.
pub(super) fn program(invocation: &mut Invocation<'_>) -> Result<Program, CommandError> {
    if let Some(flag) = ["drain", "grace"].into_iter().find(|flag| invocation.duration(flag).nanos() < 0) {
        return Err(format!("-{flag} must not be negative").into());
    }

    let name = invocation.parsed.text("signal");
    let signal = StopSignal::named(name)
        .ok_or_else(|| format!("-signal must be TERM, INT, QUIT, HUP, USR1, USR2 or WINCH, not {}", go::quote(name)))?;

    let words = take_words(&mut invocation.parsed)?;
    // The registration would replace a running instance with the same ID.
    if let Some(name) = words.first().filter(|name| !programs::is_startable(name.as_ref())) {
        return Err(format!("Error starting the program: {}", child::lookup_refusal(name)).into());
    }

    Ok(Program {
        words,
        itself: invocation.program.itself,
        drain: invocation.duration("drain").to_std(),
        signal,
        grace: invocation.duration("grace").to_std(),
    })
}

fn take_words(parsed: &mut Parsed) -> Result<Vec<String>, CommandError> {
    let has_name = !parsed.text("name").is_empty();
    let arguments = &mut parsed.arguments;

    // The parser has removed a `--` that follows the flags. Another one belongs to the program.
    let words = match arguments.iter().position(|word| word == "--") {
        _ if has_name => std::mem::take(arguments),
        Some(at) => arguments.drain(at..).skip(1).collect(),
        None => Vec::new(),
    };
    if words.is_empty() {
        return Err(CommandError::with_help("Give -name or a definition file, and then -- and the program."));
    }
    Ok(words)
}

pub(super) fn services(invocation: &mut Invocation<'_>) -> Result<Vec<Service>, CommandError> {
    let parsed = &invocation.parsed;
    if parsed.text("name").is_empty() {
        return services_of_files(invocation);
    }

    let port = parsed.int("port");
    let port = u16::try_from(port).map_err(|_| format!("-port={port} is not between 0 and 65535"))?;
    let definition = Definition::new(from_flags(invocation)?);

    let check = match parsed.text("check") {
        "" if parsed.given("interval").is_some() => return Err("-interval needs -check".into()),
        "" => None,
        given => Some(FlagCheck { target: Target::parse(given, port)?, interval: parsed.text("interval").to_owned() }),
    };
    Ok(vec![Service::new(definition, check)])
}

fn services_of_files(invocation: &mut Invocation<'_>) -> Result<Vec<Service>, CommandError> {
    let mut flags = SERVICE_FLAGS.iter().map(|flag| flag.name).chain(["check", "interval"]);
    if let Some(flag) = flags.find(|flag| invocation.parsed.given(flag).is_some()) {
        return Err(format!("-{flag} needs -name, and cannot be combined with a definition file").into());
    }

    let definitions = from_files(invocation)?;
    if definitions.is_empty() {
        return Err("The files define no service".into());
    }

    let mut ids = BTreeSet::new();
    if let Some(id) = definitions.iter().map(Definition::id).find(|id| !ids.insert(id.lower_case())) {
        return Err(format!("The files define the service ID {} twice", go::quote(id)).into());
    }
    Ok(definitions.into_iter().map(|definition| Service::new(definition, None)).collect())
}
