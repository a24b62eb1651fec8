//! The settings of `snapshot agent`, `snapshot list` and `snapshot fetch`: the `snapshot_agent` block, then the flags.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use backup::{Config, Target};
use go::flags::{Flag, Kind};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::{CommandError, Invocation};

const fn text(name: &'static str, usage: &'static str) -> Flag {
    Flag::new(name, Kind::MaybeText, usage)
}

const fn switch(name: &'static str, usage: &'static str) -> Flag {
    Flag::new(name, Kind::MaybeBool, usage)
}

/// The flags that say where backups are.
pub(super) const STORAGE: &[Flag] = &[
    Flag::new("config-file", Kind::List, "A JSON or HCL file with a snapshot_agent block. May be given several times."),
    Flag::new("config-dir", Kind::List, "A directory of such files, which are read in the order of their names."),
    text(
        "local-path",
        "The directory of the backups, unless another destination is configured; otherwise the current one.",
    ),
    text("aws-access-key-id", "ID of an AWS access key; otherwise AWS's usual places are searched."),
    text("aws-secret-access-key", "Secret of that key."),
    text("aws-session-token", "Session token of a temporary key."),
    text("aws-iam-endpoint", "No effect: no request goes to IAM."),
    text("aws-role-arn", "An IAM role to assume."),
    text("aws-role-session-name", "The name of the session in that role."),
    text("aws-web-identity-token-file", "A file with the token to assume that role with."),
    text("aws-sts-endpoint", "URL of AWS STS."),
    text("aws-s3-bucket", "The S3 bucket of the backups."),
    text("aws-s3-key-prefix", "Their folder in the bucket; otherwise consul-snapshot."),
    text("aws-s3-region", "The region of the bucket."),
    text("aws-s3-endpoint", "URL of another S3 server. Environment: AWS_S3_ENDPOINT."),
    text("aws-s3-static-snapshot-name", "Write every backup to this one key, and leave versions to the bucket."),
    switch("aws-s3-force-path-style", "Put the bucket's name in the path, not in front of the host."),
    switch("aws-s3-server-side-encryption", "Let S3 encrypt the backups with its own keys."),
    switch("aws-s3-enable-kms", "Let S3 encrypt the backups with a key of KMS."),
    text("aws-s3-kms-key", "That key; otherwise the account's default."),
    text("azure-blob-account-name", "The Azure storage account."),
    text("azure-blob-account-key", "Its key; otherwise the environment or a managed identity is used."),
    text("azure-blob-container-name", "The container of the backups."),
    text("azure-blob-environment", "AZUREPUBLICCLOUD, AZURECHINACLOUD or AZUREUSGOVERNMENTCLOUD."),
    text("gcs-bucket", "The bucket of the backups in Google Cloud Storage."),
];

/// The flags of `snapshot agent` only.
pub(super) const AGENT: &[Flag] = &[
    Flag::new("interval", Kind::MaybeDuration, "The time between backups; otherwise 1h. With 0, save one and exit."),
    Flag::new("retain", Kind::MaybeInt, "How many backups to keep; otherwise 30. With 0, none is deleted."),
    Flag::new("age-recipient", Kind::List, "Encrypt for this public key (age1…). May be given several times."),
    text("local-scratch-path", "Where an archive waits for its upload; otherwise the system's temporary directory."),
    text("lock-key", "The key with which several of these agents elect one; otherwise consul-snapshot/lock."),
    Flag::new("max-failures", Kind::MaybeInt, "Let another agent try after this many failures in a row; otherwise 3."),
    text("service", "The name of the service that shows this agent's health; otherwise consul-snapshot."),
    Flag::new("deregister-after", Kind::MaybeDuration, "When that service is removed after a crash; otherwise 72h."),
    text("metrics-file", "Write the time of the last good backup to this file, in Prometheus' text format."),
    text("log-level", "With warn or error, only problems are logged."),
    switch("syslog", "Not supported yet: the log goes to stderr."),
    text("syslog-facility", "See -syslog."),
    text("login-auth-method", "Get a token from this auth method."),
    text("login-bearer-token", "The bearer token for that login."),
    text("login-bearer-token-file", "A file with that token; it is read again at each login."),
    Flag::new("login-meta", Kind::Map, "Metadata of the token, written key=value. May be given several times."),
];

/// The block and the key that a flag sets.
fn key_of(flag: &str) -> (&'static str, String) {
    let prefixed = [
        ("aws-", "aws_storage"),
        ("azure-blob-", "azure_blob_storage"),
        ("gcs-", "google_storage"),
        ("login-", "login"),
    ];
    let (block, key) = match flag {
        "local-path" => ("local_storage", "path"),
        "age-recipient" => ("encryption", "age_recipients"),
        "log-level" => ("log", "level"),
        "syslog" => ("log", "enable_syslog"),
        "syslog-facility" => ("log", flag),
        "metrics-file" => ("metrics", "file"),
        _ => prefixed
            .into_iter()
            .find_map(|(start, block)| Some((block, flag.strip_prefix(start)?)))
            .unwrap_or(("snapshot", flag)),
    };
    (block, key.replace('-', "_"))
}

