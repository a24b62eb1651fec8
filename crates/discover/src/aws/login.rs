//! Bearer tokens for auth methods of type `aws-iam`, in Consul's format.
//!
//! A token is a signed `sts:GetCallerIdentity` request. The server sends it to AWS to identify the signer. Its
//! headers may carry a second request, `iam:GetRole` or `iam:GetUser`, for the path and tags of that principal.
//!
//! Not here: deciding whether such a request is safe to send (`server::auth_method`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wire::base64;

use super::{Chain, Credentials, Profiles, Service, SignedRequest, endpoint, sts_field};
use crate::Variables;
use crate::request::{ProviderClient, encoded};

/// Names the cluster that a token is for, so that it cannot be replayed at another one.
pub const SERVER_ID: &str = "X-Consul-IAM-ServerID";
/// The headers with the second request.
const ENTITY: [&str; 4] = [
    "X-Consul-IAM-GetEntity-Method",
    "X-Consul-IAM-GetEntity-URL",
    "X-Consul-IAM-GetEntity-Headers",
    "X-Consul-IAM-GetEntity-Body",
];
const GET_CALLER_IDENTITY: &str = "Action=GetCallerIdentity&Version=2011-06-15";

/// How to make a token. An empty region, endpoint or credential is taken from the usual places.
#[derive(Default)]
pub struct Login {
    pub credentials: Credentials,
    pub region: String,
    pub sts_endpoint: String,
    pub server_id: String,
    pub includes_entity: bool,
}

impl Login {
    pub async fn bearer_token(self, variables: Variables<'_>) -> Result<String, String> {
        let profiles = Profiles::load(&ProviderClient::new(variables)).await;
        let region = Some(self.region).filter(|region| !region.is_empty()).or_else(|| profiles.region());
        let region = region.ok_or("AWS region not found")?;
        let chain = Chain { profiles: &profiles, region: &region, sts_endpoint: &self.sts_endpoint };
        let credentials = chain.find(self.credentials).await?;
        // The server sends this request, so the endpoints in this machine's environment do not count.
        let url =
            endpoint::written(&self.sts_endpoint).unwrap_or_else(|| endpoint::at_aws("sts", &region, false, false));
        let sts = Service { name: "sts", region, url, credentials };
        let mut headers = Vec::from_iter((!self.server_id.is_empty()).then_some((SERVER_ID, self.server_id.as_str())));
        let entity = if self.includes_entity {
            Some(entity_request(&sts, &headers, &profiles.caller).await?.parts())
        } else {
            None
        };
        headers.extend(ENTITY.into_iter().zip(entity.iter().flatten().map(String::as_str)));
        Ok(sts.sign(&headers, GET_CALLER_IDENTITY.to_owned())?.to_token())
    }
}

/// Asks STS for our own role or user, and signs the request that describes it.
async fn entity_request(
    sts: &Service,
    headers: &[(&str, &str)],
    caller: &ProviderClient<'_>,
) -> Result<SignedRequest, String> {
    let arn = sts_field(&sts.sign(&[], GET_CALLER_IDENTITY.to_owned())?.send(caller).await?, "Arn")?;
    let Principal { partition, kind, name, .. } = Principal::parse(&arn)?;
    // IAM has one endpoint for all regions of a partition.
    let (region, url) = match partition {
        "aws-cn" => ("cn-north-1", "https://iam.cn-north-1.amazonaws.com.cn/"),
        "aws-us-gov" => ("us-gov-west-1", "https://iam.us-gov.amazonaws.com/"),
        _ => ("us-east-1", "https://iam.amazonaws.com/"),
    };
    let iam = Service { name: "iam", region: region.into(), url: url.into(), credentials: sts.credentials.clone() };
    iam.sign(headers, format!("Action=Get{kind}&{kind}Name={}&Version=2010-05-08", encoded(name)))
}

/// An IAM role or user.
pub struct Principal<'a> {
    partition: &'a str,
    account: &'a str,
    /// `Role` or `User`, as in the names of IAM's actions and elements.
    pub kind: &'static str,
    pub name: &'a str,
}

