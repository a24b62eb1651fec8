//! Each provider, tested with a mock of its API and its metadata service on loopback.

mod aws_credentials;
mod azure_credentials;
mod gce;
mod kubeconfig;
mod srv;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::{addresses, check};

/// In place of a status: the request gets no response, and its connection stays open.
const SILENCE: u16 = 0;
/// No test may reach a real service, whatever goes wrong. The proxies catch all addresses but loopback.
const STAND_INS: [(&str, &str); 6] = [
    ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://{here}"),
    ("AZURE_AUTHORITY_HOST", "http://{here}"),
    ("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://{here}"),
    ("GCE_METADATA_HOST", "{here}"),
    ("HTTP_PROXY", "{here}"),
    ("HTTPS_PROXY", "{here}"),
];

/// A mock server. Each request gets the next response of the script entry whose text it contains. The text of a 307 is
/// its `Location`, and that of a 401 also its challenge. `{here}` stands for the server's address, `{home}` for `HOME`.
struct MockServer {
    address: String,
    seen: Arc<Mutex<Vec<String>>>,
    home: TempDir,
}

type Script = Vec<(&'static str, Vec<(u16, String)>)>;

impl MockServer {
    async fn start(script: Script) -> MockServer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let seen = Arc::new(Mutex::new(Vec::new()));
        let (record, home) = (Arc::clone(&seen), tempfile::tempdir().unwrap());
        let places = (address.clone(), home.path().display().to_string());
        tokio::spawn(async move {
            let (mut script, mut silent) = (script, Vec::new());
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = Vec::new();
                loop {
                    let mut part = [0; 8192];
                    let length = stream.read(&mut part).await.unwrap_or(0);
                    request.extend_from_slice(&part[..length]);
                    if length == 0 || is_whole(&request) {
                        break;
                    }
                }
                let request = String::from_utf8_lossy(&request).into_owned();
                let answers = script.iter_mut().find(|(part, answers)| request.contains(part) && !answers.is_empty());
                let (status, body) =
                    answers.map_or_else(|| (404, "unexpected request".to_owned()), |(_, answers)| answers.remove(0));
                record.lock().unwrap().push(request);
                let body = body.replace("{here}", &places.0).replace("{home}", &places.1);
                let more = match status {
                    SILENCE => {
                        silent.push(stream);
                        continue;
                    }
                    307 => format!("Location: {body}\r\n"),
                    401 => format!("WWW-Authenticate: {body}\r\n"),
                    _ => String::new(),
                };
                let length = body.len();
                let head =
                    format!("HTTP/1.1 {status} Words\r\n{more}Content-Length: {length}\r\nConnection: close\r\n\r\n");
                let _ = stream.write_all((head + &body).as_bytes()).await;
            }
        });
        MockServer { address, seen, home }
    }

    async fn find(&self, text: &str, variables: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let text = self.filled(&text.replace("{here}", "http://{here}"));
        addresses(&text, &self.environment(variables)).await
    }

    fn environment(&self, variables: &[(&str, &str)]) -> impl Fn(&str) -> Option<String> + Sync + use<> {
        let all = STAND_INS.iter().chain(&[("HOME", "{home}")]).chain(variables);
        let all: BTreeMap<String, String> = all.map(|(name, value)| ((*name).to_owned(), self.filled(value))).collect();
        move |name| all.get(name).cloned()
    }

    /// Writes a file below `HOME`.
    fn write(&self, name: &str, text: &str) {
        let path = self.home.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, self.filled(text)).unwrap();
    }

    /// Saves a file again, as PowerShell's `>` would.
    fn convert_to_utf16(&self, name: &str) {
        let path = self.home.path().join(name);
        let text = format!("\u{feff}{}", std::fs::read_to_string(&path).unwrap());
        std::fs::write(path, Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
    }

    fn filled(&self, text: &str) -> String {
        text.replace("{here}", &self.address).replace("{home}", self.home.path().to_str().unwrap())
    }

    fn requests(&self) -> Vec<String> {
        self.seen.lock().unwrap().clone()
    }
}

/// A field of the form in a request.
fn field(request: &str, name: &str) -> String {
    let fields = request.split_once("\r\n\r\n").unwrap().1.split('&');
    let value = fields.filter_map(|field| field.split_once('=')).find(|(key, _)| *key == name).unwrap_or_default().1;
    percent_encoding::percent_decode_str(value).decode_utf8().unwrap().into_owned()
}

