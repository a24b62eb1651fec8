//! `acl templated-policy`: shows the built-in policy templates and the policies that they produce.

use std::collections::BTreeMap;

use go::flags::{Flag, Kind};
use go::quote;
use serde::{Deserialize, Serialize};
use state::acl::template;

use crate::acl::grants::{self, VAR};
use crate::acl::policy::Policy;
use crate::acl::{FORMAT, Format, META, Printable, fetch, find, show, store};
use crate::client::{CLIENT, NAMESPACE, PARTITION, Path, Request, SERVER};
use crate::{Command, CommandError, Exit, Invocation};

pub(super) const COMMANDS: &[Command] = &[GROUP, LIST, READ, PREVIEW];

const GROUP: Command = Command::group(
    "acl templated-policy",
    "Manage Consul's ACL templated policies",
    "Templated policies are built in, for what most services and nodes need.\n\n    $ {name} acl templated-policy \
     list\n    $ {name} acl templated-policy read -name builtin/service\n    $ {name} acl templated-policy preview -name \
     builtin/service -var name:web",
);

const LIST: Command = Command {
    path: "acl templated-policy list",
    synopsis: "Lists ACL templated policies",
    shape: "[options]",
    about: "Prints the names of all templated policies.",
    flags: &[&[FORMAT], CLIENT, SERVER, NAMESPACE, PARTITION],
    run: Some(list),
};

const READ: Command = Command {
    path: "acl templated-policy read",
    synopsis: "Read an ACL Templated Policy",
    shape: "[options] TEMPLATED_POLICY",
    about: "Prints what a templated policy is for and which variables it takes.\n\n    $ {name} acl templated-policy read \
            -name builtin/service",
    flags: &[
        &[
            Flag::new("name", Kind::Text, "Name of the templated policy."),
            Flag { usage: "Print schema and template too.", ..META },
            FORMAT,
        ],
        CLIENT,
        SERVER,
        NAMESPACE,
        PARTITION,
    ],
    run: Some(read),
};

const PREVIEW: Command = Command {
    path: "acl templated-policy preview",
    synopsis: "Preview the policy rendered by the ACL templated policy",
    shape: "[options]",
    about: "Prints the policy that a filled template gives.\n\n    $ {name} acl templated-policy preview -name \
            builtin/service -var name:web",
    flags: &[
        &[
            VAR,
            Flag::new("name", Kind::Text, "Name of the templated policy; -var fills it."),
            Flag::new("file", Kind::Text, "A file that names the templated policy and its variables."),
            FORMAT,
        ],
        CLIENT,
        SERVER,
        NAMESPACE,
        PARTITION,
    ],
    run: Some(preview),
};

/// A template in the API's JSON form.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Template {
    template_name: String,
    schema: String,
    template: String,
    description: String,
}

impl Printable for Template {
    fn pretty(&self, meta: bool) -> String {
        let name = &self.template_name;
        let mut out = format!("{:17}{name}\n{:17}{}\nInput variables:", "Name:", "Description:", self.description);
        let usage = format!("Example usage:\n\tconsul acl token create -templated-policy {name}");
        out += &match (variable(name), template(name)) {
            (Some((what, example)), _) => {
                format!("\n\tName: String - Required - {what}.\n{usage} -var name:{example}\n")
            }
            (None, Some(_)) => format!(" None\n{usage}\n"),
            (None, None) => "   None\n".to_owned(),
        };
        if meta {
            if !self.schema.is_empty() {
                out += &format!("Schema:\n{}\n\n", self.schema);
            }
            out += &format!("Raw Template:\n{}\n", self.template);
        }
        out
    }
}

/// The meaning of a template's name variable, and an example.
fn variable(template: &str) -> Option<(&'static str, &'static str)> {
    match template {
        "builtin/service" => Some(("The name of the service", "api")),
        "builtin/node" => Some(("The node name", "node-1")),
        "builtin/api-gateway" => Some(("The api gateway service name", "api-gateway")),
        _ => None,
    }
}

impl Printable for BTreeMap<String, Template> {
    fn pretty(&self, _meta: bool) -> String {
        let mut names: Vec<&str> = self.values().map(|template| template.template_name.as_str()).collect();
        names.sort_unstable();
        names.iter().map(|name| format!("{name}\n")).collect()
    }
}

/// Checks `-format`. Compat: the two commands that call this word the error differently from all others.
fn known_format(invocation: &Invocation<'_>) -> Result<(), CommandError> {
    let unknown = |_| format!("unknown format: {}", quote(invocation.parsed.text("format"))).into();
    Format::of(&invocation.parsed).map(|_| ()).map_err(unknown)
}

fn list(invocation: &mut Invocation<'_>) -> Exit {
    let words = "Failed to retrieve the templated policies list";
    let templates: BTreeMap<String, Template> = fetch(invocation, Request::get("/v1/acl/templated-policies"), words)?;
    known_format(invocation)?;
    show(invocation, &templates)
}

fn read(invocation: &mut Invocation<'_>) -> Exit {
    let name = invocation.parsed.text("name").to_owned();
    if name.is_empty() {
        return Err("Must specify the -name parameter".into());
    }
    let request = Request::get(Path::to_parts("/v1/acl/templated-policy/name/", &name));
    let words = format!("Error reading templated policy {}", quote(&name));
    let template: Option<Template> = find(invocation, request, &words)?;
    let template = template.ok_or(format!("Templated policy not found with name {}", quote(&name)))?;
    known_format(invocation)?;
    show(invocation, &template)
}

fn preview(invocation: &mut Invocation<'_>) -> Exit {
    let parsed = &invocation.parsed;
    if parsed.text("name").is_empty() && parsed.text("file").is_empty() {
        return Err("Cannot preview a templated policy without specifying -name or -file".into());
    }
    invocation.connect()?;
    let policies = grants::templated(invocation, "name", "file")?;
    let [policy] = policies.as_slice() else {
        return Err("Can only preview a single templated policy at a time.".into());
    };
    let request = Request::post(Path::to_parts("/v1/acl/templated-policy/preview/", &policy.template_name));
    let words = "Failed to generate the templated policy preview";
    let policy: Policy = store(invocation, request, &policy.template_variables, words)?;
    show(invocation, &policy)
}
