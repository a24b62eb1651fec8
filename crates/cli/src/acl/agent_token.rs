//! `acl set-agent-token`: sets the tokens that an agent uses for its own requests.

use ::acl::Secret;
use go::quote;
use serde::Serialize;

use crate::client::{CLIENT, Failure, Path, Request, SERVER};
use crate::{Command, Exit, Invocation};

pub(super) const SET: Command = Command {
    path: "acl set-agent-token",
    synopsis: "Gives an agent one of its own tokens",
    shape: "[options] TYPE TOKEN",
    about: "Gives the agent a token for one of its purposes. It is forgotten when the agent ends, unless\nthe agent \
            persists its tokens.\n\n    default                           for what nothing else is set for\n    \
            agent                             for the agent's own work, such as updating its node\n    \
            recovery                          opens the agent's API while the servers cannot be reached\n    \
            replication                       reads what is copied from the primary datacenter\n    \
            config_file_service_registration  registers what configuration files define\n    \
            dns                               answers DNS questions\n\n    $ {name} acl set-agent-token agent \
            c4d0f8df-3aba-4ab6-a7a0-35b760dc29a1",
    flags: &[CLIENT, SERVER],
    run: Some(set),
};

/// The token types, each with its names in the agent's API, newest first. Older agents answer 404 to a newer name; then
/// the next one is tried.
const TYPES: [(&str, &[&str]); 6] = [
    ("default", &["default", "acl_token"]),
    ("agent", &["agent", "acl_agent_token"]),
    ("recovery", &["agent_recovery", "agent_master", "acl_agent_master_token"]),
    ("replication", &["replication", "acl_replication_token"]),
    ("config_file_service_registration", &["config_file_service_registration"]),
    ("dns", &["dns"]),
];

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct AgentTokenBody {
    #[serde(with = "::acl::secret::exposed")]
    token: Secret,
}

fn set(invocation: &mut Invocation<'_>) -> Exit {
    let (purpose, token) = match invocation.parsed.arguments.as_slice() {
        [] => return Err("Error! Missing TYPE and TOKEN arguments".into()),
        // Compat: Consul does not know the two newest types here.
        [purpose] if TYPES[..4].iter().any(|(known, _)| known == purpose) => {
            return Err("Error! Missing TOKEN argument".into());
        }
        [_] => return Err("Error! MISSING TYPE argument".into()),
        [purpose, token] => (purpose.clone(), token.clone()),
        more => return Err(format!("Error! Too many arguments: expected 2 got {}", more.len()).into()),
    };
    let token = Secret::new(invocation.data(&token).map_err(|error| format!("Error! {error}"))?);
    invocation.connect_with_prefix("Error connecting to Consul Agent")?;
    let (_, names) = TYPES.iter().find(|(known, _)| *known == purpose).ok_or("Unknown token type")?;

    let words = format!("Failed to set ACL token {}", quote(&purpose));
    let sent = AgentTokenBody { token };
    for (number, name) in names.iter().enumerate() {
        let request = Request::put(Path::to("/v1/agent/token/", name)).json(&sent);
        let request = request.map_err(|failure| format!("{words}: {failure}"))?;
        match invocation.attempt(request)? {
            Ok(_) => break,
            Err(Failure::Status { code: 404, .. }) if number + 1 < names.len() => {}
            Err(failure) => return Err(format!("{words}: {failure}").into()),
        }
    }
    invocation.io.say(format_args!("ACL token {} set successfully", quote(&purpose)));
    Ok(0)
}
