//! `acl auth-method`: manages auth methods, which decide whose credentials can be exchanged for ACL tokens.

use go::flags::{Flag, Kind};
use go::quote;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use wire::duration::GoDuration;

use crate::acl::{FORMAT, META, Printable, fetch, find, loaded, named, require, show, store};
use crate::client::{CLIENT, NAMESPACE, PARTITION, Path, Request, SERVER};
use crate::text::indented;
use crate::{Command, CommandError, Exit, Invocation};

pub(super) const COMMANDS: &[Command] = &[GROUP, CREATE, READ, UPDATE, DELETE, LIST];

const NAME: Flag = Flag::new("name", Kind::Text, "Name of the auth method.");
const CONTENT: &[Flag] = &[
    NAME,
    Flag::new("display-name", Kind::Text, "Display name of the auth method."),
    Flag::new("description", Kind::Text, "What the auth method is for."),
    Flag::new("max-token-ttl", Kind::Duration, "Lifetime of tokens created by the auth method."),
    Flag::new("token-locality", Kind::Text, "Scope of its tokens: local or global."),
    Flag::new(
        "token-name-format",
        Kind::Text,
        "Template for the names of its tokens, such as ${auth_method_name}-${value.user}.",
    ),
    Flag::new("config", Kind::Text, "The configuration, in JSON: inline, in a file (@path), or on standard input (-)."),
    Flag::new("kubernetes-host", Kind::Text, "Address of the Kubernetes API server."),
    Flag::new("kubernetes-ca-cert", Kind::Text, "Its CA certificate, in PEM; @path for a file."),
    Flag::new("kubernetes-service-account-jwt", Kind::Text, "Service account JWT for the Kubernetes API."),
    META,
    FORMAT,
];

const GROUP: Command = Command::group(
    "acl auth-method",
    "Sets up ways to log in",
    "An auth method says who else vouches for identities, and how that is verified. Binding rules then\nsay what a login \
     gives.\n\n    $ {name} acl auth-method create -type jwt -name ci -config @ci.json\n    $ {name} acl auth-method \
     list\n    $ {name} acl auth-method delete -name ci",
);

const CREATE: Command = Command {
    path: "acl auth-method create",
    synopsis: "Adds an auth method",
    shape: "-name NAME -type TYPE [options]",
    about: "Creates an auth method and prints it.\n\n    $ {name} acl auth-method create -type jwt -name ci -config \
            @ci.json",
    flags: &[
        &[Flag::new("type", Kind::Text, "Type of the auth method, such as jwt or kubernetes.")],
        CONTENT,
        CLIENT,
        SERVER,
        NAMESPACE,
        PARTITION,
    ],
    run: Some(create),
};

const READ: Command = Command {
    path: "acl auth-method read",
    synopsis: "Prints one auth method",
    shape: "-name NAME [options]",
    about: "Prints an auth method with its configuration.\n\n    $ {name} acl auth-method read -name ci",
    flags: &[&[NAME, META, FORMAT], CLIENT, SERVER, NAMESPACE, PARTITION],
    run: Some(read),
};

const UPDATE: Command = Command {
    path: "acl auth-method update",
    synopsis: "Changes an auth method",
    shape: "-name NAME [options]",
    about: "Changes what the flags name, and with -no-merge clears everything else but the type. The\nconfiguration is one \
            piece.\n\n    $ {name} acl auth-method update -name ci -max-token-ttl 10m",
    flags: &[
        &[Flag::new("no-merge", Kind::Bool, "Keep nothing but name and type.")],
        CONTENT,
        CLIENT,
        SERVER,
        NAMESPACE,
        PARTITION,
    ],
    run: Some(update),
};

const DELETE: Command = Command {
    path: "acl auth-method delete",
    synopsis: "Removes an auth method",
    shape: "-name NAME [options]",
    about: "Deletes an auth method, its binding rules, and the tokens that logins made with it.",
    flags: &[&[NAME], CLIENT, SERVER, NAMESPACE, PARTITION],
    run: Some(delete),
};

const LIST: Command = Command {
    path: "acl auth-method list",
    synopsis: "Prints all auth methods",
    shape: "[options]",
    about: "Prints all auth methods, without their configuration.",
    flags: &[&[META, FORMAT], CLIENT, SERVER, NAMESPACE, PARTITION],
    run: Some(list),
};

