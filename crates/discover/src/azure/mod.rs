//! Microsoft Azure: network interfaces with a tag, or those of a virtual machine scale set.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::arguments::Arguments;
use crate::request::{PAGES_MAX, ProviderClient, decode, encoded};

const API: &str = "https://management.azure.com";
const LOGIN: &str = "https://login.microsoftonline.com";
const METADATA: &str = "http://169.254.169.254";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Page {
    value: Vec<Interface>,
    next_link: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Interface {
    tags: BTreeMap<String, String>,
    properties: Properties,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Properties {
    ip_configurations: Vec<IpConfiguration>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IpConfiguration {
    properties: Address,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Address {
    #[serde(rename = "privateIPAddress")]
    private: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Token {
    access_token: String,
}

pub(crate) async fn addresses(arguments: &Arguments, caller: &ProviderClient<'_>) -> Result<Vec<String>, String> {
    let subscription = setting(arguments, caller, "subscription_id", "ARM_SUBSCRIPTION_ID");
    let subscription = subscription.ok_or("subscription_id is missing")?;
    let api = arguments.get_or("endpoint", API).trim_end_matches('/');
    let [tag, value, group, set] =
        ["tag_name", "tag_value", "resource_group", "vm_scale_set"].map(|key| arguments.get(key));
    let base = format!("{api}/subscriptions/{}", encoded(&subscription));
    let mut next = match (tag.is_empty() || value.is_empty(), group.is_empty() || set.is_empty()) {
        (false, true) => format!("{base}/providers/Microsoft.Network/networkInterfaces?api-version=2023-09-01"),
        (true, false) => format!(
            "{base}/resourceGroups/{}/providers/microsoft.Compute/virtualMachineScaleSets/{}/networkInterfaces\
             ?api-version=2018-10-01",
            encoded(group),
            encoded(set)
        ),
        _ => return Err("give either tag_name and tag_value, or resource_group and vm_scale_set".to_owned()),
    };
    let token = format!("Bearer {}", token(arguments, caller, api).await?);
    let mut found = Vec::new();
    for _ in 0..PAGES_MAX {
        let page: Page = caller.json(&next, &[("Authorization", &token)]).await?;
        let wanted = page
            .value
            .into_iter()
            .filter(|interface| tag.is_empty() || interface.tags.get(tag).is_some_and(|found| found == value));
        let addresses = wanted.flat_map(|interface| interface.properties.ip_configurations);
        found.extend(addresses.filter_map(|address| address.properties.private));
        match page.next_link.filter(|next| !next.is_empty()) {
            // Do not send the token to any other server.
            Some(link) if link.starts_with(api) => next = link,
            Some(_) => return Err("the next page is on another server".to_owned()),
            None => break,
        }
    }
    Ok(found)
}

/// An argument, falling back to an environment variable.
fn setting(arguments: &Arguments, caller: &ProviderClient<'_>, key: &str, variable: &str) -> Option<String> {
    Some(arguments.get(key).to_owned()).filter(|value| !value.is_empty()).or_else(|| caller.variable(variable))
}

/// A token for the API: for an application with a secret, or for the identity of this machine.
async fn token(arguments: &Arguments, caller: &ProviderClient<'_>, api: &str) -> Result<String, String> {
    let client = setting(arguments, caller, "client_id", "ARM_CLIENT_ID");
    let tenant = setting(arguments, caller, "tenant_id", "ARM_TENANT_ID");
    let secret = setting(arguments, caller, "secret_access_key", "ARM_CLIENT_SECRET");
    if let (Some(client), Some(tenant), Some(secret)) = (&client, tenant, secret) {
        let login = caller.variable("AZURE_AUTHORITY_HOST").unwrap_or_else(|| LOGIN.to_owned());
        let url = format!("{}/{}/oauth2/v2.0/token", login.trim_end_matches('/'), encoded(&tenant));
        let body = format!(
            "grant_type=client_credentials&client_id={}&client_secret={}&scope={}",
            encoded(client),
            encoded(&secret),
            encoded(&format!("{api}/.default"))
        );
        let headers = [("Content-Type", "application/x-www-form-urlencoded")];
        let token: Token = decode(&url, &caller.ask("POST", &url, &headers, body).await?)?;
        return Ok(token.access_token);
    }
    let base = caller.variable("AZURE_POD_IDENTITY_AUTHORITY_HOST").unwrap_or_else(|| METADATA.to_owned());
    let which = client.map(|client| format!("&client_id={}", encoded(&client))).unwrap_or_default();
    let url = format!(
        "{}/metadata/identity/oauth2/token?api-version=2018-02-01&resource={}{which}",
        base.trim_end_matches('/'),
        encoded(&format!("{api}/"))
    );
    let token: Token = decode(&url, caller.metadata("GET", &url, &[("Metadata", "true")]).await?.as_bytes())?;
    Ok(token.access_token)
}
