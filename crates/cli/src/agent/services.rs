//! `services`: registers services with the agent and deregisters them.
//!
//! Not here: reading definition files. `config` does that, and the binary passes it in.

use go::flags::{Flag, Kind};
use serde_json::{Map, Value, json};

use super::definition::{Definition, id_of, text_of};
use super::external;
use crate::client::{CLIENT, Failure, NAMESPACE, PARTITION, Path, Request, SERVER};
use crate::{Command, CommandError, Exit, Invocation, ServiceDefinitions};

/// Compat: this is no error in Consul, so scripts may rely on the exit code.
const NO_SERVICE: &str = "Warning: the files define no service, so nothing has changed";

const DEREGISTER_FLAGS: &[Flag] = &[
    Flag::new("id", Kind::Text, "ID of the service to deregister; instead of files."),
    Flag::new("anywhere", Kind::Bool, "If another agent has the service, remove it there."),
    Flag::new("external", Kind::Bool, "Remove a service that was registered with -external."),
    Flag::new("node", Kind::Text, "With -anywhere or -external, the node of the service, if its ID does not tell."),
];

pub(super) const SERVICE_FLAGS: &[Flag] = &[
    Flag::new("id", Kind::Text, "ID of the service; otherwise its name."),
    Flag::new("name", Kind::Text, "Name of the service; instead of files."),
    Flag::new("address", Kind::Text, "Address of the service; otherwise the node's."),
    Flag::new("port", Kind::Int, "Port of the service."),
    Flag::new("socket", Kind::Text, "Unix socket of the service, instead of address and port."),
    Flag::new("meta", Kind::Map, "Metadata of the service, written key=value. May be given several times."),
    Flag::new("tag", Kind::List, "A tag of the service. May be given several times."),
    Flag::new(
        "tagged-address",
        Kind::Map,
        "A further address of the service, written name=host:port. May be given several times.",
    ),
    Flag::new("kind", Kind::Text, "Kind of the service, such as connect-proxy."),
];

const REGISTER_FLAGS: &[Flag] = &[
    Flag::new(
        "external",
        Kind::Bool,
        "The service has no agent. Register it in the catalog, and let the cluster check it.",
    ),
    Flag::new("node", Kind::Text, "With -external, the node of the service; otherwise external-<ID>."),
];

pub(super) const GROUP: Command = Command {
    path: "services",
    synopsis: "Registers, removes and exports services",
    shape: "<subcommand> [options] [args]",
    about: "Registers and deregisters services with the agent, as the HTTP API does.\n\n    $ {name} services register \
            web.json\n    $ {name} services deregister -id web",
    flags: &[],
    run: None,
};

pub(super) const DEREGISTER: Command = Command {
    path: "services deregister",
    synopsis: "Removes services from their agent",
    shape: "[options] [FILE...]",
    about: "Takes back services that were registered with this agent: those defined in the files, or the\none with the \
            given -id.",
    flags: &[DEREGISTER_FLAGS, CLIENT, SERVER, NAMESPACE, PARTITION],
    run: Some(deregister),
};

pub(super) const REGISTER: Command = Command {
    path: "services register",
    synopsis: "Adds services to an agent",
    shape: "[options] [FILE...]",
    about: "Registers services with the agent: those defined in files as the agent's configuration\nwould define them \
            (HCL or JSON), or the one that the flags describe. They stay until\nderegistered.",
    flags: &[SERVICE_FLAGS, REGISTER_FLAGS, CLIENT, SERVER, NAMESPACE, PARTITION],
    run: Some(register),
};

/// Reads the files, and prints their warnings.
fn read_files(invocation: &mut Invocation<'_>) -> Result<ServiceDefinitions, CommandError> {
    let read = (invocation.program.read_services)(&invocation.parsed.arguments);
    let definitions = read.map_err(|error| format!("Error: {error}"))?;
    for warning in &definitions.warnings {
        invocation.io.complain(warning);
    }
    Ok(definitions)
}

/// The services of the files, each with the checks that stand beside it.
pub(super) fn from_files(invocation: &mut Invocation<'_>) -> Result<Vec<Definition>, CommandError> {
    let ServiceDefinitions { bodies, checks, .. } = read_files(invocation)?;
    let (services, warnings) = Definition::assemble(bodies, checks);
    for warning in warnings {
        invocation.io.complain(warning);
    }
    Ok(services)
}