/// An auth method in the API's JSON form.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct AuthMethod {
    #[serde(rename = "MaxTokenTTL", with = "wire::duration::as_string", skip_serializing_if = "GoDuration::is_zero")]
    max_token_ttl: GoDuration,
    name: String,
    r#type: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    display_name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    description: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    token_locality: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    token_name_format: String,
    /// Absent in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    config: Option<Map<String, Value>>,
    create_index: u64,
    modify_index: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    namespace_rules: Vec<NamespaceRule>,
    #[serde(skip_serializing_if = "String::is_empty")]
    namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    partition: String,
}

/// Enterprise only.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NamespaceRule {
    #[serde(skip_serializing_if = "String::is_empty")]
    selector: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    bind_namespace: String,
}

impl AuthMethod {
    /// The lines after name and type, for both a single method and a list. Titles are padded to `width`.
    fn details(&self, indent: &str, width: usize, in_full: bool, meta: bool) -> String {
        let mut out = String::new();
        let mut line = |title: &str, value: &str| out.push_str(&format!("{indent}{title:width$}{value}\n"));
        for (title, value) in
            [("Partition:", &self.partition), ("Namespace:", &self.namespace), ("DisplayName:", &self.display_name)]
        {
            if !value.is_empty() {
                line(title, value);
            }
        }
        line("Description:", &self.description);
        if in_full {
            if self.max_token_ttl.nanos() > 0 {
                line("MaxTokenTTL:", &self.max_token_ttl.to_string());
            }
            if !self.token_locality.is_empty() {
                line("TokenLocality:", &self.token_locality);
            }
            if !self.token_name_format.is_empty() {
                line("TokenNameFormat: ", &self.token_name_format);
            }
            if !self.namespace_rules.is_empty() {
                line("NamespaceRules:", "");
            }
            for rule in &self.namespace_rules {
                line("   Selector:", &format!("   {}", rule.selector));
                line("   BindNamespace:", &rule.bind_namespace);
            }
        }
        if meta {
            line("Create Index:", &self.create_index.to_string());
            line("Modify Index:", &self.modify_index.to_string());
        }
        out
    }
}

