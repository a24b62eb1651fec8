//! The credentials of a kubeconfig's user, and whom that user impersonates.

use net::tls::PemIdentity;
use serde_json::{Value, json};
use tokio::process::Command;

use super::kubeconfig::{Access, Context};
use super::yaml::{items, text};
use crate::local;
use crate::request::{decode, encoded};

/// Adds the headers, and the certificate of a plugin.
pub(super) async fn authenticate(context: &Context, access: &mut Access) -> Result<(), String> {
    let user = &context.user;
    if let Some(authorization) = authorization(context).await? {
        access.headers.push(authorization);
    } else if let Some(program) = text(&user["exec"]["command"]) {
        run_plugin(program, context, access).await?;
    }
    let Some(impersonated) = text(&user["as"]) else { return Ok(()) };
    let mut add = |name: &str, value: &str| access.headers.push((format!("Impersonate-{name}"), value.to_owned()));
    add("User", impersonated);
    text(&user["as-uid"]).into_iter().for_each(|id| add("Uid", id));
    items(&user["as-groups"]).filter_map(text).for_each(|group| add("Group", group));
    for (key, values) in user["as-user-extra"].as_object().into_iter().flatten() {
        let name = format!("Extra-{}", encoded(key));
        items(values).filter_map(text).for_each(|value| add(&name, value));
    }
    Ok(())
}

pub(super) fn bearer(token: &str) -> (String, String) {
    ("Authorization".to_owned(), format!("Bearer {}", token.trim()))
}

async fn authorization(Context { user, directory, .. }: &Context) -> Result<Option<(String, String)>, String> {
    let stored = match text(&user["tokenFile"]) {
        Some(file) => Some(local::read(directory.join(file)).await),
        None => None,
    };
    // The file may be newer than the token beside it.
    match (stored, text(&user["token"])) {
        (Some(Ok(token)), _) if !token.trim().is_empty() => return Ok(Some(bearer(&token))),
        (_, Some(token)) => return Ok(Some(bearer(token))),
        (Some(Err(error)), None) => return Err(error),
        _ => {}
    }
    if let Some(name) = text(&user["username"]) {
        let pair = format!("{name}:{}", text(&user["password"]).unwrap_or_default());
        return Ok(Some(("Authorization".to_owned(), format!("Basic {}", wire::base64::encode(pair.as_bytes())))));
    }
    let provider = &user["auth-provider"];
    match (text(&provider["name"]), text(&provider["config"]["id-token"])) {
        (None, _) => Ok(None),
        (Some("oidc"), Some(token)) => Ok(Some(bearer(token))),
        (Some(name), _) => Err(format!("getting a token from the auth-provider {name:?} is not supported yet")),
    }
}

/// Runs a credential plugin, such as `aws eks get-token`. It returns a token, a certificate or both.
async fn run_plugin(program: &str, context: &Context, access: &mut Access) -> Result<(), String> {
    let exec = &context.user["exec"];
    let mut spec = json!({"interactive": false});
    if exec["provideClusterInfo"] == true {
        spec["cluster"] = cluster_for_plugin(&context.cluster, access);
    }
    let request = json!({"apiVersion": text(&exec["apiVersion"]), "kind": "ExecCredential", "spec": spec});
    let mut command =
        Command::new(if program.contains('/') { context.directory.join(program) } else { program.into() });
    command
        .args(items(&exec["args"]).filter_map(Value::as_str))
        .envs(items(&exec["env"]).filter_map(|variable| text(&variable["name"]).zip(variable["value"].as_str())))
        .env("KUBERNETES_EXEC_INFO", request.to_string());
    let credential: Value = decode(program, &local::output(program, command).await?)?;
    let field = |name| credential["status"][name].as_str().filter(|text| !text.is_empty());
    let identity = field("clientCertificateData").zip(field("clientKeyData"));
    if identity.is_none() && field("token").is_none() {
        return Err(format!("{program} returned no token and no certificate with its key"));
    }
    access.headers.extend(field("token").map(bearer));
    if let Some((certificate, key)) = identity {
        access.tls.identity_pem.get_or_insert(PemIdentity { certificate: certificate.into(), key: key.into() });
    }
    Ok(())
}

fn cluster_for_plugin(cluster: &Value, access: &Access) -> Value {
    let own = |entry: &&Value| text(&entry["name"]) == Some("client.authentication.k8s.io/exec");
    json!({
        "server": access.server,
        "tls-server-name": access.tls.server_name,
        "insecure-skip-tls-verify": access.tls.skip_verify,
        "certificate-authority-data": access.tls.ca_pem.as_ref().map(|pem| wire::base64::encode(pem.as_bytes())),
        "proxy-url": text(&cluster["proxy-url"]),
        "config": items(&cluster["extensions"]).find(own).map(|entry| &entry["extension"]),
    })
}
