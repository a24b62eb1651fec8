//! Finds the credentials for AWS, in the order of AWS's library for Go.
//!
//! They come from the first of these that is configured: the arguments, keys in the environment, a web identity in the
//! environment (EKS), the profile, the container, the instance.
//!
//! Invariants: if a configured source fails, that is an error. Going on to the next would act as another principal.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use serde::Deserialize;
use serde_json::Value;
use tokio::process::Command;

use super::profile::{Profiles, Section};
use super::signature::Credentials;
use super::{Service, endpoint, machine, sts_field};
use crate::local;
use crate::request::{FORM, access_token, decode, form};

const SESSION_NAME: &str = "auto-join";
const STS_VERSION: (&str, &str) = ("Version", "2011-06-15");
/// The keys of a profile that say where its credentials come from. Only one may be set.
const SOURCES: [&str; 4] = ["source_profile", "credential_source", "credential_process", "web_identity_token_file"];

pub(super) struct Chain<'a> {
    pub profiles: &'a Profiles<'a>,
    pub region: &'a str,
    /// Empty for the usual one.
    pub sts_endpoint: &'a str,
}

impl Chain<'_> {
    /// The given credentials, or else the first that are configured.
    pub(super) async fn find(&self, given: Credentials) -> Result<Credentials, String> {
        if let Some(keys) = given.complete().or_else(|| self.of_environment()) {
            return Ok(keys);
        }
        let variable = |name| self.profiles.caller.variable(name);
        if let Some(file) = variable("AWS_WEB_IDENTITY_TOKEN_FILE") {
            let role = variable("AWS_ROLE_ARN").ok_or("AWS_WEB_IDENTITY_TOKEN_FILE needs AWS_ROLE_ARN")?;
            return self.of_web_identity(&file, &role, variable("AWS_ROLE_SESSION_NAME").as_ref()).await;
        }
        let name = match self.profiles.selected() {
            Some(name) => name,
            None if self.profiles.section("profile", "default").is_some() => "default".to_owned(),
            None => return self.of_machine().await,
        };
        self.of_profile(&name).await.map_err(|error| format!("the AWS profile {name:?}: {error}"))
    }

    fn of_environment(&self) -> Option<Credentials> {
        let first = |names: &[&str]| names.iter().find_map(|name| self.profiles.caller.variable(name));
        Some(Credentials {
            access_key_id: first(&["AWS_ACCESS_KEY_ID", "AWS_ACCESS_KEY"])?,
            secret_access_key: first(&["AWS_SECRET_ACCESS_KEY", "AWS_SECRET_KEY"])?,
            session_token: first(&["AWS_SESSION_TOKEN"]).unwrap_or_default(),
        })
    }

    async fn of_machine(&self) -> Result<Credentials, String> {
        match machine::container_url(&self.profiles.caller) {
            Some(url) => machine::of_container(&url, &self.profiles.caller).await,
            None => machine::of_instance(self.profiles).await,
        }
    }

    /// Follows `source_profile` to a profile with its own credentials, and assumes the roles on the way back.
    async fn of_profile(&self, selected: &str) -> Result<Credentials, String> {
        let (mut name, mut roles) = (selected, Vec::<&Section>::new());
        let mut credentials = loop {
            let profile = self.profiles.section("profile", name);
            let profile = profile.ok_or_else(|| format!("{name:?} is not in the shared files"))?;
            // The keys of a source are used as they are, also if it names a role. So a profile can be its own source.
            if let Some(keys) = keys(profile).filter(|_| !roles.is_empty()) {
                break keys;
            }
            if roles.iter().any(|seen| std::ptr::eq(*seen, profile)) {
                return Err(format!("source_profile leads back to {name:?}"));
            }
            check(profile)?;
            let is_source = !roles.is_empty();
            // A web identity assumes its role by itself.
            if profile.contains_key("role_arn") && !profile.contains_key("web_identity_token_file") {
                roles.push(profile);
            }
            match profile.get("source_profile") {
                Some(source) => name = source,
                None => match self.of_own_source(profile).await? {
                    Some(credentials) => break credentials,
                    None if is_source => return Err(format!("its source {name:?} has no credentials")),
                    None => break self.of_machine().await?,
                },
            }
        };
        for profile in roles.into_iter().rev() {
            credentials = self.assume_role(profile, credentials).await?;
        }
        Ok(credentials)
    }

    /// `None` if the profile names no credentials.
    async fn of_own_source(&self, profile: &Section) -> Result<Option<Credentials>, String> {
        let caller = &self.profiles.caller;
        let found = if let Some(keys) = keys(profile) {
            Ok(keys)
        } else if let Some(source) = profile.get("credential_source") {
            match source.as_str() {
                "Environment" => self.of_environment().ok_or_else(|| "the environment has no keys".to_owned()),
                "Ec2InstanceMetadata" => machine::of_instance(self.profiles).await,
                "EcsContainer" => {
                    let url = machine::container_url(caller).ok_or("this is not a container with credentials")?;
                    machine::of_container(&url, caller).await
                }
                _ => Err("credential_source must be Environment, Ec2InstanceMetadata or EcsContainer".to_owned()),
            }
        } else if let (Some(file), Some(role)) = (profile.get("web_identity_token_file"), profile.get("role_arn")) {
            self.of_web_identity(file, role, profile.get("role_session_name")).await
        } else if profile.keys().any(|key| key.starts_with("sso_")) {
            self.of_single_sign_on(profile).await
        } else if let Some(command) = profile.get("credential_process") {
            let mut shell = Command::new(platform::programs::shell(None));
            platform::programs::pass_to_shell(&mut shell, command.as_ref());
            let printed = local::output("credential_process", shell).await?;
            Credentials::from_json("credential_process", &printed)
        } else {
            return Ok(None);
        };
        found.map(Some)
    }

    pub(super) async fn assume_role(&self, profile: &Section, credentials: Credentials) -> Result<Credentials, String> {
        let value = |key| profile.get(key).map_or("", String::as_str);
        let body = form(&[
            ("Action", "AssumeRole"),
            STS_VERSION,
            ("RoleArn", value("role_arn")),
            ("RoleSessionName", profile.get("role_session_name").map_or(SESSION_NAME, String::as_str)),
            ("ExternalId", value("external_id")),
            ("DurationSeconds", value("duration_seconds")),
        ]);
        let sts = Service { name: "sts", region: self.region.to_owned(), url: self.sts(), credentials };
        of_sts(&sts.sign(&[], body)?.send(&self.profiles.caller).await?)
    }

    /// Credentials of a role, for the token that a Kubernetes cluster has written into a file.
    pub(super) async fn of_web_identity(
        &self,
        file: &str,
        role: &str,
        session: Option<&String>,
    ) -> Result<Credentials, String> {
        let body = form(&[
            ("Action", "AssumeRoleWithWebIdentity"),
            STS_VERSION,
            ("RoleSessionName", session.map_or(SESSION_NAME, String::as_str)),
            ("RoleArn", role),
            ("WebIdentityToken", local::read(file).await?.trim()),
        ]);
        of_sts(&self.profiles.caller.ask("POST", &self.sts(), &[FORM], body).await?)
    }

    /// Credentials of a role, for the token that `aws sso login` has stored.
    async fn of_single_sign_on(&self, profile: &Section) -> Result<Credentials, String> {
        let needed = |section: &Section, key| section.get(key).cloned().ok_or_else(|| format!("{key} is missing"));
        let (session, cache_key) = match profile.get("sso_session") {
            Some(name) => {
                let session = self.profiles.section("sso-session", name);
                (session.ok_or_else(|| format!("there is no sso-session {name:?}"))?, name.clone())
            }
            None => (profile, needed(profile, "sso_start_url")?),
        };
        let (account, role) = (needed(profile, "sso_account_id")?, needed(profile, "sso_role_name")?);
        let portal = endpoint::of("sso", &needed(session, "sso_region")?, "", self.profiles);
        let url = format!("{portal}federation/credentials?{}", form(&[("account_id", &account), ("role_name", &role)]));
        let file =
            format!(".aws/sso/cache/{}.json", hex::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, cache_key.as_bytes())));
        let caller = &self.profiles.caller;
        let answer = async {
            let cached = local::read(caller.in_home(&file).ok_or("HOME is not set")?).await?;
            let token = access_token(&file, cached.as_bytes())?;
            caller.json::<Value>(&url, &[("x-amz-sso_bearer_token", &token)]).await
        };
        let answer = answer.await.map_err(|error| format!("{error}; run `aws sso login`"))?;
        Credentials::from_json(&url, answer["roleCredentials"].to_string().as_bytes())
    }

    fn sts(&self) -> String {
        endpoint::of("sts", self.region, self.sts_endpoint, self.profiles)
    }
}

