//! The names that `srv` asks for, with name servers on loopback.

use std::net::SocketAddr;

use domain::base::iana::Rcode;
use domain::base::{Message, MessageBuilder, Name};
use domain::rdata::Srv;
use net::names::Resolver;
use tokio::net::UdpSocket;

use crate::Arguments;
use crate::srv::{addresses, look_up};

/// Has a record for the service `serf` in each of these domains, whose target is the domain. Other names get `code`.
async fn name_server(domains: &'static [&str], code: Rcode) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut bytes = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut bytes).await {
            let query = Message::from_octets(&bytes[..length]).unwrap();
            let name = query.sole_question().unwrap().into_qname();
            let mut reply = MessageBuilder::new_vec().start_answer(&query, Rcode::NOERROR).unwrap();
            match domains.iter().find(|domain| name.to_string() == format!("_serf._tcp.{domain}")) {
                Some(domain) => {
                    reply.push((name, 0, Srv::new(1, 1, 8301, Name::vec_from_str(domain).unwrap()))).unwrap()
                }
                None => reply.header_mut().set_rcode(code),
            }
            socket.send_to(reply.as_slice(), client).await.unwrap();
        }
    });
    address
}

#[tokio::test]
async fn the_search_list_and_ndots_apply() {
    let server = name_server(&["both", "both.cluster.local", "servers.svc.cluster.local"], Rcode::NXDOMAIN).await;
    let pod = "search other.local cluster.local\noptions ndots:5\n";
    for (resolv_conf, domain, found) in [
        (pod, "servers.svc", Some("servers.svc.cluster.local:8301")),
        ("domain cluster.local\n", "servers.svc", Some("servers.svc.cluster.local:8301")),
        (pod, "both", Some("both.cluster.local:8301")),
        ("search cluster.local\n", "both", Some("both:8301")),
        (pod, "both.", Some("both:8301")),
        (pod, "servers.svc.", None),
        ("domain cluster.local\nsearch other.local\n", "servers.svc", None),
    ] {
        let arguments = Arguments::parse(&format!("service=serf domain={domain} endpoint={server}")).unwrap();
        let said = addresses(&arguments, &Resolver::parse(resolv_conf.as_bytes())).await;
        assert_eq!(said.clone().ok().map(|all| all.concat()).as_deref(), found, "{domain}, {resolv_conf}: {said:?}");
    }
}

#[tokio::test]
async fn a_server_that_refuses_does_not_hide_the_next() {
    let servers = [name_server(&[], Rcode::REFUSED).await, name_server(&["a"], Rcode::NXDOMAIN).await];
    assert_eq!(look_up("_serf._tcp.a.", &servers, &Resolver::default()).await.unwrap(), ["a:8301"]);
}
