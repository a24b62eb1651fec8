//! Asks the name servers for the addresses of a host, over UDP.
//!
//! Invariants: a lookup has one socket at a time, and leaves nothing behind when it is dropped.
//!
//! Not here: whatever is rare, such as TCP. The system's resolver gets those names.

use std::io;
use std::net::{IpAddr, SocketAddr};

use domain::base::iana::Rcode;
use domain::base::{Message, MessageBuilder, Name, Rtype};
use domain::rdata::{A, Aaaa};
use tokio::time::{Instant, timeout_at};

use super::NameError;
use super::files::Resolver;
use crate::dial;

/// Our queries have no EDNS, so a response has at most 512 bytes. Some servers send more anyway.
const PACKET_BYTES_MAX: usize = 1232;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// At least one. Those of IPv4 come first.
    Addresses(Vec<IpAddr>),
    /// DNS does not have the name.
    Nothing,
    /// UDP cannot carry the answer.
    Unusable,
    Failed(NameError),
}

pub(super) async fn ask(host: &str, resolver: &Resolver) -> Reply {
    if resolver.needs_tcp {
        return Reply::Unusable;
    }

    let mut outcome = Reply::Nothing;
    for candidate in resolver.candidates(host) {
        // A search domain can make the name too long.
        let Ok(name) = Name::vec_from_str(&candidate) else { continue };
        match ask_servers(&name, resolver).await {
            Reply::Nothing => {}
            failure @ Reply::Failed(_) => outcome = failure,
            reply => return reply,
        }
    }
    outcome
}

async fn ask_servers(name: &Name<Vec<u8>>, resolver: &Resolver) -> Reply {
    let mut outcome = Reply::Unusable;
    for _ in 0..resolver.attempts {
        for server in &resolver.servers {
            match ask_server(name, *server, Instant::now() + resolver.timeout).await {
                Ok(failure @ Reply::Failed(_)) => outcome = failure,
                Ok(reply) => return reply,
                Err(error) if platform::files::is_out_of_descriptors(&error) => {
                    return Reply::Failed(NameError::TooManyFiles);
                }
                Err(_) => {}
            }
        }
    }
    outcome
}

async fn ask_server(name: &Name<Vec<u8>>, server: SocketAddr, deadline: Instant) -> io::Result<Reply> {
    let socket = dial::udp_socket(server).await?;
    let mut open = vec![query(name, Rtype::A), query(name, Rtype::AAAA)];
    for query in &open {
        socket.send(query.as_slice()).await?;
    }

    let mut packet = [0; PACKET_BYTES_MAX];
    let mut found = Vec::new();
    let mut otherwise = Reply::Nothing;
    while !open.is_empty() {
        let Ok(length) = timeout_at(deadline, socket.recv(&mut packet)).await else {
            otherwise = Reply::Failed(NameError::TimedOut);
            break;
        };
        let Ok(response) = Message::from_octets(&packet[..length?]) else { continue };
        let Some(answered) = open.iter().position(|query| response.is_answer(query)) else { continue };
        open.remove(answered);

        match response.header().rcode() {
            _ if response.header().tc() => return Ok(Reply::Unusable),
            Rcode::NOERROR => found.extend(addresses_in(&response)),
            Rcode::NXDOMAIN => {}
            _ => otherwise = Reply::Failed(NameError::ServerFailed),
        }
    }

    found.sort_by_key(IpAddr::is_ipv6);
    Ok(if found.is_empty() { otherwise } else { Reply::Addresses(found) })
}

fn query(name: &Name<Vec<u8>>, kind: Rtype) -> Message<Vec<u8>> {
    let mut query = MessageBuilder::new_vec().question();
    query.header_mut().set_id(rand::random());
    query.header_mut().set_rd(true);
    query.push((name, kind)).expect("one question fits");
    query.into_message()
}

/// The server has followed the CNAME records, so the owners of the addresses do not matter.
fn addresses_in(response: &Message<&[u8]>) -> Vec<IpAddr> {
    let Ok(records) = response.answer() else { return Vec::new() };
    let ipv4 = records.limit_to::<A>().map_while(Result::ok).map(|record| IpAddr::V4(record.data().addr()));
    let ipv6 = records.limit_to::<Aaaa>().map_while(Result::ok).map(|record| IpAddr::V6(record.data().addr()));
    ipv4.chain(ipv6).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::net::UdpSocket;

    use super::*;

    /// It has `db.b.test`, and `large.a.test` with too many records. A response with another ID precedes each true one.
    async fn name_server(code_of_others: Rcode) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();

        tokio::spawn(async move {
            let mut packet = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut packet).await {
                let query = Message::from_octets(&packet[..length]).unwrap();
                let question = query.sole_question().unwrap();
                let name = question.qname().to_string();
                let code = if name == "db.b.test" { Rcode::NOERROR } else { code_of_others };

                let mut wrong = MessageBuilder::new_vec().start_answer(&query, Rcode::NXDOMAIN).unwrap();
                wrong.header_mut().set_id(!query.header().id());
                socket.send_to(wrong.as_slice(), client).await.unwrap();

                let mut response = MessageBuilder::new_vec().start_answer(&query, code).unwrap();
                response.header_mut().set_tc(name == "large.a.test");
                match question.qtype() {
                    Rtype::A => response.push((question.qname(), 0, A::from_octets(10, 0, 0, 1))).unwrap(),
                    _ => response.push((question.qname(), 0, Aaaa::new(1.into()))).unwrap(),
                }
                socket.send_to(response.as_slice(), client).await.unwrap();
            }
        });
        address
    }

    fn resolver(servers: &[SocketAddr]) -> Resolver {
        let mut resolver = Resolver::parse(b"search a.test b.test\noptions timeout:30\n");
        resolver.servers = servers.to_vec();
        resolver
    }

    #[tokio::test]
    async fn each_server_and_search_domain_gets_its_turn() {
        let failing = name_server(Rcode::SERVFAIL).await;
        let both = resolver(&[failing, name_server(Rcode::NXDOMAIN).await]);
        let addresses = ["10.0.0.1", "::1"].map(|text| text.parse().unwrap());

        assert_eq!(ask("db", &both).await, Reply::Addresses(addresses.into()));
        assert_eq!(ask("web", &both).await, Reply::Nothing);
        assert_eq!(ask("large", &both).await, Reply::Unusable);
        assert_eq!(ask("web", &resolver(&[failing])).await, Reply::Failed(NameError::ServerFailed));
    }

    #[tokio::test]
    async fn silence_is_no_answer() {
        let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let mut resolver = resolver(&[silent.local_addr().unwrap()]);
        resolver.timeout = Duration::from_millis(10);

        assert_eq!(ask("db", &resolver).await, Reply::Failed(NameError::TimedOut));
    }
}
