//! `acl token`: creates, reads, updates and deletes tokens.

use ::acl::Secret;
use go::flags::{Flag, Kind};
use go::quote;
use serde::{Deserialize, Serialize};
use state::acl::{Link, NodeIdentity, ServiceIdentity};
use wire::duration::GoDuration;
use wire::time::GoTime;

use crate::acl::grants::{self, Grants, NODE_IDENTITY, POLICY_ID, POLICY_NAME, SERVICE_IDENTITY, TemplatedPolicy};
use crate::acl::ids::{self, ObjectKind};
use crate::acl::{FORMAT, META, Printable, expanded, fetch, hex, show, store};
use crate::client::{CLIENT, NAMESPACE, PARTITION, Path, Request, SERVER};
use crate::{Command, CommandError, Exit, Invocation};

pub(super) const COMMANDS: &[Command] = &[GROUP, CREATE, READ, UPDATE, CLONE, DELETE, LIST];

const ACCESSOR: Flag =
    Flag::new("accessor-id", Kind::Text, "Accessor ID of the token, or a unique prefix of it; or \"anonymous\".");
const ID: Flag = Flag::new("id", Kind::Text, "DEPRECATED. The same as -accessor-id.").hidden();
const DESCRIPTION: Flag = Flag::new("description", Kind::Text, "What the token is for.");
const ROLE_ID: Flag =
    Flag::new("role-id", Kind::List, "ID of a role to link, or a unique prefix. May be given several times.");
const ROLE_NAME: Flag = Flag::new("role-name", Kind::List, "Name of a role to link. May be given several times.");

const GROUP: Command = Command::group(
    "acl token",
    "Issues and revokes tokens",
    "Tokens come with requests and say who asks. Each has a secret, and an accessor ID by which one\nspeaks of it.\n\n    \
     $ {name} acl token create -description web -service-identity web\n    $ {name} acl token list\n    $ {name} acl \
     token read -accessor-id 986193\n    $ {name} acl token delete -accessor-id 986193",
);

const CREATE: Command = Command {
    path: "acl token create",
    synopsis: "Adds a token",
    shape: "[options]",
    about: "Creates a token that has at least one policy, role or identity, and prints it with its secret.\n\n    $ \
            {name} acl token create -description web -policy-name reader -service-identity web\n    $ {name} acl token \
            create -templated-policy builtin/service -var name:web",
    flags: &[
        &[
            Flag::new("accessor", Kind::Text, "The accessor ID, a UUID; otherwise one is generated."),
            Flag::new("secret", Kind::Text, "The secret, a UUID; otherwise one is generated."),
            Flag::new("local", Kind::Bool, "Make the token valid in this datacenter only."),
            Flag::new("expires-ttl", Kind::Duration, "Lifetime of the token."),
            DESCRIPTION,
            POLICY_ID,
            POLICY_NAME,
            ROLE_ID,
            ROLE_NAME,
            SERVICE_IDENTITY,
            NODE_IDENTITY,
            META,
            FORMAT,
        ],
        grants::TEMPLATED,
        CLIENT,
        SERVER,
        NAMESPACE,
        PARTITION,
    ],
    run: Some(create),
};

const READ: Command = Command {
    path: "acl token read",
    synopsis: "Prints one token",
    shape: "[options] -accessor-id TOKENID",
    about: "Prints a token: the one with this accessor ID, or with -self the one that asks.\n\n    $ {name} acl token \
            read -accessor-id 4be56c77-82",
    flags: &[
        &[
            ACCESSOR,
            ID,
            Flag::new("self", Kind::Bool, "Print the token that comes with the request."),
            Flag::new("expanded", Kind::Bool, "Print the rules of everything that the token has too."),
            META,
            FORMAT,
        ],
        CLIENT,
        SERVER,
        NAMESPACE,
        PARTITION,
    ],
    run: Some(read),
};

