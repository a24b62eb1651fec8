//! `acl explain`: whether a token allows an operation, and which rule decides. Consul has no such command.

use go::flags::{Flag, Kind};
use serde::{Deserialize, Serialize};

use crate::acl::ids::{self, ObjectKind};
use crate::acl::{FORMAT, Printable, fetch, show};
use crate::client::{CLIENT, Request, SERVER};
use crate::{Command, Exit, Invocation};

pub(super) const EXPLAIN: Command = Command {
    path: "acl explain",
    synopsis: "Explain whether a token may do something, and why",
    shape: "[options] RESOURCE:ACCESS [NAME]",
    about: "Prints whether a token may have this access, which rule of which policy says so, and which rule\nit would \
            need. The arguments are those of the agent's refusals: for \"token with AccessorID\n'986193' lacks \
            permission 'key:write' on \"app/config\"\" ask\n\n    $ {name} acl explain -accessor-id 986193 key:write \
            app/config\n\n  The exit code is 0 when it may, 2 when it may not, and 1 when that is not known.",
    flags: &[
        &[
            Flag::new(
                "accessor-id",
                Kind::Text,
                "Accessor ID of the token, or a unique prefix of it. Default: the request's token.",
            ),
            FORMAT,
        ],
        CLIENT,
        SERVER,
    ],
    run: Some(explain),
};

/// The exit code if the operation is denied.
const EXIT_DENIED: i32 = 2;

/// The agent's response.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Explained {
    allowed: bool,
    #[serde(rename = "AccessorID")]
    accessor_id: String,
    resource: String,
    segment: String,
    access: String,
    policy: Option<String>,
    rule: Option<String>,
    /// No rule matched, so the agent's default policy decided.
    default: bool,
    /// A rule that would grant it.
    needed: Option<String>,
}

impl Printable for Explained {
    fn pretty(&self, _meta: bool) -> String {
        let mut lines = vec![
            ("Allowed", if self.allowed { "yes" } else { "no" }.to_owned()),
            ("Token", self.accessor_id.clone()),
            ("Asked for", format!("{}:{}", self.resource, self.access)),
        ];
        if !self.segment.is_empty() {
            lines.push(("On", go::quote(&self.segment)));
        }
        if self.default {
            lines.push(("Because of", "the default policy; no rule speaks of it".to_owned()));
        }
        lines.extend(self.policy.clone().map(|policy| ("Policy", policy)));
        lines.extend(self.rule.clone().map(|rule| ("Rule", rule)));
        lines.extend(self.needed.clone().map(|needed| ("Needed", needed)));
        lines.iter().map(|(title, value)| format!("{:12}{}\n", format!("{title}:"), indented(value))).collect()
    }
}

/// A rule may have several lines.
fn indented(value: &str) -> String {
    value.trim().replace('\n', &format!("\n{:12}", ""))
}

fn explain(invocation: &mut Invocation<'_>) -> Exit {
    let (need, segment) = match invocation.parsed.arguments.as_slice() {
        [need] => (need.clone(), String::new()),
        [need, segment] => (need.clone(), segment.clone()),
        _ => return Err("Must specify RESOURCE:ACCESS and, for most resources, a NAME".into()),
    };
    let (resource, access) = need.split_once(':').ok_or("Must specify the access level, such as key:write")?;
    let mut request =
        Request::get("/v1/acl/explain").with("resource", resource).with("access", access).with("segment", &segment);
    let accessor = invocation.parsed.text("accessor-id").to_owned();
    if !accessor.is_empty() {
        let accessor = ids::complete(invocation, ObjectKind::Token, &accessor, "Error determining token ID")?;
        request = request.with("accessor", accessor);
    }
    let explained: Explained = fetch(invocation, request, "Error explaining")?;
    show(invocation, &explained)?;
    Ok(if explained.allowed { 0 } else { EXIT_DENIED })
}
