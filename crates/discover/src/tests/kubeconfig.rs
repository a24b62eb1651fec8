//! Which cluster and user auto-join takes from a kubeconfig.

use serde_json::{Value, json};

use super::{MockServer, ok};
use crate::Arguments;
use crate::k8s::kubeconfig::{Access, access};
use crate::request::ProviderClient;

fn config(cluster: &str, user: &str) -> String {
    format!(
        "current-context: a\ncontexts: [{{ name: a, context: {{ cluster: c, user: u }} }}]\n\
         clusters: [{{ name: c, cluster: {{ {cluster} }} }}]\nusers: [{{ name: u, user: {{ {user} }} }}]"
    )
}

/// Sends nothing.
async fn loaded(api: &MockServer, arguments: &str, variables: &[(&str, &str)]) -> Result<Access, String> {
    access(&Arguments::parse(&api.filled(arguments)).unwrap(), &ProviderClient::new(&api.environment(variables))).await
}

#[tokio::test]
async fn a_kubeconfig_that_loads_comes_before_the_pod() {
    let api = MockServer::start(Vec::new()).await;
    let pod = [("KUBERNETES_SERVICE_HOST", "::1"), ("KUBERNETES_SERVICE_PORT", "1")];
    let server = async |arguments, variables| loaded(&api, arguments, variables).await.map(|access| access.server);
    assert_eq!(server("", &pod).await.unwrap(), "https://[::1]:1");
    api.write(".kube/config", &config("server: 'https://home'", ""));
    api.write("named", &config("server: 'named:6443', insecure-skip-tls-verify: true", ""));
    api.write("broken", "current-context: a");
    api.write("failing", &config("server: 'https://failing'", "exec: { command: 'false' }"));
    assert_eq!(server("", &pod).await.unwrap(), "https://home");
    assert_eq!(server("kubeconfig={home}/named", &pod).await.unwrap(), "https://named:6443");
    for arguments in ["kubeconfig={home}/missing", "kubeconfig={home}/broken"] {
        assert_eq!(server(arguments, &pod).await.unwrap(), "https://[::1]:1");
        assert!(server(arguments, &[]).await.unwrap_err().contains("error loading kubeconfig"));
    }
    assert!(server("kubeconfig={home}/failing", &pod).await.unwrap_err().contains("exit status: 1"));
}

#[tokio::test]
async fn users_send_the_headers_of_go() {
    for (user, headers) in [
        ("token: stale, tokenFile: token", "Authorization: Bearer fresh"),
        ("token: only, tokenFile: missing", "Authorization: Bearer only"),
        ("tokenFile: token, exec: { command: 'false' }", "Authorization: Bearer fresh"),
        ("username: c, password: s", "Authorization: Basic Yzpz"),
        ("auth-provider: { name: oidc, config: { id-token: id } }", "Authorization: Bearer id"),
        (
            "as: a, as-uid: b, as-groups: [c, d], as-user-extra: { e/f: [g] }",
            "Impersonate-User: a\r\nImpersonate-Uid: b\r\nImpersonate-Group: c\r\nImpersonate-Group: d\r\n\
             Impersonate-Extra-E%2ff: g",
        ),
    ] {
        let api = MockServer::start(vec![("/pods", ok(&["{}"]))]).await;
        api.write(".kube/token", "fresh\n");
        api.write(".kube/config", &config("server: 'http://{here}'", user));
        api.find("provider=k8s", &[]).await.unwrap();
        assert!(api.requests()[0].contains(&format!("\r\n{headers}\r\n")), "{}", api.requests()[0]);
    }
}

#[tokio::test]
async fn the_proxy_of_the_cluster_is_used() {
    let api = MockServer::start(vec![("GET http://127.0.0.1:1/api/v1/", ok(&["{}"]))]).await;
    api.write(".kube/config", &config("server: 'http://127.0.0.1:1', proxy-url: 'http://{here}'", ""));
    assert_eq!(api.find("provider=k8s", &[]).await, Ok(Vec::new()));
}

#[tokio::test]
async fn a_plugin_learns_the_cluster_and_may_return_a_certificate() {
    let api = MockServer::start(Vec::new()).await;
    let answer = json!({"status": {"clientCertificateData": "certificate", "clientKeyData": "key"}});
    api.write("plugin", &format!("printenv KUBERNETES_EXEC_INFO >{{home}}/request; echo '{answer}'"));
    let cluster =
        "server: 'https://a', extensions: [{ name: client.authentication.k8s.io/exec, extension: { b: [1] } }]";
    api.write(
        ".kube/config",
        &config(cluster, "exec: { command: sh, args: ['{home}/plugin'], provideClusterInfo: true }"),
    );
    let access = loaded(&api, "", &[]).await.unwrap();
    let identity = access.tls.identity_pem.unwrap();
    assert!(identity.certificate == "certificate" && identity.key == "key" && access.headers.is_empty());
    let request: Value = serde_json::from_slice(&std::fs::read(api.filled("{home}/request")).unwrap()).unwrap();
    let cluster = &request["spec"]["cluster"];
    assert!(cluster["server"] == "https://a" && cluster["config"] == json!({"b": [1]}), "{request}");
}
