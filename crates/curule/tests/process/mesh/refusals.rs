//! Streams that the agent refuses or ends, seen by a client that speaks the protocol itself.

use std::time::Duration;

use bytes::Bytes;
use conformance::free_port;
use prost::Message as _;
use serde_json::json;
use xds::message::{BuildVersion, DELTA_PATH, DeltaDiscoveryRequest, Node};
use xds::{ENVOY_RELEASES, Kind, Version};

use super::{ROOT, acls, put, token_for};
use crate::harness::{Home, Process};

/// Longer than the agent waits for an acknowledgement.
const WAIT_TIMEOUT: Duration = Duration::from_secs(150);

fn start() -> (Process, Home, u16) {
    let port = free_port();
    let home = Home::dev().flag(format!("-grpc-port={port}")).config(&acls());
    let agent = home.start_alone();
    put(&agent, "/v1/agent/service/register", &json!({"Name": "web", "Port": 80, "Connect": {"SidecarService": {}}}));
    (agent, home, port)
}

/// Asks for the certificate of `web`.
fn request(id: &str, version: Version) -> Vec<u8> {
    let user_agent_build_version = Some(BuildVersion { version: Some(version) });
    let node = Some(Node { id: id.into(), user_agent_name: "envoy".into(), user_agent_build_version, metadata: None });
    let (type_url, resource_names_subscribe) = (Kind::Secret.type_url(), vec!["leaf:web".into()]);
    DeltaDiscoveryRequest { node, type_url, resource_names_subscribe, ..Default::default() }.encode_to_vec()
}

/// Sends one message and reads until the agent ends the stream. Returns the data, and the status with its message.
async fn call(port: u16, token: &str, message: &[u8], mut on_data: impl FnMut()) -> (String, String) {
    let calling = async {
        let socket = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.ok()?;
        let (mut client, connection) = h2::client::handshake(socket).await.ok()?;
        tokio::spawn(connection);
        let head =
            http::Request::post(format!("http://agent{DELTA_PATH}")).header("x-consul-token", token).body(()).ok()?;
        let (response, mut requests) = client.send_request(head, false).ok()?;
        requests
            .send_data(Bytes::from([&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()), false)
            .ok()?;
        let (mut body, mut data) = (response.await.ok()?.into_body(), String::new());
        while let Some(piece) = body.data().await {
            data.push_str(&String::from_utf8_lossy(&piece.ok()?));
            on_data();
        }
        let trailers = body.trailers().await.ok()??;
        Some((data, format!("{} {}", trailers["grpc-status"].to_str().ok()?, trailers["grpc-message"].to_str().ok()?)))
    };
    tokio::time::timeout(WAIT_TIMEOUT, calling).await.expect("the stream ends").expect("it ends with a status")
}

#[tokio::test]
async fn a_refused_proxy_gets_the_cause_and_no_data() {
    let (agent, home, port) = start();
    let (other, valid) = (token_for(&agent, "other"), request("web-sidecar-proxy", ENVOY_RELEASES[0]));
    for (token, message, code, cause) in [
        (&*other, &valid, "7 ", "lacks permission 'service:write' on \"web\""),
        ("", &valid, "7 ", "anonymous token lacks permission"),
        ("unknown", &valid, "16 ", "ACL not found"),
        (ROOT, &request("web-sidecar-proxy", Version::new(1, 20, 1)), "3 ", "Envoy 1.20.1 is too old"),
        (ROOT, &request("web", ENVOY_RELEASES[0]), "12 ", "not a Connect proxy"),
        (ROOT, &Vec::new(), "3 ", "node.id"),
        (ROOT, &vec![0xff; 3], "13 ", "failed to decode"),
    ] {
        let (data, status) = call(port, token, message, || {}).await;
        assert!(data.is_empty() && status.starts_with(code) && status.contains(cause), "{cause}: {status}");
    }
    assert!(!home.log().contains(&other));
}

#[tokio::test]
async fn a_stream_ends_with_its_token() {
    let (agent, _home, port) = start();
    let token = token_for(&agent, "web");
    let shown = agent.get("/v1/acl/token/self").header("X-Consul-Token", &token).json();
    let path = format!("/v1/acl/token/{}", shown["AccessorID"].as_str().unwrap());
    let delete = || drop(agent.delete(&path).header("X-Consul-Token", ROOT).send());
    let (data, status) = call(port, &token, &request("web-sidecar-proxy", ENVOY_RELEASES[0]), delete).await;
    assert!(data.contains("BEGIN CERTIFICATE"));
    assert_eq!(status, "16 unauthenticated: ACL not found");
}

#[tokio::test]
async fn a_proxy_that_never_acknowledges_is_disconnected() {
    let (agent, _home, port) = start();
    let rotation = json!({"Provider": "consul", "Config": {"PrivateKeyType": "ec", "PrivateKeyBits": 384}});
    let rotate = || drop(put(&agent, "/v1/connect/ca/configuration", &rotation));
    let (data, status) = call(port, ROOT, &request("web-sidecar-proxy", ENVOY_RELEASES[0]), rotate).await;
    assert_eq!(data.matches("BEGIN CERTIFICATE").count(), 1, "the new certificate was sent too");
    assert_eq!(status, "4 the proxy has not acknowledged a Secret update within 60s");
}