const UPDATE: Command = Command {
    path: "acl token update",
    synopsis: "Changes a token",
    shape: "[options]",
    about: "Changes a token. Its policies, roles, identities and templated policies stay unless others are given.\nThe \
            -append- flags add to what is there. An empty -service-identity or -node-identity removes\nall identities \
            of that kind.\n\n    $ {name} acl token update -accessor-id 986193 -append-policy-name reader",
    flags: &[
        &[
            ACCESSOR,
            ID,
            DESCRIPTION,
            POLICY_ID,
            Flag::new("append-policy-id", Kind::List, "As -policy-id, but keeps existing policies."),
            POLICY_NAME,
            Flag::new("append-policy-name", Kind::List, "As -policy-name, but keeps existing policies."),
            ROLE_ID,
            Flag::new("append-role-id", Kind::List, "As -role-id, but keeps existing roles."),
            ROLE_NAME,
            Flag::new("append-role-name", Kind::List, "As -role-name, but keeps existing roles."),
            SERVICE_IDENTITY,
            Flag::new("append-service-identity", Kind::List, "As -service-identity, but keeps existing identities."),
            NODE_IDENTITY,
            Flag::new("append-node-identity", Kind::List, "As -node-identity, but keeps existing identities."),
            Flag::new("merge-policies", Kind::Bool, "DEPRECATED. Use the -append-policy- flags.").hidden(),
            Flag::new("merge-roles", Kind::Bool, "DEPRECATED. Use the -append-role- flags.").hidden(),
            Flag::new("merge-service-identities", Kind::Bool, "DEPRECATED. Use -append-service-identity.").hidden(),
            Flag::new("merge-node-identities", Kind::Bool, "DEPRECATED. Use -append-node-identity.").hidden(),
            META,
            FORMAT,
        ],
        grants::TEMPLATED_CHANGES,
        CLIENT,
        SERVER,
        NAMESPACE,
        PARTITION,
    ],
    run: Some(update),
};

const CLONE: Command = Command {
    path: "acl token clone",
    synopsis: "Issues a token with the rights of another",
    shape: "[options]",
    about: "Creates a token that has what another one has.\n\n    $ {name} acl token clone -accessor-id 986193 \
            -description replication",
    flags: &[&[ACCESSOR, ID, DESCRIPTION, FORMAT], CLIENT, SERVER, NAMESPACE, PARTITION],
    run: Some(clone),
};

const DELETE: Command = Command {
    path: "acl token delete",
    synopsis: "Removes a token",
    shape: "[options] -accessor-id TOKEN",
    about: "Deletes a token. Who still uses it is nobody from then on.\n\n    $ {name} acl token delete -accessor-id \
            b6b85",
    flags: &[&[ACCESSOR, ID], CLIENT, SERVER, NAMESPACE, PARTITION],
    run: Some(delete),
};

const LIST: Command = Command {
    path: "acl token list",
    synopsis: "Prints all tokens",
    shape: "[options]",
    about: "Prints all tokens.",
    flags: &[&[META, FORMAT], CLIENT, SERVER, NAMESPACE, PARTITION],
    run: Some(list),
};

/// A token in the API's JSON form.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Token {
    create_index: u64,
    modify_index: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    #[serde(rename = "SecretID", with = "::acl::secret::exposed")]
    pub secret_id: Secret,
    description: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<Link>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<Link>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub service_identities: Vec<ServiceIdentity>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub node_identities: Vec<NodeIdentity>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub templated_policies: Vec<TemplatedPolicy>,
    local: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    auth_method: String,
    /// Only in requests, in nanoseconds.
    #[serde(rename = "ExpirationTTL", skip_serializing_if = "is_zero")]
    expiration_ttl: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiration_time: Option<GoTime>,
    create_time: GoTime,
    #[serde(skip_serializing_if = "Option::is_none")]
    hash: Option<String>,
    /// The rules of a legacy token; never printed.
    #[serde(skip_serializing)]
    pub rules: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    partition: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    auth_method_namespace: String,
}

fn is_zero(number: &i64) -> bool {
    *number == 0
}

impl Token {
    /// All lines except those of the token's policies, roles and identities.
    pub(super) fn head(&self, meta: bool) -> String {
        let mut out = String::new();
        let mut line = |title: &str, value: &str| out.push_str(&format!("{title:18}{value}\n"));
        if !self.name.is_empty() {
            line("Name:", &self.name);
        }
        line("AccessorID:", &self.accessor_id);
        line("SecretID:", self.secret_id.expose());
        for (title, value) in [("Partition:", &self.partition), ("Namespace:", &self.namespace)] {
            if !value.is_empty() {
                line(title, value);
            }
        }
        line("Description:", &self.description);
        line("Local:", &self.local.to_string());
        if !self.auth_method.is_empty() {
            line("Auth Method:", &format!("{} (Namespace: {})", self.auth_method, self.auth_method_namespace));
        }
        line("Create Time:", &self.create_time.for_people());
        if let Some(time) = self.expiration_time.filter(|time| !time.is_zero()) {
            line("Expiration Time:", &time.for_people());
        }
        if meta {
            line("Hash:", &hex(self.hash.as_deref()));
            line("Create Index:", &self.create_index.to_string());
            line("Modify Index:", &self.modify_index.to_string());
        }
        out
    }
}

