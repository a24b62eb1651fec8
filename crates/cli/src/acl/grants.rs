//! Grants that tokens and roles have in common: links to policies, identities and templated policies. Reads them from
//! flags and prints them.
//!
//! Invariants: adding a link or an identity that is already there creates no duplicate.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use go::flags::{Flag, Kind, Parsed};
use go::{quote, reason};
use serde::{Deserialize, Serialize};
use state::acl::{Link, NodeIdentity, ServiceIdentity};

use crate::acl::ids::{self, ObjectKind};
use crate::{CommandError, Invocation};

pub(super) const POLICY_ID: Flag =
    Flag::new("policy-id", Kind::List, "ID of a policy to link, or a unique prefix. May be given several times.");
pub(super) const POLICY_NAME: Flag =
    Flag::new("policy-name", Kind::List, "Name of a policy to link. May be given several times.");
pub(super) const SERVICE_IDENTITY: Flag = Flag::new(
    "service-identity",
    Kind::List,
    "A service identity, written SERVICE or SERVICE:DATACENTER1,DATACENTER2. May be given several times.",
);
pub(super) const NODE_IDENTITY: Flag =
    Flag::new("node-identity", Kind::List, "A node identity, written NODE:DATACENTER. May be given several times.");
pub(super) const VAR: Flag =
    Flag::new("var", Kind::List, "A variable of the templated policy, written NAME:VALUE. May be given several times.");
pub(super) const TEMPLATED: &[Flag] = &[
    VAR,
    Flag::new("templated-policy", Kind::Text, "Name of a templated policy to link; -var fills it."),
    Flag::new("templated-policy-file", Kind::Text, "A file that names templated policies and their variables."),
];
pub(super) const TEMPLATED_CHANGES: &[Flag] = &[
    VAR,
    Flag::new("append-templated-policy", Kind::Text, "Name of a templated policy to add; -var fills it."),
    Flag::new("replace-templated-policy", Kind::Text, "As -append-templated-policy, but replaces existing ones."),
    Flag::new(
        "append-templated-policy-file",
        Kind::Text,
        "A file with what `-append-templated-policy` would name, several if need be.",
    ),
    Flag::new(
        "replace-templated-policy-file",
        Kind::Text,
        "A file with what `-replace-templated-policy` would name, several if need be.",
    ),
];

/// A templated policy in the API's JSON form.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct TemplatedPolicy {
    pub template_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template_variables: Option<Variables>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub datacenters: Vec<String>,
}

/// The variables of a templated policy.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Variables {
    pub name: String,
}

impl Variables {
    /// Compat: variable names are case-insensitive, and unknown ones are ignored.
    pub(super) fn of(pairs: &BTreeMap<String, String>) -> Option<Variables> {
        let exact = pairs.get("Name");
        let name = exact.or_else(|| pairs.iter().find(|(key, _)| key.eq_ignore_ascii_case("name")).map(|(_, it)| it));
        (!pairs.is_empty()).then(|| Variables { name: name.cloned().unwrap_or_default() })
    }
}

/// The grants of a token or a role, borrowed for printing.
pub(super) struct Grants<'a> {
    pub policies: &'a [Link],
    pub roles: &'a [Link],
    pub services: &'a [ServiceIdentity],
    pub nodes: &'a [NodeIdentity],
    pub templated: &'a [TemplatedPolicy],
}

