//! The login request for each of Vault's auth methods.
//!
//! Always true: credentials are read only from the directories for mounted secrets, and from files that this server's
//! own configuration names. Otherwise `operator:write` would be enough to send any file of a server to any address.

use std::path::{Component, Path};

use ca::Error;
use ca::settings::{Provider, Settings, VaultAuthMethod, Written};
use serde_json::Value;
use state::ca::Config;
use tokio::io::AsyncReadExt as _;

const SECRET_DIRECTORIES: [&str; 2] = ["/var/run/secrets", "/run/secrets"];
const KUBERNETES_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
const CREDENTIAL_BYTES_MAX: u64 = 64 << 10;

pub(super) struct Login {
    /// Below `auth/`.
    pub path: String,
    params: Written,
    /// Fields of the request with the files that contain their values. They are read at each login.
    files: Vec<(&'static str, String)>,
}

impl Login {
    pub fn new(method: &VaultAuthMethod, local: &Config) -> Result<Self, Error> {
        let VaultAuthMethod { kind, mount_path, params } = method;
        let param = |name: &str| params.0.get(name).and_then(Value::as_str).filter(|text| !text.trim().is_empty());
        let required = |name: &str| param(name).ok_or_else(|| Error::new(format!("missing '{name}' value")));
        let mut path = format!("{}/login", if mount_path.is_empty() { kind } else { mount_path.trim_matches('/') });
        let mut files = Vec::new();
        match kind.as_str() {
            "kubernetes" | "jwt" | "gcp" | "azure" if param("jwt").is_some() => {}
            "kubernetes" => files.push(("jwt", param("token_path").unwrap_or(KUBERNETES_TOKEN))),
            "jwt" => files.push(("jwt", required("path")?)),
            "approle" if param("role_id").is_some() => {}
            "approle" => {
                files.push(("role_id", required("role_id_file_path")?));
                files.extend(param("secret_id_file_path").map(|file| ("secret_id", file)));
            }
            "userpass" | "ldap" | "okta" | "radius" => path = format!("{path}/{}", required("username")?),
            "oci" => path = format!("{path}/{}", required("role")?),
            "cert" | "cf" | "github" | "kerberos" => {}
            "aws" | "gcp" | "azure" | "alicloud" => {
                return Err(Error::new(format!("logging in to Vault with {kind} credentials is not supported yet")));
            }
            _ => return Err(Error::new(format!("auth method {} is not supported", go::quote(kind)))),
        }
        if let Some((_, file)) = files.iter().find(|(_, file)| !may_read(file, local)) {
            return Err(Error::new(format!(
                "the credential file {file:?} must be below {}, or be named in connect.ca_config of the servers",
                SECRET_DIRECTORIES.join(" or ")
            )));
        }
        let files = files.into_iter().map(|(field, file)| (field, file.to_owned())).collect();
        Ok(Login { path, params: params.clone(), files })
    }

    pub async fn body(&self) -> Result<Value, Error> {
        let mut body = self.params.0.clone();
        body.retain(|_, value| !self.files.iter().any(|(_, file)| value == file));
        for (field, file) in &self.files {
            let mut text = String::new();
            let read =
                async { tokio::fs::File::open(file).await?.take(CREDENTIAL_BYTES_MAX).read_to_string(&mut text).await };
            read.await.map_err(|error| Error::new(format!("read {file}: {}", go::reason(&error))))?;
            body.insert((*field).to_owned(), text.trim().into());
        }
        Ok(Value::Object(body))
    }
}

fn may_read(file: &str, local: &Config) -> bool {
    let path = Path::new(file);
    let is_mounted = SECRET_DIRECTORIES.iter().any(|directory| path.starts_with(directory))
        && path.components().all(|part| part != Component::ParentDir);
    let local_method = match Settings::parse(&local.provider, &local.config, false) {
        Ok(Settings { provider: Provider::Vault(vault), .. }) => vault.auth_method,
        _ => None,
    };
    is_mounted || local_method.is_some_and(|method| method.params.0.values().any(|value| value == file))
}