fn check(profile: &Section) -> Result<(), String> {
    let has_role = profile.contains_key("role_arn");
    match SOURCES.into_iter().filter(|key| profile.contains_key(*key)).collect::<Vec<_>>()[..] {
        [first, second, ..] => Err(format!("only one of {first} and {second} may be set")),
        [source] if source != "credential_process" && !has_role => Err(format!("{source} needs role_arn")),
        _ if has_role && profile.contains_key("mfa_serial") => {
            Err("mfa_serial needs a code, which cannot be asked for".to_owned())
        }
        _ => Ok(()),
    }
}

fn keys(profile: &Section) -> Option<Credentials> {
    Some(Credentials {
        access_key_id: profile.get("aws_access_key_id")?.clone(),
        secret_access_key: profile.get("aws_secret_access_key")?.clone(),
        session_token: profile.get("aws_session_token").cloned().unwrap_or_default(),
    })
}

fn of_sts(answer: &[u8]) -> Result<Credentials, String> {
    Ok(Credentials {
        access_key_id: sts_field(answer, "AccessKeyId")?,
        secret_access_key: sts_field(answer, "SecretAccessKey")?,
        session_token: sts_field(answer, "SessionToken")?,
    })
}

impl Credentials {
    fn complete(self) -> Option<Self> {
        (!self.access_key_id.is_empty() && !self.secret_access_key.is_empty()).then_some(self)
    }

    /// Reads the response of a metadata service, a program or the portal of single sign-on.
    pub(super) fn from_json(source: &str, answer: &[u8]) -> Result<Self, String> {
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        struct Answer {
            #[serde(alias = "accessKeyId")]
            access_key_id: String,
            #[serde(alias = "secretAccessKey")]
            secret_access_key: String,
            #[serde(alias = "SessionToken", alias = "sessionToken")]
            token: Option<String>,
        }
        let Answer { access_key_id, secret_access_key, token } = decode(source, answer)?;
        let found = Credentials { access_key_id, secret_access_key, session_token: token.unwrap_or_default() };
        found.complete().ok_or_else(|| format!("{source}: the response has no credentials"))
    }
}