impl<'a> Principal<'a> {
    /// A session of an assumed role counts as that role.
    pub fn parse(arn: &'a str) -> Result<Self, String> {
        let unknown = || format!("unrecognized arn: {arn:?} is not an IAM role or user");
        let ["arn", partition, "iam" | "sts", _, account, resource] = arn.split(':').collect::<Vec<_>>()[..] else {
            return Err(unknown());
        };
        let (kind, name) = match resource.split('/').collect::<Vec<_>>()[..] {
            ["assumed-role", name, _, ..] | ["role", .., name] => ("Role", name),
            ["user", .., name] => ("User", name),
            _ => return Err(unknown()),
        };
        if [partition, account, name].contains(&"") {
            Err(unknown())
        } else {
            Ok(Principal { partition, account, kind, name })
        }
    }

    /// The ARN without a path, which STS does not report for roles.
    #[must_use]
    pub fn arn(&self) -> String {
        format!("arn:{}:iam::{}:{}/{}", self.partition, self.account, self.kind.to_lowercase(), self.name)
    }
}

/// All fields but the method are in base64.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Token {
    #[serde(rename = "iam_http_request_method")]
    method: String,
    #[serde(rename = "iam_request_url")]
    url: String,
    #[serde(rename = "iam_request_headers")]
    headers: String,
    #[serde(rename = "iam_request_body")]
    body: String,
}

impl SignedRequest {
    #[must_use]
    pub fn to_token(&self) -> String {
        let [method, rest @ ..] = self.parts();
        let [url, headers, body] = rest.map(|part| base64::encode(part.as_bytes()));
        serde_json::to_string(&Token { method, url, headers, body }).expect("strings can be encoded")
    }

    pub fn from_token(token: &str) -> Result<Self, String> {
        let token: Token = wire::json::from_slice(token.as_bytes(), wire::json::Options::LENIENT)
            .map_err(|error| format!("invalid token: {error}"))?;
        let [url, headers, body] = [token.url, token.headers, token.body].map(|part| {
            let bytes = base64::decode(part.as_bytes()).map_err(|error| format!("invalid token: {error}"))?;
            String::from_utf8(bytes).map_err(|error| format!("invalid token: {error}"))
        });
        Self::from_parts([&token.method, &url?, &headers?, &body?])
    }

    /// The request to IAM that this one carries.
    pub fn entity_request(&self) -> Result<Self, String> {
        let [method, url, headers, body] = ENTITY.map(|name| self.header(name));
        Self::from_parts([method?, url?, headers?, body?])
    }

    pub fn header(&self, name: &str) -> Result<&str, String> {
        self.headers.get(&name.to_lowercase()).map(String::as_str).ok_or_else(|| format!("missing header {name:?}"))
    }

    /// Method, URL, headers as JSON, and body.
    fn parts(&self) -> [String; 4] {
        let headers: BTreeMap<_, _> = self.headers.iter().map(|(name, value)| (capitalized(name), [value])).collect();
        let headers = serde_json::to_string(&headers).expect("strings can be encoded");
        ["POST".to_owned(), self.url.clone(), headers, self.body.clone()]
    }

    fn from_parts([method, url, listed, body]: [&str; 4]) -> Result<Self, String> {
        if method != "POST" {
            return Err("iam_http_request_method must be POST".to_owned());
        }
        // With two values for a header, we might check one while AWS uses the other.
        let ambiguous = || "invalid token: each header must be a list of exactly one string".to_owned();
        let listed: BTreeMap<String, [String; 1]> = serde_json::from_str(listed).map_err(|_| ambiguous())?;
        let headers: BTreeMap<_, _> =
            listed.iter().map(|(name, [value])| (name.to_lowercase(), value.clone())).collect();
        if headers.len() < listed.len() {
            return Err(ambiguous());
        }
        Ok(SignedRequest { url: url.to_owned(), headers, body: body.to_owned() })
    }
}

/// Compat: Consul's servers find a header only in Go's spelling, such as `X-Amz-Date`.
fn capitalized(name: &str) -> String {
    let pairs = std::iter::once('-').chain(name.chars()).zip(name.chars());
    pairs.map(|(before, letter)| if before == '-' { letter.to_ascii_uppercase() } else { letter }).collect()
}
