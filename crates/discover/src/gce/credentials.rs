//! Finds a token for Google's API, in the order of Google's library for Go.
//!
//! It comes from the first of these: the argument `credentials_file`, the file in `GOOGLE_APPLICATION_CREDENTIALS`, the
//! default credentials of `gcloud`, the instance's service account.

use std::collections::BTreeMap;
use std::path::PathBuf;

use aws_lc_rs::signature::RSA_PKCS1_SHA256;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::request::{FORM, ProviderClient, access_token, decode, form};
use crate::{assertion, local};

const GCLOUD_FILE: &str = ".config/gcloud/application_default_credentials.json";
const TOKEN_URL: &str = "https://oauth2.googleapis.com/token";
const STS_URL: &str = "https://sts.googleapis.com/v1/token";
/// What a token needs to impersonate a service account.
const IMPERSONATING_SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";

/// A credentials file. Its type says which of the other fields it has.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Account {
    #[serde(rename = "type")]
    kind: String,
    pub project_id: String,
    #[serde(alias = "token_url")]
    token_uri: String,
    client_email: String,
    private_key: String,
    private_key_id: String,
    client_id: String,
    client_secret: String,
    refresh_token: String,
    audience: String,
    subject_token_type: String,
    workforce_pool_user_project: String,
    credential_source: Source,
    source_credentials: Option<Box<Account>>,
    service_account_impersonation_url: String,
    delegates: Option<Vec<String>>,
}

/// Where an external account finds the token of its own identity provider.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Source {
    environment_id: String,
    file: String,
    url: String,
    headers: BTreeMap<String, String>,
    format: Value,
}

/// `None` if there is no file, so that the instance's account is used.
pub(super) async fn account(given: &str, caller: &ProviderClient<'_>) -> Result<Option<Account>, String> {
    let given = Some(given.to_owned()).filter(|file| !file.is_empty());
    let named = given.or_else(|| caller.variable("GOOGLE_APPLICATION_CREDENTIALS")).map(PathBuf::from);
    let text = match (&named, caller.in_home(GCLOUD_FILE)) {
        (Some(file), _) => Some(local::read(file).await?),
        (None, Some(file)) => local::read(file).await.ok(),
        (None, None) => None,
    };
    let name = named.unwrap_or_else(|| GCLOUD_FILE.into());
    text.map(|text| decode(&name.display().to_string(), text.as_bytes())).transpose()
}

impl Account {
    /// Whether it has no key and no refresh token of its own.
    pub(super) fn is_federated(&self) -> bool {
        !matches!(&*self.kind, "service_account" | "authorized_user")
    }

    pub(super) async fn token(&self, caller: &ProviderClient<'_>, scope: &str) -> Result<String, String> {
        let url = &self.service_account_impersonation_url;
        if url.is_empty() {
            return self.own_token(caller, scope).await;
        }
        let source = self.source_credentials.as_deref().unwrap_or(self);
        let bearer = format!("Bearer {}", source.own_token(caller, IMPERSONATING_SCOPE).await?);
        let body = json!({"scope": [scope], "delegates": self.delegates.as_deref().unwrap_or_default()});
        let headers = [("Authorization", bearer.as_str()), ("Content-Type", "application/json")];
        access_token(url, &caller.ask("POST", url, &headers, body.to_string()).await?)
    }

    async fn own_token(&self, caller: &ProviderClient<'_>, scope: &str) -> Result<String, String> {
        let url = |usual| if self.token_uri.is_empty() { usual } else { self.token_uri.as_str() };
        let refresh = [("grant_type", "refresh_token"), ("refresh_token", &self.refresh_token)];
        match self.kind.as_str() {
            "service_account" => {
                let mut header = json!({"alg": "RS256", "typ": "JWT"});
                if !self.private_key_id.is_empty() {
                    header["kid"] = self.private_key_id.as_str().into();
                }
                let claims = json!({"iss": self.client_email, "scope": scope, "aud": url(TOKEN_URL)});
                let assertion = assertion::sign(&header, claims, "iat", &self.private_key, &RSA_PKCS1_SHA256)?;
                let grant = ("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer");
                caller.oauth(url(TOKEN_URL), &[grant, ("assertion", &assertion)]).await
            }
            "authorized_user" => {
                let client = [("client_id", self.client_id.as_str()), ("client_secret", &self.client_secret)];
                caller.oauth(url(TOKEN_URL), &[refresh, client].concat()).await
            }
            "external_account_authorized_user" => self.exchange(caller, url(STS_URL), &refresh).await,
            "external_account" => {
                let project = Some(&self.workforce_pool_user_project);
                let project = project.filter(|project| !project.is_empty() && self.client_id.is_empty());
                let options = project.map(|project| json!({"userProject": project}).to_string());
                let fields = [
                    ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
                    ("requested_token_type", "urn:ietf:params:oauth:token-type:access_token"),
                    ("audience", &self.audience),
                    ("scope", scope),
                    ("subject_token_type", &self.subject_token_type),
                    ("subject_token", &self.credential_source.token(caller).await?),
                    ("options", &options.unwrap_or_default()),
                ];
                self.exchange(caller, url(STS_URL), &fields).await
            }
            other => Err(format!("credentials of type {other:?} are not supported yet")),
        }
    }

    /// Asks Google's Security Token Service, which wants the client's secret in a header.
    async fn exchange(
        &self,
        caller: &ProviderClient<'_>,
        url: &str,
        fields: &[(&str, &str)],
    ) -> Result<String, String> {
        let basic =
            format!("Basic {}", wire::base64::encode(format!("{}:{}", self.client_id, self.client_secret).as_bytes()));
        let mut headers = vec![FORM];
        headers.extend((!self.client_id.is_empty()).then_some(("Authorization", basic.as_str())));
        access_token(url, &caller.ask("POST", url, &headers, form(fields)).await?)
    }
}

impl Source {
    async fn token(&self, caller: &ProviderClient<'_>) -> Result<String, String> {
        let text = if !self.file.is_empty() {
            local::read(&self.file).await?
        } else if !self.url.is_empty() && self.environment_id.is_empty() {
            let headers: Vec<_> = self.headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
            String::from_utf8_lossy(&caller.ask("GET", &self.url, &headers, String::new()).await?).into_owned()
        } else {
            return Err("a credential_source other than a file or a URL is not supported yet".to_owned());
        };
        if self.format["type"] != "json" {
            return Ok(text.trim().to_owned());
        }
        let field = self.format["subject_token_field_name"].as_str().unwrap_or_default();
        let object: Value = decode("credential_source", text.as_bytes())?;
        object[field].as_str().map(str::to_owned).ok_or_else(|| format!("credential_source has no {field:?}"))
    }
}
