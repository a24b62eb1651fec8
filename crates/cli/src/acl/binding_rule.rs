//! `acl binding-rule`: manages binding rules, which decide what the token of a login may do.

use go::flags::{Flag, Kind};
use go::quote;
use serde::{Deserialize, Serialize};

use crate::acl::grants::Variables;
use crate::acl::ids::{self, ObjectKind};
use crate::acl::{FORMAT, META, Printable, fetch, find, require, show, store};
use crate::client::{CLIENT, NAMESPACE, PARTITION, Path, Request, SERVER};
use crate::{Command, CommandError, Exit, Invocation};

pub(super) const COMMANDS: &[Command] = &[GROUP, CREATE, READ, UPDATE, DELETE, LIST];

const ID: Flag = Flag::new("id", Kind::Text, "ID of the binding rule, or a unique prefix of it.");
const CONTENT: &[Flag] = &[
    Flag::new("description", Kind::Text, "What the binding rule is for."),
    Flag::new("selector", Kind::Text, "An expression over the login's identity attributes. Default: match all."),
    Flag::new("bind-type", Kind::Text, "What a login grants: service, node, role, policy or templated-policy.")
        .or("service"),
    Flag::new("bind-name", Kind::Text, "The name to bind to; ${...} inserts an identity attribute."),
    Flag::new(
        "bind-vars",
        Kind::Map,
        "A variable of the templated policy, written NAME=VALUE, with ${...} as in -bind-name. May be given several \
         times.",
    ),
    META,
    FORMAT,
];

const GROUP: Command = Command::group(
    "acl binding-rule",
    "Says what a login may do",
    "A binding rule says which of those who log in with an auth method are given what.\n\n    $ {name} acl binding-rule \
     create -method ci -bind-name 'ci-${value.project}' -selector 'value.ref == main'\n    $ {name} acl binding-rule \
     list -method ci\n    $ {name} acl binding-rule delete -id 43cb72df",
);

const CREATE: Command = Command {
    path: "acl binding-rule create",
    synopsis: "Adds a binding rule",
    shape: "[options]",
    about: "Creates a binding rule and prints it.\n\n    $ {name} acl binding-rule create -method ci -bind-type role \
            -bind-name deployer",
    flags: &[
        &[Flag::new("method", Kind::Text, "Name of the auth method.")],
        CONTENT,
        CLIENT,
        SERVER,
        NAMESPACE,
        PARTITION,
    ],
    run: Some(create),
};

const READ: Command = Command {
    path: "acl binding-rule read",
    synopsis: "Prints one binding rule",
    shape: "-id ID [options]",
    about: "Prints a binding rule.\n\n    $ {name} acl binding-rule read -id 43cb72df",
    flags: &[&[ID, META, FORMAT], CLIENT, SERVER, NAMESPACE, PARTITION],
    run: Some(read),
};

const UPDATE: Command = Command {
    path: "acl binding-rule update",
    synopsis: "Changes a binding rule",
    shape: "-id ID [options]",
    about: "Changes what the flags name, and always the type; with -no-merge clears everything else but the\nauth \
            method.\n\n    $ {name} acl binding-rule update -id 43cb72df -bind-type role -bind-name deployer",
    flags: &[
        &[ID, Flag::new("no-merge", Kind::Bool, "Keep nothing but ID and auth method.")],
        CONTENT,
        CLIENT,
        SERVER,
        NAMESPACE,
        PARTITION,
    ],
    run: Some(update),
};

const DELETE: Command = Command {
    path: "acl binding-rule delete",
    synopsis: "Removes a binding rule",
    shape: "-id ID [options]",
    about: "Deletes a binding rule. Tokens that logins have made stay as they are.",
    flags: &[&[ID], CLIENT, SERVER, NAMESPACE, PARTITION],
    run: Some(delete),
};

const LIST: Command = Command {
    path: "acl binding-rule list",
    synopsis: "Prints all binding rules",
    shape: "[options]",
    about: "Prints all binding rules, or those of one auth method.",
    flags: &[
        &[Flag::new("method", Kind::Text, "Only rules of the auth method of this name."), META, FORMAT],
        CLIENT,
        SERVER,
        NAMESPACE,
        PARTITION,
    ],
    run: Some(list),
};

/// A binding rule in the API's JSON form.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct BindingRule {
    #[serde(rename = "ID")]
    id: String,
    description: String,
    auth_method: String,
    selector: String,
    bind_type: String,
    bind_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    bind_vars: Option<Variables>,
    create_index: u64,
    modify_index: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    partition: String,
}

/// The only bind type whose rules have variables.
const TEMPLATED: &str = "templated-policy";

impl BindingRule {
    /// All lines below the ID.
    fn details(&self, indent: &str, meta: bool) -> String {
        let mut out = String::new();
        let mut line = |title: &str, value: &str| out.push_str(&format!("{indent}{title:14}{value}\n"));
        for (title, value) in [("Partition:", &self.partition), ("Namespace:", &self.namespace)] {
            if !value.is_empty() {
                line(title, value);
            }
        }
        line("AuthMethod:", &self.auth_method);
        line("Description:", &self.description);
        line("BindType:", &self.bind_type);
        line("BindName:", &self.bind_name);
        if let Some(variables) = self.bind_vars.as_ref().filter(|variables| !variables.name.is_empty()) {
            // Compat: Consul indents this line by five spaces for a single rule, and by six in a list.
            let step = if indent.is_empty() { "     " } else { "      " };
            line("BindVars:", &format!("\n{step}- Name: {}", variables.name));
        }
        line("Selector:", &self.selector);
        if meta {
            line("Create Index:", &self.create_index.to_string());
            line("Modify Index:", &self.modify_index.to_string());
        }
        out
    }
}

