//! `acl translate-rules`: converts rules of Consul 1.3 and older to the current syntax.
//!
//! Compat: Consul has this command from 1.4 to 1.10. It needs an agent only to read the rules of a token.

use go::flags::{Flag, Kind};

use crate::acl::fetch;
use crate::acl::ids::{self, ObjectKind};
use crate::acl::token::Token;
use crate::client::{CLIENT, Path, Request, SERVER};
use crate::{Command, Exit, Invocation};

pub(super) const TRANSLATE: Command = Command {
    path: "acl translate-rules",
    synopsis: "Translate the legacy rule syntax into the current syntax",
    shape: "[options] TRANSLATE",
    about: "Prints rules of Consul 1.3 and before in the language of today. They are given as they are, in a\nfile \
            (`@path`) or on standard input (`-`); or they are those of a legacy token.\n\n    $ {name} acl \
            translate-rules 'key \"\" { policy = \"write\" }'\n    $ {name} acl translate-rules @rules.hcl\n    $ {name} \
            acl translate-rules -token-accessor 429cd746",
    flags: &[
        &[
            Flag::new("token-accessor", Kind::Bool, "The argument is the accessor ID of a legacy token."),
            Flag::new("token-secret", Kind::Bool, "The argument is the secret of a legacy token."),
        ],
        CLIENT,
        SERVER,
    ],
    run: Some(translate),
};

fn translate(invocation: &mut Invocation<'_>) -> Exit {
    let given = match invocation.parsed.arguments.as_slice() {
        [] => return Err("Error! Missing TRANSLATE argument".into()),
        [given] => given.clone(),
        more => return Err(format!("Error! Too many arguments: expected 1 got {}", more.len()).into()),
    };
    let mut rules = invocation.data(&given).map_err(|error| format!("Error! {error}"))?;
    let (by_accessor, by_secret) = (invocation.parsed.bool("token-accessor"), invocation.parsed.bool("token-secret"));
    if by_accessor || by_secret {
        invocation.connect_with_prefix("Error connecting to Consul Agent")?;
        let place = if by_secret {
            invocation.ask_as(rules.trim());
            Path::from("/v1/acl/token/self")
        } else {
            let accessor = ids::complete(invocation, ObjectKind::Token, rules.trim(), "Error determining token ID")?;
            Path::to("/v1/acl/token/", &accessor)
        };
        let token: Token = fetch(invocation, Request::get(place), "Error reading token")?;
        if token.rules.is_empty() {
            return Err("Token is not a legacy token with rules".into());
        }
        rules = token.rules;
    }
    let translated = ::acl::rules::translate(&rules).map_err(|error| format!("Error translating rules: {error}"))?;
    invocation.io.say(translated);
    Ok(0)
}
