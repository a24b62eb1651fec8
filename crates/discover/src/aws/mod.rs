//! Amazon Web Services: signed requests for auto-join with EC2 and ECS, and for logins with IAM.

mod credentials;
mod ec2;
mod ecs;
pub mod login;
mod signature;

use std::collections::BTreeMap;
use std::time::SystemTime;

use net::http_client::Url;
use roxmltree::Document;

pub use self::signature::Credentials;
use self::signature::Signed;
use crate::arguments::Arguments;
use crate::request::ProviderClient;

pub(crate) async fn addresses(arguments: &Arguments, caller: &ProviderClient<'_>) -> Result<Vec<String>, String> {
    match arguments.get("service") {
        "ecs" => ecs::addresses(arguments, caller).await,
        _ => ec2::addresses(arguments, caller).await,
    }
}

/// A signed POST request. It works as a credential, so it does not implement `Debug`.
pub struct SignedRequest {
    pub url: String,
    /// Names are in lower case.
    pub headers: BTreeMap<String, String>,
    pub body: String,
}

impl SignedRequest {
    async fn send(self, caller: &ProviderClient<'_>) -> Result<Vec<u8>, String> {
        let headers: Vec<_> = self.headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        caller.ask("POST", &self.url, &headers, self.body).await
    }
}

/// One API of AWS, and the credentials for it.
struct Service {
    name: &'static str,
    region: String,
    url: String,
    credentials: Credentials,
}

impl Service {
    /// The API as the arguments of auto-join describe it.
    async fn of(name: &'static str, arguments: &Arguments, caller: &ProviderClient<'_>) -> Result<Service, String> {
        let region = credentials::region(arguments, caller).await?;
        let [access_key_id, secret_access_key, session_token] =
            ["access_key_id", "secret_access_key", "session_token"].map(|key| arguments.get(key).to_owned());
        let sts = url("sts", &region, arguments.get("sts_endpoint"));
        let given = Credentials { access_key_id, secret_access_key, session_token };
        let credentials = credentials::find(given, &sts, caller).await?;
        Ok(Service { name, url: url(name, &region, arguments.get("endpoint")), region, credentials })
    }

    fn sign(&self, headers: &[(&str, &str)], body: String) -> Result<SignedRequest, String> {
        let url = Url::parse(&self.url).map_err(|error| error.to_string())?;
        let path = format!("/{}", self.url.splitn(4, '/').nth(3).unwrap_or_default());
        let request =
            Signed { host: url.host(), path: &path, headers, body: &body, region: &self.region, service: self.name };
        Ok(SignedRequest {
            url: self.url.clone(),
            headers: request.headers(&self.credentials, SystemTime::now()),
            body,
        })
    }
}

/// The URL of a service: at `endpoint`, or at AWS if that is empty.
fn url(service: &str, region: &str, endpoint: &str) -> String {
    match endpoint.trim_end_matches('/') {
        "" if region.starts_with("cn-") => format!("https://{service}.{region}.amazonaws.com.cn/"),
        "" => format!("https://{service}.{region}.amazonaws.com/"),
        url if url.contains("://") => format!("{url}/"),
        host => format!("https://{host}/"),
    }
}

/// The text of the first element with this name. Errors do not show the answer, which may contain credentials.
fn sts_field(answer: &[u8], name: &str) -> Result<String, String> {
    let answer = String::from_utf8_lossy(answer);
    let answer = Document::parse(&answer).map_err(|_| "unexpected STS response")?;
    let found = answer.descendants().find(|node| node.tag_name().name() == name).and_then(|node| node.text());
    found.map(str::to_owned).ok_or_else(|| format!("the STS response has no {name}"))
}