impl Grants<'_> {
    pub(super) fn pretty(&self, indent: &str) -> String {
        let mut out = String::new();
        let mut section = |title: &str, lines: Vec<String>| {
            if !lines.is_empty() {
                let _ = writeln!(out, "{indent}{title}:");
            }
            for line in lines {
                let _ = writeln!(out, "{indent}   {line}");
            }
        };
        let link = |link: &Link| format!("{} - {}", link.id, link.name);
        section("Policies", self.policies.iter().map(link).collect());
        section("Roles", self.roles.iter().map(link).collect());
        section("Service Identities", self.services.iter().map(service_line).collect());
        section("Node Identities", self.nodes.iter().map(node_line).collect());
        let templated = self.templated.iter().flat_map(|policy| {
            let variables = policy.template_variables.iter().filter(|variables| !variables.name.is_empty());
            let mut lines = vec![policy.template_name.clone()];
            lines.extend(variables.map(|variables| format!("   Name: {}", variables.name)));
            lines.push(format!("   Datacenters: {}", datacenters(&policy.datacenters)));
            lines
        });
        section("Templated Policies", templated.collect());
        out
    }
}

pub(super) fn service_line(identity: &ServiceIdentity) -> String {
    format!("{} (Datacenters: {})", identity.service_name, datacenters(&identity.datacenters))
}

pub(super) fn node_line(identity: &NodeIdentity) -> String {
    format!("{} (Datacenter: {})", identity.node_name, identity.datacenter)
}

pub(super) fn datacenters(names: &[String]) -> String {
    if names.is_empty() { "all".to_owned() } else { names.join(", ") }
}

/// The links given by a name flag and an ID flag. The agent resolves names; partial IDs are completed here.
pub(super) fn links(
    invocation: &mut Invocation<'_>,
    kind: ObjectKind,
    names_flag: &str,
    ids_flag: &str,
) -> Result<Vec<Link>, CommandError> {
    let names = invocation.parsed.list(names_flag);
    let mut links: Vec<Link> = names.into_iter().map(|name| Link { name, ..Link::default() }).collect();
    for beginning in invocation.parsed.list(ids_flag) {
        // Compat: Consul leaves the ID out of this message by mistake.
        let words = format!("Error resolving {} ID ", kind.word());
        let id = ids::complete(invocation, kind, &beginning, &words)?;
        links.push(Link { id, ..Link::default() });
    }
    Ok(links)
}

/// Adds the links that are missing, compared by ID, or by name if they have no ID.
pub(super) fn add_links(links: &mut Vec<Link>, new: Vec<Link>) {
    for link in new {
        let is_there = |known: &Link| if link.id.is_empty() { known.name == link.name } else { known.id == link.id };
        if !links.iter().any(is_there) {
            links.push(link);
        }
    }
}

pub(super) fn services(given: &[String]) -> Result<Vec<ServiceIdentity>, CommandError> {
    let read = |text: &String| {
        let parts: Vec<&str> = text.split(':').collect();
        let (name, datacenters) = match parts.as_slice() {
            [name] => (name, Vec::new()),
            [name, datacenters] => (name, datacenters.split(',').map(str::to_owned).collect()),
            _ => return Err(format!("Malformed -service-identity argument: {}", quote(text)).into()),
        };
        Ok(ServiceIdentity { service_name: (*name).to_owned(), datacenters })
    };
    given.iter().map(read).collect()
}

/// Adds service identities. An existing one gets the datacenters of the new one.
pub(super) fn add_services(services: &mut Vec<ServiceIdentity>, new: Vec<ServiceIdentity>) {
    for identity in new {
        match services.iter_mut().find(|known| known.service_name == identity.service_name) {
            Some(known) => *known = identity,
            None => services.push(identity),
        }
    }
}

pub(super) fn nodes(given: &[String]) -> Result<Vec<NodeIdentity>, CommandError> {
    let read = |text: &String| match text.split(':').collect::<Vec<_>>().as_slice() {
        [name, datacenter] => Ok(NodeIdentity { node_name: (*name).to_owned(), datacenter: (*datacenter).to_owned() }),
        _ => Err(format!("Malformed -node-identity argument: {}", quote(text)).into()),
    };
    given.iter().map(read).collect()
}

pub(super) fn add_nodes(nodes: &mut Vec<NodeIdentity>, new: Vec<NodeIdentity>) {
    for identity in new {
        if !nodes.contains(&identity) {
            nodes.push(identity);
        }
    }
}

