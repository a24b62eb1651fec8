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

/// Consul 1.16.3 reads all of these, and sends these tokens.
#[tokio::test]
async fn a_kubeconfig_is_read_as_leniently_as_in_go() {
    const START: &str = "current-context: a\ncontexts: [{ name: a, context: { cluster: c, user: u } }]\n\
                         clusters: [{ name: c, cluster: { server: 'https://a' } }]\n";

    let api = MockServer::start(Vec::new()).await;
    let mut results = Vec::new();
    let cases = [
        ("base: &base { token: t }\nusers:\n- name: u\n  user:\n    <<: *base", Some("t")),
        ("base: &base { token: old }\nusers:\n- name: u\n  user:\n    <<: *base\n    token: t", Some("t")),
        ("users: [{ name: u, user: { <<: [{ token: t }, { token: old }] } }]", Some("t")),
        ("users:\n- name:\tu\n  user:\n    token:\tt", Some("t")),
        ("users: [{ name: u, user: { token: old, token: t } }]", Some("t")),
        ("users:\n- name: u\n  user: {\n  token: t\n}", Some("t")),
        ("users: [{ name: u, user: { token: t } }]\n---\nusers: [", Some("t")),
        ("users: null", None),
    ];
    for (users, _) in cases {
        api.write(".kube/config", &format!("{START}{users}\n"));
        results.push(loaded(&api, "", &[]).await.map(|access| access.headers));
    }

    let header = |token| ("Authorization".to_owned(), format!("Bearer {token}"));
    assert_eq!(results, cases.map(|(_, token)| Ok(Vec::from_iter(token.map(header)))));
}

#[tokio::test]
async fn a_kubeconfig_has_the_booleans_of_yaml_1_1() {
    let api = MockServer::start(Vec::new()).await;
    let texts = ["no", "'true'", "'yes'", "\"on\"", "\"\\x79es\""].map(|word| (word, false));

    for (word, is_on) in ["yes", "On", "TRUE"].map(|word| (word, true)).into_iter().chain(texts) {
        api.write(".kube/config", &config(&format!("server: 'https://a', insecure-skip-tls-verify: {word}"), ""));
        assert_eq!(loaded(&api, "", &[]).await.unwrap().tls.skip_verify, is_on, "{word}");
    }
}

#[tokio::test]
async fn a_broken_kubeconfig_is_refused_without_quoting_it() {
    let api = MockServer::start(Vec::new()).await;
    let doubled = (1..40).map(|at| format!("a{at}: &a{at} [*a{0}, *a{0}]\n", at - 1));
    for (text, cause) in [
        ("a: 1\ntoken: secret: b\n".to_owned(), "invalid YAML in line 2"),
        ("a: 1\nuser: { <<: secret }\n".to_owned(), "invalid YAML in line 2"),
        (format!("a0: &a0 secret\n{}", doubled.collect::<String>()), "invalid YAML"),
        ("[".repeat(1000), "invalid YAML in line 1"),
        ("# secret\n".to_owned(), "the file is empty"),
    ] {
        api.write(".kube/config", &text);
        let error = loaded(&api, "", &[]).await.err().unwrap();
        assert!(error.contains(cause) && !error.contains("secret"), "{error}");
    }
}

/// PowerShell's `>` writes UTF-16.
#[tokio::test]
async fn files_may_have_the_encodings_of_windows() {
    let api = MockServer::start(Vec::new()).await;
    let encodings: [fn(&str) -> Vec<u8>; 3] = [
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| format!("\u{feff}{text}").into_bytes(),
        |text| text.chars().map(|letter| letter as u8).collect(),
    ];
    let files = [("config", config("server: 'https://a'", "tokenFile: token") + "\n# Köln"), ("token", "t\r\n".into())];

    for encode in encodings {
        for (name, text) in &files {
            std::fs::write(api.home.path().join(name), encode(text)).unwrap();
        }
        let access = loaded(&api, "kubeconfig={home}/config", &[]).await.unwrap();
        assert_eq!(access.headers, [("Authorization".to_owned(), "Bearer t".to_owned())]);
    }
}
