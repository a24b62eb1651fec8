//! `acl policy`: manages policies, which are named sets of rules.

use go::flags::{Flag, Kind};
use go::quote;
use serde::{Deserialize, Serialize};

use crate::acl::ids::{self, ObjectKind};
use crate::acl::{FORMAT, META, Printable, fetch, find, hex, loaded, named, require, show, store};
use crate::client::{CLIENT, NAMESPACE, PARTITION, Path, Request, SERVER};
use crate::text::printable;
use crate::{Command, CommandError, Exit, Invocation};

pub(super) const COMMANDS: &[Command] = &[GROUP, CREATE, READ, UPDATE, DELETE, LIST];

const ID: Flag = Flag::new("id", Kind::Text, "ID of the policy, or a unique prefix of it.");
const NAME: Flag = Flag::new("name", Kind::Text, "Name of the policy.");
const CONTENT: &[Flag] = &[
    NAME,
    Flag::new("description", Kind::Text, "What the policy is for."),
    Flag::new(
        "valid-datacenter",
        Kind::List,
        "A datacenter in which the policy is valid (default: all). May be given several times.",
    ),
    Flag::new("rules", Kind::Text, "The rules: inline, in a file (@path), or on standard input (-)."),
    META,
    FORMAT,
];

const GROUP: Command = Command::group(
    "acl policy",
    "Edits named sets of rules",
    "A policy is a text of rules under a name. It does nothing until a token or a role has it.\n\n    $ {name} acl policy \
     create -name web -rules @web.hcl\n    $ {name} acl policy list\n    $ {name} acl policy update -name web -rules \
     @web.hcl\n    $ {name} acl policy delete -name web",
);

const CREATE: Command = Command {
    path: "acl policy create",
    synopsis: "Adds a policy",
    shape: "-name NAME [options]",
    about: "Creates a policy and prints it.\n\n    $ {name} acl policy create -name reader -rules 'key_prefix \"\" { \
            policy = \"read\" }'",
    flags: &[CONTENT, CLIENT, SERVER, NAMESPACE, PARTITION],
    run: Some(create),
};

const READ: Command = Command {
    path: "acl policy read",
    synopsis: "Prints one policy",
    shape: "[options] POLICY",
    about: "Prints a policy with its rules.\n\n    $ {name} acl policy read -name reader",
    flags: &[&[ID, NAME, META, FORMAT], CLIENT, SERVER, NAMESPACE, PARTITION],
    run: Some(read),
};

const UPDATE: Command = Command {
    path: "acl policy update",
    synopsis: "Changes a policy",
    shape: "[options]",
    about: "Changes what the flags name, and with -no-merge clears everything else. With an -id, -name is\nthe new \
            name.\n\n    $ {name} acl policy update -id 5a3c -name better-name",
    flags: &[
        &[ID, Flag::new("no-merge", Kind::Bool, "Keep nothing but the ID.")],
        CONTENT,
        CLIENT,
        SERVER,
        NAMESPACE,
        PARTITION,
    ],
    run: Some(update),
};

const DELETE: Command = Command {
    path: "acl policy delete",
    synopsis: "Removes a policy",
    shape: "[options] -id POLICY",
    about: "Deletes a policy. Linked tokens lose its permissions.\n\n    $ {name} acl policy delete -name reader",
    flags: &[&[ID, NAME], CLIENT, SERVER, NAMESPACE, PARTITION],
    run: Some(delete),
};

const LIST: Command = Command {
    path: "acl policy list",
    synopsis: "Prints all policies",
    shape: "[options]",
    about: "Prints all policies, without their rules.",
    flags: &[&[META, FORMAT], CLIENT, SERVER, NAMESPACE, PARTITION],
    run: Some(list),
};

/// A policy in the API's JSON form.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Policy {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub description: String,
    /// Absent in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rules: Option<String>,
    #[serde(with = "wire::nil_when_empty")]
    datacenters: Vec<String>,
    hash: Option<String>,
    create_index: u64,
    modify_index: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    partition: String,
}

impl Policy {
    /// All lines between name and rules.
    fn details(&self, meta: bool) -> Vec<(&'static str, String)> {
        let tenancy = [("Partition:", &self.partition), ("Namespace:", &self.namespace)];
        let mut lines: Vec<_> =
            tenancy.into_iter().filter(|(_, it)| !it.is_empty()).map(|(t, it)| (t, it.clone())).collect();
        lines.push(("Description:", self.description.clone()));
        lines.push(("Datacenters:", self.datacenters.join(", ")));
        if meta {
            lines.push(("Hash:", hex(self.hash.as_deref())));
            lines.push(("Create Index:", self.create_index.to_string()));
            lines.push(("Modify Index:", self.modify_index.to_string()));
        }
        lines
    }
}

fn lines(indent: &str, lines: &[(&str, String)]) -> String {
    lines.iter().map(|(title, value)| format!("{indent}{title:14}{value}\n")).collect()
}

impl Printable for Policy {
    fn pretty(&self, meta: bool) -> String {
        let head = [("ID:", self.id.clone()), ("Name:", self.name.clone())];
        let rules = self.rules.as_deref().unwrap_or_default();
        format!("{}{}Rules:\n{rules}", lines("", &head), lines("", &self.details(meta)))
    }
}

