//! A dialer that sends wrong messages, or never answers.

use acl::AllowAll;
use futures_util::{StreamExt as _, stream};
use net::grpc::{Channel, KeepAlive, Methods, Port, serve};
use prost::Message as _;
use serde_json::json;
use state::config_entry::{ConfigEntryRequest, Entry, Op};
use state::peering::{Peering, PeeringCommand, SecretChange, SecretPair};
use state::{Command, Level};
use tonic::{Code, Status, Streaming};

use super::message::{Any, Frame, Instances, Kind, Open, Payload, Request, STREAM, UPSERT, Update, decode_instance};
use crate::Features;
use crate::tests::{config, start_with_features};
use std::sync::Arc;

/// Exports `db` to the peer `far`, whose stream secret is `secret`.
async fn acceptor() -> Arc<Features> {
    let features = start_with_features(config());
    let peering = Peering { id: "id".into(), name: "far".into(), ..Peering::default() };
    let exchange = SecretChange::Exchange(SecretPair { secret: "token".into(), pending: "secret".into() });
    let entry = json!({"Kind": "exported-services", "Name": "default", "Services": [{"Name": "db", "Consumers": [{"Peer": "far"}]}]});
    let entry = Box::new(Entry::from_tree(&entry).unwrap());
    for command in [
        Level::PEERING.command(),
        PeeringCommand::write(peering.clone(), Some(SecretChange::Generate(SecretPair::one("token")))),
        PeeringCommand::write(peering, Some(exchange)),
        Command::ConfigEntry(ConfigEntryRequest { op: Op::Upsert, datacenter: String::new(), entry }),
    ] {
        features.server.write(command, &AllowAll).await.unwrap();
    }
    features
}

fn open(id: &str, secret: &str) -> Payload {
    Payload::Open(Open { peering_id: id.into(), secret: secret.into(), remote: None })
}

fn subscribe(url: &str) -> Payload {
    Payload::Request(Request { url: url.into(), ..Request::default() })
}

fn update(kind: Kind, nonce: &str, value: &'static [u8]) -> Payload {
    let content = Some(Any { url: kind.url().into(), value: value.into() });
    Payload::Update(Update {
        nonce: nonce.into(),
        url: kind.url().into(),
        name: "db".into(),
        content,
        operation: UPSERT,
    })
}

/// Sends these messages, and then nothing.
async fn dial(features: &Arc<Features>, payloads: Vec<Payload>) -> Result<Streaming<Frame>, Status> {
    let (ours, theirs) = tokio::io::duplex(64 << 10);
    tokio::spawn(serve(
        Box::new(theirs),
        Methods::new(features.grpc_methods(false)),
        Port::Peering,
        KeepAlive::DEFAULT,
    ));
    let frames = stream::iter(payloads.into_iter().map(Frame::from)).chain(stream::pending());
    Channel::open(Box::new(ours)).await?.stream(STREAM, frames).await
}

async fn first<T>(incoming: &mut Streaming<Frame>, select: impl Fn(Payload) -> Option<T>) -> Result<T, Status> {
    for _ in 0..10_000 {
        if let Some(found) = incoming.message().await?.and_then(|frame| select(frame.payload?)) {
            return Ok(found);
        }
    }
    panic!("the message did not arrive")
}

#[tokio::test]
async fn a_wrong_message_ends_the_stream_with_its_cause() {
    let (features, good) = (acceptor().await, || open("id", "secret"));
    for (payloads, code, cause) in [
        (vec![subscribe(Kind::Service.url())], Code::InvalidArgument, "must be: Open"),
        (vec![open("other", "secret")], Code::InvalidArgument, "unknown PeerID"),
        (vec![open("id", "")], Code::PermissionDenied, "secret"),
        (vec![open("id", "token")], Code::PermissionDenied, "secret"),
        (vec![good(), good()], Code::InvalidArgument, "open already"),
        (vec![good(), subscribe("kv")], Code::InvalidArgument, "unknown resource URL"),
        (vec![good(), update(Kind::List, &"n".repeat(1000), b"")], Code::InvalidArgument, "too long"),
        (vec![good(), subscribe(&"n".repeat(9 << 20))], Code::OutOfRange, "too large"),
    ] {
        let status = async { first(&mut dial(&features, payloads).await?, |_| None::<()>).await }.await.unwrap_err();
        assert!(status.code() == code && status.message().contains(cause), "{cause}: {status}");
    }
}

#[tokio::test]
async fn a_wrong_update_is_refused_and_stores_nothing() {
    let features = acceptor().await;
    let updates = Kind::ALL.map(|kind| update(kind, "1", b"\xff\xff"));
    let mut incoming = dial(&features, [open("id", "secret")].into_iter().chain(updates).collect()).await.unwrap();
    for kind in Kind::ALL {
        let answer =
            |payload| if let Payload::Request(answer) = payload { answer.error.map(|_| answer.url) } else { None };
        assert_eq!(first(&mut incoming, answer).await.unwrap(), kind.url());
    }
    assert!(
        features.server.state().trust_bundle("far").is_none() && features.server.state().imported_count("far") == 0
    );
}

#[tokio::test]
async fn a_peer_that_neither_reads_nor_answers_gets_only_the_latest_state() {
    const WRITES: i64 = 300;
    let features = acceptor().await;
    let mut incoming = dial(&features, vec![open("id", "secret"), subscribe(Kind::Service.url())]).await.unwrap();
    for (port, name) in (1..=WRITES).flat_map(|port| [(port, "hidden"), (port, "db")]) {
        let service = json!({"ID": name, "Service": name, "Port": port, "Tags": ["t".repeat(50_000)]});
        let request = serde_json::from_value(json!({"Node": "n", "Address": "10.0.0.1", "Service": service})).unwrap();
        features.server.write(Command::Register(request), &AllowAll).await.unwrap();
    }
    // Only the buffers of the connection hold earlier versions.
    for _ in 0..WRITES / 3 {
        let update =
            first(&mut incoming, |payload| if let Payload::Update(update) = payload { Some(update) } else { None });
        let update = update.await.unwrap();
        assert!(!update.name.starts_with("hidden"));
        if update.name != "db" {
            continue;
        }
        let mut rows = Instances::decode(update.content.unwrap().value).unwrap().encoded.into_iter();
        if rows.any(|row| decode_instance(row).unwrap().service.port == WRITES) {
            return;
        }
    }
    panic!("the server has queued the updates");
}
