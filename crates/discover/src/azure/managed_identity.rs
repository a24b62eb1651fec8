//! The token of this machine's managed identity. Each of Azure's platforms hands it out in its own way.

use std::path::Path;

use crate::local;
use crate::request::{FORM, Failure, ProviderClient, REQUEST_TIMEOUT, RequestError, access_token, form};

const VIRTUAL_MACHINE: &str = "http://169.254.169.254";
const PATH: &str = "/metadata/identity/oauth2/token";
const METADATA: (&str, &str) = ("Metadata", "true");
const ARC: &str = "http://127.0.0.1:40342";
/// Machines that are connected with Azure Arc have this program.
const ARC_AGENT: &str = "/opt/azcmagent/bin/himds";
const ARC_KEYS: &str = "/var/opt/azcmagent/tokens";

pub(super) enum NoToken {
    /// The next source of credentials may be tried.
    NoIdentity(String),
    Failed(String),
}

/// `AZURE_CLIENT_ID` chooses among several identities. `given_client` counts only if the machine has no default one.
pub(super) async fn token(
    caller: &ProviderClient<'_>,
    api: &str,
    given_client: Option<&str>,
) -> Result<String, NoToken> {
    // The service asks Entra for the token, which takes longer than reading metadata.
    let mut caller = caller.clone();
    caller.metadata.timeout = Some(REQUEST_TIMEOUT);
    let (resource, chosen) = (format!("{api}/"), caller.variable("AZURE_CLIENT_ID"));
    let answer = match of_platform(&caller, &resource, chosen.as_deref().unwrap_or_default()).await {
        Ok(Some(answer)) => answer,
        Ok(None) => of_virtual_machine(&caller, &resource, chosen.as_deref(), given_client).await?,
        Err(error) => return Err(NoToken::Failed(error)),
    };
    access_token("the managed identity", answer.as_bytes()).map_err(NoToken::Failed)
}

async fn of_virtual_machine(
    caller: &ProviderClient<'_>,
    resource: &str,
    chosen: Option<&str>,
    given_client: Option<&str>,
) -> Result<String, NoToken> {
    let base = caller.variable("AZURE_POD_IDENTITY_AUTHORITY_HOST").unwrap_or_else(|| VIRTUAL_MACHINE.to_owned());
    let url = format!("{}{PATH}", base.trim_end_matches('/'));
    let query = |client| form(&[("api-version", "2018-02-01"), ("resource", resource), ("client_id", client)]);
    match get(caller, &url, &query(chosen.unwrap_or_default()), &[METADATA]).await {
        Ok(answer) => Ok(answer),
        Err(error) => match (error.kind, chosen, given_client) {
            (Failure::Refused { status: 400, .. }, None, Some(client)) => {
                get(caller, &url, &query(client), &[METADATA]).await.map_err(|error| NoToken::Failed(error.text))
            }
            (Failure::Refused { status: 400, .. }, None, None) | (Failure::NoResponse, ..) => {
                Err(NoToken::NoIdentity(error.text))
            }
            _ => Err(NoToken::Failed(error.text)),
        },
    }
}

/// The response of App Service and Container Apps, Machine Learning, Cloud Shell or Arc. `None` on other machines.
async fn of_platform(caller: &ProviderClient<'_>, resource: &str, client: &str) -> Result<Option<String>, String> {
    let variable = |name| caller.variable(name);
    let query = |version, client| form(&[("api-version", version), ("resource", resource), client]);
    let endpoint = variable("IDENTITY_ENDPOINT");
    let answer = if let (Some(url), Some(secret)) = (&endpoint, variable("IDENTITY_HEADER")) {
        if variable("IDENTITY_SERVER_THUMBPRINT").is_some() {
            return Err("the managed identities of Service Fabric are not supported yet".to_owned());
        }
        get(caller, url, &query("2019-08-01", ("client_id", client)), &[("X-IDENTITY-HEADER", &secret)]).await?
    } else if let (Some(url), Some(secret)) = (variable("MSI_ENDPOINT"), variable("MSI_SECRET")) {
        let default = variable("DEFAULT_IDENTITY_CLIENT_ID").unwrap_or_default();
        let client = if client.is_empty() { &default } else { client };
        get(caller, &url, &query("2017-09-01", ("clientid", client)), &[("secret", &secret)]).await?
    } else if let Some(url) = variable("MSI_ENDPOINT") {
        require_default_identity("Cloud Shell", client)?;
        caller.metadata("POST", &url, &[METADATA, FORM], form(&[("resource", resource)])).await?
    } else if (endpoint.is_some() && variable("IMDS_ENDPOINT").is_some())
        || (variable("AZURE_POD_IDENTITY_AUTHORITY_HOST").is_none() && local::exists(ARC_AGENT).await)
    {
        require_default_identity("Azure Arc", client)?;
        of_arc(caller, &endpoint.unwrap_or_else(|| format!("{ARC}{PATH}")), resource, Path::new(ARC_KEYS)).await?
    } else {
        return Ok(None);
    };
    Ok(Some(answer))
}

fn require_default_identity(platform: &str, client: &str) -> Result<(), String> {
    if client.is_empty() {
        Ok(())
    } else {
        Err(format!("AZURE_CLIENT_ID is set, but {platform} has only one identity"))
    }
}

/// Arc's agent refuses the first request and names a file in `keys`. Sending its content proves that we may read it.
pub(crate) async fn of_arc(
    caller: &ProviderClient<'_>,
    url: &str,
    resource: &str,
    keys: &Path,
) -> Result<String, String> {
    let query = form(&[("api-version", "2020-06-01"), ("resource", resource)]);
    let challenge = match get(caller, url, &query, &[METADATA]).await {
        Err(RequestError { kind: Failure::Refused { status: 401, challenge }, .. }) => challenge,
        answer => return Ok(answer?),
    };
    let file = Path::new(challenge.strip_prefix("Basic realm=").unwrap_or_default());
    if file.parent() != Some(keys) || file.extension().is_none_or(|extension| extension != "key") {
        return Err(format!("{url} asks for a file that is not a key in {}", keys.display()));
    }
    let proof = format!("Basic {}", local::read(file).await?.trim());
    Ok(get(caller, url, &query, &[METADATA, ("Authorization", &proof)]).await?)
}

async fn get(
    caller: &ProviderClient<'_>,
    url: &str,
    query: &str,
    headers: &[(&str, &str)],
) -> Result<String, RequestError> {
    let separator = if url.contains('?') { '&' } else { '?' };
    caller.metadata("GET", &format!("{url}{separator}{query}"), headers, String::new()).await
}