impl Printable for Token {
    fn pretty(&self, meta: bool) -> String {
        let grants = Grants {
            policies: &self.policies,
            roles: &self.roles,
            services: &self.service_identities,
            nodes: &self.node_identities,
            templated: &self.templated_policies,
        };
        self.head(meta) + &grants.pretty("")
    }
}

impl Printable for Vec<Token> {
    fn pretty(&self, meta: bool) -> String {
        self.iter().map(|token| token.pretty(meta)).collect::<Vec<_>>().join("\n")
    }
}

fn api_path(accessor: &str) -> Path {
    Path::to("/v1/acl/token/", accessor)
}

fn create(invocation: &mut Invocation<'_>) -> Exit {
    let parsed = &invocation.parsed;
    const GRANTS: [&str; 8] = [
        "policy-name",
        "policy-id",
        "role-name",
        "role-id",
        "service-identity",
        "node-identity",
        "templated-policy",
        "templated-policy-file",
    ];
    if GRANTS.iter().all(|flag| parsed.text(flag).is_empty() && parsed.list(flag).is_empty()) {
        let [others @ .., last] = GRANTS.map(|flag| format!("-{flag}"));
        let others = others.join(", ");
        return Err(format!("Cannot create a token without specifying {others}, or {last} at least once").into());
    }
    grants::one_source(parsed, "token")?;
    let ttl = GoDuration::parse(parsed.text("expires-ttl")).map_or(0, GoDuration::nanos);
    let mut token = Token {
        accessor_id: parsed.text("accessor").to_owned(),
        secret_id: Secret::new(parsed.text("secret")),
        description: parsed.text("description").to_owned(),
        local: parsed.bool("local"),
        expiration_ttl: ttl.max(0),
        service_identities: grants::services(&parsed.list("service-identity"))?,
        node_identities: grants::nodes(&parsed.list("node-identity"))?,
        templated_policies: grants::templated(invocation, "templated-policy", "templated-policy-file")?,
        ..Token::default()
    };
    token.policies = grants::links(invocation, ObjectKind::Policy, "policy-name", "policy-id")?;
    token.roles = grants::links(invocation, ObjectKind::Role, "role-name", "role-id")?;
    let created: Token = store(invocation, Request::put("/v1/acl/token"), &token, "Failed to create new token")?;
    show(invocation, &created)
}

/// The complete accessor ID of the token given by the flags; `None` if there is no such flag.
fn accessor(invocation: &mut Invocation<'_>, hint: &str, words: &str) -> Result<Option<String>, CommandError> {
    let mut given = invocation.parsed.text("accessor-id").to_owned();
    if given.is_empty() {
        given = invocation.parsed.text("id").to_owned();
        if given.is_empty() {
            return Ok(None);
        }
        invocation.io.complain(hint);
    }
    invocation.connect()?;
    ids::complete(invocation, ObjectKind::Token, &given, words).map(Some)
}

const USE_ACCESSOR: &str = "Use the -accessor-id parameter to specify token by Accessor ID";

fn read(invocation: &mut Invocation<'_>) -> Exit {
    invocation.connect()?;
    let (own, in_full) = (invocation.parsed.bool("self"), invocation.parsed.bool("expanded"));
    if own {
        if in_full {
            let text = "Cannot use both -expanded and -self. Instead, use -expanded and -accessor-id=<accessor id>.";
            return Err(text.into());
        }
        let token: Token = fetch(invocation, Request::get(api_path("self")), "Error reading token")?;
        return show(invocation, &token);
    }
    let accessor = accessor(invocation, USE_ACCESSOR, "Error determining token ID")?;
    let accessor = accessor.ok_or("Must specify the -accessor-id parameter")?;
    let words = format!("Error reading token {}", quote(&accessor));
    if in_full {
        return expanded::read(invocation, Request::get(api_path(&accessor)).with("expanded", "true"), &words);
    }
    let token: Token = fetch(invocation, Request::get(api_path(&accessor)), &words)?;
    show(invocation, &token)
}

