//! `DNSService`: the DNS proxy of Consul Dataplane sends each request as a gRPC call.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use acl::Secret;
use net::grpc::{Method, Port};
use prost::Message;
use tonic::{Request, Response, Status};

use super::{Incoming, Responder, Sources};
use crate::answer::{Handled, Outcome, Transport};

const TCP: i32 = 1;
const UDP: i32 = 2;
/// The address of the proxy's client is not known.
const CLIENT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

#[derive(Clone, PartialEq, Message)]
struct Packet {
    #[prost(bytes, tag = "1")]
    bytes: Vec<u8>,
    /// Only in requests. It decides how long the reply may be.
    #[prost(int32, tag = "2")]
    protocol: i32,
}

/// The row of this service in the table of gRPC methods.
#[must_use]
pub fn method(sources: Sources) -> Method {
    let responder = Responder::new(sources);
    Method::unary("/hashicorp.consul.dns.DNSService/Query", Port::Public, move |request| {
        query(responder.clone(), request)
    })
}

/// A call without a token uses the agent's token for DNS.
async fn query(mut responder: Responder, request: Request<Packet>) -> Result<Response<Packet>, Status> {
    let (token, since): (Secret, _) = (cluster::rpc::grpc::token(&request), Instant::now());
    let Packet { bytes, protocol } = request.into_inner();
    let transport = match protocol {
        TCP => Transport::Tcp,
        UDP => Transport::Udp,
        _ => return Err(Status::invalid_argument("the protocol must be TCP or UDP")),
    };
    if bytes.len() > usize::from(u16::MAX) {
        return Err(Status::invalid_argument("a DNS request has at most 65,535 bytes"));
    }
    if let Some(cluster) = responder.sources.cluster.as_ref().filter(|_| !token.is_empty()) {
        let may = match cluster.answering_server() {
            Some(server) => server.resolve_newest(&token).await?,
            None => cluster.on_behalf_of(&token).await?,
        };
        responder.sources.authorizer = Arc::new(move || Arc::clone(&may));
    }
    let mut reply = Vec::new();
    let incoming = Incoming { request: &bytes, transport, client: CLIENT };
    let Handled { outcome, subject, .. } = responder.answer_from_catalog(incoming, &mut reply).await;
    if outcome == Outcome::Ignore {
        return Err(Status::invalid_argument("the message is not a DNS request"));
    }

    responder.recurse_if_needed(outcome, incoming, &mut reply).await;
    if reply.is_empty() {
        return Err(Status::unavailable("too many DNS requests are waiting"));
    }
    responder.served(subject, &bytes, transport, CLIENT, since);
    Ok(Response::new(Packet { bytes: reply, protocol: 0 }))
}
