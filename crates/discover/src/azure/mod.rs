//! Microsoft Azure: network interfaces with a tag, or those of a virtual machine scale set.

mod credentials;
pub(crate) mod managed_identity;

use std::collections::BTreeMap;

use net::http_client::{Scheme, Url};
use serde::Deserialize;

use crate::arguments::Arguments;
use crate::request::{PAGES_MAX, ProviderClient, cut_short, encoded};

const API: &str = "https://management.azure.com";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Page {
    value: Vec<Interface>,
    next_link: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Interface {
    tags: Option<BTreeMap<String, Option<String>>>,
    properties: Properties,
}

impl Interface {
    fn tag(&self, name: &str) -> Option<&str> {
        self.tags.as_ref()?.get(name)?.as_deref()
    }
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
    let token = format!("Bearer {}", credentials::token(arguments, caller, api).await?);
    let mut found = Vec::new();
    for _ in 0..PAGES_MAX {
        let page: Page = caller.json(&next, &[("Authorization", &token)]).await?;
        let wanted = page.value.into_iter().filter(|interface| tag.is_empty() || interface.tag(tag) == Some(value));
        let addresses = wanted.flat_map(|interface| interface.properties.ip_configurations);
        found.extend(addresses.filter_map(|address| address.properties.private));
        match page.next_link.filter(|next| !next.is_empty()) {
            // Do not send the token to any other server.
            Some(link) if origin(&link).is_some_and(|next| Some(next) == origin(api)) => next = link,
            Some(_) => return Err("the next page is on another server".to_owned()),
            None => return Ok(found),
        }
    }
    cut_short(found)
}

/// The scheme, host and port of a URL. Azure's links often name the default port.
fn origin(url: &str) -> Option<(Scheme, String)> {
    let url = Url::parse(url).ok()?;
    let host = url.host().strip_suffix(if url.scheme == Scheme::Https { ":443" } else { ":80" });
    Some((url.scheme.clone(), host.unwrap_or(url.host()).to_lowercase()))
}

/// An argument, falling back to an environment variable.
fn setting(arguments: &Arguments, caller: &ProviderClient<'_>, key: &str, variable: &str) -> Option<String> {
    Some(arguments.get(key).to_owned()).filter(|value| !value.is_empty()).or_else(|| caller.variable(variable))
}

#[cfg(test)]
mod tests {
    use super::{API, origin};

    #[test]
    fn only_the_same_scheme_host_and_port_are_the_same_server() {
        assert_eq!(origin("https://Management.Azure.com:443/subscriptions?a=b"), origin(API));
        for end in [".example.org/", "@example.org/", ":8443/"] {
            assert_ne!(origin(&format!("{API}{end}")), origin(API), "{end}");
        }
        assert_ne!(origin("http://management.azure.com/"), origin(API));
    }
}
