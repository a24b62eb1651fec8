//! Tests of the events that subscribers receive.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use acl::{AllowAll, DefaultPolicy, Secret};
use futures_util::StreamExt as _;
use net::grpc::Messages;
use prost::Message as _;
use server::{Config, ReadMode, RemoteToken};
use state::acl::{AclCommand, Policy, PolicyBatchSet, Token, TokenBatchSet};
use state::catalog::{DeregisterRequest, NodeService, RegisterRequest, ServiceQuery};
use state::health::{HealthCheck, HealthServiceNodes};
use state::{Command, Index, ReadSet, execute};
use tokio::time::timeout;
use tonic::{Code, Status};
use wire::time::GoTime;

use super::message::{self, CheckServiceNode, Event, NamedSubject, Payload, SERVICE_HEALTH, Subject, SubscribeRequest};
use super::{Feeds, subscribe};
use crate::LocalServer;
use crate::tests::{config, start};

/// The timeout for every wait in these tests.
const TIMEOUT: Duration = Duration::from_secs(20);

fn server(acls: Option<DefaultPolicy>) -> LocalServer {
    let config = Config { acls, ..config() };
    start(config)
}

async fn write(server: &LocalServer, command: Command) {
    server.write(command, &AllowAll).await.unwrap();
}

async fn put(server: &LocalServer, node: &str, service: &str, status: &str) {
    let check = HealthCheck {
        node: node.into(),
        check_id: format!("{service}-check"),
        status: status.into(),
        service_id: service.into(),
        ..HealthCheck::default()
    };
    let request = RegisterRequest {
        node: node.into(),
        address: "10.0.0.1".into(),
        service: Some(Arc::new(NodeService { id: service.into(), service: "web".into(), ..NodeService::default() })),
        check: Some(check),
        ..RegisterRequest::default()
    };
    write(server, Command::Register(request)).await;
}

async fn remove(server: &LocalServer, node: &str, service: &str) {
    let request = DeregisterRequest { node: node.into(), service_id: service.into(), ..DeregisterRequest::default() };
    write(server, Command::Deregister(request)).await;
}

fn index_of_web(server: &LocalServer) -> u64 {
    let query = HealthServiceNodes(ServiceQuery { service_name: "web".into(), ..ServiceQuery::default() });
    execute(&query, &server.state(), &mut ReadSet::default(), &AllowAll).unwrap().index.0
}

fn request_of(topic: i32) -> SubscribeRequest {
    SubscribeRequest { topic, ..SubscribeRequest::default() }
}

fn request(index: u64, token: &str) -> SubscribeRequest {
    let subject = Subject::Named(NamedSubject { key: "web".into(), ..NamedSubject::default() });
    SubscribeRequest { index, token: token.into(), subject: Some(subject), ..request_of(SERVICE_HEALTH) }
}

/// A simulated client with its copy of the data.
struct View {
    messages: Messages<Event>,
    index: u64,
    instances: BTreeMap<String, String>,
}

impl View {
    async fn open(server: &LocalServer, request: &SubscribeRequest) -> View {
        View::sharing(server, Arc::default(), request).await
    }

    async fn sharing(server: &LocalServer, feeds: Arc<Feeds>, request: &SubscribeRequest) -> View {
        let messages = subscribe(server.clone(), feeds, request.clone());
        let mut view = View { messages, index: 0, instances: BTreeMap::new() };
        if request.index > 0 {
            assert_eq!(view.event().await.unwrap().payload, Some(Payload::NewSnapshotToFollow(true)));
        }
        loop {
            let event = view.event().await.unwrap();
            match event.payload {
                Some(Payload::EndOfSnapshot(true)) => {
                    view.index = event.index;
                    return view;
                }
                _ => view.take(event),
            }
        }
    }

    async fn event(&mut self) -> Result<Event, Status> {
        timeout(TIMEOUT, self.messages.next()).await.expect("something is said").expect("no end yet")
    }

