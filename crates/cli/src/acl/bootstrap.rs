//! `acl bootstrap`: creates the first token of a cluster.

use ::acl::Secret;
use serde::Serialize;

use crate::acl::token::Token;
use crate::acl::{FORMAT, Format, fetch, show, store};
use crate::client::{CLIENT, Request, SERVER};
use crate::{Command, Exit, Invocation};

pub(super) const BOOTSTRAP: Command = Command {
    path: "acl bootstrap",
    synopsis: "Creates the first management token",
    shape: "[options]",
    about: "Creates the first token, which may do everything, and prints it. This works once in a\ncluster's life, unless \
            an operator resets it. A file, or `-` for standard input, may hold the\nsecret that the token is to have.",
    flags: &[&[FORMAT], CLIENT, SERVER],
    run: Some(bootstrap),
};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct BootstrapBody {
    #[serde(with = "::acl::secret::exposed")]
    bootstrap_secret: Secret,
}

fn bootstrap(invocation: &mut Invocation<'_>) -> Exit {
    const ERROR_PREFIX: &str = "Failed ACL bootstrapping";
    let secret = match invocation.parsed.arguments.as_slice() {
        [] => String::new(),
        [source] => {
            let source = source.clone();
            invocation.file(&source).map_err(|error| format!("Error reading provided token: {error}"))?
        }
        _ => return Err("This command takes up to one argument".into()),
    };
    let request = Request::put("/v1/acl/bootstrap");
    let token: Token = if secret.trim().is_empty() {
        Format::of(&invocation.parsed)?;
        fetch(invocation, request, ERROR_PREFIX)?
    } else {
        store(invocation, request, &BootstrapBody { bootstrap_secret: Secret::new(secret.trim()) }, ERROR_PREFIX)?
    };
    show(invocation, &token)
}
