//! Lookups at name servers on loopback.

use std::net::SocketAddr;
use std::time::Duration;

use domain::base::iana::Rcode;
use domain::base::{Message, MessageBuilder, Name, Rtype};
use domain::rdata::{A, Aaaa};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, UdpSocket};

use super::{Miss, NameError, Progress, Resolver};

/// What a server sees of a query.
struct Query {
    name: String,
    kind: Rtype,
    has_edns: bool,
    is_tcp: bool,
}

enum Says {
    /// This many IPv4 addresses, and one IPv6 address.
    Addresses(u8),
    Code(Rcode),
    Truncated,
    Nothing,
}

type Script = fn(&Query) -> Says;

fn response(packet: &[u8], is_tcp: bool, script: Script) -> Option<Vec<u8>> {
    let query = Message::from_octets(packet).unwrap();
    let question = query.sole_question().unwrap();
    let kind = question.qtype();
    let says = script(&Query { name: question.qname().to_string(), kind, has_edns: query.opt().is_some(), is_tcp });

    let mut response = MessageBuilder::new_vec().start_answer(&query, Rcode::NOERROR).unwrap();
    match says {
        Says::Addresses(count) if kind == Rtype::A => {
            for last in 1..=count {
                response.push((question.qname(), 0, A::from_octets(10, 0, 0, last))).unwrap();
            }
        }
        Says::Addresses(_) => response.push((question.qname(), 0, Aaaa::new(1.into()))).unwrap(),
        Says::Code(code) => response.header_mut().set_rcode(code),
        Says::Truncated => response.header_mut().set_tc(true),
        Says::Nothing => return None,
    }
    Some(response.finish())
}

async fn same_port() -> (TcpListener, UdpSocket) {
    for _ in 0..16 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        if let Ok(socket) = UdpSocket::bind(listener.local_addr().unwrap()).await {
            return (listener, socket);
        }
    }
    panic!("no port is free for both");
}

/// Over UDP, a denial with another ID precedes each true response.
async fn name_server(script: Script) -> SocketAddr {
    let (listener, socket) = same_port().await;
    let address = socket.local_addr().unwrap();

    tokio::spawn(async move {
        let mut packet = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut packet).await {
            let Some(right) = response(&packet[..length], false, script) else { continue };
            let mut wrong = response(&packet[..length], false, |_| Says::Code(Rcode::NXDOMAIN)).unwrap();
            wrong[0] ^= 1;
            socket.send_to(&wrong, client).await.unwrap();
            socket.send_to(&right, client).await.unwrap();
        }
    });
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut packet = vec![0; stream.read_u16().await.unwrap().into()];
            stream.read_exact(&mut packet).await.unwrap();
            let Some(response) = response(&packet, true, script) else { continue };
            stream.write_u16(response.len().try_into().unwrap()).await.unwrap();
            stream.write_all(&response).await.unwrap();
        }
    });
    address
}

async fn resolver(options: &str, scripts: &[Script]) -> Resolver {
    let mut resolver = Resolver::parse(format!("search a.test b.test\noptions timeout:30 {options}\n").as_bytes());
    resolver.servers.clear();
    for script in scripts {
        resolver.servers.push(name_server(*script).await);
    }
    resolver
}

async fn count(resolver: &Resolver, host: &str) -> Result<usize, Miss> {
    resolver.addresses(host).await.map(|found| found.len())
}

fn has_db(query: &Query) -> Says {
    if query.name == "db.b.test" { Says::Addresses(1) } else { Says::Code(Rcode::NXDOMAIN) }
}

#[tokio::test]
async fn each_server_and_search_domain_gets_its_turn() {
    let failing: Script = |_| Says::Code(Rcode::SERVFAIL);
    let referring: Script = |_| Says::Code(Rcode::NOERROR);
    let all = resolver("", &[failing, referring, has_db]).await;

    assert_eq!(
        all.addresses("db").await.unwrap(),
        ["10.0.0.1", "::1"].map(|ip| ip.parse::<std::net::IpAddr>().unwrap())
    );
    assert_eq!(count(&all, "web").await, Err(Miss::NoName));
    assert_eq!(count(&resolver("", &[failing]).await, "web").await, Err(Miss::Failed(NameError::ServerFailed)));
}

#[tokio::test]
async fn a_failing_search_domain_leaves_only_short_names_in_doubt() {
    let script: Script =
        |query| if query.name.ends_with("a.test") { Says::Code(Rcode::REFUSED) } else { has_db(query) };
    let resolver = resolver("", &[script]).await;

    assert_eq!(count(&resolver, "db").await, Ok(2));
    assert_eq!(count(&resolver, "web").await, Err(Miss::Failed(NameError::ServerFailed)));
    assert_eq!(count(&resolver, "web.example").await, Err(Miss::NoName));
}

#[tokio::test]
async fn silence_is_no_answer() {
    let mut resolver = resolver("", &[|_| Says::Nothing]).await;
    resolver.timeout = Duration::from_millis(10);

    assert_eq!(count(&resolver, "db").await, Err(Miss::Failed(NameError::TimedOut)));
}

#[tokio::test]
async fn queries_have_edns_unless_the_server_refuses_it() {
    let modern: Script = |query| Says::Addresses(if query.has_edns { 40 } else { 3 });
    let old: Script = |query| if query.has_edns { Says::Code(Rcode::FORMERR) } else { Says::Addresses(3) };

    assert_eq!(count(&resolver("", &[modern]).await, "db.").await, Ok(41));
    assert_eq!(count(&resolver("", &[old]).await, "db.").await, Ok(4));
}

#[tokio::test]
async fn tcp_is_used_after_truncation_or_by_option() {
    let truncates: Script = |query| if query.is_tcp { Says::Addresses(200) } else { Says::Truncated };
    let differs: Script = |query| Says::Addresses(if query.is_tcp { 5 } else { 1 });

    assert_eq!(count(&resolver("", &[truncates]).await, "db.").await, Ok(201));
    assert_eq!(count(&resolver("use-vc", &[differs]).await, "db.").await, Ok(6));
}

#[tokio::test]
async fn the_next_server_is_asked_for_the_kind_that_failed() {
    let half: Script = |query| if query.kind == Rtype::A { Says::Code(Rcode::SERVFAIL) } else { Says::Addresses(1) };

    for options in ["", "single-request"] {
        assert_eq!(count(&resolver(options, &[half, |_| Says::Addresses(5)]).await, "db.").await, Ok(6));
    }
}

#[tokio::test]
async fn servers_take_turns_with_rotate() {
    let resolver = resolver("rotate", &[|_| Says::Addresses(1), |_| Says::Addresses(2)]).await;

    assert_ne!(count(&resolver, "db.").await, count(&resolver, "db.").await);
}

#[test]
fn only_a_dropped_aaaa_query_is_not_repeated() {
    let is_done = |answered: Rtype, dropped: Rtype| {
        let mut query = MessageBuilder::new_vec().question();
        query.push((Name::root_vec(), answered)).unwrap();
        let packet = response(query.as_slice(), false, |_| Says::Addresses(1)).unwrap();

        let mut progress = Progress::new(&[]);
        progress.note(answered, Ok(Message::from_octets(packet).unwrap()));
        progress.note(dropped, Err(NameError::TimedOut));
        progress.is_done()
    };

    assert!(is_done(Rtype::A, Rtype::AAAA));
    assert!(!is_done(Rtype::AAAA, Rtype::A));
}
