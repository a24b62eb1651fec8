//! `ConnectCAService` on the gRPC port of a follower.

use bytes::Bytes;
use conformance::free_port;
use prost::Message;
use tokio::net::TcpStream;
use tonic::{Code, Request};

use super::requests::csr;
use super::{ACLS, ROOT, TOKEN, WEB, active_root, get, rotate, text, trusts, web_token};
use crate::clusters::datacenters::server;
use crate::harness::WAIT_TIMEOUT;

const SIGN: &str = "/hashicorp.consul.connectca.ConnectCAService/Sign";
const WATCH_ROOTS: &str = "http://server/hashicorp.consul.connectca.ConnectCAService/WatchRoots";

#[derive(Clone, PartialEq, Message)]
struct Signed {
    #[prost(string, tag = "2")]
    cert_pem: String,
}

async fn sign(port: u16, token: &str, csr: String) -> Result<String, Code> {
    let mut request = Request::new(csr);
    request.metadata_mut().insert("x-consul-token", token.parse().expect("the token is ASCII"));
    let stream = Box::new(TcpStream::connect(("127.0.0.1", port)).await.expect("the port is open"));
    let signed = net::grpc::call::<_, Signed>(stream, SIGN, request).await;
    signed.map(|signed| signed.into_inner().cert_pem).map_err(|status| status.code())
}

async fn watch_roots(port: u16, token: &str) -> h2::RecvStream {
    let (mut client, connection) =
        h2::client::handshake(TcpStream::connect(("127.0.0.1", port)).await.expect("the port is open"))
            .await
            .expect("it speaks HTTP/2");
    tokio::spawn(connection);
    let request = http::Request::post(WATCH_ROOTS).header("x-consul-token", token).body(()).expect("the URL is valid");
    let (response, mut body) = client.send_request(request, false).expect("the connection is open");
    body.send_data(Bytes::from_static(&[0; 5]), true).expect("the stream is open");
    response.await.expect("the server responds").into_body()
}

/// The ID of the active root in the next message, or the code that ends the stream.
async fn next_root(stream: &mut h2::RecvStream) -> Result<String, Code> {
    match tokio::time::timeout(WAIT_TIMEOUT, stream.data()).await.expect("the server sends something") {
        Some(frame) => Ok(String::decode(&frame.expect("the stream is intact")[5..]).expect("it is a message")),
        None => Err(stream
            .trailers()
            .await
            .ok()
            .flatten()
            .and_then(|ended| ended["grpc-status"].to_str().ok()?.parse().ok())
            .map_or(Code::Unknown, Code::from_i32)),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_signs_certificates_and_streams_the_roots() {
    let config = ACLS
        .replace("initial_management", r#"agent_recovery = "99999999-2222-3333-4444-555555555555" initial_management"#);
    let (_home, leader) = server("dc1", "s1", &config, None);
    let (root, service) = (active_root(&leader), get(&leader, WEB)["ServiceURI"].clone());
    let (port, (home, follower)) = (free_port(), server("dc1", "s2", &config, Some(&leader)));
    let gossip = crate::clusters::datacenters::pool(&follower, false).replace("127.0.0.1:", "-serf-lan-port=");
    follower.crash();
    let home = home.flag(format!("-grpc-port={port}")).flag(gossip);
    let follower = home.start_alone();
    get(&follower, "/v1/catalog/nodes");
    let token = web_token(&leader);
    let (secret, web) = (text(&token["SecretID"]), || csr(&[text(&service)]));

    let certificate = sign(port, secret, web()).await.unwrap();
    assert!(trusts(&root, &conformance::json!({"CertPEM": certificate})));
    assert_eq!(sign(port, "", web()).await, Err(Code::PermissionDenied));
    assert_eq!(sign(port, "unknown", web()).await, Err(Code::Unauthenticated));
    assert_eq!(sign(port, secret, "no request".to_owned()).await, Err(Code::InvalidArgument));

    let unauthenticated = Err(Code::Unauthenticated);
    assert_eq!(next_root(&mut watch_roots(port, "").await).await, unauthenticated);
    get(&follower, &format!("/v1/acl/token/{}?stale", text(&token["AccessorID"])));
    let mut roots = watch_roots(port, secret).await;
    assert_eq!(next_root(&mut roots).await.unwrap(), root["ID"]);
    let next = rotate(&leader);
    assert_eq!(next_root(&mut roots).await.unwrap(), next["ID"]);
    leader.delete(format!("/v1/acl/token/{}", text(&token["AccessorID"]))).header(TOKEN, ROOT).status(200);
    assert_eq!(next_root(&mut roots).await, unauthenticated);
}