    fn take(&mut self, event: Event) {
        self.index = event.index;
        match event.payload {
            Some(Payload::Batch(batch)) => batch.events.into_iter().for_each(|event| self.take(event)),
            Some(Payload::ServiceHealth(update)) => {
                let instance = CheckServiceNode::decode(update.instance).unwrap();
                let key = format!("{}/{}", instance.node.unwrap().node, instance.service.unwrap().id);
                if update.op == message::REGISTER {
                    let status = instance.checks.iter().map(|check| &*check.status).collect::<Vec<_>>().join(" ");
                    self.instances.insert(key, status);
                } else {
                    self.instances.remove(&key).expect("it was there");
                }
            }
            other => panic!("{other:?}"),
        }
    }

    /// Applies updates until an index is reached.
    async fn reach(&mut self, index: u64) {
        while self.index < index {
            let event = self.event().await.unwrap();
            self.take(event);
        }
    }

    fn text(&self) -> String {
        let rows = self.instances.iter().map(|(key, status)| format!("{key}={status}"));
        rows.collect::<Vec<_>>().join(",")
    }
}

#[tokio::test]
async fn a_subscriber_has_what_the_query_answers() {
    let server = server(None);
    put(&server, "a", "web-1", "passing").await;
    put(&server, "b", "web-1", "passing").await;
    let feeds = Arc::default();
    let mut view = View::sharing(&server, Arc::clone(&feeds), &request(0, "")).await;
    assert_eq!((view.text().as_str(), view.index), ("a/web-1=passing,b/web-1=passing", index_of_web(&server)));
    put(&server, "a", "web-1", "critical").await;
    view.reach(index_of_web(&server)).await;
    assert_eq!(view.text(), "a/web-1=critical,b/web-1=passing");
    remove(&server, "b", "web-1").await;
    put(&server, "c", "web-2", "warning").await;
    view.reach(index_of_web(&server)).await;
    assert_eq!(view.text(), "a/web-1=critical,c/web-2=warning");
    // A client that subscribes again gets a new snapshot.
    let again = View::sharing(&server, feeds, &request(view.index, "")).await;
    assert_eq!((again.text(), again.index), (view.text(), view.index));
    assert_eq!(server.registry().parked(), 3, "one feed and two tokens are watched");
    drop((view, again));
    timeout(TIMEOUT, async {
        while server.registry().parked() > 0 {
            tokio::task::yield_now().await;
        }
    })
    .await
    .expect("a feed without subscribers is removed");
}

#[tokio::test]
async fn a_slow_subscriber_is_told_the_difference_only() {
    let server = server(None);
    let feeds = Arc::default();
    put(&server, "a", "web-1", "passing").await;
    let mut view = View::sharing(&server, Arc::clone(&feeds), &request(0, "")).await;
    for round in 0..50 {
        put(&server, "a", "web-1", if round % 2 == 0 { "critical" } else { "warning" }).await;
        put(&server, "b", "web-1", "passing").await;
        remove(&server, "b", "web-1").await;
    }
    put(&server, "c", "web-1", "passing").await;
    let last = index_of_web(&server);
    // The feed has seen everything before the subscriber looks.
    let mut late = View::sharing(&server, Arc::clone(&feeds), &request(0, "")).await;
    late.reach(last).await;
    let mut events = 0;
    while view.index < last {
        let event = view.event().await.unwrap();
        view.take(event);
        events += 1;
    }
    assert_eq!((view.text().as_str(), events), ("a/web-1=warning,c/web-1=passing", 1));
}

