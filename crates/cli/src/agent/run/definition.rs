//! Turns the command line of `services run` into a program and its services.

use std::collections::BTreeSet;

use go::flags::Parsed;
use serde_json::{Value, json};

use crate::agent::services::{SERVICE_FLAGS, from_files, from_flags, id_of, text_of};
use crate::{CommandError, Invocation};

/// Removes the program from the arguments, and leaves the files.
pub(super) fn take_program(parsed: &mut Parsed) -> Result<Vec<String>, CommandError> {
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

/// The bodies of the registrations.
pub(super) fn services(invocation: &mut Invocation<'_>) -> Result<Vec<Value>, CommandError> {
    let parsed = &invocation.parsed;
    if parsed.text("name").is_empty() {
        let mut flags = SERVICE_FLAGS.iter().map(|flag| flag.name).chain(["check", "interval"]);
        if let Some(flag) = flags.find(|flag| parsed.given(flag).is_some()) {
            return Err(format!("-{flag} needs -name, and cannot be combined with a definition file").into());
        }

        let bodies = from_files(invocation)?;
        let mut ids = BTreeSet::new();
        if let Some(id) = bodies.iter().map(id_of).find(|id| !ids.insert(id.to_lowercase())) {
            return Err(format!("The files define the service ID {} twice", go::quote(id)).into());
        }
        return if bodies.is_empty() { Err("The files define no service".into()) } else { Ok(bodies) };
    }

    if u16::try_from(parsed.int("port")).is_err() {
        return Err(format!("-port={} is not between 0 and 65535", parsed.int("port")).into());
    }

    let mut body = from_flags(invocation)?;
    match parsed.text("check") {
        "" if parsed.given("interval").is_some() => return Err("-interval needs -check".into()),
        "" => {}
        target => {
            let (kind, target) = check_target(target, text_of(&body, "Address"), parsed.int("port"))?;
            body["Checks"] = json!([{ kind: target, "Interval": parsed.text("interval") }]);
        }
    }
    Ok(vec![body])
}

/// The field of the check's definition, and its value.
fn check_target(given: &str, address: &str, port: i64) -> Result<(&'static str, String), String> {
    let lower = given.to_ascii_lowercase();
    let host = match address {
        "" => "localhost".to_owned(),
        address if address.contains(':') => format!("[{address}]"),
        address => address.to_owned(),
    };

    if lower.starts_with("http://") || lower.starts_with("https://") {
        Ok(("HTTP", given.to_owned()))
    } else if lower != "tcp" && !given.starts_with('/') {
        Err(format!("-check must be a path such as /health, a URL, or tcp, not {}", go::quote(given)))
    } else if port == 0 {
        Err(format!("-check={given} needs -port"))
    } else if lower == "tcp" {
        Ok(("TCP", format!("{host}:{port}")))
    } else {
        Ok(("HTTP", format!("http://{host}:{port}{given}")))
    }
}

#[cfg(test)]
mod tests {
    use super::check_target;

    #[test]
    fn a_check_goes_to_the_address_and_port_of_the_service() {
        let check = |given, address, port| check_target(given, address, port).map(|(kind, to)| format!("{kind} {to}"));

        assert_eq!(check("/health?a=1", "", 80).unwrap(), "HTTP http://localhost:80/health?a=1");
        assert_eq!(check("TCP", "::1", 80).unwrap(), "TCP [::1]:80");
        assert_eq!(check("https://web/up", "10.0.0.1", 0).unwrap(), "HTTP https://web/up");
        assert_eq!(check("/health", "", 0).unwrap_err(), "-check=/health needs -port");
        assert!(check("health", "", 80).unwrap_err().starts_with("-check must be a path"));
    }
}
