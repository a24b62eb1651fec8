//! Asks the kernel with `sock_diag`.

use std::io;
use std::net::SocketAddr;

use netlink_packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
use netlink_packet_sock_diag::{AF_INET, AF_INET6, IPPROTO_TCP, SockDiagMessage};
use netlink_sys::Socket;
use nix::libc::NETLINK_SOCK_DIAG;

/// The kernel sends at most this much at once.
const DATAGRAM_BYTES: usize = 32 << 10;
/// That is enough for a million sockets.
const DATAGRAMS_MAX: usize = 4096;

pub struct Listeners {
    socket: Socket,
    datagram: Vec<u8>,
}

impl Listeners {
    pub fn open() -> io::Result<Self> {
        let socket = Socket::new(NETLINK_SOCK_DIAG)?;
        socket.bind_auto()?;
        socket.connect(&netlink_sys::SocketAddr::new(0, 0))?;
        Ok(Listeners { socket, datagram: vec![0; DATAGRAM_BYTES] })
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
        self.socket.send(&encode(request), 0)?;

        for _ in 0..DATAGRAMS_MAX {
            let length = self.socket.recv(&mut self.datagram, 0)?;
            if read_datagram(&self.datagram[..length], found)? {
                return Ok(());
            }
        }
        Err(io::Error::other("there are too many listening sockets"))
    }
}

fn encode(request: InetRequest) -> Vec<u8> {
    let mut header = NetlinkHeader::default();
    header.flags = NLM_F_REQUEST | NLM_F_DUMP;
    let mut message = NetlinkMessage::new(header, SockDiagMessage::InetRequest(request).into());
    message.finalize();

    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    bytes
}

/// Returns whether it is the last one.
fn read_datagram(mut rest: &[u8], found: &mut Vec<SocketAddr>) -> io::Result<bool> {
    while !rest.is_empty() {
        let message = NetlinkMessage::<SockDiagMessage>::deserialize(rest).map_err(io::Error::other)?;
        rest = rest.get((message.header.length as usize).max(1).next_multiple_of(4)..).unwrap_or_default();

        match message.payload {
            NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(response)) => {
                let id = &response.header.socket_id;
                found.push(SocketAddr::new(id.source_address.to_canonical(), id.source_port));
            }
            NetlinkPayload::Done(done) if done.code < 0 => return Err(io::Error::from_raw_os_error(-done.code)),
            NetlinkPayload::Done(_) => return Ok(true),
            NetlinkPayload::Error(error) => return Err(error.to_io()),
            _ => {}
        }
    }
    Ok(false)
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
