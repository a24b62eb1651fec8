//! Cloud auto-join: finds the addresses of agents through a cloud's API (`retry_join = ["provider=aws tag_key=…"]`).
//!
//! One module per provider. The arguments are those of Consul's auto-join. `endpoint` may name another address of the
//! API, for private clouds and tests. [`aws`] also signs the bearer tokens of `aws-iam` logins.
//!
//! Invariants: credentials are looked for in the order of the provider's library for Go, which Consul uses. Messages
//! show neither arguments nor responses that may contain a secret.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests may block"))]

mod arguments;
mod assertion;
pub mod aws;
mod azure;
mod digitalocean;
mod gce;
mod k8s;
mod local;
mod request;
mod srv;

pub use crate::arguments::Arguments;
pub use crate::gce::federated_storage_token;
use crate::request::ProviderClient;

/// Looks up an environment variable.
pub type Variables<'a> = &'a (dyn Fn(&str) -> Option<String> + Sync);

/// A variable of this process. Services often run without `HOME`, which then is the home directory of their user.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "for the command line; the agent calls `process_variables`")]
pub fn process_variable(name: &str) -> Option<String> {
    if name == "HOME" { std::env::home_dir()?.into_os_string().into_string().ok() } else { std::env::var(name).ok() }
}

/// [`process_variable`] for callers that must not block. The database of users may be on the network.
#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
pub async fn process_variables() -> impl Fn(&str) -> Option<String> + Sync {
    let home = net::blocking::CREDENTIALS.run(|| process_variable("HOME")).await;
    move |name| if name == "HOME" { home.clone() } else { std::env::var(name).ok() }
}

const PROVIDERS: [&str; 6] = ["aws", "azure", "digitalocean", "gce", "k8s", "srv"];
/// Consul has these as well.
const MISSING_PROVIDERS: [&str; 11] =
    ["aliyun", "hcp", "linode", "mdns", "os", "packet", "scaleway", "softlayer", "tencentcloud", "triton", "vsphere"];

/// Whether this text names a provider that only Consul has.
#[must_use]
pub fn is_missing_provider(text: &str) -> bool {
    Arguments::parse(text).is_ok_and(|arguments| MISSING_PROVIDERS.contains(&arguments.get("provider")))
}

/// Whether this text names a provider, not an address.
#[must_use]
pub fn is_provider_spec(text: &str) -> bool {
    text.contains("provider=")
}

/// Checks the arguments without sending a request.
pub fn check(text: &str) -> Result<Arguments, String> {
    let arguments = Arguments::parse(text)?;
    let provider = arguments.get("provider");
    if !PROVIDERS.contains(&provider) {
        let known = PROVIDERS.join(", ");
        return Err(format!("cloud auto-join with provider={provider} is not supported yet; these are: {known}"));
    }
    if provider == "gce" {
        gce::zone_pattern(&arguments)?;
    }
    Ok(arguments)
}

/// Asks the provider for the addresses of agents. An address may include a port.
pub async fn addresses(text: &str, variables: Variables<'_>) -> Result<Vec<String>, String> {
    let arguments = check(text)?;
    let caller = ProviderClient::new(variables);
    let provider = arguments.get("provider");
    let found = match provider {
        "aws" => aws::addresses(&arguments, &caller).await,
        "srv" => srv::addresses(&arguments, &net::names::resolver().await).await,
        "azure" => azure::addresses(&arguments, &caller).await,
        "digitalocean" => digitalocean::addresses(&arguments, &caller).await,
        "gce" => gce::addresses(&arguments, &caller).await,
        _ => k8s::addresses(&arguments, &caller).await,
    };
    let found = found.map_err(|error| format!("discover-{provider}: {error}"))?;
    tracing::info!(target: "agent", provider, servers = %found.join(" "), "Discovered servers");
    Ok(found)
}

#[cfg(test)]
mod tests;
