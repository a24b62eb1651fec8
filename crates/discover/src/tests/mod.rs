//! Each provider, tested with a mock of its API and its metadata service on loopback.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::{addresses, check};

/// A mock server. Each request gets the next response of the script entry whose text it contains.
struct MockServer {
    address: String,
    seen: Arc<Mutex<Vec<String>>>,
}

type Script = Vec<(&'static str, Vec<(u16, String)>)>;

impl MockServer {
    async fn start(script: Script) -> MockServer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let seen = Arc::new(Mutex::new(Vec::new()));
        let record = Arc::clone(&seen);
        tokio::spawn(async move {
            let mut script: Script = script;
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
                let head =
                    format!("HTTP/1.1 {status} Words\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
                let _ = stream.write_all((head + &body).as_bytes()).await;
            }
        });
        MockServer { address, seen }
    }

    async fn find(&self, text: &str, variables: &[(&str, &str)]) -> Result<Vec<String>, String> {
        // No test may reach the real metadata service, whatever goes wrong.
        let variables: BTreeMap<String, String> = [("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://{here}")]
            .iter()
            .chain(variables)
            .map(|(name, value)| ((*name).to_owned(), value.replace("{here}", &self.address)))
            .collect();
        let text = text.replace("{here}", &format!("http://{}", self.address));
        addresses(&text, &|name| variables.get(name).cloned()).await
    }

    fn requests(&self) -> Vec<String> {
        self.seen.lock().unwrap().clone()
    }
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
    for (kind, address) in [("public_v4", "1.2.3.4"), ("public_v6", "2001:db8::1")] {
        let api = MockServer::start(script()).await;
        assert_eq!(api.find(&format!("{text} addr_type={kind}"), &[]).await.unwrap(), [address, address]);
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
    let on_host = api.find(&format!("{text} host_network=true"), &[]).await;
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
        ("auth-provider: { name: oidc }", Some("not supported yet")),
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