fn rsa_key() -> rcgen::KeyPair {
    rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap()
}

/// The header and the claims of a JWT, after checking its signature.
fn verified(token: &str, key: &rcgen::KeyPair, algorithm: &'static aws_lc_rs::signature::RsaParameters) -> [Value; 2] {
    let (text, signature) = token.rsplit_once('.').unwrap();
    let key = aws_lc_rs::signature::UnparsedPublicKey::new(algorithm, key.public_key_raw());
    key.verify(text.as_bytes(), &URL_SAFE_NO_PAD.decode(signature).unwrap()).unwrap();
    let parts: [&str; 2] = text.split_once('.').unwrap().into();
    parts.map(|part| serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).unwrap()).unwrap())
}

fn is_whole(request: &[u8]) -> bool {
    let text = String::from_utf8_lossy(request);
    let Some((head, body)) = text.split_once("\r\n\r\n") else { return false };
    let length = head.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
    body.len() >= length.unwrap_or(0)
}

fn ok(bodies: &[&str]) -> Vec<(u16, String)> {
    bodies.iter().map(|body| (200, (*body).to_owned())).collect()
}

fn instances(private: &str, rest: &str) -> String {
    format!(
        "<?xml version=\"1.0\"?><DescribeInstancesResponse xmlns=\"http://ec2.amazonaws.com/doc/2016-11-15/\"><reservationSet>\
         <item><groupSet/><instancesSet><item><privateIpAddress>{private}</privateIpAddress><ipAddress>1.2.3.4</ipAddress>\
         <networkInterfaceSet><item><privateIpAddress>9.9.9.9</privateIpAddress><ipv6AddressesSet><item><ipv6Address>2001:db8::1\
         </ipv6Address></item></ipv6AddressesSet></item></networkInterfaceSet></item></instancesSet></item></reservationSet>\
         {rest}</DescribeInstancesResponse>"
    )
}

#[tokio::test]
async fn aws_lists_instances_with_a_tag() {
    let pages = [instances("10.0.0.1", "<nextToken>a+b</nextToken>"), instances("10.0.0.2", "")];
    let script = || vec![("DescribeInstances", ok(&[&pages[0], &pages[1]]))];
    let text = "provider=aws region=eu-west-1 tag_key=role tag_value=\"consul server\" access_key_id=id secret_access_key=s3cret \
                endpoint={here}";
    let api = MockServer::start(script()).await;
    assert_eq!(api.find(text, &[]).await.unwrap(), ["10.0.0.1", "10.0.0.2"]);
    let requests = api.requests();
    for part in ["Filter.1.Name=tag%3Arole", "Filter.1.Value.1=consul%20server", "/eu-west-1/ec2/aws4_request"] {
        assert!(requests[0].contains(part), "{part} is missing in {}", requests[0]);
    }
    assert!(requests[1].ends_with("&NextToken=a%2Bb") && !requests.concat().contains("s3cret"));
    for (kind, address) in [("public_v4", "1.2.3.4"), ("public_v6", "2001:db8::1"), ("unknown", "10.0.0.1")] {
        let api = MockServer::start(script()).await;
        assert_eq!(api.find(&format!("{text} addr_type={kind}"), &[]).await.unwrap()[0], address);
    }
}

