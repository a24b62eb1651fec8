//! A name server for tests, over UDP and TCP.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};

const HEADER_BYTES: usize = 12;
const A: u8 = 1;
const CNAME: u8 = 5;

/// What the server says about a name.
pub(crate) enum Says {
    /// A chain of aliases, and the IPv4 addresses at its end.
    Records(Vec<String>, Vec<Ipv4Addr>),
    NoSuchName,
    Nothing,
}

impl Says {
    pub(crate) fn address(address: [u8; 4]) -> Says {
        Says::Records(Vec::new(), vec![address.into()])
    }
}

/// Answers on 127.0.0.1 until the test ends. Over UDP, a response of more than 512 bytes has only the TC flag.
pub(crate) fn start(port: u16, zone: fn(&str) -> Says) -> SocketAddr {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let socket = UdpSocket::bind(address).expect("the port is free");
    let listener = TcpListener::bind(address).expect("the port is free");

    std::thread::spawn(move || {
        let mut packet = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut packet) {
            if let Some(response) = response(&packet[..length], zone, 512) {
                let _ = socket.send_to(&response, client);
            }
        }
    });
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            if let Some(response) = receive(&mut stream).ok().and_then(|query| response(&query, zone, 65535)) {
                let _ = send(&mut stream, &response);
            }
        }
    });
    address
}

/// A query for the IPv4 addresses of a name.
pub(crate) fn query(id: u8, name: &str) -> Vec<u8> {
    [&[0, id, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0][..], &encoded(name), &[0, A, 0, 1]].concat()
}

pub(crate) fn send(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    stream.write_all(&[&length_of(message)[..], message].concat())
}

pub(crate) fn receive(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;

    let mut message = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut message)?;
    Ok(message)
}

fn response(query: &[u8], zone: fn(&str) -> Says, most_bytes: usize) -> Option<Vec<u8>> {
    let mut labels = Vec::new();
    let mut at = HEADER_BYTES;
    while query[at] > 0 {
        let end = at + 1 + usize::from(query[at]);
        labels.push(String::from_utf8_lossy(&query[at + 1..end]));
        at = end;
    }
    let name = labels.join(".");
    let question = &query[HEADER_BYTES..at + 5];

    let (code, mut records) = match zone(&name) {
        Says::Records(aliases, addresses) if query[at + 2] == A => (0, records(&name, &aliases, &addresses)),
        Says::Records(..) => (0, Vec::new()),
        Says::NoSuchName => (3, Vec::new()),
        Says::Nothing => return None,
    };
    let is_truncated = HEADER_BYTES + question.len() + records.concat().len() > most_bytes;
    if is_truncated {
        records.clear();
    }

    let flags = [0x81 | (u8::from(is_truncated) << 1), 0x80 | code];
    Some([&query[..2], &flags, &[0, 1], &length_of(&records), &[0; 4], question, &records.concat()].concat())
}

fn records(name: &str, aliases: &[String], addresses: &[Ipv4Addr]) -> Vec<Vec<u8>> {
    let record = |owner: &str, kind: u8, data: &[u8]| {
        [&encoded(owner)[..], &[0, kind, 0, 1, 0, 0, 0, 0], &length_of(data), data].concat()
    };

    let mut records = Vec::new();
    let mut owner = name;
    for alias in aliases {
        records.push(record(owner, CNAME, &encoded(alias)));
        owner = alias;
    }
    records.extend(addresses.iter().map(|address| record(owner, A, &address.octets())));
    records
}

fn encoded(name: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for label in name.split('.').chain([""]) {
        bytes.push(label.len().try_into().expect("labels are short"));
        bytes.extend_from_slice(label.as_bytes());
    }
    bytes
}

fn length_of<T>(items: &[T]) -> [u8; 2] {
    u16::try_from(items.len()).expect("messages are short").to_be_bytes()
}
