//! DNS: the targets and ports of the SRV records of `_<service>._<proto>.<domain>`.
//!
//! The name servers of `/etc/resolv.conf` are asked in order, unless `endpoint` names one.

use std::error::Error;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use domain::base::iana::{Rcode, Rtype};
use domain::base::{Message, MessageBuilder, Name};
use domain::rdata::Srv;
use net::dial;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::arguments::Arguments;

const RESOLV_CONF: &str = "/etc/resolv.conf";
const ANSWER_WAIT: Duration = Duration::from_secs(5);
const DATAGRAM_BYTES_MAX: usize = 4096;

pub(crate) async fn addresses(arguments: &Arguments) -> Result<Vec<String>, String> {
    let (service, domain) = (arguments.needed("service")?, arguments.needed("domain")?);
    let name = format!("_{service}._{}.{domain}", arguments.get_or("proto", "tcp"));
    let servers = match arguments.get("endpoint") {
        "" => name_servers()?,
        server => vec![server.to_owned()],
    };
    let mut failure = format!("{RESOLV_CONF} lists no name server");
    for server in servers {
        failure = match tokio::time::timeout(ANSWER_WAIT, look_up(&name, &server)).await {
            Ok(Ok(found)) => return Ok(found),
            Ok(Err(error)) => format!("lookup {name} on {server}: {error}"),
            Err(_) => format!("lookup {name} on {server}: i/o timeout"),
        };
    }
    Err(failure)
}

fn name_servers() -> Result<Vec<String>, String> {
    let text = std::fs::read_to_string(RESOLV_CONF).map_err(|error| format!("{RESOLV_CONF}: {error}"))?;
    let address = |line: &str| line.strip_prefix("nameserver")?.split_whitespace().next()?.parse::<IpAddr>().ok();
    Ok(text.lines().filter_map(address).map(|address| SocketAddr::new(address, 53).to_string()).collect())
}

async fn look_up(name: &str, server: &str) -> Result<Vec<String>, Box<dyn Error + Send + Sync>> {
    let mut query = MessageBuilder::new_vec().question();
    query.header_mut().set_id(rand::random());
    query.header_mut().set_rd(true);
    query.push((Name::vec_from_str(name)?, Rtype::SRV))?;
    let query = query.into_message();

    let socket = dial::udp(server, None).await?;
    socket.send(query.as_slice()).await?;
    let mut bytes = Vec::with_capacity(DATAGRAM_BYTES_MAX);
    socket.recv_buf(&mut bytes).await?;
    if Message::from_slice(&bytes)?.header().tc() {
        let mut stream = dial::tcp(server, None).await?;
        stream.write_all(&[&u16::try_from(query.as_slice().len())?.to_be_bytes(), query.as_slice()].concat()).await?;
        bytes = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut bytes).await?;
    }

    let reply = Message::from_octets(bytes)?;
    if !reply.is_answer(&query) {
        return Err("the reply does not match the query".into());
    }
    if reply.header().rcode() != Rcode::NOERROR {
        return Err(reply.header().rcode().to_string().into());
    }
    let records = reply.answer()?.limit_to::<Srv<_>>().collect::<Result<Vec<_>, _>>()?;
    // The target "." means that the service is not offered.
    let offered = records.iter().map(|record| record.data()).filter(|srv| !srv.target().is_root());
    Ok(offered.map(|srv| format!("{}:{}", srv.target(), srv.port())).collect())
}