#[tokio::test]
async fn aws_takes_region_and_credentials_of_the_instance() {
    let api = MockServer::start(vec![
        ("PUT /latest/api/token", ok(&["one", "two", "three"])),
        ("instance-identity/document", ok(&[r#"{"region": "eu-west-1"}"#])),
        ("security-credentials/ HTTP", ok(&["a-role\n"])),
        ("security-credentials/a-role", ok(&[r#"{"AccessKeyId": "id", "SecretAccessKey": "s", "Token": "session"}"#])),
        ("DescribeInstances", ok(&[&instances("10.0.0.1", "")])),
    ])
    .await;
    let here = [("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://{here}")];
    assert_eq!(api.find("provider=aws tag_key=a endpoint={here}", &here).await.unwrap(), ["10.0.0.1"]);
    assert!(api.requests().last().unwrap().to_lowercase().contains("x-amz-security-token: session"));
}

#[tokio::test]
async fn aws_takes_credentials_of_a_web_identity_and_of_the_shared_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let api = MockServer::start(vec![
        (
            "WebIdentityToken=a.token",
            ok(&["<R xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\"><C><AccessKeyId>role</AccessKeyId>\
                  <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken></C></R>"]),
        ),
        ("DescribeInstances", ok(&[&instances("10.0.0.1", ""), &instances("10.0.0.2", "")])),
    ])
    .await;
    let text = "provider=aws region=eu-west-1 tag_key=a endpoint={here} sts_endpoint={here}";
    let token = file("token", "a.token\n");
    let identity = [("AWS_WEB_IDENTITY_TOKEN_FILE", &*token), ("AWS_ROLE_ARN", "arn:aws:iam::1:role/r")];
    assert_eq!(api.find(text, &identity).await.unwrap(), ["10.0.0.1"]);
    let shared =
        file("shared", "[other]\naws_access_key_id=x\n[mine]\naws_access_key_id = id\naws_secret_access_key = s\n");
    let shared = [("AWS_SHARED_CREDENTIALS_FILE", &*shared), ("AWS_PROFILE", "mine")];
    assert_eq!(api.find(text, &shared).await.unwrap(), ["10.0.0.2"]);
    let requests = api.requests();
    assert!(requests[1].contains("Credential=role/") && requests[2].contains("Credential=id/"));
}

#[tokio::test]
async fn azure_lists_interfaces_with_a_tag_or_of_a_scale_set() {
    let interface = |address: &str, tags: &str| {
        format!(
            r#"{{"tags": {tags}, "properties": {{"ipConfigurations": [{{"properties": {{"privateIPAddress": "{address}"}}}}]}}}}"#
        )
    };
    let page = format!(
        r#"{{"value": [{}, {}]}}"#,
        interface("10.0.0.1", r#"{"role": "consul"}"#),
        interface("10.0.0.2", r#"{"role": "web"}"#)
    );
    let api = MockServer::start(vec![
        ("client_secret=a%2Fb%3D%3D", ok(&[r#"{"access_token": "t1"}"#])),
        ("/metadata/identity/oauth2/token", ok(&[r#"{"access_token": "t2"}"#])),
        ("/subscriptions/sub/providers/Microsoft.Network/networkInterfaces", ok(&[&page])),
        ("/virtualMachineScaleSets/set/networkInterfaces", ok(&[&page])),
    ])
    .await;
    let base = "provider=azure subscription_id=sub endpoint={here}";
    let secret = "tenant_id=t client_id=c secret_access_key='a/b=='";
    let login = [("AZURE_AUTHORITY_HOST", "http://{here}")];
    let found = api.find(&format!("{base} {secret} tag_name=role tag_value=consul"), &login).await;
    assert_eq!(found.unwrap(), ["10.0.0.1"]);
    let machine = [("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://{here}")];
    let found = api.find(&format!("{base} resource_group=g vm_scale_set=set"), &machine).await;
    assert_eq!(found.unwrap(), ["10.0.0.1", "10.0.0.2"]);
    assert!(api.requests()[3].to_lowercase().contains("authorization: bearer t2"));
    let error = api.find(base, &machine).await.unwrap_err();
    assert!(error.contains("either tag_name and tag_value, or resource_group and vm_scale_set"), "{error}");
}

#[tokio::test]
async fn digitalocean_lists_droplets_with_a_tag() {
    let page = |address: &str, region: &str, links: &str| {
        format!(
            r#"{{"droplets": [{{"region": {{"slug": "{region}"}}, "networks": {{"v4": [{{"type": "public", "ip_address": "1.1.1.1"}},
                {{"type": "private", "ip_address": "{address}"}}]}}}}], "links": {links}}}"#
        )
    };
    let next = r#"{"pages": {"next": "https://api.digitalocean.com/v2/droplets?page=2"}}"#;
    let pages = [page("10.0.0.1", "ams3", next), page("10.0.0.2", "fra1", "{}")];
    let api = MockServer::start(vec![("tag_name=a%20tag", ok(&[&pages[0], &pages[1], &pages[0], &pages[1]]))]).await;
    let text = "provider=digitalocean tag_name=\"a tag\" api_token=t endpoint={here}";
    assert_eq!(api.find(text, &[]).await.unwrap(), ["10.0.0.1", "10.0.0.2"]);
    assert_eq!(api.find(&format!("{text} region=fra1"), &[]).await.unwrap(), ["10.0.0.2"]);
}

#[tokio::test]
async fn gce_lists_instances_with_a_tag() {
    let page = r#"{"items": {
        "zones/europe-west1-b": {"instances": [
            {"tags": {"items": ["consul"]}, "networkInterfaces": [{"networkIP": "10.0.0.1"}, {"networkIP": "10.1.0.1"}]},
            {"networkInterfaces": [{"networkIP": "10.0.0.2"}]}]},
        "zones/us-east1-b": {"instances": [{"tags": {"items": ["consul"]}, "networkInterfaces": [{"networkIP": "10.0.0.3"}]}]},
        "zones/us-east1-c": {"warning": {"code": "NO_RESULTS_ON_PAGE"}}}}"#;
    let api = MockServer::start(vec![
        ("service-accounts/default/token", ok(&[r#"{"access_token": "t"}"#])),
        ("project/project-id", ok(&["a-project"])),
        ("/compute/v1/projects/a-project/aggregated/instances", ok(&[page])),
    ])
    .await;
    let text = "provider=gce tag_value=consul zone_pattern=europe-.* endpoint={here}";
    assert_eq!(api.find(text, &[("GCE_METADATA_HOST", "{here}")]).await.unwrap(), ["10.0.0.1"]);
}

#[tokio::test]
async fn kubernetes_lists_pods_that_are_ready() {
    let pod = |address: &str, status: &str, annotations: &str| {
        format!(
            r#"{{"metadata": {{"annotations": {annotations}}}, "spec": {{"containers": [{{"ports": [{{"name": "serf",
                "containerPort": 8301, "hostPort": 18301}}]}}]}}, "status": {{"phase": "Running", "podIP": "{address}",
                "hostIP": "192.168.0.1", "conditions": [{{"type": "Ready", "status": "{status}"}}]}}}}"#
        )
    };
    let port = |name: &str| format!(r#"{{"consul.hashicorp.com/auto-join-port": "{name}"}}"#);
    let pods = [pod("10.0.0.1", "True", "{}"), pod("10.0.0.2", "False", "{}"), pod("10.0.0.3", "True", &port("serf"))];
    let page = format!(r#"{{"metadata": {{}}, "items": [{}]}}"#, pods.join(", "));
    let api =
        MockServer::start(vec![("namespaces/apps/pods?limit=500&labelSelector=app%3Dconsul", ok(&[&page, &page]))])
            .await;
    let text = "provider=k8s namespace=apps label_selector=\"app=consul\" endpoint={here}";
    assert_eq!(api.find(text, &[]).await.unwrap(), ["10.0.0.1", "10.0.0.3:8301"]);
    let on_host = api.find(&format!("{text} host_network=True"), &[]).await;
    assert_eq!(on_host.unwrap(), ["192.168.0.1", "192.168.0.1:18301"]);
}

#[tokio::test]
async fn overload_is_retried_and_other_errors_are_reported() {
    let text = "provider=digitalocean tag_name=t api_token=s3cret endpoint={here}";
    let api = MockServer::start(vec![("droplets", vec![(503, String::new()), (200, "{}".to_owned())])]).await;
    assert_eq!(api.find(text, &[]).await, Ok(Vec::new()));
    let api = MockServer::start(vec![("droplets", vec![(401, "Unable to authenticate you".to_owned())])]).await;
    let error = api.find(text, &[]).await.unwrap_err();
    assert!(
        error.starts_with("discover-digitalocean: ") && error.contains("401 Words: Unable to authenticate"),
        "{error}"
    );
    assert!(!error.contains("s3cret") && api.requests().len() == 1);
}

#[tokio::test]
async fn a_redirect_of_the_api_is_followed() {
    let api = MockServer::start(vec![("droplets", vec![(307, "/moved".to_owned())]), ("/moved", ok(&["{}"]))]).await;
    assert_eq!(api.find("provider=digitalocean tag_name=t api_token=t endpoint={here}", &[]).await, Ok(Vec::new()));
    assert!(api.requests()[1].contains("Bearer t\r\n"));
}

#[tokio::test]
async fn a_list_without_an_end_is_reported() {
    let pages = [r#"{"metadata": {"continue": "more"}}"#; super::request::PAGES_MAX + 1];
    let api = MockServer::start(vec![("pods", ok(&pages))]).await;
    let error = api.find("provider=k8s endpoint={here}", &[]).await.unwrap_err();
    assert!(error.contains("more than 100 pages") && api.requests().len() == 100, "{error}");
}

#[tokio::test]
async fn azure_sends_its_token_only_to_its_api() {
    let page = |next: &str| json!({"value": [{"tags": null}], "nextLink": next}).to_string();
    let api = MockServer::start(vec![
        ("oauth2/token", ok(&[r#"{"access_token": "t"}"#])),
        ("/subscriptions/", ok(&[&page("http://{here}/subscriptions/2"), &page("http://{here}@127.0.0.1:1/")])),
    ])
    .await;
    let error = api.find("provider=azure subscription_id=s tag_name=a tag_value=b endpoint={here}", &[]).await;
    assert!(error.unwrap_err().ends_with("the next page is on another server") && api.requests().len() == 3);
}

#[test]
fn unsupported_options_are_reported() {
    for (text, part) in [
        ("provider=vsphere x=s3cret", "provider=vsphere is not supported yet; these are: aws, azure"),
        ("provider=gce zone_pattern=\"(\"", "zone_pattern: "),
        ("provider=aws tag_key", "tag_key: missing '='"),
    ] {
        let error = check(text).unwrap_err();
        assert!(error.contains(part) && !error.contains("s3cret"), "{error}");
    }
}

#[tokio::test]
async fn aws_lists_ecs_tasks_with_a_tag_in_all_clusters() {
    let task = |role: &str, status: &str, address: &str| {
        let details = json!([{ "name": "subnetId", "value": "s" }, { "name": "privateIPv4Address", "value": address }]);
        let tags = json!([{ "key": "role", "value": role }]);
        json!({ "desiredStatus": status, "tags": tags, "attachments": [{ "details": details }] })
    };
    let tasks = [
        task("server", "RUNNING", "10.0.0.1"),
        task("web", "RUNNING", "10.0.0.2"),
        task("server", "STOPPED", "10.0.0.3"),
    ];
    let api = MockServer::start(vec![
        (".ListClusters", ok(&[r#"{"clusterArns": ["empty"], "nextToken": "more"}"#, r#"{"clusterArns": ["b"]}"#])),
        (".ListTasks", ok(&[r#"{"taskArns": []}"#, r#"{"taskArns": ["1", "2", "3"]}"#])),
        (".DescribeTasks", ok(&[&json!({ "tasks": tasks }).to_string()])),
    ])
    .await;
    let text = "provider=aws service=ecs ecs_family=consul region=eu-west-1 tag_key=role tag_value=server \
                access_key_id=id secret_access_key=s endpoint={here}";
    assert_eq!(api.find(text, &[]).await.unwrap(), ["10.0.0.1"]);
    let parts =
        ["/eu-west-1/ecs/aws4_request", r#""nextToken":"more""#, r#""family":"consul""#, r#""cluster":"b""#, "TAGS"];
    for (request, part) in api.requests().iter().zip(parts) {
        assert!(request.contains(part), "{part} is missing in {request}");
    }
}

#[tokio::test]
async fn k8s_uses_the_current_context_of_a_kubeconfig() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("token"), "s3cret\n").unwrap();
    let plugin =
        r#"exec: { command: printenv, args: [A], env: [{ name: A, value: '{"status": {"token": "s3cret"}}' }] }"#;
    for (user, error) in [
        ("token: s3cret", None),
        ("tokenFile: token", None),
        (plugin, None),
        ("exec: { command: 'false' }", Some("false: exit status: 1")),
        ("auth-provider: { name: gcp }", Some("not supported yet")),
        ("token: 's3cret", Some("invalid YAML in line 8")),
    ] {
        let pods = r#"{"items": [{"status": {"phase": "Running", "podIP": "10.0.0.1"}}]}"#;
        let api = MockServer::start(vec![("Bearer s3cret\r\n", ok(&[pods]))]).await;
        let config = format!(
            "current-context: b\ncontexts:\n- name: a\n- {{ name: b, context: {{ cluster: c, user: u }} }}\n\
             clusters: [{{ name: c, cluster: {{ server: 'http://{}' }} }}]\nusers:\n- name: u\n  user: {{ {user} }}",
            api.address
        );
        std::fs::write(dir.path().join("config"), config).unwrap();
        match (api.find(&format!("provider=k8s kubeconfig={}/config", dir.path().display()), &[]).await, error) {
            (Ok(found), None) => assert_eq!(found, ["10.0.0.1"]),
            (Err(said), Some(part)) => assert!(said.contains(part) && !said.contains("s3cret"), "{said}"),
            other => panic!("{user}: {other:?}"),
        }
    }
}
