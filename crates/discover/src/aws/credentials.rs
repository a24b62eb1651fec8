//! Finds the region and the credentials for AWS.
//!
//! Credentials come from the first of these that has some: the arguments, the environment, the shared files, a web
//! identity (EKS), the container, the instance.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::signature::{CONTENT_TYPE, Credentials};
use super::sts_field;
use crate::arguments::Arguments;
use crate::request::{ProviderClient, decode, encoded};

const METADATA: &str = "http://169.254.169.254";
const CONTAINER_METADATA: &str = "http://169.254.170.2";
/// Requests to the metadata service need a session token. It is used at once, so it may expire soon.
const TOKEN_LIFE: (&str, &str) = ("X-aws-ec2-metadata-token-ttl-seconds", "60");

/// The region of the arguments, or that of this machine.
pub(super) async fn region(arguments: &Arguments, caller: &ProviderClient<'_>) -> Result<String, String> {
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct Identity {
        region: String,
    }
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Task {
        #[serde(rename = "TaskARN")]
        arn: String,
    }
    if let Some(region) = configured_region(arguments.get("region"), caller) {
        return Ok(region);
    }
    if let Some(metadata) = caller.variable("ECS_CONTAINER_METADATA_URI_V4") {
        let url = format!("{metadata}/task");
        let task: Task = decode(&url, caller.metadata("GET", &url, &[]).await?.as_bytes())?;
        let region = task.arn.split(':').nth(3).filter(|region| !region.is_empty());
        return region.map(str::to_owned).ok_or_else(|| "the task metadata has no region".to_owned());
    }
    let document = instance_metadata(caller, "/latest/dynamic/instance-identity/document").await?;
    let identity: Identity = decode("instance-identity/document", document.as_bytes())?;
    Ok(identity.region)
}

/// The given region, or that of the environment or the profile.
pub(super) fn configured_region(given: &str, caller: &ProviderClient<'_>) -> Option<String> {
    Some(given.to_owned())
        .filter(|region| !region.is_empty())
        .or_else(|| ["AWS_REGION", "AWS_DEFAULT_REGION"].iter().find_map(|name| caller.variable(name)))
        .or_else(|| profile(caller).remove("region"))
}

