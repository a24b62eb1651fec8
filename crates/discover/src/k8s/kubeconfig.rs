//! How to reach the API of a Kubernetes cluster: by a kubeconfig file, or by the service account of this pod.

use std::path::{Path, PathBuf};

use net::http_client::Proxies;
use net::tls::{PemIdentity, Settings};
use serde_json::Value;

use super::yaml::{self, content, items, text};
use super::{schema, user};
use crate::arguments::Arguments;
use crate::local;
use crate::request::ProviderClient;

/// Kubernetes puts the API token and the CA certificate into this directory of every pod.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

pub(crate) struct Access {
    pub server: String,
    pub tls: Settings,
    pub headers: Vec<(String, String)>,
    /// Replaces the proxies of the environment.
    pub proxy: Option<Proxies>,
}

/// The current context of a kubeconfig.
pub(super) struct Context {
    pub cluster: Value,
    pub user: Value,
    /// Relative paths begin here.
    pub directory: PathBuf,
}

/// Uses the kubeconfig of the arguments, or else `~/.kube/config`. If that cannot be loaded, uses this pod's account.
pub(crate) async fn access(arguments: &Arguments, caller: &ProviderClient<'_>) -> Result<Access, String> {
    let inside = || {
        let (host, port) = (caller.variable("KUBERNETES_SERVICE_HOST")?, caller.variable("KUBERNETES_SERVICE_PORT")?);
        Some(if host.contains(':') { format!("https://[{host}]:{port}") } else { format!("https://{host}:{port}") })
    };
    let path = match (arguments.get("kubeconfig"), arguments.get("endpoint")) {
        ("", "") => match caller.in_home(".kube/config") {
            Some(path) if local::exists(&path).await => Some(path),
            _ => None,
        },
        ("", endpoint) => return Ok(of_pod(endpoint.to_owned()).await),
        (path, _) => Some(PathBuf::from(path)),
    };
    let Some(path) = path else {
        let server = inside().ok_or("this agent does not run in a Kubernetes cluster, and there is no kubeconfig")?;
        return Ok(of_pod(server).await);
    };
    let in_file = |error| format!("error loading kubeconfig {}: {error}", path.display());
    match (load(&path).await.map_err(in_file), inside()) {
        (Ok((context, mut access)), _) => {
            user::authenticate(&context, &mut access).await.map(|()| access).map_err(in_file)
        }
        (Err(error), None) => Err(error),
        (Err(error), Some(server)) => {
            tracing::warn!(target: "agent", %error, "Cloud auto-join uses the pod's service account instead");
            Ok(of_pod(server).await)
        }
    }
}

async fn of_pod(server: String) -> Access {
    let ca_pem = local::read(Path::new(ACCOUNT).join("ca.crt")).await.ok();
    let token = local::read(Path::new(ACCOUNT).join("token")).await.ok();
    let headers = Vec::from_iter(token.as_deref().map(user::bearer));
    Access { server, tls: Settings { ca_pem, ..Settings::default() }, headers, proxy: None }
}

async fn load(path: &Path) -> Result<(Context, Access), String> {
    let config = &yaml::parse(&local::read(path).await?)?;
    let faults = schema::faults(config).join("; ");
    if !faults.is_empty() {
        let file = path.display();
        tracing::warn!(target: "agent", %file, %faults, "Cloud auto-join ignores values of the wrong type");
    }

    let context = named(config, "context", &config["current-context"])?;
    let cluster = named(config, "cluster", &context["cluster"])?;
    // Compat: a user that the file lacks has no credentials.
    let user = text(&context["user"]).and_then(|_| named(config, "user", &context["user"]).ok());
    let user = user.unwrap_or(&Value::Null);

    let directory = path.parent().unwrap_or(path);
    let identity =
        content(user, "client-certificate", directory).await?.zip(content(user, "client-key", directory).await?);
    let tls = Settings {
        ca_pem: content(cluster, "certificate-authority", directory).await?,
        identity_pem: identity.map(|(certificate, key)| PemIdentity { certificate, key }),
        server_name: text(&cluster["tls-server-name"]).map(str::to_owned),
        skip_verify: cluster["insecure-skip-tls-verify"] == true,
        ..Settings::default()
    };
    let server = match text(&cluster["server"]).ok_or("the cluster has no server")? {
        url if url.contains("://") => url.to_owned(),
        host if tls.ca_pem.is_some() || tls.identity_pem.is_some() || tls.skip_verify => format!("https://{host}"),
        // Compat: Go would use HTTP here and leave out the user's token. We would send it.
        _ => return Err("the server must begin with https:// or http://".to_owned()),
    };
    let proxy = text(&cluster["proxy-url"]).map(|url| Proxies::fixed(url).ok_or("proxy-url is not a URL"));
    let access = Access { server, tls, headers: Vec::new(), proxy: proxy.transpose()? };
    Ok((Context { cluster: cluster.clone(), user: user.clone(), directory: directory.to_owned() }, access))
}

/// The context, cluster or user with this name.
fn named<'a>(config: &'a Value, kind: &str, name: &Value) -> Result<&'a Value, String> {
    let entry = items(&config[format!("{kind}s")]).find(|entry| entry["name"] == *name);
    entry.map(|entry| &entry[kind]).ok_or_else(|| format!("there is no {kind} {:?}", text(name).unwrap_or_default()))
}
