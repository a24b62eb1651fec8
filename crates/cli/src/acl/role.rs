//! `acl role`: manages roles, which combine policies and identities under one name.

use go::flags::{Flag, Kind};
use go::quote;
use serde::{Deserialize, Serialize};
use state::acl::{Link, NodeIdentity, ServiceIdentity};

use crate::acl::grants::{self, Grants, NODE_IDENTITY, POLICY_ID, POLICY_NAME, SERVICE_IDENTITY, TemplatedPolicy};
use crate::acl::ids::{self, ObjectKind};
use crate::acl::{FORMAT, META, Printable, fetch, find, hex, named, require, show, store};
use crate::client::{CLIENT, NAMESPACE, PARTITION, Path, Request, SERVER};
use crate::{Command, CommandError, Exit, Invocation};

pub(super) const COMMANDS: &[Command] = &[GROUP, CREATE, READ, UPDATE, DELETE, LIST];

const ID: Flag = Flag::new("id", Kind::Text, "ID of the role, or a unique prefix of it.");
const NAME: Flag = Flag::new("name", Kind::Text, "Name of the role.");
const CONTENT: &[Flag] = &[
    NAME,
    Flag::new("description", Kind::Text, "What the role is for."),
    POLICY_ID,
    POLICY_NAME,
    SERVICE_IDENTITY,
    NODE_IDENTITY,
    META,
    FORMAT,
];

const GROUP: Command = Command::group(
    "acl role",
    "Edits groups of policies",
    "A role is a set of policies and identities under a name, for tokens that should stay alike.\n\n    $ {name} acl role \
     create -name web -policy-name reader -service-identity web\n    $ {name} acl role list\n    $ {name} acl role \
     delete -name web",
);

const CREATE: Command = Command {
    path: "acl role create",
    synopsis: "Adds a role",
    shape: "-name NAME [options]",
    about: "Creates a role that has at least one policy or identity, and prints it.\n\n    $ {name} acl role create \
            -name web -policy-name reader -service-identity web:east,west",
    flags: &[CONTENT, grants::TEMPLATED, CLIENT, SERVER, NAMESPACE, PARTITION],
    run: Some(create),
};

const READ: Command = Command {
    path: "acl role read",
    synopsis: "Prints one role",
    shape: "[options] ROLE",
    about: "Prints a role.\n\n    $ {name} acl role read -name web",
    flags: &[&[ID, NAME, META, FORMAT], CLIENT, SERVER, NAMESPACE, PARTITION],
    run: Some(read),
};

const UPDATE: Command = Command {
    path: "acl role update",
    synopsis: "Changes a role",
    shape: "[options]",
    about: "Adds to a role what the flags name, and changes its texts; with -no-merge it keeps nothing else.\n\n    $ \
            {name} acl role update -id 5a3c -name better-name",
    flags: &[
        &[ID, Flag::new("no-merge", Kind::Bool, "Keep nothing but the ID.")],
        CONTENT,
        grants::TEMPLATED_CHANGES,
        CLIENT,
        SERVER,
        NAMESPACE,
        PARTITION,
    ],
    run: Some(update),
};

const DELETE: Command = Command {
    path: "acl role delete",
    synopsis: "Removes a role",
    shape: "[options] -id ROLE",
    about: "Deletes a role. Linked tokens lose its permissions.\n\n    $ {name} acl role delete -name web",
    flags: &[&[ID, NAME], CLIENT, SERVER, NAMESPACE, PARTITION],
    run: Some(delete),
};

const LIST: Command = Command {
    path: "acl role list",
    synopsis: "Prints all roles",
    shape: "[options]",
    about: "Prints all roles.",
    flags: &[&[META, FORMAT], CLIENT, SERVER, NAMESPACE, PARTITION],
    run: Some(list),
};

/// A role in the API's JSON form.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Role {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub description: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<Link>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub service_identities: Vec<ServiceIdentity>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub node_identities: Vec<NodeIdentity>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    templated_policies: Vec<TemplatedPolicy>,
    hash: Option<String>,
    create_index: u64,
    modify_index: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    partition: String,
}

impl Role {
    /// All lines below the name.
    fn details(&self, indent: &str, meta: bool) -> String {
        let mut out = String::new();
        let mut line = |title: &str, value: &str| out.push_str(&format!("{indent}{title:14}{value}\n"));
        for (title, value) in [("Partition:", &self.partition), ("Namespace:", &self.namespace)] {
            if !value.is_empty() {
                line(title, value);
            }
        }
        line("Description:", &self.description);
        if meta {
            line("Hash:", &hex(self.hash.as_deref()));
            line("Create Index:", &self.create_index.to_string());
            line("Modify Index:", &self.modify_index.to_string());
        }
        let grants = Grants {
            policies: &self.policies,
            roles: &[],
            services: &self.service_identities,
            nodes: &self.node_identities,
            templated: &self.templated_policies,
        };
        out + &grants.pretty(indent)
    }
}

impl Printable for Role {
    fn pretty(&self, meta: bool) -> String {
        format!("{:14}{}\n{:14}{}\n{}", "ID:", self.id, "Name:", self.name, self.details("", meta))
    }
}

impl Printable for Vec<Role> {
    fn pretty(&self, meta: bool) -> String {
        let row = |role: &Role| format!("{}:\n   {:14}{}\n{}", role.name, "ID:", role.id, role.details("   ", meta));
        self.iter().map(row).collect()
    }
}