/// The keys beside those of [`Config`].
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Process {
    http_addr: String,
    token: String,
    datacenter: String,
    ca_file: String,
    ca_path: String,
    cert_file: String,
    key_file: String,
    tls_server_name: String,
    #[allow(dead_code, reason = "no licence is needed")]
    license_path: String,
    pub login: Login,
    pub log: Log,
    pub metrics: Metrics,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Login {
    pub auth_method: String,
    pub bearer_token: String,
    pub bearer_token_file: String,
    pub meta: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Log {
    pub level: String,
    pub enable_syslog: bool,
    #[allow(dead_code, reason = "see `enable_syslog`")]
    syslog_facility: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Metrics {
    pub file: String,
}

pub(super) struct Settings {
    pub schedule: backup::Schedule,
    pub targets: Vec<Target>,
    pub process: Process,
}

/// Later settings replace earlier ones, block by block. The parser limits the depth.
fn merge(into: &mut Value, later: Value) {
    match (into, later) {
        (Value::Object(into), Value::Object(later)) => {
            later.into_iter().for_each(|(key, value)| merge(into.entry(key).or_insert(Value::Null), value));
        }
        (into, later) => *into = later,
    }
}

fn files_in(directory: &str) -> Result<Vec<PathBuf>, String> {
    let entries = std::fs::read_dir(directory).map_err(|error| super::opening(directory, &error))?;
    let is_config = |path: &PathBuf| {
        path.extension().is_some_and(|end| end.eq_ignore_ascii_case("json") || end.eq_ignore_ascii_case("hcl"))
    };
    let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).filter(is_config).collect();
    files.sort();
    Ok(files)
}

fn block_in(path: &Path) -> Result<Option<Value>, String> {
    let name = path.display().to_string();
    let bytes = std::fs::read(path).map_err(|error| super::opening(&name, &error))?;
    let text = hcl::decode(&bytes).map_err(|error| format!("{name}: {error}"))?;
    let object = hcl::parse(&text).map_err(|error| format!("{name}: {error}"))?;
    Ok(hcl::untyped(&object).get_mut("snapshot_agent").map(Value::take))
}

fn written(invocation: &Invocation<'_>) -> Result<Value, String> {
    let parsed = &invocation.parsed;
    let mut files = Vec::new();
    for directory in parsed.list("config-dir") {
        files.extend(files_in(&directory)?);
    }
    files.extend(parsed.list("config-file").into_iter().map(PathBuf::from));
    let blocks: Vec<Value> = files.iter().filter_map(|file| block_in(file).transpose()).collect::<Result<_, _>>()?;
    if blocks.is_empty() && parsed.given_last(&["config-dir", "config-file"]).is_some() {
        return Err("no configuration file has a snapshot_agent block".to_owned());
    }
    let mut tree = Value::Object(Map::new());
    blocks.into_iter().for_each(|block| merge(&mut tree, block));
    for flag in STORAGE.iter().chain(AGENT).filter(|flag| !flag.name.starts_with("config-")) {
        let Some(given) = parsed.given(flag.name) else { continue };
        let value = match flag.kind {
            Kind::List => json!(parsed.list(flag.name)),
            Kind::Map => json!(parsed.map(flag.name)),
            _ => json!(given),
        };
        let (block, key) = key_of(flag.name);
        merge(&mut tree, json!({ block: { key: value } }));
    }
    Ok(tree)
}

impl Settings {
    /// Also makes the files' connection settings those of the invocation, unless flags give them.
    pub(super) fn of(invocation: &mut Invocation<'_>) -> Result<Settings, CommandError> {
        let read = || {
            let (config, process, unknown): (Config, Process, _) = wire::weak::decode_two(&written(invocation)?)?;
            Config::refuse_unknown(&unknown)?;
            let targets = config.targets(Some(".".into()), std::env::temp_dir())?;
            Ok::<_, String>((config.ignores_local_storage(), Settings { schedule: config.snapshot, targets, process }))
        };
        let (ignores_path, mut settings) = read().map_err(|error| format!("Error in the configuration: {error}"))?;
        if ignores_path && invocation.parsed.given("local-path").is_some() {
            let problem = "-local-path has no effect, because another destination is configured";
            // A run by hand would prune the regular backups. A service with both settings must keep running.
            if settings.schedule.interval.is_zero() && invocation.parsed.given("retain").is_some() {
                return Err(format!("Error! {problem}. -retain would delete backups there").into());
            }
            invocation.io.complain(format_args!("Warning: {problem}"));
        }
        let Process { http_addr, token, datacenter, ca_file, ca_path, cert_file, key_file, tls_server_name, .. } =
            &settings.process;
        for (flag, value) in [
            ("http-addr", http_addr),
            ("token", token),
            ("datacenter", datacenter),
            ("ca-file", ca_file),
            ("ca-path", ca_path),
            ("client-cert", cert_file),
            ("client-key", key_file),
            ("tls-server-name", tls_server_name),
        ] {
            if !value.is_empty() && invocation.parsed.given(flag).is_none() {
                invocation.parsed.set(flag, value);
            }
        }
        if invocation.parsed.given("stale").is_some() {
            settings.schedule.stale = invocation.stale();
        }
        Ok(settings)
    }
}
