//! Sends queries to one name server, and waits for the responses.
//!
//! Invariants: an exchange has one socket at a time, and leaves nothing behind when it is dropped. A response counts
//! only if it has the random ID of its query.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use domain::base::iana::Rcode;
use domain::base::{Message, MessageBuilder, Name, Rtype};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::NameError;
use crate::dial;

/// The size that queries offer, as in Go. Such a packet needs no fragments.
const OFFERED_BYTES: u16 = 1232;
/// Some servers send more than a query offers.
const PACKET_BYTES_MAX: usize = 4096;

pub(super) type Packet = Message<Vec<u8>>;

/// How one server is asked.
#[derive(Clone, Copy)]
pub(super) struct Exchange {
    pub server: SocketAddr,
    /// For UDP, and again for each query over TCP.
    pub timeout: Duration,
    pub needs_tcp: bool,
    pub has_edns: bool,
}

impl Exchange {
    /// The response for each kind of record, in the same order.
    pub(super) async fn ask(self, name: &Name<Vec<u8>>, kinds: &[Rtype]) -> Vec<Result<Packet, NameError>> {
        let queries: Vec<Packet> = kinds.iter().map(|kind| self.query(name, *kind)).collect();
        let mut received = vec![None; queries.len()];
        let mut failure = NameError::TimedOut;
        if !self.needs_tcp
            && let Ok(Err(error)) = timeout(self.timeout, self.over_udp(&queries, &mut received)).await
        {
            failure = reason(&error);
        }

        let mut responses = Vec::new();
        for (query, response) in queries.iter().zip(received) {
            responses.push(match response {
                Some(response) if !response.header().tc() => Ok(response),
                None if !self.needs_tcp => Err(failure),
                _ => match timeout(self.timeout, self.over_tcp(query)).await {
                    Ok(response) => response.map_err(|error| reason(&error)),
                    Err(_) => Err(NameError::TimedOut),
                },
            });
        }
        responses
    }

    fn query(self, name: &Name<Vec<u8>>, kind: Rtype) -> Packet {
        let mut query = MessageBuilder::new_vec().question();
        query.header_mut().set_id(rand::random());
        query.header_mut().set_rd(true);
        query.push((name, kind)).expect("one question fits");

        let mut query = query.additional();
        if self.has_edns {
            let pushed = query.opt(|opt| {
                opt.set_udp_payload_size(OFFERED_BYTES);
                Ok(())
            });
            pushed.expect("one record fits");
        }
        query.into_message()
    }

    /// Fills `received` until each query has its response. The caller limits the time.
    async fn over_udp(self, queries: &[Packet], received: &mut [Option<Packet>]) -> io::Result<()> {
        let socket = dial::udp_socket(self.server).await?;
        for query in queries {
            socket.send(query.as_slice()).await?;
        }

        while received.iter().any(Option::is_none) {
            let mut packet = Vec::with_capacity(PACKET_BYTES_MAX);
            socket.recv_buf(&mut packet).await?;

            let Ok(response) = Message::from_octets(packet) else { continue };
            if let Some(answered) = queries.iter().position(|query| answers(&response, query)) {
                received[answered].get_or_insert(response);
            }
        }
        Ok(())
    }

    #[expect(clippy::disallowed_methods, reason = "the address is numeric")]
    async fn over_tcp(self, query: &Packet) -> io::Result<Packet> {
        let length = u16::try_from(query.as_slice().len()).map_err(io::Error::other)?;
        let mut stream = TcpStream::connect(self.server).await?;
        stream.write_all(&[&length.to_be_bytes()[..], query.as_slice()].concat()).await?;

        let mut packet = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut packet).await?;
        let response = Message::from_octets(packet).ok().filter(|response| answers(response, query));
        response.ok_or_else(|| io::ErrorKind::InvalidData.into())
    }
}

fn answers(response: &Packet, query: &Packet) -> bool {
    let header = response.header();
    // A server that cannot read a query does not repeat the question.
    let is_bare_error = header.rcode() == Rcode::FORMERR && response.header_counts().qdcount() == 0;
    response.is_answer(query) || is_bare_error && header.qr() && header.id() == query.header().id()
}

fn reason(error: &io::Error) -> NameError {
    if platform::files::is_out_of_descriptors(error) { NameError::TooManyFiles } else { NameError::ServerFailed }
}
