//! The gRPC services that Consul Dataplane and the controllers of consul-k8s call. All calls go to a follower.

use conformance::{Agent, Value, free_port, json};
use futures_util::StreamExt as _;
use prost::Message;
use rcgen::KeyPair;
use tokio::net::TcpStream;
use tonic::{Code, Request, Status};
use xds::Kind;
use xds::dataplane::{BootstrapParams, BootstrapRequest, Features};
use xds::message::{DELTA_PATH, DeltaDiscoveryRequest, Node};

use crate::clusters::ca::enrollment::jwt;
use crate::clusters::datacenters::{pool, server};
use crate::fixture::RECOVERY;
use crate::harness::{Home, Process, WAIT_TIMEOUT, wait_until};

const ROOT: &str = "11111111-2222-3333-4444-555555555555";
const FEATURES: &str = "/hashicorp.consul.dataplane.DataplaneService/GetSupportedDataplaneFeatures";
const BOOTSTRAP: &str = "/hashicorp.consul.dataplane.DataplaneService/GetEnvoyBootstrapParams";
const LOGIN: &str = "/hashicorp.consul.acl.ACLService/Login";
const LOGOUT: &str = "/hashicorp.consul.acl.ACLService/Logout";
const DNS: &str = "/hashicorp.consul.dns.DNSService/Query";
const WATCH_SERVERS: &str = "http://server/hashicorp.consul.serverdiscovery.ServerDiscoveryService/WatchServers";

/// Fits a login, its token, and a server.
#[derive(Clone, PartialEq, Message)]
struct Pair {
    #[prost(string, tag = "1")]
    first: String,
    #[prost(string, tag = "2")]
    second: String,
}

#[derive(Clone, PartialEq, Message)]
struct Pairs {
    #[prost(message, repeated, tag = "1")]
    list: Vec<Pair>,
}

#[derive(Clone, PartialEq, Message)]
struct Packet {
    #[prost(bytes, tag = "1")]
    bytes: Vec<u8>,
    #[prost(int32, tag = "2")]
    protocol: i32,
}

struct Servers {
    leader: Process,
    port: u16,
    config: String,
    _follower: Process,
    _homes: [Home; 2],
}

