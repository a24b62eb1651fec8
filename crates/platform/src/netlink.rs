//! Reads a table of the Linux kernel over a netlink socket.

use std::io;

use netlink_packet_core::{
    NLM_F_DUMP, NLM_F_REQUEST, NetlinkDeserializable, NetlinkHeader, NetlinkMessage, NetlinkPayload,
    NetlinkSerializable,
};
use netlink_sys::{Socket, SocketAddr};

/// The kernel sends at most this much at once.
const DATAGRAM_BYTES: usize = 32 << 10;
/// That is enough for a million rows.
const DATAGRAMS_MAX: usize = 4096;

pub(crate) struct Netlink {
    socket: Socket,
    datagram: Vec<u8>,
}

impl Netlink {
    pub(crate) fn open(protocol: i32) -> io::Result<Self> {
        let socket = Socket::new(protocol)?;
        socket.bind_auto()?;
        socket.connect(&SocketAddr::new(0, 0))?;
        Ok(Netlink { socket, datagram: vec![0; DATAGRAM_BYTES] })
    }

    /// Calls `take` with each row. After an error, open a new socket: a part of the response may be left.
    pub(crate) fn dump<Row: NetlinkDeserializable>(
        &mut self,
        request: impl NetlinkSerializable,
        mut take: impl FnMut(Row),
    ) -> io::Result<()> {
        self.socket.send(&encode(request), 0)?;

        for _ in 0..DATAGRAMS_MAX {
            let length = self.socket.recv(&mut self.datagram, 0)?;
            if read_datagram(&self.datagram[..length], &mut take)? {
                return Ok(());
            }
        }
        Err(io::Error::other("the kernel's list is too long"))
    }
}

fn encode(request: impl NetlinkSerializable) -> Vec<u8> {
    let mut header = NetlinkHeader::default();
    header.flags = NLM_F_REQUEST | NLM_F_DUMP;
    let mut message = NetlinkMessage::new(header, NetlinkPayload::InnerMessage(request));
    message.finalize();

    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    bytes
}

/// Returns whether it is the last one.
fn read_datagram<Row: NetlinkDeserializable>(mut rest: &[u8], take: &mut impl FnMut(Row)) -> io::Result<bool> {
    while !rest.is_empty() {
        let message = NetlinkMessage::<Row>::deserialize(rest).map_err(io::Error::other)?;
        rest = rest.get((message.header.length as usize).max(1).next_multiple_of(4)..).unwrap_or_default();

        match message.payload {
            NetlinkPayload::InnerMessage(row) => take(row),
            NetlinkPayload::Done(done) if done.code < 0 => return Err(io::Error::from_raw_os_error(-done.code)),
            NetlinkPayload::Done(_) => return Ok(true),
            NetlinkPayload::Error(error) => return Err(error.to_io()),
            _ => {}
        }
    }
    Ok(false)
}
