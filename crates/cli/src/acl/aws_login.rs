//! The AWS flags of `login`, which make a bearer token for an auth method of type `aws-iam`.

use discover::aws::Credentials;
use discover::aws::login::Login;
use go::flags::{Flag, Kind, Parsed};

use crate::{CommandError, Invocation};

pub(super) const FLAGS: &[Flag] = &[
    Flag::new(
        "aws-auto-bearer-token",
        Kind::Bool,
        "Make the bearer token from AWS credentials: those of the flags, the environment, a web identity, the \
         profile, the container or the instance.",
    ),
    Flag::new("aws-include-entity", Kind::Bool, "Let the server look up the path and tags of the IAM role or user."),
    Flag::new("aws-sts-endpoint", Kind::Text, "URL of AWS STS."),
    Flag::new("aws-region", Kind::Text, "Region of AWS STS. Environment: AWS_REGION."),
    Flag::new("aws-server-id-header-value", Kind::Text, "The ServerIDHeaderValue of the auth method."),
    Flag::new("aws-access-key-id", Kind::Text, "ID of the AWS access key."),
    Flag::new("aws-secret-access-key", Kind::Text, "Secret of the AWS access key."),
    Flag::new("aws-session-token", Kind::Text, "Session token of a temporary AWS access key."),
];

/// The bearer token, if the flags ask for one.
pub(super) fn bearer_token(invocation: &mut Invocation<'_>) -> Result<Option<String>, CommandError> {
    let Some(login) = read(&invocation.parsed)? else { return Ok(None) };
    let environment = invocation.io.environment.clone();
    let home = |name: &str| (name == "HOME").then(|| discover::process_variable(name)).flatten();
    let variable = |name: &str| environment.get(name).cloned().or_else(|| home(name));
    let token = invocation.block_on(async |_| login.bearer_token(&variable).await)?;
    token.map(Some).map_err(|error| format!("Error with aws-iam auth method: {error}").into())
}

fn read(parsed: &Parsed) -> Result<Option<Login>, &'static str> {
    let is_set = |flag| !parsed.text(flag).is_empty();
    if !parsed.bool("aws-auto-bearer-token") {
        let is_used = |flag: &Flag| if flag.kind == Kind::Bool { parsed.bool(flag.name) } else { is_set(flag.name) };
        return if FLAGS.iter().any(is_used) { Err("Missing '-aws-auto-bearer-token' flag") } else { Ok(None) };
    }
    let keys = ["aws-access-key-id", "aws-secret-access-key", "aws-session-token"];
    let text = |flag| parsed.text(flag).to_owned();
    let [access_key_id, secret_access_key, session_token] = keys.map(text);
    match keys.map(is_set) {
        [true, false, _] => Err("Missing '-aws-secret-access-key' flag"),
        [false, true, _] => Err("Missing '-aws-access-key-id' flag"),
        [false, false, true] => Err("Missing '-aws-access-key-id' and '-aws-secret-access-key' flags"),
        _ if is_set("bearer-token-file") => Err("Cannot use '-bearer-token-file' flag with '-aws-auto-bearer-token'"),
        _ => Ok(Some(Login {
            credentials: Credentials { access_key_id, secret_access_key, session_token },
            region: text("aws-region"),
            sts_endpoint: text("aws-sts-endpoint"),
            server_id: text("aws-server-id-header-value"),
            includes_entity: parsed.bool("aws-include-entity"),
        })),
    }
}