impl Printable for AuthMethod {
    fn pretty(&self, meta: bool) -> String {
        let config = wire::json::to_string(&self.config).unwrap_or_default();
        let head = format!("{:15}{}\n{:15}{}\n", "Name:", self.name, "Type:", self.r#type);
        format!("{head}{}Config:\n{}", self.details("", 15, true, meta), indented(&config, "  "))
    }
}

impl Printable for Vec<AuthMethod> {
    fn pretty(&self, meta: bool) -> String {
        let row = |method: &AuthMethod| {
            let head = format!("{}:\n   {:14}{}\n", method.name, "Type:", method.r#type);
            head + &method.details("   ", 14, false, meta)
        };
        self.iter().map(row).collect()
    }
}

fn api_path(name: &str) -> Path {
    named("/v1/acl/auth-method/", name)
}

/// The flags for Kubernetes auth methods, with the configuration field that each one sets.
const KUBERNETES: [(&str, &str); 3] = [
    ("kubernetes-host", "Host"),
    ("kubernetes-ca-cert", "CACert"),
    ("kubernetes-service-account-jwt", "ServiceAccountJWT"),
];

/// The configuration given by `-config`, if any.
fn config(invocation: &mut Invocation<'_>, wrong: &str) -> Result<Option<Map<String, Value>>, CommandError> {
    if invocation.parsed.text("config").is_empty() {
        return Ok(None);
    }
    if KUBERNETES.iter().any(|(flag, _)| !invocation.parsed.text(flag).is_empty()) {
        return Err("Cannot use command line arguments with '-config' flags".into());
    }
    let text = loaded(invocation, "config", "Error loading configuration file")?;
    let options = wire::json::Options { mode: wire::json::Mode::Unmarshal, ..wire::json::Options::LENIENT };
    let text = hcl::json::standard(&text);
    wire::json::from_slice(text.as_bytes(), options).map(Some).map_err(|error| format!("{wrong}: {error}").into())
}

/// The configuration fields given by the Kubernetes flags.
fn kubernetes(invocation: &mut Invocation<'_>) -> Result<Map<String, Value>, CommandError> {
    let mut config = Map::new();
    for (flag, field) in KUBERNETES {
        if invocation.parsed.text(flag).is_empty() {
            continue;
        }
        let value = if field == "CACert" {
            let certificate = loaded(invocation, flag, &format!("Invalid '-{flag}' value"))?;
            if certificate.is_empty() {
                return Err("Kubernetes CA Cert is empty".into());
            }
            certificate
        } else {
            invocation.parsed.text(flag).to_owned()
        };
        config.insert(field.to_owned(), Value::String(value));
    }
    Ok(config)
}

/// Like [`kubernetes`], but every flag is required.
fn whole_kubernetes(invocation: &mut Invocation<'_>) -> Result<Map<String, Value>, CommandError> {
    match KUBERNETES.iter().find(|(flag, _)| invocation.parsed.text(flag).is_empty()) {
        Some((flag, _)) => Err(format!("Missing required '-{flag}' flag").into()),
        None => kubernetes(invocation),
    }
}

const KUBERNETES_TYPE: &str = "kubernetes";

/// The auth method described by the flags, without its configuration.
fn from_flags(invocation: &Invocation<'_>) -> AuthMethod {
    let text = |flag: &str| invocation.parsed.text(flag).to_owned();
    let ttl = GoDuration::parse(&text("max-token-ttl")).ok().filter(|ttl| ttl.nanos() > 0);
    AuthMethod {
        name: text("name"),
        display_name: text("display-name"),
        description: text("description"),
        token_locality: text("token-locality"),
        token_name_format: text("token-name-format"),
        max_token_ttl: ttl.unwrap_or_default(),
        ..AuthMethod::default()
    }
}

fn create(invocation: &mut Invocation<'_>) -> Exit {
    require(&invocation.parsed, "type")?;
    require(&invocation.parsed, "name")?;
    invocation.connect()?;
    let mut method = from_flags(invocation);
    invocation.parsed.text("type").clone_into(&mut method.r#type);
    method.config = config(invocation, "Error parsing JSON configuration file")?;
    if method.r#type == KUBERNETES_TYPE {
        method.config = Some(whole_kubernetes(invocation)?);
    }
    let request = Request::put("/v1/acl/auth-method");
    let created: AuthMethod = store(invocation, request, &method, "Failed to create new auth method")?;
    show(invocation, &created)
}

fn read(invocation: &mut Invocation<'_>) -> Exit {
    let name = invocation.parsed.text("name").to_owned();
    if name.is_empty() {
        return Err("Must specify the -name parameter".into());
    }
    let words = format!("Error reading auth method {}", quote(&name));
    let method: Option<AuthMethod> = find(invocation, Request::get(api_path(&name)), &words)?;
    let method = method.ok_or(format!("Auth method not found with name {}", quote(&name)))?;
    show(invocation, &method)
}

fn update(invocation: &mut Invocation<'_>) -> Exit {
    let name = invocation.parsed.text("name").to_owned();
    if name.is_empty() {
        return Err("Cannot update an auth method without specifying the -name parameter".into());
    }
    let words = "Error when retrieving current auth method";
    let present: Option<AuthMethod> = find(invocation, Request::get(api_path(&name)), words)?;
    let present = present.ok_or(format!("Auth method not found with name {}", quote(&name)))?;
    let is_kubernetes = present.r#type == KUBERNETES_TYPE;
    let new = from_flags(invocation);
    let new_config = config(invocation, "Error parsing JSON for auth method config")?;

    let method = if invocation.parsed.bool("no-merge") {
        let config = if is_kubernetes { Some(whole_kubernetes(invocation)?) } else { new_config };
        AuthMethod { name: present.name, r#type: present.r#type, config, ..new }
    } else {
        let either = |new: String, old: String| if new.is_empty() { old } else { new };
        let mut config = new_config.or(present.config).unwrap_or_default();
        if is_kubernetes {
            config.extend(kubernetes(invocation)?);
        }
        AuthMethod {
            display_name: either(new.display_name, present.display_name),
            description: either(new.description, present.description),
            token_locality: either(new.token_locality, present.token_locality),
            token_name_format: either(new.token_name_format, present.token_name_format),
            max_token_ttl: if new.max_token_ttl.is_zero() { present.max_token_ttl } else { new.max_token_ttl },
            config: Some(config),
            ..present
        }
    };
    let words = format!("Error updating auth method {}", quote(&name));
    let updated: AuthMethod = store(invocation, Request::put(api_path(&method.name)), &method, &words)?;
    show(invocation, &updated)
}

fn delete(invocation: &mut Invocation<'_>) -> Exit {
    let name = invocation.parsed.text("name").to_owned();
    if name.is_empty() {
        return Err("Must specify the -name parameter".into());
    }
    invocation.ask(Request::delete(api_path(&name)), &format!("Error deleting auth method {}", quote(&name)))?;
    invocation.io.say(format_args!("Auth method {} deleted successfully", quote(&name)));
    Ok(0)
}

fn list(invocation: &mut Invocation<'_>) -> Exit {
    let words = "Failed to retrieve the auth method list";
    let methods: Vec<AuthMethod> = fetch(invocation, Request::get("/v1/acl/auth-methods"), words)?;
    show(invocation, &methods)
}