fn update(invocation: &mut Invocation<'_>) -> Exit {
    let accessor = accessor(invocation, USE_ACCESSOR, "Error determining token ID")?;
    let accessor = accessor.ok_or("Cannot update a token without specifying the -accessor-id parameter")?;
    let mut token: Token = fetch(invocation, Request::get(api_path(&accessor)), "Error when retrieving current token")?;
    if !invocation.parsed.text("description").is_empty() {
        token.description = invocation.parsed.text("description").to_owned();
    }

    // Consul removes all identities if no flag names any, which cuts a running service off.
    let services = Change::of(invocation, &["service-identity"], "merge-service-identities")?;
    if let Some(new) = services.identities(invocation, "service-identity") {
        services.apply(&mut token.service_identities, grants::services(&new)?, grants::add_services);
    }
    let nodes = Change::of(invocation, &["node-identity"], "merge-node-identities")?;
    if let Some(new) = nodes.identities(invocation, "node-identity") {
        nodes.apply(&mut token.node_identities, grants::nodes(&new)?, grants::add_nodes);
    }

    token.templated_policies = grants::changed_templated(invocation, token.templated_policies)?;
    for (kind, links, [name, id], merge) in [
        (ObjectKind::Policy, &mut token.policies, ["policy-name", "policy-id"], "merge-policies"),
        (ObjectKind::Role, &mut token.roles, ["role-name", "role-id"], "merge-roles"),
    ] {
        let change = Change::of(invocation, &[id, name], merge)?;
        if invocation.parsed.bool(merge) {
            invocation
                .io
                .complain(format_args!("{merge} is deprecated. Use `append-{name}` or `append-{id}` instead."));
        }
        let new = grants::links(invocation, kind, &change.flag(name), &change.flag(id))?;
        if !new.is_empty() {
            change.apply(links, new, grants::add_links);
        }
    }

    let words = format!("Failed to update token {accessor}");
    let token: Token = store(invocation, Request::put(api_path(&token.accessor_id)), &token, &words)?;
    show(invocation, &token)
}

/// Whether an update adds to what the token has, or replaces it.
struct Change {
    /// The prefix of the flags that were used: `append-` or nothing.
    prefix: &'static str,
    adds: bool,
}

impl Change {
    fn of(invocation: &Invocation<'_>, flags: &[&str], merge_flag: &str) -> Result<Change, CommandError> {
        let given =
            |prefix: &str| flags.iter().any(|flag| !invocation.parsed.list(&format!("{prefix}{flag}")).is_empty());
        match (given(""), given("append-")) {
            (true, true) => {
                let flags = flags.join("/");
                let (plain, append) = match flags.contains('/') {
                    true => (format!("{flags} flags"), "append- variants".to_owned()),
                    false => (format!("{flags} flag"), format!("append-{flags}")),
                };
                Err(grants::clash(&plain, &append))
            }
            (false, true) => Ok(Change { prefix: "append-", adds: true }),
            _ => Ok(Change { prefix: "", adds: invocation.parsed.bool(merge_flag) }),
        }
    }

    fn flag(&self, flag: &str) -> String {
        format!("{}{flag}", self.prefix)
    }

    /// The values of a flag, without empty ones. `None` if the flag is not used.
    fn identities(&self, invocation: &Invocation<'_>, flag: &str) -> Option<Vec<String>> {
        let given = invocation.parsed.list(&self.flag(flag));
        (!given.is_empty()).then(|| given.into_iter().filter(|value| !value.is_empty()).collect())
    }

    fn apply<T>(&self, present: &mut Vec<T>, new: Vec<T>, add: fn(&mut Vec<T>, Vec<T>)) {
        if !self.adds {
            present.clear();
        }
        add(present, new);
    }
}

fn clone(invocation: &mut Invocation<'_>) -> Exit {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct CloneBody {
        description: String,
    }
    const HINT: &str = "The -id parameter is deprecated. Use the -accessor-id parameter instead.";
    let accessor = accessor(invocation, HINT, "Error determining token Accessor ID")?;
    // Compat: Consul says "update" here, too.
    let accessor = accessor.ok_or("Cannot update a token without specifying the -accessor-id parameter")?;
    let sent = CloneBody { description: invocation.parsed.text("description").to_owned() };
    let request = Request::put(api_path(&accessor).then("/clone"));
    let token: Token = store(invocation, request, &sent, "Error cloning token")?;
    show(invocation, &token)
}

fn delete(invocation: &mut Invocation<'_>) -> Exit {
    const HINT: &str = "Use the -accessor-id parameter to specify token by Accessor ID.";
    let accessor = accessor(invocation, HINT, "Error determining token ID")?;
    let accessor = accessor.ok_or("Must specify the -accessor-id parameter")?;
    let shown = quote(&accessor);
    invocation.ask(Request::delete(api_path(&accessor)), &format!("Error deleting token {shown}"))?;
    invocation.io.say(format_args!("Token {shown} deleted successfully"));
    Ok(0)
}

fn list(invocation: &mut Invocation<'_>) -> Exit {
    let tokens: Vec<Token> = fetch(invocation, Request::get("/v1/acl/tokens"), "Failed to retrieve the token list")?;
    show(invocation, &tokens)
}
