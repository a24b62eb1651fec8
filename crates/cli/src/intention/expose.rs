//! `connect expose`: adds a service to an ingress gateway, and allows the gateway to connect to it.

use go::flags::{Flag, Kind};
use go::quote;
use serde_json::{Value, json};
use state::config_entry::gateway::IngressService;
use state::config_entry::{Body, Entry, Listener};
use state::intention::{Intention, ServiceName, is_default_tenant};

use super::{EXACT, between, read, send};
use crate::client::{CLIENT, Path, Request, SERVER};
use crate::{Command, CommandError, Exit, Invocation};

pub(crate) const COMMANDS: &[Command] = &[Command {
    path: "connect expose",
    synopsis: "Puts a service behind an ingress gateway",
    shape: "[options]",
    about: "Adds a service to a listener of an ingress gateway, and writes an intention that allows the gateway to \
            connect to it.\n\n    $ {name} connect expose -service web -ingress-gateway edge -port 8080",
    flags: &[
        &[
            Flag::new("ingress-gateway", Kind::Text, "(Required) Name of the ingress gateway."),
            Flag::new("service", Kind::Text, "(Required) Name of the service to expose."),
            Flag::new("port", Kind::Int, "(Required) Port of the gateway's listener."),
            Flag::new("protocol", Kind::Text, "Protocol of the listener.").or("tcp"),
            Flag::new("host", Kind::List, "A host name that is routed to the service. May be repeated."),
        ],
        CLIENT,
        SERVER,
    ],
    run: Some(expose),
}];

fn expose(invocation: &mut Invocation<'_>) -> Exit {
    let service = name(invocation, "service", "A service name")?;
    let gateway = name(invocation, "ingress-gateway", "An ingress gateway service")?;
    if invocation.parsed.int("port") == 0 {
        return Err("A port must be provided via the -port flag.".into());
    }
    update_gateway(invocation, &gateway, &service)?;
    invocation.io.say(format_args!("Successfully updated config entry for ingress service {}", quote(&gateway)));

    let names = format!("{} -> {}", quote(&gateway), quote(&service));
    let lookup = between(Request::get(EXACT), &gateway, &service).or_missing();
    let existing: Option<Intention> = read(invocation, lookup, "Error looking up existing intention")?;
    // HTTP permissions are kept: replacing them would open every path.
    if existing.is_some_and(|existing| existing.action != "deny") {
        invocation.io.say(format_args!("Intention already exists for {names}"));
        return Ok(0);
    }
    let allow = Intention { action: "allow".into(), ..Intention::default() };
    send(invocation, between(Request::put(EXACT), &gateway, &service), &allow, "Error upserting intention")?;
    invocation.io.say(format_args!("Successfully set up intention for {names}"));
    Ok(0)
}

fn name(invocation: &Invocation<'_>, flag: &str, what: &str) -> Result<String, String> {
    let invalid = |error: &str| format!("Invalid {} name: {error}", flag.replace('-', " "));
    let parsed = ServiceName::local(invocation.parsed.text(flag)).map_err(invalid)?;
    if parsed.name.is_empty() {
        return Err(format!("{what} must be given via the -{flag} flag."));
    }
    if !is_default_tenant(parsed.namespace) || !is_default_tenant(parsed.partition) {
        return Err(invalid("namespaces and partitions are Consul Enterprise features"));
    }
    Ok(parsed.name.to_owned())
}

/// Changes the gateway's config entry with a check-and-set.
fn update_gateway(invocation: &mut Invocation<'_>, gateway: &str, service: &str) -> Result<(), CommandError> {
    let words = "Error fetching existing ingress gateway configuration";
    let lookup = Request::get(Path::to("/v1/config/ingress-gateway/", gateway)).or_missing();
    let stored: Value =
        read(invocation, lookup, words)?.unwrap_or_else(|| json!({"Kind": "ingress-gateway", "Name": gateway}));
    let mut entry = Entry::from_tree(&stored).map_err(|error| format!("{words}: {error}"))?;
    let Body::IngressGateway(body) = &mut entry.body else { return Err(format!("{words}: wrong kind").into()) };
    add_service(invocation, body.listeners.get_or_insert_default(), service)?;

    let words = "Error writing ingress config entry";
    let request = Request::put("/v1/config").with("cas", stored["ModifyIndex"].as_u64().unwrap_or(0).to_string());
    if invocation.ask(request.json(&entry).map_err(|failure| format!("{words}: {failure}"))?, words)?.says_true() {
        return Ok(());
    }
    Err("Ingress config entry was changed while attempting to update, please try again.".into())
}

fn add_service(invocation: &mut Invocation<'_>, listeners: &mut Vec<Listener>, name: &str) -> Result<(), String> {
    let (port, protocol) = (invocation.parsed.int("port"), invocation.parsed.text("protocol").to_owned());
    let hosts = Some(invocation.parsed.list("host")).filter(|hosts| !hosts.is_empty());
    let new = IngressService { name: name.into(), hosts, ..IngressService::default() };
    let Some(listener) = listeners.iter_mut().find(|listener| listener.port == port) else {
        listeners.push(Listener { port, protocol, services: Some(vec![new]), tls: None });
        return Ok(());
    };
    if listener.protocol != protocol {
        let existing = quote(&listener.protocol);
        return Err(format!("Listener on port {port} already configured with conflicting protocol {existing}"));
    }
    let services = listener.services.get_or_insert_default();
    match services.iter_mut().find(|service| service.name == name) {
        Some(service) => {
            invocation
                .io
                .say(format_args!("Updating service definition for {} on listener with port {port}", quote(name)));
            service.hosts = new.hosts;
        }
        None => services.push(new),
    }
    Ok(())
}
