//! `login` and `logout`: exchange a bearer token for an ACL token through an auth method, and destroy that ACL token.
//!
//! Invariants: a login request carries no ACL token.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use ::acl::Secret;
use go::flags::{Flag, Kind};
use go::reason;
use serde::Serialize;

use crate::acl::token::Token;
use crate::acl::{aws_login, fetch, oidc_login};
use crate::client::{CLIENT, NAMESPACE, PARTITION, Request, SERVER};
use crate::file::{PRIVATE, replace};
use crate::{Command, CommandError, Exit, Invocation};

pub(super) const COMMANDS: &[Command] = &[LOGIN, LOGOUT];

const LOGIN: Command = Command {
    path: "login",
    synopsis: "Gets a token from an auth method",
    shape: "[options]",
    about: "Shows an auth method the token of somebody that it trusts, and writes the secret of the new ACL\ntoken to a \
            file. `{name} logout` destroys it.\n\n    $ {name} login -method ci -bearer-token-file jwt \
            -token-sink-file consul.token",
    flags: &[
        &[
            Flag::new("method", Kind::Text, "Name of the auth method."),
            Flag::new(
                "type",
                Kind::Text,
                "Type of the auth method. Only oidc has to be given: it logs in with a browser.",
            ),
            Flag::new("bearer-token-file", Kind::Text, "The file with the bearer token to log in with."),
            Flag::new("token-sink-file", Kind::Text, "The file that the secret of the new token is written to."),
            Flag::new("meta", Kind::Map, "Metadata of the token, written key=value. May be given several times."),
        ],
        aws_login::FLAGS,
        oidc_login::FLAGS,
        CLIENT,
        SERVER,
        NAMESPACE,
        PARTITION,
    ],
    run: Some(login),
};

const LOGOUT: Command = Command {
    path: "logout",
    synopsis: "Deletes the token of a login",
    shape: "[options]",
    about: "Destroys the token that comes with the request, if a login made it.\n\n    $ {name} logout -token-file \
            consul.token",
    flags: &[
        &[Flag::new("open-browser", Kind::Bool, "No effect: logging out at an OIDC provider is not supported yet.")],
        CLIENT,
        SERVER,
    ],
    run: Some(logout),
};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct LoginBody {
    auth_method: String,
    #[serde(with = "::acl::secret::exposed")]
    bearer_token: Secret,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    meta: BTreeMap<String, String>,
}

fn login(invocation: &mut Invocation<'_>) -> Exit {
    let parsed = &invocation.parsed;
    if !parsed.arguments.is_empty() {
        return Err("Should have no non-flag arguments.".into());
    }
    for flag in ["method", "token-sink-file"] {
        if parsed.text(flag).is_empty() {
            return Err(format!("Missing required '-{flag}' flag").into());
        }
    }
    invocation.ask_as("");
    let is_oidc = invocation.parsed.text("type") == "oidc";
    let request = if is_oidc { oidc_login::callback(invocation)? } else { with_bearer_token(invocation)? };
    let token: Token = fetch(invocation, request, "Error logging in")?;
    replace(Path::new(invocation.parsed.text("token-sink-file")), token.secret_id.expose().as_bytes(), PRIVATE)
        .map_err(|error| format!("Error writing token to file sink: {error}"))?;
    Ok(0)
}

fn with_bearer_token(invocation: &mut Invocation<'_>) -> Result<Request, CommandError> {
    let bearer = match aws_login::bearer_token(invocation)? {
        Some(bearer) => bearer,
        None => read_bearer_token(invocation.parsed.text("bearer-token-file"))?,
    };
    let parsed = &invocation.parsed;
    let sent = LoginBody {
        auth_method: parsed.text("method").to_owned(),
        bearer_token: Secret::new(bearer),
        meta: parsed.map("meta"),
    };
    Request::post("/v1/acl/login").json(&sent).map_err(|failure| format!("Error logging in: {failure}").into())
}

pub(crate) fn read_bearer_token(source: &str) -> Result<String, String> {
    if source.is_empty() {
        return Err("Missing required '-bearer-token-file' flag".to_owned());
    }
    let bearer = fs::read(source).map_err(|error| format!("open {source}: {}", reason(&error)))?;
    let bearer = hcl::decode(&bearer).map_err(|error| format!("{source}: {error}"))?;
    if bearer.trim().is_empty() {
        return Err(format!("No bearer token found in {source}"));
    }
    Ok(bearer.trim().to_owned())
}

fn logout(invocation: &mut Invocation<'_>) -> Exit {
    if !invocation.parsed.arguments.is_empty() {
        return Err("Should have no non-flag arguments.".into());
    }
    invocation.ask(Request::post("/v1/acl/logout"), "Error destroying token")?;
    Ok(0)
}
