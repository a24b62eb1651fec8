//! How to reach the API of a Kubernetes cluster: by a kubeconfig file, or by the service account of this pod.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use net::tls::{PemIdentity, Settings};
use serde_json::Value;
use yaml_rust2::{Yaml, YamlLoader};

use crate::arguments::Arguments;
use crate::request::{ProviderClient, decode};

/// Kubernetes puts the API token and the CA certificate into this directory of every pod.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const PLUGIN_WAIT: Duration = Duration::from_secs(30);

pub(crate) struct Access {
    pub server: String,
    pub tls: Settings,
    pub token: Option<String>,
}

/// Uses the first of: the argument `kubeconfig`, the cluster that this agent runs in, `~/.kube/config`.
pub(crate) async fn access(arguments: &Arguments, caller: &ProviderClient<'_>) -> Result<Access, String> {
    let inside = || {
        let (host, port) = (caller.variable("KUBERNETES_SERVICE_HOST")?, caller.variable("KUBERNETES_SERVICE_PORT")?);
        Some(if host.contains(':') { format!("https://[{host}]:{port}") } else { format!("https://{host}:{port}") })
    };
    let server = Some(arguments.get("endpoint").to_owned()).filter(|api| !api.is_empty()).or_else(inside);
    let path = match (arguments.get("kubeconfig"), server) {
        ("", Some(server)) => {
            let [ca_pem, token] = ["ca.crt", "token"].map(|file| read(&Path::new(ACCOUNT).join(file)).ok());
            return Ok(Access { server, tls: Settings { ca_pem, ..Settings::default() }, token });
        }
        ("", None) => {
            caller.variable("HOME").map(|home| Path::new(&home).join(".kube/config")).filter(|path| path.exists())
        }
        (path, _) => Some(PathBuf::from(path)),
    };
    let path = path.ok_or("this agent does not run in a Kubernetes cluster, and there is no kubeconfig")?;
    of_file(&path).await.map_err(|error| format!("error loading kubeconfig {}: {error}", path.display()))
}

async fn of_file(path: &Path) -> Result<Access, String> {
    let documents = YamlLoader::load_from_str(read(path)?.trim_start_matches('\u{feff}'));
    let documents = documents.map_err(|error| format!("invalid YAML in line {}", error.marker().line()))?;
    let config = documents.first().ok_or("the file is empty")?;
    let context = named(config, "context", &config["current-context"])?;
    let cluster = named(config, "cluster", &context["cluster"])?;
    let user = if text(&context["user"]).is_some() { named(config, "user", &context["user"])? } else { &Yaml::Null };
    if let Some(key) = ["auth-provider", "username", "as"].into_iter().find(|key| !user[*key].is_badvalue()) {
        return Err(format!("users with {key:?} are not supported yet"));
    }
    let directory = path.parent().unwrap_or(path);
    let identity = content(user, "client-certificate", directory)?.zip(content(user, "client-key", directory)?);
    let tls = Settings {
        ca_pem: content(cluster, "certificate-authority", directory)?,
        identity_pem: identity.map(|(certificate, key)| PemIdentity { certificate, key }),
        server_name: text(&cluster["tls-server-name"]).map(str::to_owned),
        skip_verify: cluster["insecure-skip-tls-verify"].as_bool() == Some(true),
        ..Settings::default()
    };
    let token = match (text(&user["token"]), text(&user["exec"]["command"])) {
        (Some(token), _) => Some(token.to_owned()),
        (None, Some(program)) => Some(plugin_token(program, &user["exec"], directory).await?),
        (None, None) => content(user, "tokenFile", directory)?,
    };
    Ok(Access { server: text(&cluster["server"]).ok_or("the cluster has no server")?.to_owned(), tls, token })
}

/// Runs a credential plugin, such as `aws eks get-token`.
async fn plugin_token(program: &str, exec: &Yaml, directory: &Path) -> Result<String, String> {
    let version = text(&exec["apiVersion"]);
    let request =
        serde_json::json!({ "apiVersion": version, "kind": "ExecCredential", "spec": { "interactive": false } });
    let output =
        tokio::process::Command::new(if program.contains('/') { directory.join(program) } else { program.into() })
            .args(items(&exec["args"]).filter_map(Yaml::as_str))
            .envs(items(&exec["env"]).filter_map(|variable| text(&variable["name"]).zip(variable["value"].as_str())))
            .env("KUBERNETES_EXEC_INFO", request.to_string())
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
    let output = tokio::time::timeout(PLUGIN_WAIT, output).await.map_err(|_| format!("{program}: timed out"))?;
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{program}: {}", output.status));
    }
    let credential: Value = decode(program, &output.stdout)?;
    credential["status"]["token"].as_str().map(str::to_owned).ok_or_else(|| format!("{program} returned no token"))
}

/// The context, cluster or user with this name.
fn named<'a>(config: &'a Yaml, kind: &'a str, name: &Yaml) -> Result<&'a Yaml, String> {
    let list = config.as_hash().and_then(|config| config.get(&Yaml::String(format!("{kind}s"))));
    let entry = list.and_then(|list| items(list).find(|entry| entry["name"] == *name));
    entry.map(|entry| &entry[kind]).ok_or_else(|| format!("there is no {kind} {:?}", text(name).unwrap_or_default()))
}

/// Text that is given in base64 as `<key>-data`, or in the file that `<key>` names.
fn content(section: &Yaml, key: &str, directory: &Path) -> Result<Option<String>, String> {
    let inline = format!("{key}-data");
    let Some(data) = text(&section[inline.as_str()]) else {
        return text(&section[key]).map(|file| read(&directory.join(file))).transpose();
    };
    let bytes = wire::base64::decode(data.as_bytes()).map_err(|error| format!("{inline}: {error}"))?;
    Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
}

fn read(path: &Path) -> Result<String, String> {
    std::fs::read_to_string(path).map_err(|error| format!("open {}: {error}", path.display()))
}

fn text(value: &Yaml) -> Option<&str> {
    value.as_str().filter(|text| !text.is_empty())
}

fn items(list: &Yaml) -> impl Iterator<Item = &Yaml> {
    list.as_vec().into_iter().flatten()
}