/// The templated policies given by two flags: one by name, with its variables in `-var`, and all those in a file.
pub(super) fn templated(
    invocation: &Invocation<'_>,
    name_flag: &str,
    file_flag: &str,
) -> Result<Vec<TemplatedPolicy>, CommandError> {
    let parsed = &invocation.parsed;
    let (name, file) = (parsed.text(name_flag), parsed.text(file_flag));
    let mut policies = Vec::new();
    if !name.is_empty() {
        let variables = Variables::of(&variables(&parsed.list("var"))?);
        policies.push(TemplatedPolicy {
            template_name: name.to_owned(),
            template_variables: variables,
            datacenters: Vec::new(),
        });
    }
    if !file.is_empty() {
        let text =
            std::fs::read(file).map_err(|error| format!("Failed to read file: open {file}: {}", reason(&error)))?;
        let text = hcl::decode(&text).map_err(|error| format!("Failed to read file: {file}: {error}"))?;
        policies.extend(from_file(&text).map_err(|error| error.to_string())?);
    }
    Ok(policies)
}

fn variables(given: &[String]) -> Result<BTreeMap<String, String>, CommandError> {
    let read = |text: &String| match text.split(':').collect::<Vec<_>>().as_slice() {
        [name, value] => Ok(((*name).to_owned(), (*value).to_owned())),
        _ => Err(format!("malformed -var argument: {}, expecting VariableName:Value", quote(text)).into()),
    };
    given.iter().map(read).collect()
}

/// Reads all blocks of the form `TemplatedPolicy "builtin/service" { Name = "web" }`.
fn from_file(text: &str) -> Result<Vec<TemplatedPolicy>, hcl::Error> {
    let tree = hcl::parse(text)?;
    let blocks = tree.entries.iter().filter(|entry| entry.key == "TemplatedPolicy");
    let templates = blocks.flat_map(|entry| entry.value.objects()).flat_map(|object| &object.entries);
    let policies = templates.flat_map(|template| {
        template.value.objects().into_iter().map(|body| {
            let name = body.last("Name").and_then(hcl::Value::as_text).unwrap_or_default().to_owned();
            TemplatedPolicy {
                template_name: template.key.clone(),
                template_variables: Some(Variables { name }),
                datacenters: Vec::new(),
            }
        })
    });
    Ok(policies.collect())
}

/// Compat: Consul's message gives more advice.
pub(super) fn clash(flags: &str, others: &str) -> CommandError {
    format!("Cannot combine the use of {flags} with {others}. One adds to what is there, the other takes its place.")
        .into()
}

/// Refuses a templated policy from both flags and a file.
pub(super) fn one_source(parsed: &Parsed, of: &str) -> Result<(), CommandError> {
    if parsed.text("templated-policy").is_empty() || parsed.text("templated-policy-file").is_empty() {
        return Ok(());
    }
    let text = "Cannot combine the use of templated-policy flag with templated-policy-file.";
    Err(format!("{text} The file can hold everything that the {of} is to have.").into())
}

/// The templated policies after an update, which either adds to the present ones or replaces them.
pub(super) fn changed_templated(
    invocation: &Invocation<'_>,
    mut present: Vec<TemplatedPolicy>,
) -> Result<Vec<TemplatedPolicy>, CommandError> {
    let parsed = &invocation.parsed;
    let given = |flags: [&str; 2]| flags.iter().any(|flag| !parsed.text(flag).is_empty());
    const APPEND: [&str; 2] = ["append-templated-policy", "append-templated-policy-file"];
    const REPLACE: [&str; 2] = ["replace-templated-policy", "replace-templated-policy-file"];
    if given(REPLACE) && given(APPEND) {
        return Err(clash("append-templated-policy flags", "replace-templated-policy"));
    }
    if given(REPLACE) {
        return templated(invocation, REPLACE[0], REPLACE[1]);
    }
    present.extend(templated(invocation, APPEND[0], APPEND[1])?);
    Ok(present)
}
