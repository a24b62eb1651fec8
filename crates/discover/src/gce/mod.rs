//! Google Compute Engine: instances with a network tag.

use std::collections::BTreeMap;
use std::time::SystemTime;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use regex::Regex;
use serde::Deserialize;

use crate::arguments::Arguments;
use crate::request::{PAGES_MAX, ProviderClient, decode, encoded};

const API: &str = "https://compute.googleapis.com";
const METADATA: &str = "metadata.google.internal";
const FLAVOR: (&str, &str) = ("Metadata-Flavor", "Google");
const SCOPE: &str = "https://www.googleapis.com/auth/compute.readonly";
/// Lifetime of the requested token in seconds.
const TOKEN_LIFE: u64 = 600;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Page {
    /// By `zones/<zone>`.
    items: BTreeMap<String, Zone>,
    next_page_token: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Zone {
    instances: Vec<Instance>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Instance {
    tags: Tags,
    network_interfaces: Vec<Interface>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tags {
    items: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Interface {
    #[serde(rename = "networkIP")]
    address: String,
}

/// A key file of a service account.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Account {
    #[serde(rename = "type")]
    kind: String,
    project_id: String,
    client_email: String,
    private_key: String,
    token_uri: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Token {
    access_token: String,
}

/// The zones to search, as a regular expression.
pub(crate) fn zone_pattern(arguments: &Arguments) -> Result<Regex, String> {
    Regex::new(arguments.get("zone_pattern")).map_err(|error| format!("zone_pattern: {error}"))
}

pub(crate) async fn addresses(
    arguments: &Arguments,
    caller: &ProviderClient<'_>,
    now: SystemTime,
) -> Result<Vec<String>, String> {
    let (tag, zones) = (arguments.needed("tag_value")?, zone_pattern(arguments)?);
    let file = Some(arguments.get("credentials_file").to_owned()).filter(|file| !file.is_empty());
    let account = match file.or_else(|| caller.variable("GOOGLE_APPLICATION_CREDENTIALS")) {
        Some(file) => Some(read_account(&file)?),
        None => None,
    };
    let token = match &account {
        Some(account) => of_account(account, caller, now).await?,
        None => {
            let answer = metadata(caller, "instance/service-accounts/default/token").await?;
            decode::<Token>("service-accounts/default/token", answer.as_bytes())?.access_token
        }
    };
    let project = match (arguments.get("project_name"), account) {
        ("", Some(account)) if !account.project_id.is_empty() => account.project_id,
        ("", _) => metadata(caller, "project/project-id").await?.trim().to_owned(),
        (project, _) => project.to_owned(),
    };
    let api = arguments.get_or("endpoint", API).trim_end_matches('/');
    let authorization = format!("Bearer {token}");
    let (mut found, mut next) = (Vec::new(), String::new());
    for _ in 0..PAGES_MAX {
        let list = format!("{api}/compute/v1/projects/{}/aggregated/instances?maxResults=500", encoded(&project));
        let page: Page = caller.json(&format!("{list}{next}"), &[("Authorization", &authorization)]).await?;
        let wanted = page.items.into_iter().filter(|(zone, _)| zones.is_match(zone.trim_start_matches("zones/")));
        let instances = wanted.flat_map(|(_, zone)| zone.instances);
        let tagged = instances.filter(|instance| instance.tags.items.iter().any(|item| item == tag));
        let first = tagged.filter_map(|instance| instance.network_interfaces.into_iter().next());
        found.extend(first.map(|interface| interface.address).filter(|address| !address.is_empty()));
        if page.next_page_token.is_empty() {
            break;
        }
        next = format!("&pageToken={}", encoded(&page.next_page_token));
    }
    Ok(found)
}

async fn metadata(caller: &ProviderClient<'_>, path: &str) -> Result<String, String> {
    let host = caller.variable("GCE_METADATA_HOST").unwrap_or_else(|| METADATA.to_owned());
    caller.metadata("GET", &format!("http://{host}/computeMetadata/v1/{path}"), &[FLAVOR]).await
}

fn read_account(file: &str) -> Result<Account, String> {
    let text = std::fs::read(file).map_err(|error| format!("{file}: {error}"))?;
    let account: Account = decode(file, &text)?;
    if account.kind != "service_account" {
        return Err(format!("{file}: credentials of type {:?} are not supported yet", account.kind));
    }
    Ok(account)
}

/// Gets an access token in exchange for a JWT that is signed with the account's key.
async fn of_account(account: &Account, caller: &ProviderClient<'_>, now: SystemTime) -> Result<String, String> {
    let now = now.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs());
    let claims = serde_json::json!({"iss": account.client_email, "scope": SCOPE, "aud": account.token_uri,
        "iat": now, "exp": now + TOKEN_LIFE});
    let text = format!(
        "{}.{}",
        URL_SAFE_NO_PAD.encode(r#"{"alg":"RS256","typ":"JWT"}"#),
        URL_SAFE_NO_PAD.encode(claims.to_string())
    );
    let unusable = "the private key of the credentials file cannot be used";
    let key = rustls_pemfile::pkcs8_private_keys(&mut account.private_key.as_bytes()).next();
    let key = key.and_then(Result::ok).ok_or(unusable)?;
    let key = RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()).map_err(|_| unusable)?;
    let mut signature = vec![0; key.public_modulus_len()];
    key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), text.as_bytes(), &mut signature).map_err(|_| unusable)?;
    let body = format!(
        "grant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer&assertion={text}.{}",
        URL_SAFE_NO_PAD.encode(signature)
    );
    let headers = [("Content-Type", "application/x-www-form-urlencoded")];
    let answer = caller.ask("POST", &account.token_uri, &headers, body).await?;
    Ok(decode::<Token>(&account.token_uri, &answer)?.access_token)
}