fn deregister(invocation: &mut Invocation<'_>) -> Exit {
    let id = invocation.parsed.text("id").to_owned();
    let bodies = match (invocation.parsed.arguments.is_empty(), id.is_empty()) {
        (true, true) => return Err("Service deregistration requires at least one argument or -id.".into()),
        (false, false) => return Err("Service deregistration requires arguments or -id, not both.".into()),
        (true, false) => vec![json!({ "ID": id })],
        (false, true) => read_files(invocation)?.bodies,
    };
    if bodies.is_empty() {
        invocation.io.complain(NO_SERVICE);
    }

    let (anywhere, node) = (invocation.parsed.bool("anywhere"), invocation.parsed.text("node").to_owned());
    let is_external = invocation.parsed.bool("external");
    if anywhere && is_external {
        return Err("-anywhere and -external cannot be used together".into());
    }
    if !anywhere && !is_external && !node.is_empty() {
        return Err("-node needs -anywhere or -external".into());
    }
    invocation.connect()?;
    if anywhere {
        invocation.require_extensions("-anywhere")?;
    }
    for body in bodies {
        let name = text_of(&body, "Name");
        let id = id_of(&body);
        if id.is_empty() {
            continue;
        }
        let words = format!("Error deregistering service {}", go::quote(name));
        if is_external {
            external::deregister(invocation, id)?;
        } else {
            let request = Request::put(Path::to("/v1/agent/service/deregister/", id)).or_as_owner();
            invocation.ask(request.with_if(anywhere, "anywhere").with_some("node", &node), &words)?;
        }
        invocation.io.say(format_args!("Deregistered service: {id}"));
    }
    Ok(0)
}

fn register(invocation: &mut Invocation<'_>) -> Exit {
    let described = from_flags(invocation)?;
    let named = !text_of(&described, "Name").is_empty();
    let services = match (invocation.parsed.arguments.is_empty(), named) {
        (true, false) => return Err("Service registration requires at least one argument or flags.".into()),
        // Compat: Consul says -id where it means -name.
        (false, true) => return Err("Service registration requires arguments or -id, not both.".into()),
        (true, true) => vec![Definition::new(described)],
        (false, false) => {
            warn_of_ignored_flags(invocation);
            from_files(invocation)?
        }
    };
    if services.is_empty() {
        invocation.io.complain(NO_SERVICE);
    }

    invocation.connect()?;
    if invocation.parsed.bool("external") {
        return external::register(invocation, services);
    }
    if !invocation.parsed.text("node").is_empty() {
        return Err("-node needs -external".into());
    }
    services.iter().try_for_each(|service| register_at_agent(invocation, service))?;
    Ok(0)
}

/// Compat: Consul ignores them too, so a refusal could break a script.
fn warn_of_ignored_flags(invocation: &mut Invocation<'_>) {
    for flag in SERVICE_FLAGS.iter().map(|flag| flag.name) {
        if invocation.parsed.given(flag).is_some() {
            invocation.io.complain(format_args!("Warning: -{flag} is ignored, because the files define the services"));
        }
    }
}

fn register_at_agent(invocation: &mut Invocation<'_>, service: &Definition) -> Result<(), CommandError> {
    let name = service.name();
    let mut result = put(invocation, service)?;

    if let Err(failure) = &result
        && let Some((reduced, warning)) = service.without_refused_scripts(failure)
    {
        result = put(invocation, &reduced)?;
        if result.is_ok() {
            invocation.io.complain(warning);
        }
    }

    result.map_err(|failure| format!("Error registering service {}: {failure}", go::quote(name)))?;
    invocation.io.say(format_args!("Registered service: {name}"));
    Ok(())
}

fn put(invocation: &mut Invocation<'_>, service: &Definition) -> Result<Result<(), Failure>, CommandError> {
    match Request::put("/v1/agent/service/register").json(&service.body()) {
        Ok(request) => Ok(invocation.attempt(request)?.map(drop)),
        Err(failure) => Ok(Err(failure)),
    }
}

/// The service described by the flags, with only the fields that they set.
pub(super) fn from_flags(invocation: &Invocation<'_>) -> Result<Value, CommandError> {
    let parsed = &invocation.parsed;
    let mut body = Map::new();
    for (flag, name) in
        [("kind", "Kind"), ("id", "ID"), ("name", "Name"), ("address", "Address"), ("socket", "SocketPath")]
    {
        if !parsed.text(flag).is_empty() {
            body.insert(name.to_owned(), json!(parsed.text(flag)));
        }
    }
    if parsed.int("port") != 0 {
        body.insert("Port".to_owned(), json!(parsed.int("port")));
    }
    let (tags, meta) = (parsed.list("tag"), parsed.map("meta"));
    if !tags.is_empty() {
        body.insert("Tags".to_owned(), json!(tags));
    }
    if !meta.is_empty() {
        body.insert("Meta".to_owned(), json!(meta));
    }
    let mut addresses = Map::new();
    for (name, address) in parsed.map("tagged-address") {
        let refused = |reason: String| CommandError::from(format!("Invalid Tagged Address: {reason}"));
        let (host, port) = net::dial::split_host_port(&address).map_err(|cause| refused(cause.to_string()))?;
        let port = go::parse_signed_decimal(port).map_err(|error| refused(error.to_string()))?;
        addresses.insert(name, json!({ "Address": host, "Port": port }));
    }
    if !addresses.is_empty() {
        body.insert("TaggedAddresses".to_owned(), Value::Object(addresses));
    }
    Ok(Value::Object(body))
}
