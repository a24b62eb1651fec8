//! The login request for each of Vault's auth methods.
//!
//! Invariants: credentials are read only from `token_dirs`, and from files that this server's own configuration
//! names. Otherwise `operator:write` would be enough to send any file of a server to any address.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use ca::Error;
use ca::settings::{Provider, Settings, VaultAuthMethod, Written};
use net::blocking::CREDENTIALS;
use serde_json::Value;

use crate::features::ca::CaSettings;

const SECRET_DIRECTORIES: [&str; 2] = ["/var/run/secrets", "/run/secrets"];
const KUBERNETES_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
const CREDENTIAL_BYTES_MAX: u64 = 64 << 10;

pub(super) struct Login {
    /// Below `auth/`.
    pub path: String,
    params: Written,
    /// Fields of the request with the files that contain their values. They are read at each login.
    files: Vec<(&'static str, String)>,
    /// The files and directories that may be read.
    readable: Vec<PathBuf>,
}

impl Login {
    pub(super) fn new(method: &VaultAuthMethod, local: &CaSettings) -> Result<Self, Error> {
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
        let files = files.into_iter().map(|(field, file)| (field, file.to_owned())).collect();
        Ok(Login { path, params: params.clone(), files, readable: readable(local) })
    }

    pub(super) async fn body(&self) -> Result<Value, Error> {
        let mut body = self.params.0.clone();
        body.retain(|_, value| !self.files.iter().any(|(_, file)| value == file));
        for (field, file) in &self.files {
            let (file, readable) = (PathBuf::from(file), self.readable.clone());
            body.insert((*field).to_owned(), CREDENTIALS.run(move || read(&file, &readable)).await?.trim().into());
        }
        Ok(Value::Object(body))
    }
}

#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
fn read(file: &Path, readable: &[PathBuf]) -> Result<String, Error> {
    let real = fs::canonicalize(file).unwrap_or_default();
    if !readable.iter().any(|allowed| fs::canonicalize(allowed).is_ok_and(|allowed| real.starts_with(allowed))) {
        // One error for both, so that it does not reveal which files exist.
        return Err(Error::new(format!("the credential file {file:?} does not exist, or is outside of token_dirs")));
    }
    let mut text = String::new();
    let read = fs::File::open(&real).and_then(|opened| opened.take(CREDENTIAL_BYTES_MAX).read_to_string(&mut text));
    read.map(|_| text).map_err(|error| Error::new(format!("read {file:?}: {}", go::reason(&error))))
}

fn readable(local: &CaSettings) -> Vec<PathBuf> {
    let mut paths = local.token_dirs.clone();
    if paths.is_empty() {
        paths.extend(SECRET_DIRECTORIES.map(PathBuf::from));
    }
    let settings = Settings::parse(&local.initial.provider, &local.initial.config, false);
    if let Ok(Settings { provider: Provider::Vault(vault), .. }) = settings
        && let Some(method) = vault.auth_method
    {
        let files = method.params.0.iter().filter(|(name, _)| name.ends_with("path"));
        paths.extend(files.filter_map(|(_, file)| file.as_str().map(PathBuf::from)));
    }
    paths
}