impl Printable for Vec<Policy> {
    fn pretty(&self, meta: bool) -> String {
        let row = |policy: &Policy| {
            let id = [("ID:", policy.id.clone())];
            format!("{}:\n{}{}", policy.name, lines("   ", &id), lines("   ", &policy.details(meta)))
        };
        self.iter().map(row).collect()
    }
}

fn api_path(id: &str) -> Path {
    Path::to("/v1/acl/policy/", id)
}

fn find_named(invocation: &mut Invocation<'_>, name: &str, words: &str) -> Result<Option<Policy>, CommandError> {
    let words = format!("{words}: Failed to find policy with name {name}");
    find(invocation, Request::get(named("/v1/acl/policy/name/", name)), &words)
}

/// The complete ID of the policy given by `-id` or `-name`.
fn id(invocation: &mut Invocation<'_>) -> Result<String, CommandError> {
    const ERROR_PREFIX: &str = "Error determining policy ID";
    let (id, name) = id_or_name(invocation)?;
    if !id.is_empty() {
        return ids::complete(invocation, ObjectKind::Policy, &id, ERROR_PREFIX);
    }
    match find_named(invocation, &name, ERROR_PREFIX)? {
        Some(policy) => Ok(policy.id),
        None => Err(format!("{ERROR_PREFIX}: No such policy with name: {name}").into()),
    }
}

fn id_or_name(invocation: &Invocation<'_>) -> Result<(String, String), CommandError> {
    let (id, name) = (invocation.parsed.text("id"), invocation.parsed.text("name"));
    if id.is_empty() && name.is_empty() {
        return Err("Must specify either the -id or -name parameters".into());
    }
    Ok((id.to_owned(), name.to_owned()))
}

/// The policy that the flags describe.
fn from_flags(invocation: &mut Invocation<'_>, words: &str) -> Result<Policy, CommandError> {
    let rules = loaded(invocation, "rules", words)?;
    let parsed = &invocation.parsed;
    Ok(Policy {
        name: parsed.text("name").to_owned(),
        description: parsed.text("description").to_owned(),
        datacenters: parsed.list("valid-datacenter"),
        rules: Some(rules),
        ..Policy::default()
    })
}

fn create(invocation: &mut Invocation<'_>) -> Exit {
    require(&invocation.parsed, "name")?;
    invocation.connect()?;
    let policy = from_flags(invocation, "Error loading rules")?;
    let created: Policy = store(invocation, Request::put("/v1/acl/policy"), &policy, "Failed to create new policy")?;
    show(invocation, &created)
}

fn read(invocation: &mut Invocation<'_>) -> Exit {
    let (id, name) = id_or_name(invocation)?;
    let policy: Policy = if id.is_empty() {
        let words = format!("Error reading policy {}", quote(&format!("name:{name}")));
        find_named(invocation, &name, &words)?.ok_or(format!("Error policy not found: {name}"))?
    } else {
        let id = ids::complete(invocation, ObjectKind::Policy, &id, "Error determining policy ID")?;
        let words = format!("Error reading policy {}", quote(&format!("id:{id}")));
        fetch(invocation, Request::get(api_path(&id)), &words)?
    };
    show(invocation, &policy)
}

fn update(invocation: &mut Invocation<'_>) -> Exit {
    let id = id(invocation)?;
    let mut policy = from_flags(invocation, "Error loading data source")?;
    if !invocation.parsed.bool("no-merge") {
        let words = format!("Error reading policy {}", quote(&id));
        let present: Policy = fetch(invocation, Request::get(api_path(&id)), &words)?;
        let keeps = |flag: &str| invocation.parsed.given(flag).is_none();
        policy = Policy {
            name: if keeps("name") { present.name } else { policy.name },
            description: if keeps("description") { present.description } else { policy.description },
            rules: if keeps("rules") { present.rules } else { policy.rules },
            datacenters: if keeps("valid-datacenter") { present.datacenters } else { policy.datacenters },
            ..policy
        };
    }
    policy.id.clone_from(&id);
    let words = format!("Error updating policy {}", quote(&id));
    let updated: Policy = store(invocation, Request::put(api_path(&id)), &policy, &words)?;
    show(invocation, &updated)
}

fn delete(invocation: &mut Invocation<'_>) -> Exit {
    let id = id(invocation)?;
    // Consul leaves out the reason for the failure.
    let answer = invocation.ask(Request::delete(api_path(&id)), &format!("Error deleting policy {}", quote(&id)))?;
    invocation.io.say(format_args!("Policy {} deleted successfully", quote(&id)));

    if let Some(warning) = answer.headers.get("x-curule-warning") {
        invocation.io.complain(printable(warning.as_bytes()));
    }
    Ok(0)
}

fn list(invocation: &mut Invocation<'_>) -> Exit {
    let policies: Vec<Policy> =
        fetch(invocation, Request::get("/v1/acl/policies"), "Failed to retrieve the policy list")?;
    show(invocation, &policies)
}
