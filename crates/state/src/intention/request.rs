//! Validates a client's request to change an intention, and turns it into a command.

use acl::Authorizer;
use serde::{Deserialize, Serialize};
use wire::time::GoTime;

use super::query::check_id;
use super::write::{Mutation, missing};
use super::{Intention, IntentionRequest, KIND, Op, WILDCARD, check_tenant, with_id};
use crate::catalog::CompoundName;
use crate::config_entry::{META_VALUE_MAX_BYTES, envoy_rules, meta_faults, several};
use crate::{Error, ReadSet, State};

/// `structs.IntentionRequest` as agents send it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IntentionApply {
    pub op: Op,
    pub intention: Intention,
}

impl IntentionApply {
    /// The command for this request, and the id of the intention, which is empty for a request by names.
    pub fn admit(
        self,
        state: &State,
        may: &dyn Authorizer,
        new_id: String,
        now: GoTime,
    ) -> Result<(IntentionRequest, String), Error> {
        let IntentionApply { op, mut intention } = self;
        state.require_mesh()?;
        check_tenants(&intention)?;
        let name = |name: &str| CompoundName { name: name.to_owned() };
        let mut mutation = Mutation {
            source: name(&intention.source_name),
            destination: name(&intention.destination_name),
            ..Mutation::default()
        };
        if op == Op::Update || (op == Op::Delete && !intention.id.is_empty()) {
            check_id(&intention.id).map_err(|error| Error::failed(format!("Intention lookup failed: {error}")))?;
            let (entry, _) =
                with_id(state, &mut ReadSet::default(), &intention.id).ok_or_else(|| missing(op, &intention.id))?;
            (mutation.id, mutation.destination) = (intention.id.clone(), name(entry.name()));
        }
        mutation.authorize(state, may)?;
        match op {
            Op::Create if !intention.id.is_empty() => Err("ID must be empty when creating a new intention".into()),
            Op::Update if intention.destination_name != mutation.destination.name => {
                Err("Cannot modify Destination partition/namespace/name for an intention once it exists.".into())
            }
            Op::Create | Op::Update => check_with_id(&intention),
            Op::Upsert => check_by_names(state, &intention),
            Op::Delete => Ok(()),
            Op::DeleteAll => Err("Invalid Intention operation: delete-all".into()),
        }
        .map_err(Error::failed)?;
        if op == Op::Create {
            intention.id = new_id;
        }
        let id = intention.id.clone();
        mutation.value =
            (op != Op::Delete).then(|| Intention { created_at: now, updated_at: now, ..intention }.into_source());
        Ok((IntentionRequest { op, mutation: Some(Box::new(mutation)) }, id))
    }
}

fn check_tenants(intention: &Intention) -> Result<(), Error> {
    if !intention.source_peer.is_empty() {
        return Err(Error::failed("SourcePeer field is not supported on this endpoint. Use config entries instead"));
    }
    check_tenant("Partitions", "source partition", &intention.source_partition)?;
    check_tenant("Namespaces", "source namespace", &intention.source_ns)?;
    check_tenant("Partitions", "destination partition", &intention.destination_partition)?;
    check_tenant("Namespaces", "destination namespace", &intention.destination_ns)
}

/// The rules of the API with IDs. It reports all errors at once.
fn check_with_id(intention: &Intention) -> Result<(), String> {
    let mut faults = Vec::new();
    for (field, name) in [("SourceName", &intention.source_name), ("DestinationName", &intention.destination_name)] {
        if name.is_empty() {
            faults.push(format!("{field} must be set"));
        } else if name != WILDCARD && name.contains(WILDCARD) {
            faults.push(format!("{field}: wildcard character '*' cannot be used with partial values"));
        }
    }
    if intention.description.len() > META_VALUE_MAX_BYTES {
        faults.push(format!("Description exceeds maximum length {META_VALUE_MAX_BYTES}"));
    }
    faults.extend(meta_faults(&Some(intention.meta.clone())));
    let rules = [
        (matches!(&*intention.action, "allow" | "deny"), "Action must be set to 'allow' or 'deny'"),
        (intention.permissions.is_empty(), "Permissions must not be set when using the legacy APIs"),
        (intention.jwt.is_none(), "JWT must not be set when using the legacy APIs"),
        (matches!(&*intention.source_type, "" | "consul"), "SourceType must be set to 'consul'"),
    ];
    faults.extend(rules.iter().filter(|(holds, _)| !holds).map(|(_, fault)| (*fault).to_owned()));
    several(&faults)
}

/// Metadata and the JWT requirement belong to the whole entry. A client may send back what it has read.
fn check_by_names(state: &State, intention: &Intention) -> Result<(), String> {
    let stored = state.config_entry.get(KIND, &intention.destination_name);
    if !intention.id.is_empty() {
        return Err("ID must not be specified".into());
    }
    envoy_rules::permissions(&intention.permissions)?;
    if intention.jwt.is_some() && intention.jwt.as_ref() != stored.and_then(|entry| super::body(entry)?.jwt.as_ref()) {
        return Err("JWT field is not supported on this endpoint. Use config entries instead".into());
    }
    match stored {
        _ if intention.meta.is_empty() => Ok(()),
        None => Err("Meta must not be specified".into()),
        Some(entry) if entry.meta.as_ref() == Some(&intention.meta) => Ok(()),
        Some(_) => Err("Meta must not be specified, or should be unchanged during an update.".into()),
    }
}
