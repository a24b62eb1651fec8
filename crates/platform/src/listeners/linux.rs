//! Asks the kernel with `sock_diag`.

use std::io;
use std::net::SocketAddr;

use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
use netlink_packet_sock_diag::{AF_INET, AF_INET6, IPPROTO_TCP, SockDiagMessage};
use nix::libc::NETLINK_SOCK_DIAG;

use crate::netlink::Netlink;

pub struct Listeners(Netlink);

impl Listeners {
    pub fn open() -> io::Result<Self> {
        Netlink::open(NETLINK_SOCK_DIAG).map(Listeners)
    }

    /// After an error, open a new one: a part of the response may be left.
    pub fn list(&mut self) -> io::Result<Vec<SocketAddr>> {
        let mut found = Vec::new();
        self.dump(AF_INET, SocketId::new_v4(), &mut found)?;
        self.dump(AF_INET6, SocketId::new_v6(), &mut found)?;
        Ok(found)
    }

    fn dump(&mut self, family: u8, socket_id: SocketId, found: &mut Vec<SocketAddr>) -> io::Result<()> {
        let extensions = ExtensionFlags::empty();
        let request = InetRequest { family, protocol: IPPROTO_TCP, extensions, states: StateFlags::LISTEN, socket_id };

        self.0.dump(SockDiagMessage::InetRequest(request), |row| {
            if let SockDiagMessage::InetResponse(response) = row {
                let id = &response.header.socket_id;
                found.push(SocketAddr::new(id.source_address.to_canonical(), id.source_port));
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::Listeners;

    #[test]
    fn listeners_are_listed_and_connections_are_not() {
        // They need several datagrams.
        let all: Vec<_> = (0..400).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let client = TcpStream::connect(all[0].local_addr().unwrap()).unwrap();

        let mut listeners = Listeners::open().unwrap();
        // A list may miss a socket if other tests close theirs meanwhile.
        let found = [(); 3].map(|()| listeners.list().unwrap()).concat();
        assert!(all.iter().all(|listener| found.contains(&listener.local_addr().unwrap())));
        assert!(!found.contains(&client.local_addr().unwrap()));
    }
}
