//! Finds a token for Azure's API, in the order of Azure's library for Go.
//!
//! It comes from the first of these that is configured: a secret in the arguments or the `ARM_` variables; a secret, a
//! certificate or a password in the `AZURE_` variables; a workload identity (AKS); the machine's managed identity; the
//! login of the `az` command.
//!
//! Invariants: if a configured source fails, that is an error. Going on to the next would act as another principal.

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::RSA_PSS_SHA256;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::json;
use tokio::process::Command;

use super::managed_identity::{self, NoToken};
use super::setting;
use crate::arguments::Arguments;
use crate::request::{ProviderClient, access_token, encoded};
use crate::{assertion, local};

const LOGIN: &str = "https://login.microsoftonline.com";
const ASSERTION_TYPE: (&str, &str) =
    ("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer");

#[derive(Clone, Copy)]
enum Source {
    Environment,
    Workload,
    Machine,
    CommandLine,
}

pub(super) async fn token(arguments: &Arguments, caller: &ProviderClient<'_>, api: &str) -> Result<String, String> {
    let given_client = setting(arguments, caller, "client_id", "ARM_CLIENT_ID");
    let tenant = setting(arguments, caller, "tenant_id", "ARM_TENANT_ID");
    let secret = setting(arguments, caller, "secret_access_key", "ARM_CLIENT_SECRET");
    if let (Some(client), Some(tenant), Some(secret)) = (&given_client, tenant, secret) {
        return Application::new(caller, api, &tenant, client).log_in(&[("client_secret", &secret)]).await;
    }
    let named = caller.variable("AZURE_TENANT_ID").zip(caller.variable("AZURE_CLIENT_ID"));
    let application = named.map(|(tenant, client)| Application::new(caller, api, &tenant, &client));
    let mut reasons = Vec::new();
    for source in sources(caller)? {
        let token = match (source, &application) {
            (Source::Environment, Some(application)) => application.of_environment().await?,
            (Source::Workload, Some(application)) => application.of_workload().await?,
            (Source::Environment | Source::Workload, None) => None,
            (Source::Machine, _) => match managed_identity::token(caller, api, given_client.as_deref()).await {
                Ok(token) => Some(token),
                Err(NoToken::Failed(error)) => return Err(error),
                Err(NoToken::NoIdentity(reason)) => {
                    reasons.push(reason);
                    None
                }
            },
            (Source::CommandLine, _) => of_command_line(caller, api).await.map_err(|error| reasons.push(error)).ok(),
        };
        if let Some(token) = token {
            return Ok(token);
        }
    }
    Err(if reasons.is_empty() { "no credentials in the AZURE_ variables".to_owned() } else { reasons.join("; ") })
}

fn sources(caller: &ProviderClient<'_>) -> Result<&'static [Source], String> {
    let chosen = caller.variable("AZURE_TOKEN_CREDENTIALS").unwrap_or_default();
    Ok(match chosen.to_lowercase().as_str() {
        "" => &[Source::Environment, Source::Workload, Source::Machine, Source::CommandLine],
        "prod" => &[Source::Environment, Source::Workload, Source::Machine],
        "environmentcredential" => &[Source::Environment],
        "workloadidentitycredential" => &[Source::Workload],
        "managedidentitycredential" => &[Source::Machine],
        "dev" | "azureclicredential" => &[Source::CommandLine],
        _ => return Err(format!("AZURE_TOKEN_CREDENTIALS={chosen} is not supported yet")),
    })
}

async fn of_command_line(caller: &ProviderClient<'_>, api: &str) -> Result<String, String> {
    let mut az = Command::new(format!("az{}", platform::programs::SCRIPT_SUFFIX));
    az.env("PATH", caller.variable("PATH").ok_or("az: PATH is not set")?);
    az.args(["account", "get-access-token", "--output", "json", "--resource", api]);
    access_token("az", &local::output("az", az).await?)
}

/// An application that is registered with Microsoft Entra.
struct Application<'a> {
    caller: &'a ProviderClient<'a>,
    /// The token endpoint of its tenant.
    url: String,
    client: String,
    scope: String,
}

impl<'a> Application<'a> {
    fn new(caller: &'a ProviderClient<'a>, api: &str, tenant: &str, client: &str) -> Self {
        let login = caller.variable("AZURE_AUTHORITY_HOST").unwrap_or_else(|| LOGIN.to_owned());
        let url = format!("{}/{}/oauth2/v2.0/token", login.trim_end_matches('/'), encoded(tenant));
        Application { caller, url, client: client.to_owned(), scope: format!("{api}/.default") }
    }

    async fn of_environment(&self) -> Result<Option<String>, String> {
        let variable = |name| self.caller.variable(name);
        // The second name is that of the library in Consul 1.
        let certificate = variable("AZURE_CLIENT_CERTIFICATE_PATH").or_else(|| variable("AZURE_CERTIFICATE_PATH"));
        let token = if let Some(secret) = variable("AZURE_CLIENT_SECRET") {
            self.log_in(&[("client_secret", &secret)]).await
        } else if let Some(file) = certificate {
            let assertion = self.assertion(&local::read(&file).await?).map_err(|error| format!("{file}: {error}"))?;
            self.log_in(&[ASSERTION_TYPE, ("client_assertion", &assertion)]).await
        } else if let (Some(user), Some(password)) = (variable("AZURE_USERNAME"), variable("AZURE_PASSWORD")) {
            self.grant("password", &[("username", &user), ("password", &password)]).await
        } else {
            return Ok(None);
        };
        token.map(Some)
    }

    async fn of_workload(&self) -> Result<Option<String>, String> {
        let Some(file) = self.caller.variable("AZURE_FEDERATED_TOKEN_FILE") else { return Ok(None) };
        self.log_in(&[ASSERTION_TYPE, ("client_assertion", local::read(file).await?.trim())]).await.map(Some)
    }

    /// `pem` has the certificate, its chain and its key.
    fn assertion(&self, pem: &str) -> Result<String, String> {
        let chain = net::tls::certificates(pem.as_bytes());
        let own = chain.first().ok_or("no certificate in PEM; PKCS #12 files are not supported yet")?;
        let mut header =
            json!({"alg": "PS256", "typ": "JWT", "x5t#S256": URL_SAFE_NO_PAD.encode(digest(&SHA256, own))});
        let sends_chain = self.caller.variable("AZURE_CLIENT_SEND_CERTIFICATE_CHAIN").unwrap_or_default();
        if sends_chain == "1" || sends_chain.eq_ignore_ascii_case("true") {
            header["x5c"] = chain.iter().map(|certificate| STANDARD.encode(certificate)).collect();
        }
        let id = uuid::Uuid::new_v4().to_string();
        let claims = json!({"aud": self.url, "iss": self.client, "sub": self.client, "jti": id});
        assertion::sign(&header, claims, "nbf", pem, &RSA_PSS_SHA256)
    }

    async fn log_in(&self, proof: &[(&str, &str)]) -> Result<String, String> {
        self.grant("client_credentials", proof).await
    }

    async fn grant(&self, kind: &str, proof: &[(&str, &str)]) -> Result<String, String> {
        let fields = [("grant_type", kind), ("client_id", &self.client), ("scope", &self.scope)];
        self.caller.oauth(&self.url, &[&fields, proof].concat()).await
    }
}
