//! What the metadata services say about this instance or container: its region, and the credentials of its role.

use std::net::IpAddr;

use net::http_client::{Scheme, Url};
use serde::Deserialize;

use super::profile::Profiles;
use super::signature::Credentials;
use crate::local;
use crate::request::{Failure, ProviderClient, decode};

const INSTANCE: &str = "http://169.254.169.254";
const INSTANCE_IPV6: &str = "http://[fd00:ec2::254]";
const ECS: &str = "http://169.254.170.2";
/// The addresses of the agents of ECS and EKS.
const CONTAINER_AGENTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "fd00:ec2::23"];
/// A session token of the metadata service is used at once, so it may expire soon.
const TOKEN_LIFE: (&str, &str) = ("X-aws-ec2-metadata-token-ttl-seconds", "60");

pub(super) async fn region(profiles: &Profiles<'_>) -> Result<String, String> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Place {
        region: String,
        #[serde(rename = "TaskARN")]
        task: String,
    }
    let region = if let Some(metadata) = profiles.caller.variable("ECS_CONTAINER_METADATA_URI_V4") {
        let url = format!("{metadata}/task");
        let place: Place = decode(&url, profiles.caller.metadata("GET", &url, &[], String::new()).await?.as_bytes())?;
        place.task.split(':').nth(3).unwrap_or_default().to_owned()
    } else {
        let path = "/latest/dynamic/instance-identity/document";
        decode::<Place>(path, Instance::open(profiles).await?.get(path).await?.as_bytes())?.region
    };
    if region.is_empty() { Err("the metadata service names no region".to_owned()) } else { Ok(region) }
}

pub(super) async fn of_instance(profiles: &Profiles<'_>) -> Result<Credentials, String> {
    let (instance, roles) = (Instance::open(profiles).await?, "/latest/meta-data/iam/security-credentials/");
    let role = instance.get(roles).await?;
    let role = role.lines().next().ok_or("the instance has no role")?.trim();
    Credentials::from_json(roles, instance.get(&format!("{roles}{role}")).await?.as_bytes())
}

/// `None` if the environment names no service for containers.
pub(super) fn container_url(caller: &ProviderClient<'_>) -> Option<String> {
    let relative = caller.variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI").map(|path| format!("{ECS}{path}"));
    relative.or_else(|| caller.variable("AWS_CONTAINER_CREDENTIALS_FULL_URI"))
}

pub(super) async fn of_container(url: &str, caller: &ProviderClient<'_>) -> Result<Credentials, String> {
    check_container_url(url).await?;
    let token = match caller.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
        Some(file) => Some(local::read(file).await?),
        None => caller.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"),
    };
    let headers = token.as_deref().map(|token| ("Authorization", token.trim()));
    Credentials::from_json(url, caller.metadata("GET", url, headers.as_slice(), String::new()).await?.as_bytes())
}

/// Without TLS, the token and the credentials must stay on this machine.
async fn check_container_url(text: &str) -> Result<(), String> {
    let url = Url::parse(text).map_err(|error| error.to_string())?;
    if url.scheme != Scheme::Http {
        return Ok(());
    }
    let is_local = |address: &IpAddr| address.is_loopback() || CONTAINER_AGENTS.contains(&&*address.to_string());
    let addresses = net::dial::lookup(url.host_name(), None).await.map_err(|error| error.to_string())?;
    if addresses.iter().all(is_local) {
        return Ok(());
    }
    Err(format!("{url}: without HTTPS, container credentials must come from loopback or the agent of ECS or EKS"))
}

/// A session with the metadata service of EC2.
struct Instance<'a> {
    caller: &'a ProviderClient<'a>,
    base: String,
    /// `None` with version 1 of the service.
    token: Option<String>,
}

impl<'a> Instance<'a> {
    async fn open(profiles: &'a Profiles<'a>) -> Result<Self, String> {
        if profiles.is_on("ec2_metadata_disabled") {
            return Err("no credentials or region, and AWS_EC2_METADATA_DISABLED is set".to_owned());
        }
        let mode = profiles.setting("ec2_metadata_service_endpoint_mode").unwrap_or_default();
        let usual = if mode.eq_ignore_ascii_case("ipv6") { INSTANCE_IPV6 } else { INSTANCE };
        let base = profiles.setting("ec2_metadata_service_endpoint").unwrap_or_else(|| usual.to_owned());
        let (caller, base) = (&profiles.caller, base.trim_end_matches('/').to_owned());
        // With a hop limit of 1, the response to this request never reaches a bridged container.
        let token =
            match caller.metadata("PUT", &format!("{base}/latest/api/token"), &[TOKEN_LIFE], String::new()).await {
                Ok(token) => Some(token.trim().to_owned()),
                Err(error) if profiles.is_on("ec2_metadata_v1_disabled") => return Err(error.text),
                Err(error) if matches!(error.kind, Failure::Refused { status: 400, .. }) => return Err(error.text),
                Err(_) => None,
            };
        Ok(Instance { caller, base, token })
    }

    async fn get(&self, path: &str) -> Result<String, String> {
        let headers = self.token.as_deref().map(|token| ("X-aws-ec2-metadata-token", token));
        Ok(self.caller.metadata("GET", &format!("{}{path}", self.base), headers.as_slice(), String::new()).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::{ProviderClient, check_container_url, container_url};

    #[test]
    fn the_relative_address_comes_before_the_full_one() {
        let variable = |name: &str| name.starts_with("AWS_CONTAINER_CREDENTIALS_").then(|| format!("/{name}"));
        let url = container_url(&ProviderClient::new(&variable)).unwrap();
        assert_eq!(url, "http://169.254.170.2/AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
    }

    /// Nothing is sent, and addresses need no resolver.
    #[tokio::test]
    async fn container_credentials_cross_the_network_only_with_tls() {
        for url in ["http://127.0.0.1:9/", "http://169.254.170.23/", "http://[fd00:ec2::23]/", "https://192.0.2.1/"] {
            assert_eq!(check_container_url(url).await, Ok(()));
        }
        assert!(check_container_url("http://192.0.2.1/").await.unwrap_err().contains("without HTTPS"));
    }
}