#[tokio::test]
async fn the_index_comes_with_the_last_of_many_changes() {
    let server = server(None);
    let feeds = Arc::default();
    let mut view = View::sharing(&server, Arc::clone(&feeds), &request(0, "")).await;
    let before = view.index;
    let output = "x".repeat(200 << 10);
    for node in ["a", "b", "c", "d"] {
        let check = HealthCheck { node: node.into(), output: output.clone(), ..HealthCheck::default() };
        let request = RegisterRequest {
            node: node.into(),
            address: "10.0.0.1".into(),
            service: Some(Arc::new(NodeService { service: "web".into(), ..NodeService::default() })),
            check: Some(HealthCheck { check_id: "c".into(), ..check }),
            ..RegisterRequest::default()
        };
        write(&server, Command::Register(request)).await;
    }
    let last = index_of_web(&server);
    View::sharing(&server, Arc::clone(&feeds), &request(0, "")).await.reach(last).await;
    let mut told = Vec::new();
    while view.index < last {
        let event = view.event().await.unwrap();
        view.take(event);
        told.push((view.index, view.instances.len()));
    }
    assert_eq!(told, [(before, 2), (last, 4)]);
}

const POLICY: &str = "00000000-1111-0000-0000-000000000000";

fn policy(rules: &str) -> Command {
    let policy = Policy { id: POLICY.into(), name: "p".into(), rules: rules.into(), ..Policy::default() };
    Command::Acl(AclCommand::PolicySet(PolicyBatchSet { policies: vec![policy] }))
}

/// Its secret is `secret`, and it has the one policy.
async fn create_token(server: &LocalServer) {
    let token = Token {
        accessor_id: "00000000-2222-0000-0000-000000000000".into(),
        secret_id: Secret::new("secret"),
        policies: vec![serde_json::from_value(serde_json::json!({ "ID": POLICY })).unwrap()],
        ..Token::default()
    };
    let batch = TokenBatchSet { tokens: vec![token], allow_missing_links: true, ..TokenBatchSet::default() };
    write(server, Command::Acl(AclCommand::TokenSet(batch))).await;
}

