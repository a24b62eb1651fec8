//! The settings of backups, with the keys that Consul Enterprise documents for its snapshot agent.
//!
//! These types have secrets, so none of them implements `Debug`.

use std::path::PathBuf;

use discover::aws::{Access, Credentials};
use go::Case as _;
use net::blocking::Lane;
use serde::Deserialize;
use wire::duration::GoDuration;

use crate::encryption;
use crate::target::{Place, Target};

const DESTINATIONS_MAX: usize = 16;

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub struct Config {
    pub snapshot: Schedule,
    encryption: Encryption,
    local_storage: Local,
    aws_storage: Aws,
    azure_blob_storage: Azure,
    google_storage: Google,
    backup_destinations: Destinations,
}

/// The `snapshot` block.
#[derive(Clone, Deserialize)]
#[serde(default)]
pub struct Schedule {
    /// Zero means one backup only.
    #[serde(with = "wire::weak::span")]
    pub interval: GoDuration,
    /// Zero keeps all.
    pub retain: i64,
    pub local_scratch_path: String,
    /// This and the rest are for `snapshot agent` only.
    pub stale: bool,
    pub service: String,
    #[serde(with = "wire::weak::span")]
    pub deregister_after: GoDuration,
    pub lock_key: String,
    pub max_failures: i64,
}