impl Printable for BindingRule {
    fn pretty(&self, meta: bool) -> String {
        format!("{:14}{}\n{}", "ID:", self.id, self.details("", meta))
    }
}

impl Printable for Vec<BindingRule> {
    fn pretty(&self, meta: bool) -> String {
        self.iter().map(|rule| format!("{}:\n{}", rule.id, rule.details("   ", meta))).collect()
    }
}

fn api_path(id: &str) -> Path {
    Path::to("/v1/acl/binding-rule/", id)
}

/// The complete ID of the rule given by `-id`.
fn id(invocation: &mut Invocation<'_>, missing: &'static str) -> Result<String, CommandError> {
    let id = invocation.parsed.text("id").to_owned();
    if id.is_empty() {
        return Err(missing.into());
    }
    invocation.connect()?;
    ids::complete(invocation, ObjectKind::BindingRule, &id, "Error determining binding rule ID")
}

/// The rule described by the flags, without its auth method.
fn from_flags(invocation: &Invocation<'_>) -> BindingRule {
    let text = |flag: &str| invocation.parsed.text(flag).to_owned();
    BindingRule {
        description: text("description"),
        selector: text("selector"),
        bind_type: text("bind-type"),
        bind_name: text("bind-name"),
        bind_vars: Variables::of(&invocation.parsed.map("bind-vars")),
        ..BindingRule::default()
    }
}

fn create(invocation: &mut Invocation<'_>) -> Exit {
    for flag in ["method", "bind-type", "bind-name"] {
        require(&invocation.parsed, flag)?;
    }
    let rule = BindingRule { auth_method: invocation.parsed.text("method").to_owned(), ..from_flags(invocation) };
    if rule.bind_type != TEMPLATED && rule.bind_vars.is_some() {
        return Err(CommandError::above_help("Cannot specify -bind-vars when -bind-type is not templated-policy"));
    }
    let request = Request::put("/v1/acl/binding-rule");
    let created: BindingRule = store(invocation, request, &rule, "Failed to create new binding rule")?;
    show(invocation, &created)
}

fn read(invocation: &mut Invocation<'_>) -> Exit {
    let id = id(invocation, "Must specify the -id parameter.")?;
    let words = format!("Error reading binding rule {}", quote(&id));
    let rule: Option<BindingRule> = find(invocation, Request::get(api_path(&id)), &words)?;
    let rule = rule.ok_or(format!("Binding rule not found with ID {}", quote(&id)))?;
    show(invocation, &rule)
}

fn update(invocation: &mut Invocation<'_>) -> Exit {
    let id = id(invocation, "Cannot update a binding rule without specifying the -id parameter")?;
    let words = "Error when retrieving current binding rule";
    let present: Option<BindingRule> = find(invocation, Request::get(api_path(&id)), words)?;
    let present = present.ok_or(format!("Binding rule not found with ID {}", quote(&id)))?;
    let new = from_flags(invocation);

    let rule = if invocation.parsed.bool("no-merge") {
        for flag in ["bind-type", "bind-name"] {
            require(&invocation.parsed, flag)?;
        }
        if new.bind_type != TEMPLATED && new.bind_vars.is_some() {
            return Err(CommandError::above_help(
                "-bind-vars cannot be specified when -bind-type is not templated-policy",
            ));
        }
        BindingRule { id: id.clone(), auth_method: present.auth_method, ..new }
    } else {
        let either = |new: String, old: String| if new.is_empty() { old } else { new };
        BindingRule {
            description: either(new.description, present.description),
            // Compat: an update without `-bind-type=templated-policy` drops the variables, even if the rule has that
            // type.
            bind_vars: new.bind_vars.or(present.bind_vars).filter(|_| new.bind_type == TEMPLATED),
            bind_type: either(new.bind_type, present.bind_type),
            bind_name: either(new.bind_name, present.bind_name),
            selector: if invocation.parsed.given("selector").is_some() { new.selector } else { present.selector },
            ..present
        }
    };
    let words = format!("Error updating binding rule {}", quote(&id));
    let updated: BindingRule = store(invocation, Request::put(api_path(&id)), &rule, &words)?;
    show(invocation, &updated)
}

fn delete(invocation: &mut Invocation<'_>) -> Exit {
    let id = id(invocation, "Must specify the -id parameter")?;
    invocation.ask(Request::delete(api_path(&id)), &format!("Error deleting binding rule {}", quote(&id)))?;
    invocation.io.say(format_args!("Binding rule {} deleted successfully", quote(&id)));
    Ok(0)
}

fn list(invocation: &mut Invocation<'_>) -> Exit {
    let request = Request::get("/v1/acl/binding-rules").with_some("authmethod", invocation.parsed.text("method"));
    let rules: Vec<BindingRule> = fetch(invocation, request, "Failed to retrieve the binding rule list")?;
    show(invocation, &rules)
}
