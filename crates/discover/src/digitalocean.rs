//! DigitalOcean: droplets with a tag.

use serde::Deserialize;

use crate::arguments::Arguments;
use crate::request::{PAGES_MAX, ProviderClient, cut_short, encoded};

const API: &str = "https://api.digitalocean.com";

#[derive(Default, Deserialize)]
#[serde(default)]
struct Page {
    droplets: Vec<Droplet>,
    links: Links,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Droplet {
    region: Region,
    networks: Networks,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Region {
    slug: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Networks {
    v4: Vec<Network>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Network {
    ip_address: String,
    #[serde(rename = "type")]
    kind: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Links {
    pages: Pages,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Pages {
    next: Option<String>,
}

pub(crate) async fn addresses(arguments: &Arguments, caller: &ProviderClient<'_>) -> Result<Vec<String>, String> {
    let (tag, region) = (arguments.needed("tag_name")?, arguments.get("region"));
    let token = format!("Bearer {}", arguments.needed("api_token")?);
    let api = arguments.get_or("endpoint", API).trim_end_matches('/');
    let mut found = Vec::new();
    for page in 1..=PAGES_MAX {
        let url = format!("{api}/v2/droplets?per_page=200&page={page}&tag_name={}", encoded(tag));
        let answer: Page = caller.json(&url, &[("Authorization", &token)]).await?;
        let droplets = answer.droplets.into_iter().filter(|droplet| region.is_empty() || droplet.region.slug == region);
        let private = |droplet: Droplet| droplet.networks.v4.into_iter().find(|network| network.kind == "private");
        found.extend(droplets.filter_map(private).map(|network| network.ip_address));
        if answer.links.pages.next.is_none() {
            return Ok(found);
        }
    }
    cut_short(found)
}