impl Servers {
    fn start() -> Self {
        let tokens =
            format!(r#"tokens {{ initial_management = "{ROOT}" agent = "{ROOT}" agent_recovery = "{RECOVERY}" }}"#);
        let config =
            format!(r#"connect {{ enabled = true }} acl {{ enabled = true default_policy = "deny" {tokens} }}"#);
        let (first, leader) = server("dc1", "s1", &config, None);
        let (port, (home, follower)) = (free_port(), server("dc1", "s2", &config, Some(&leader)));
        let gossip = pool(&follower, false).replace("127.0.0.1:", "-serf-lan-port=");
        follower.crash();
        let home = home.flag(format!("-grpc-port={port}")).flag(gossip);
        let follower = home.start_alone();
        wait_until("the follower has a leader", || {
            follower.get("/v1/acl/tokens").header("X-Consul-Token", ROOT).send().code == 200
        });
        Servers { leader, port, config, _follower: follower, _homes: [first, home] }
    }

    async fn call<A: Message + Default + 'static>(
        &self,
        path: &'static str,
        token: &str,
        message: impl Message + 'static,
    ) -> Result<A, Code> {
        let mut request = Request::new(message);
        request.metadata_mut().insert("x-consul-token", token.parse().expect("the token is ASCII"));
        let stream = Box::new(TcpStream::connect(("127.0.0.1", self.port)).await.expect("the port is open"));
        net::grpc::call(stream, path, request).await.map(tonic::Response::into_inner).map_err(|status| status.code())
    }

    fn token(&self, service: &str) -> String {
        let token = put(&self.leader, "/v1/acl/token", &json!({"ServiceIdentities": [{"ServiceName": service}]}));
        token["SecretID"].as_str().expect("a new token has a secret").to_owned()
    }
}

#[track_caller]
fn put(agent: &Agent, path: &str, body: &Value) -> Value {
    agent.put_json(path, body).header("X-Consul-Token", ROOT).status(200).json()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_proxy_gets_its_bootstrap_parameters_at_once() {
    let servers = Servers::start();
    let logs = json!({"Enabled": true, "TextFormat": "%START_TIME%"});
    let defaults = json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"limit": 3}, "AccessLogs": logs});
    put(&servers.leader, "/v1/config", &defaults);
    let request =
        |node: &str, id: &str| BootstrapRequest { node_name: node.into(), service_id: id.into(), ..Default::default() };
    for number in 0..20 {
        let (id, token) = (format!("web-{number}"), servers.token("web"));
        let service = json!({"ID": id, "Service": "web-proxy", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "web"}});
        put(
            &servers.leader,
            "/v1/catalog/register",
            &json!({"Node": "virtual", "Address": "127.0.0.9", "Service": service}),
        );
        let params: BootstrapParams = servers.call(BOOTSTRAP, &token, request("Virtual", &id)).await.unwrap();
        assert_eq!(
            (params.kind, &*params.service, &*params.node_name, &*params.datacenter),
            (2, "web", "virtual", "dc1")
        );
        assert!(params.config.unwrap().fields.contains_key("limit") && params.access_logs[0].contains("%START_TIME%"));
        assert_eq!(servers.call(FEATURES, &servers.token("web"), ()).await, Ok(Features::supported()));
    }
    for (token, request, code) in [
        ("", request("virtual", "web-0"), Code::PermissionDenied),
        ("unknown", request("virtual", "web-0"), Code::Unauthenticated),
        (ROOT, request("virtual", "other"), Code::NotFound),
        (ROOT, request("other", "web-0"), Code::NotFound),
        (ROOT, request("", "web-0"), Code::InvalidArgument),
        (ROOT, BootstrapRequest { namespace: "team".into(), ..request("virtual", "web-0") }, Code::InvalidArgument),
    ] {
        assert_eq!(servers.call::<BootstrapParams>(BOOTSTRAP, token, request.clone()).await, Err(code), "{request:?}");
    }
    for token in ["", "unknown"] {
        assert_eq!(servers.call::<Features>(FEATURES, token, ()).await, Err(Code::Unauthenticated));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_gives_a_token_until_its_logout() {
    let (servers, [issuer, stranger]) =
        (Servers::start(), [(); 2].map(|()| KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap()));
    let method = json!({"Name": "pods", "Type": "jwt", "Config": {"JWTValidationPubKeys": [issuer.public_key_pem()],
         "ClaimMappings": {"sub": "name"}}});
    put(&servers.leader, "/v1/acl/auth-method", &method);
    let rule = json!({"AuthMethod": "pods", "Selector": "value.name == web", "BindType": "service", "BindName": "web"});
    put(&servers.leader, "/v1/acl/binding-rule", &rule);
    let login = async |method: &str, bearer: String| {
        servers.call::<Pairs>(LOGIN, "", Pair { first: method.into(), second: bearer }).await
    };

    let secret = login("pods", jwt(&issuer, "web")).await.unwrap().list.remove(0).second;
    assert!(servers.call::<Features>(FEATURES, &secret, ()).await.is_ok());
    assert_eq!(login("other", jwt(&issuer, "web")).await, Err(Code::InvalidArgument));
    assert_eq!(login("pods", jwt(&stranger, "web")).await, Err(Code::Unauthenticated));
    assert_eq!(login("pods", jwt(&issuer, "db")).await, Err(Code::PermissionDenied));

    for (token, result) in
        [(&*secret, Ok(())), (&secret, Ok(())), ("", Err(Code::InvalidArgument)), (ROOT, Err(Code::PermissionDenied))]
    {
        assert_eq!(servers.call(LOGOUT, "", token.to_owned()).await, result);
    }
    servers.leader.get("/v1/acl/token/self").header("X-Consul-Token", &secret).status(403);
}

#[tokio::test(flavor = "multi_thread")]
async fn dns_answers_depend_on_the_token_and_the_protocol() {
    let servers = Servers::start();
    for number in 0..40 {
        let service = json!({"ID": format!("db-{number}"), "Service": "db", "Address": format!("10.0.0.{number}")});
        put(
            &servers.leader,
            "/v1/catalog/register",
            &json!({"Node": "virtual", "Address": "127.0.0.9", "Service": service}),
        );
    }
    let (token, question) =
        (servers.token("web"), b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x02db\x07service\x06consul\0\0\x01\0\x01");
    let answers = async |token: &str, bytes: &[u8], protocol| {
        servers.call::<Packet>(DNS, token, Packet { bytes: bytes.into(), protocol }).await.map(|reply| reply.bytes[7])
    };
    assert_eq!(answers(&token, question, 1).await, Ok(40));
    assert_eq!(answers(&token, question, 2).await, Ok(3));
    assert_eq!(answers("", question, 1).await, Ok(0));
    assert_eq!(answers("unknown", question, 1).await, Err(Code::Unauthenticated));
    assert_eq!(answers(&token, question, 0).await, Err(Code::InvalidArgument));
    assert_eq!(answers(&token, b"short", 2).await, Err(Code::InvalidArgument));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_of_servers_follows_the_cluster() {
    let servers = Servers::start();
    let (client, connection) =
        h2::client::handshake(TcpStream::connect(("127.0.0.1", servers.port)).await.unwrap()).await.unwrap();
    tokio::spawn(connection);
    let watch = async |token: &str| {
        let request = http::Request::post(WATCH_SERVERS).header("x-consul-token", token).body(()).unwrap();
        let (response, mut body) = client.clone().ready().await.unwrap().send_request(request, false).unwrap();
        body.send_data(bytes::Bytes::from_static(&[0; 5]), true).unwrap();
        response.await.unwrap().into_body()
    };
    let mut refused = watch("").await;
    assert!(refused.data().await.is_none());
    assert_eq!(refused.trailers().await.unwrap().unwrap()["grpc-status"], "16");

    let mut stream = watch(&servers.token("web")).await;
    let mut lists = futures_util::stream::poll_fn(move |cx| stream.poll_data(cx))
        .map(|frame| Pairs::decode(&frame.unwrap()[5..]).unwrap().list);
    let mut until = async |count: usize| {
        let mut fitting = lists.by_ref().filter(|list| std::future::ready(list.len() == count));
        tokio::time::timeout(WAIT_TIMEOUT, fitting.next()).await.unwrap().unwrap()
    };
    let id = servers.leader.get("/v1/agent/self").header("X-Consul-Token", ROOT).json()["Config"]["NodeID"].take();
    assert!(until(2).await.iter().any(|server| server.first == id && server.second == "127.0.0.1"));
    let (_home, third) = server("dc1", "s3", &servers.config, Some(&servers.leader));
    until(3).await;
    third.crash();
    until(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_without_a_leader_sends_its_proxies_away() {
    let servers = Servers::start();
    let service =
        json!({"Service": "proxy", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "web"}});
    let pod = json!({"Node": "virtual", "Address": "127.0.0.9", "Service": service});
    put(&servers.leader, "/v1/catalog/register", &pod);

    let socket = TcpStream::connect(("127.0.0.1", servers.port)).await.unwrap();
    let (mut client, connection) = h2::client::handshake(socket).await.unwrap();
    tokio::spawn(connection);
    let request = http::Request::post(format!("http://server{DELTA_PATH}")).header("x-consul-token", ROOT);
    let (response, mut requests) = client.send_request(request.body(()).unwrap(), false).unwrap();

    let node = Some(Node::in_catalog("virtual", "proxy"));
    let first = DeltaDiscoveryRequest { node, type_url: Kind::Cluster.type_url(), ..Default::default() };
    let length = u32::try_from(first.encoded_len()).unwrap().to_be_bytes();
    requests.send_data([&[0][..], &length, &first.encode_to_vec()].concat().into(), false).unwrap();
    let mut responses = response.await.unwrap().into_body();
    assert!(responses.data().await.is_some(), "the proxy has got no clusters");

    servers.leader.crash();
    let ending = async {
        while responses.data().await.is_some() {}
        responses.trailers().await.unwrap().unwrap()
    };
    let status = Status::from_header_map(&tokio::time::timeout(2 * WAIT_TIMEOUT, ending).await.unwrap()).unwrap();
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert!(status.message().contains("no contact with a leader"), "{status}");
}