/// The given credentials, or else the first that are found. `sts` is the endpoint that exchanges a web identity.
pub(super) async fn find(given: Credentials, sts: &str, caller: &ProviderClient<'_>) -> Result<Credentials, String> {
    if !given.access_key_id.is_empty() && !given.secret_access_key.is_empty() {
        return Ok(given);
    }
    if let (Some(access_key_id), Some(secret_access_key)) =
        (caller.variable("AWS_ACCESS_KEY_ID"), caller.variable("AWS_SECRET_ACCESS_KEY"))
    {
        let session_token = caller.variable("AWS_SESSION_TOKEN").unwrap_or_default();
        return Ok(Credentials { access_key_id, secret_access_key, session_token });
    }
    if let Some(shared) = of_profile(caller)? {
        return Ok(shared);
    }
    if let (Some(file), Some(role)) = (caller.variable("AWS_WEB_IDENTITY_TOKEN_FILE"), caller.variable("AWS_ROLE_ARN"))
    {
        return of_web_identity(sts, caller, &file, &role).await;
    }
    let container = caller.variable("AWS_CONTAINER_CREDENTIALS_FULL_URI");
    let relative = caller.variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
    let container = container.or_else(|| relative.map(|path| format!("{CONTAINER_METADATA}{path}")));
    if let Some(url) = container {
        let file = caller.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
        let token = file.and_then(|file| std::fs::read_to_string(file).ok());
        let token = token.or_else(|| caller.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"));
        let headers = token.as_deref().map(|token| ("Authorization", token.trim()));
        return of_metadata(&url, &caller.metadata("GET", &url, headers.as_slice()).await?);
    }
    let roles = "/latest/meta-data/iam/security-credentials/";
    let role = instance_metadata(caller, roles).await?;
    let role = role.lines().next().ok_or("the instance has no role")?.trim();
    of_metadata(roles, &instance_metadata(caller, &format!("{roles}{role}")).await?)
}

fn of_metadata(url: &str, answer: &str) -> Result<Credentials, String> {
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Answer {
        access_key_id: String,
        secret_access_key: String,
        token: String,
    }
    let Answer { access_key_id, secret_access_key, token } = decode(url, answer.as_bytes())?;
    if access_key_id.is_empty() || secret_access_key.is_empty() {
        return Err(format!("{url}: the response has no credentials"));
    }
    Ok(Credentials { access_key_id, secret_access_key, session_token: token })
}

async fn instance_metadata(caller: &ProviderClient<'_>, path: &str) -> Result<String, String> {
    if caller.variable("AWS_EC2_METADATA_DISABLED").is_some_and(|is_disabled| is_disabled.eq_ignore_ascii_case("true"))
    {
        return Err("no credentials or region, and AWS_EC2_METADATA_DISABLED is set".to_owned());
    }
    let base = caller.variable("AWS_EC2_METADATA_SERVICE_ENDPOINT").unwrap_or_else(|| METADATA.to_owned());
    let base = base.trim_end_matches('/');
    let token = caller.metadata("PUT", &format!("{base}/latest/api/token"), &[TOKEN_LIFE]).await?;
    caller.metadata("GET", &format!("{base}{path}"), &[("X-aws-ec2-metadata-token", token.trim())]).await
}

/// The settings of the selected profile in the shared files. The credentials file takes precedence.
fn profile(caller: &ProviderClient<'_>) -> BTreeMap<String, String> {
    let name = caller.variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
    let headings = [format!("[{name}]"), format!("[profile {name}]")];
    let mut settings = BTreeMap::new();
    for (variable, usual) in [("AWS_CONFIG_FILE", ".aws/config"), ("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials")] {
        let path = caller.variable(variable).or_else(|| Some(format!("{}/{usual}", caller.variable("HOME")?)));
        let text = path.and_then(|path| std::fs::read_to_string(path).ok()).unwrap_or_default();
        let lines = text.lines().map(str::trim).skip_while(|line| headings.iter().all(|heading| heading != line));
        let pairs = lines.skip(1).take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
        settings.extend(pairs.map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned())));
    }
    settings
}

fn of_profile(caller: &ProviderClient<'_>) -> Result<Option<Credentials>, String> {
    let mut settings = profile(caller);
    // Going on to the machine's credentials would act under another identity than the one that was selected.
    let indirect =
        ["role_arn", "credential_process", "sso_account_id"].into_iter().find(|key| settings.contains_key(*key));
    if let (Some(key), Some(name)) = (indirect, caller.variable("AWS_PROFILE")) {
        return Err(format!("the AWS profile {name:?} uses {key}, which is not supported yet"));
    }
    let [access_key_id, secret_access_key, session_token] =
        ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"]
            .map(|key| settings.remove(key).unwrap_or_default());
    let is_complete = !access_key_id.is_empty() && !secret_access_key.is_empty();
    Ok(is_complete.then_some(Credentials { access_key_id, secret_access_key, session_token }))
}

/// Credentials of a role, for the token that a Kubernetes cluster has written into a file.
async fn of_web_identity(
    sts: &str,
    caller: &ProviderClient<'_>,
    file: &str,
    role: &str,
) -> Result<Credentials, String> {
    let token = std::fs::read_to_string(file).map_err(|error| format!("{file}: {error}"))?;
    let body = format!(
        "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleSessionName=auto-join&RoleArn={}&WebIdentityToken={}",
        encoded(role),
        encoded(token.trim())
    );
    let answer = caller.ask("POST", sts, &[("Content-Type", CONTENT_TYPE)], body).await?;
    let field = |name| sts_field(&answer, name);
    Ok(Credentials {
        access_key_id: field("AccessKeyId")?,
        secret_access_key: field("SecretAccessKey")?,
        session_token: field("SessionToken")?,
    })
}