fn api_path(id: &str) -> Path {
    Path::to("/v1/acl/role/", id)
}

/// The role described by the flags, without its templated policies.
fn from_flags(invocation: &mut Invocation<'_>) -> Result<Role, CommandError> {
    let parsed = &invocation.parsed;
    let role = Role {
        name: parsed.text("name").to_owned(),
        description: parsed.text("description").to_owned(),
        service_identities: grants::services(&parsed.list("service-identity"))?,
        node_identities: grants::nodes(&parsed.list("node-identity"))?,
        ..Role::default()
    };
    Ok(Role { policies: grants::links(invocation, ObjectKind::Policy, "policy-name", "policy-id")?, ..role })
}

fn create(invocation: &mut Invocation<'_>) -> Exit {
    require(&invocation.parsed, "name")?;
    let parsed = &invocation.parsed;
    const GRANTS: [&str; 6] =
        ["policy-name", "policy-id", "service-identity", "node-identity", "templated-policy-file", "templated-policy"];
    if GRANTS.iter().all(|flag| parsed.text(flag).is_empty() && parsed.list(flag).is_empty()) {
        let [others @ .., last] = GRANTS.map(|flag| format!("-{flag}"));
        let others = others.join(", ");
        return Err(format!("Cannot create a role without specifying {others} or {last} at least once").into());
    }
    grants::one_source(parsed, "role")?;
    let mut role = from_flags(invocation)?;
    role.templated_policies = grants::templated(invocation, "templated-policy", "templated-policy-file")?;
    let created: Role = store(invocation, Request::put("/v1/acl/role"), &role, "Failed to create new role")?;
    show(invocation, &created)
}

fn read(invocation: &mut Invocation<'_>) -> Exit {
    let (id, name) = (invocation.parsed.text("id").to_owned(), invocation.parsed.text("name").to_owned());
    if id.is_empty() && name.is_empty() {
        return Err("Must specify either the -id or -name parameters".into());
    }
    let role: Option<Role> = if id.is_empty() {
        let words = format!("Error reading role {}", quote(&name));
        find(invocation, Request::get(named("/v1/acl/role/name/", &name)), &words)?
    } else {
        let id = ids::complete(invocation, ObjectKind::Role, &id, "Error determining role ID")?;
        let words = format!("Error reading role {}", quote(&id));
        let role = find(invocation, Request::get(api_path(&id)), &words)?;
        role.ok_or(format!("Role not found with ID {}", quote(&id))).map(Some)?
    };
    let role = role.ok_or(format!("Role not found with name {}", quote(&name)))?;
    show(invocation, &role)
}

fn update(invocation: &mut Invocation<'_>) -> Exit {
    let id = invocation.parsed.text("id").to_owned();
    if id.is_empty() {
        return Err("Cannot update a role without specifying the -id parameter".into());
    }
    let id = ids::complete(invocation, ObjectKind::Role, &id, "Error determining role ID")?;
    // Read the role even if nothing is merged, to report one that does not exist.
    let present: Option<Role> = find(invocation, Request::get(api_path(&id)), "Error when retrieving current role")?;
    let mut present = present.ok_or(format!("Role not found with ID {}", quote(&id)))?;
    let mut role = from_flags(invocation)?;
    if invocation.parsed.bool("no-merge") {
        role.id.clone_from(&id);
        role.templated_policies = grants::changed_templated(invocation, Vec::new())?;
    } else {
        for (text, new) in [(&mut present.name, role.name), (&mut present.description, role.description)] {
            if !new.is_empty() {
                *text = new;
            }
        }
        grants::add_links(&mut present.policies, role.policies);
        grants::add_services(&mut present.service_identities, role.service_identities);
        grants::add_nodes(&mut present.node_identities, role.node_identities);
        present.templated_policies = grants::changed_templated(invocation, present.templated_policies)?;
        role = present;
    }
    let words = format!("Error updating role {}", quote(&id));
    let updated: Role = store(invocation, Request::put(api_path(&id)), &role, &words)?;
    show(invocation, &updated)
}

fn delete(invocation: &mut Invocation<'_>) -> Exit {
    const ERROR_PREFIX: &str = "Error determining role ID";
    let (mut id, name) = (invocation.parsed.text("id").to_owned(), invocation.parsed.text("name").to_owned());
    if id.is_empty() && name.is_empty() {
        return Err("Must specify the -id or -name parameters".into());
    }
    if id.is_empty() {
        let roles: Vec<Role> = fetch(invocation, Request::get("/v1/acl/roles"), ERROR_PREFIX)?;
        let role = roles.into_iter().find(|role| role.name == name);
        id = role.ok_or(format!("{ERROR_PREFIX}: No such role with name {name}"))?.id;
    } else {
        id = ids::complete(invocation, ObjectKind::Role, &id, ERROR_PREFIX)?;
    }
    invocation.ask(Request::delete(api_path(&id)), &format!("Error deleting role {}", quote(&id)))?;
    invocation.io.say(format_args!("Role {} deleted successfully", quote(&id)));
    Ok(0)
}

fn list(invocation: &mut Invocation<'_>) -> Exit {
    let roles: Vec<Role> = fetch(invocation, Request::get("/v1/acl/roles"), "Failed to retrieve the role list")?;
    show(invocation, &roles)
}