#[tokio::test]
async fn only_a_writer_gets_the_headers_of_a_check() {
    let server = server(Some(DefaultPolicy::Deny));
    let check = serde_json::json!({"Node": "a", "CheckID": "c", "ServiceID": "web", "Definition": {"Header": {"A": ["hunter2"]}}});
    let service =
        serde_json::json!({"Node": "a", "Address": "a", "Service": {"ID": "web", "Service": "web"}, "Check": check});
    write(&server, Command::Register(serde_json::from_value(service).unwrap())).await;

    for (access, expected) in [("read", "<hidden>"), ("write", "hunter2")] {
        write(&server, policy(&format!(r#"service "web" {{ policy = "{access}" }} node "a" {{ policy = "read" }}"#)))
            .await;
        create_token(&server).await;

        let event =
            timeout(TIMEOUT, subscribe(server.clone(), Arc::default(), request(0, "secret")).next()).await.unwrap();
        assert!(String::from_utf8_lossy(&event.unwrap().unwrap().encode_to_vec()).contains(expected), "{access}");
    }
}

#[tokio::test]
async fn events_are_filtered_by_token_and_reset_on_acl_change() {
    let server = server(Some(DefaultPolicy::Deny));
    put(&server, "a", "web-1", "passing").await;
    put(&server, "b", "web-1", "passing").await;
    write(&server, policy(r#"service "web" { policy = "read" } node "a" { policy = "read" }"#)).await;
    create_token(&server).await;
    let mut view = View::open(&server, &request(0, "secret")).await;
    assert_eq!(view.text(), "a/web-1=passing");
    assert_eq!(View::open(&server, &request(0, "")).await.text(), "");
    put(&server, "b", "web-1", "critical").await;
    put(&server, "a", "web-1", "critical").await;
    view.reach(index_of_web(&server)).await;
    assert_eq!(view.text(), "a/web-1=critical");
    write(&server, policy(r#"service "web" { policy = "read" } node_prefix "" { policy = "read" }"#)).await;
    let ended = view.event().await.unwrap_err();
    assert_eq!((ended.code(), ended.message()), (Code::Aborted, "subscription closed by server, ACL change occurred"));
    assert!(view.messages.next().await.is_none());
    assert_eq!(View::open(&server, &request(0, "secret")).await.text(), "a/web-1=critical,b/web-1=critical");
    let mut unknown = subscribe(server.clone(), Arc::default(), request(0, "nobody's"));
    assert!(unknown.next().await.unwrap().unwrap_err().message().ends_with("ACL not found"));
}

#[tokio::test]
async fn an_expired_token_of_the_primary_gets_no_more_events() {
    let server = server(Some(DefaultPolicy::Deny));
    let expires_at = |second| {
        let token = RemoteToken { may: Arc::new(AllowAll), expires: Some(GoTime::from_unix(second, 0)) };
        server.set_remote_token(&Secret::new("remote"), Some(token));
    };
    put(&server, "n1", "a", "passing").await;
    expires_at(1 << 35);
    let mut view = View::open(&server, &request(0, "remote")).await;
    expires_at(1);
    assert!(server.authorizer("remote").is_err());
    put(&server, "n1", "a", "critical").await;
    assert_eq!(view.event().await.unwrap_err().code(), Code::Aborted);
}

#[tokio::test]
async fn restore_ends_subscriptions() {
    let server = server(None);
    put(&server, "a", "web-1", "passing").await;
    let archive = server.save_snapshot(ReadMode::Default).await.unwrap().to_bytes().unwrap();
    let mut view = View::open(&server, &request(0, "")).await;
    server.restore_snapshot(Box::pin(futures_util::stream::iter([Ok(archive)]))).await.unwrap();
    assert_eq!(view.event().await.unwrap_err().code(), Code::Aborted);
    assert_eq!(View::open(&server, &request(0, "")).await.text(), "a/web-1=passing");
}

#[tokio::test]
async fn unsupported_subscriptions_are_rejected() {
    let server = server(None);
    let refused = |request: SubscribeRequest| {
        let mut messages = subscribe(server.clone(), Arc::default(), request);
        async move { messages.next().await.unwrap().unwrap_err() }
    };
    let unnamed = SubscribeRequest { topic: SERVICE_HEALTH, ..SubscribeRequest::default() };
    assert_eq!(refused(unnamed).await.code(), Code::InvalidArgument);
    let other = SubscribeRequest { topic: 3, ..request(0, "") };
    assert_eq!(refused(other).await.message(), "cannot construct subject for topic 3");
    let far = SubscribeRequest { datacenter: "dc2".into(), ..request(0, "") };
    assert_eq!(refused(far).await.message(), "No path to datacenter");
    assert_eq!(server.state().applied().max(Index(1)), server.state().applied());
}

/// The bytes that Consul sends for a registration (`golden.json`), without the virtual address that it adds for
/// the mesh.
#[tokio::test]
async fn an_instance_has_the_references_bytes() {
    let golden = hex::decode(include_str!("golden.hex").trim()).unwrap();
    let golden = Event::decode(&golden[..]).unwrap();
    let server = server(None);
    let request = wire::json::from_slice(include_bytes!("golden.json"), wire::json::Options::STRICT).unwrap();
    write(&server, Command::Register(request)).await;
    let named = NamedSubject { key: "proxy".into(), ..NamedSubject::default() };
    let request = SubscribeRequest { subject: Some(Subject::Named(named)), ..request_of(SERVICE_HEALTH) };
    let mut messages = subscribe(server.clone(), Arc::default(), request);
    let ours = messages.next().await.unwrap().unwrap();
    let instance = |event: Event| {
        let Some(Payload::ServiceHealth(update)) = event.payload else { panic!("{event:?}") };
        let CheckServiceNode { mut node, mut service, mut checks } = CheckServiceNode::decode(update.instance).unwrap();
        node.as_mut().unwrap().raft_index = None;
        service.as_mut().unwrap().raft_index = None;
        service.as_mut().unwrap().tagged_addresses.remove("consul-virtual");
        checks.iter_mut().for_each(|check| check.raft_index = None);
        CheckServiceNode { node, service, checks }
    };
    assert_eq!(instance(ours), instance(golden));
}
