//! The names that `srv` asks for, with name servers on loopback.

use std::net::SocketAddr;

use hickory_resolver::proto::op::{Message, ResponseCode};
use hickory_resolver::proto::rr::rdata::SRV;
use hickory_resolver::proto::rr::{Name, RData, Record};
use tokio::net::UdpSocket;

use crate::Arguments;
use crate::srv::{addresses, look_up, settings};

/// Has a record for the service `serf` in each of these domains, whose target is the domain. Other names get `code`.
async fn name_server(domains: &'static [&str], code: ResponseCode) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut bytes = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut bytes).await {
            let mut reply = Message::from_vec(&bytes[..length]).unwrap().into_response();
            let name = reply.queries[0].name().clone();
            match domains.iter().find(|domain| name.to_ascii() == format!("_serf._tcp.{domain}.")) {
                Some(domain) => {
                    let record = RData::SRV(SRV::new(1, 1, 8301, Name::from_ascii(format!("{domain}.")).unwrap()));
                    reply.add_answer(Record::from_rdata(name, 0, record));
                }
                None => reply.metadata.response_code = code,
            }
            socket.send_to(&reply.to_vec().unwrap(), client).await.unwrap();
        }
    });
    address
}

#[tokio::test]
async fn the_search_list_and_ndots_apply() {
    let server =
        name_server(&["both", "both.cluster.local", "servers.svc.cluster.local"], ResponseCode::NXDomain).await;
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
        let said = addresses(&arguments, resolv_conf).await;
        assert_eq!(said.clone().ok().map(|all| all.concat()).as_deref(), found, "{domain}, {resolv_conf}: {said:?}");
    }
}

#[tokio::test]
async fn a_server_that_refuses_does_not_hide_the_next() {
    let servers = [name_server(&[], ResponseCode::Refused).await, name_server(&["a"], ResponseCode::NXDomain).await];
    let (config, options) = settings("").unwrap();
    assert_eq!(look_up("_serf._tcp.a.", &servers, &config, &options).await.unwrap(), ["a:8301"]);
}
