//! Refuses writes that Consul's servers could not store or read, while they are fed with Curule's log.
//!
//! Consul drops fields that it does not know, and crashes on an unknown kind of config entry.

use serde::Serialize;
use server::Server;
use state::Command;
use state::acl::AclCommand;
use wire::msgpack::{self, RawValue};

use super::refused;
use crate::route::endpoint::Endpoint as _;
use crate::rpc::versions::{Version, unknown_in_entry, unknown_to};
use crate::rpc::{self, Fields};
use crate::tokens::endpoint::{AuthMethodSet, RoleSet, TokenSet};
use crate::{Error, MethodSpec};

/// The types of binding rules that all supported versions have.
const BIND_TYPES: [&str; 3] = ["service", "node", "role"];

pub(crate) fn require_consul_support(server: &Server, command: &Command) -> Result<(), Error> {
    if matches!(command, Command::Kvs(_)) {
        return Ok(());
    }
    let Some(version) = server.state().migration().map(|migration| migration.version) else { return Ok(()) };
    if let Command::PreparedQuery(request) = command
        && request.op != state::prepared_query::DELETE
    {
        // Consul may compile a template that fails here, and would then store it.
        request.query.check_template()?;
    }
    match unknown_feature(command, Version(version.0.map(u64::cast_signed))).map_err(Error::other)? {
        None => Ok(()),
        Some(feature) => {
            Err(refused(format!("Consul {version} lacks {feature}, so it is refused until the migration is finished")))
        }
    }
}

fn unknown_feature(command: &Command, version: Version) -> Result<Option<String>, msgpack::Error> {
    match command {
        Command::Acl(AclCommand::TokenSet(batch)) if batch.tokens.iter().any(|token| !token.name.is_empty()) => {
            Ok(Some("names of tokens".to_owned()))
        }
        Command::Acl(AclCommand::TokenSet(batch)) => unknown_in(&batch.tokens, &TokenSet::SPEC, "ACLToken", version),
        Command::Acl(AclCommand::PolicySet(batch)) => Ok(batch
            .policies
            .iter()
            .find_map(|policy| acl::Rules::leniency(&policy.rules))
            .map(|what| format!("policies with {what}"))),
        Command::Acl(AclCommand::RoleSet(batch)) => unknown_in(&batch.roles, &RoleSet::SPEC, "Role", version),
        Command::Acl(AclCommand::AuthMethodSet(batch)) => {
            unknown_in(&batch.auth_methods, &AuthMethodSet::SPEC, "AuthMethod", version)
        }
        Command::Acl(AclCommand::BindingRuleSet(batch)) => {
            let newer = batch.binding_rules.iter().find(|rule| !BIND_TYPES.contains(&&*rule.bind_type));
            Ok(newer.map(|rule| format!("binding rules of the type {:?}", rule.bind_type)))
        }
        Command::Intention(request) => {
            let source: RawValue = Fields::all(request)?.get::<Fields>("Mutation")?.get("Value")?;
            let entry = Fields::of("Sources", &[source])?.encode()?;
            Ok(unknown_in_entry(version, "service-intentions", &entry)
                .first()
                .map(|field| format!("intentions with {field}")))
        }
        _ => {
            let Some(spec) = rpc::spec_of(command) else { return Ok(None) };
            Ok(unknown_to(version, spec, &rpc::pack(command)?).map(|(feature, _)| feature))
        }
    }
}

/// Checks objects as if they were a field of this method's request.
fn unknown_in(
    objects: &[impl Serialize],
    method: &MethodSpec,
    field: &str,
    version: Version,
) -> Result<Option<String>, msgpack::Error> {
    Ok(unknown_to(version, method, &Fields::of(field, objects)?.encode()?).map(|(feature, _)| feature))
}