impl Default for Schedule {
    fn default() -> Self {
        Schedule {
            interval: GoDuration::from_secs(3600),
            retain: 30,
            local_scratch_path: String::new(),
            stale: false,
            service: "consul-snapshot".to_owned(),
            deregister_after: GoDuration::from_secs(72 * 3600),
            lock_key: "consul-snapshot/lock".to_owned(),
            max_failures: 3,
        }
    }
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Encryption {
    age_recipients: Option<Vec<String>>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Destinations {
    local_storage: Vec<Local>,
    aws_storage: Vec<Aws>,
    azure_blob_storage: Vec<Azure>,
    google_storage: Vec<Google>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Local {
    path: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Aws {
    access_key_id: String,
    secret_access_key: String,
    session_token: String,
    #[allow(dead_code, reason = "no request goes to IAM")]
    iam_endpoint: String,
    role_arn: String,
    role_session_name: String,
    web_identity_token_file: String,
    sts_endpoint: String,
    s3_region: String,
    pub s3_bucket: String,
    s3_key_prefix: Option<String>,
    pub s3_endpoint: String,
    pub s3_server_side_encryption: bool,
    s3_static_snapshot_name: String,
    pub s3_force_path_style: bool,
    pub s3_enable_kms: bool,
    pub s3_kms_key: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Azure {
    pub account_name: String,
    pub account_key: String,
    pub container_name: String,
    environment: String,
    pub service_principal_id: String,
    pub service_principal_secret: String,
    pub service_principal_tenant_id: String,
    pub endpoint: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Google {
    pub bucket: String,
    pub endpoint: String,
}

impl Aws {
    pub(crate) fn access(&self) -> Access {
        let aws = self.clone();
        Access {
            credentials: Credentials {
                access_key_id: aws.access_key_id,
                secret_access_key: aws.secret_access_key,
                session_token: aws.session_token,
            },
            region: aws.s3_region,
            sts_endpoint: aws.sts_endpoint,
            role_arn: aws.role_arn,
            role_session_name: aws.role_session_name,
            web_identity_token_file: aws.web_identity_token_file,
        }
    }

    /// Compat: a static name is the whole key, so the prefix does not apply to it.
    pub(crate) fn folder(&self) -> &str {
        match self.s3_static_snapshot_name.as_str() {
            "" => self.s3_key_prefix.as_deref().unwrap_or("consul-snapshot").trim_matches('/'),
            key => key.rsplit_once('/').map_or("", |(folder, _)| folder),
        }
    }

    pub(crate) fn static_name(&self) -> Option<&str> {
        self.s3_static_snapshot_name.rsplit('/').next().filter(|name| !name.is_empty())
    }

    fn place(&self) -> Result<Place, String> {
        if self.s3_bucket.is_empty() || self.s3_bucket.contains('/') {
            return Err("aws_storage.s3_bucket must be the name of a bucket, without a path".to_owned());
        }
        if !self.s3_kms_key.is_empty() && !self.s3_enable_kms {
            return Err("aws_storage.s3_kms_key needs s3_enable_kms".to_owned());
        }
        if self.access_key_id.is_empty() != self.secret_access_key.is_empty() {
            return Err("aws_storage needs both access_key_id and secret_access_key, or neither".to_owned());
        }
        Ok(Place::Aws(Box::new(self.clone())))
    }
}

impl Azure {
    /// The domain of the storage, and the URL that issues tokens.
    pub(crate) fn cloud(&self) -> Result<(&'static str, &'static str), String> {
        match self.environment.upper_case().as_str() {
            "" | "AZUREPUBLICCLOUD" => Ok(("core.windows.net", "https://login.microsoftonline.com")),
            "AZURECHINACLOUD" => Ok(("core.chinacloudapi.cn", "https://login.chinacloudapi.cn")),
            "AZUREUSGOVERNMENTCLOUD" => Ok(("core.usgovcloudapi.net", "https://login.microsoftonline.us")),
            _ => Err(format!("azure_blob_storage.environment {:?} is not supported yet", self.environment)),
        }
    }

    fn place(&self) -> Result<Place, String> {
        if self.account_name.is_empty() || self.container_name.is_empty() {
            return Err("azure_blob_storage needs account_name and container_name".to_owned());
        }
        self.cloud().map(|_| Place::Azure(Box::new(self.clone())))
    }
}

impl Google {
    fn place(&self) -> Result<Place, String> {
        if self.bucket.is_empty() {
            return Err("google_storage needs a bucket".to_owned());
        }
        Ok(Place::Google(self.clone()))
    }
}

impl Local {
    fn place(&self) -> Result<Place, String> {
        if self.path.is_empty() {
            return Err("local_storage needs a path".to_owned());
        }
        Ok(Place::Directory(self.path.clone().into()))
    }
}

impl Config {
    /// Decodes the block. An unknown key is an error, because a misspelt one may mean no encryption or no backups.
    pub fn decode(tree: &serde_json::Value) -> Result<Config, String> {
        let (config, unknown) = wire::weak::decode(tree)?;
        Config::refuse_unknown(&unknown).map(|()| config)
    }

    pub fn refuse_unknown(keys: &[String]) -> Result<(), String> {
        if keys.is_empty() { Ok(()) } else { Err(format!("unknown keys: {}", keys.join(", "))) }
    }

    fn places(&self) -> Result<Vec<Place>, String> {
        let (aws, azure, listed) = (&self.aws_storage, &self.azure_blob_storage, &self.backup_destinations);
        // A block counts if anything in it says where to write. Consul's documented defaults say nothing.
        let has_aws = [&aws.s3_bucket, &aws.s3_endpoint, &aws.s3_region].iter().any(|text| !text.is_empty());
        let has_azure = !azure.container_name.is_empty() || !azure.account_name.is_empty();
        let has_google = !self.google_storage.bucket.is_empty();
        let aws = has_aws.then_some(aws).into_iter().chain(&listed.aws_storage).map(Aws::place);
        let azure = has_azure.then_some(azure).into_iter().chain(&listed.azure_blob_storage).map(Azure::place);
        let google = has_google.then_some(&self.google_storage).into_iter().chain(&listed.google_storage);
        let places =
            listed.local_storage.iter().map(Local::place).chain(aws).chain(azure).chain(google.map(Google::place));
        let places: Vec<Place> = places.collect::<Result<_, _>>()?;
        // Compat: any other destination turns `local_storage` off.
        if places.is_empty() && !self.local_storage.path.is_empty() {
            return Ok(vec![self.local_storage.place()?]);
        }
        Ok(places)
    }

    /// Whether another destination turns `local_storage` off.
    #[must_use]
    pub fn ignores_local_storage(&self) -> bool {
        let is_own = |place: &Place| matches!(place, Place::Directory(path) if *path == *self.local_storage.path);
        !self.local_storage.path.is_empty() && self.places().is_ok_and(|places| !places.iter().any(is_own))
    }

    /// The destinations; `fallback` is the directory to use if none is configured. `scratch` is the default directory
    /// for archives on their way to a bucket.
    pub fn targets(&self, fallback: Option<PathBuf>, scratch: PathBuf) -> Result<Vec<Target>, String> {
        let Schedule { interval, retain, local_scratch_path, .. } = &self.snapshot;
        let retain = usize::try_from(*retain).map_err(|_| "snapshot.retain cannot be negative")?;
        if interval.0 < 0 {
            return Err("snapshot.interval cannot be negative".to_owned());
        }
        let recipients = match &self.encryption.age_recipients {
            Some(keys) if keys.is_empty() => return Err("encryption.age_recipients is empty".to_owned()),
            keys => encryption::recipients(keys.as_deref().unwrap_or_default())?,
        };
        let mut places = self.places()?;
        if places.is_empty() {
            places.push(Place::Directory(fallback.ok_or("no destination is configured, such as local_storage.path")?));
        }
        if places.len() > DESTINATIONS_MAX {
            return Err(format!("there are more than {DESTINATIONS_MAX} destinations"));
        }
        let scratch = if local_scratch_path.is_empty() { scratch } else { local_scratch_path.into() };
        let target = |place| Target {
            place,
            retain,
            recipients: recipients.clone(),
            scratch: scratch.clone(),
            lane: Lane::new(2),
            opened: Default::default(),
        };
        Ok(places.into_iter().map(target).collect())
    }
}
