//! The gossip of the simulated agents, as servers see it. All of them share one UDP socket.
//!
//! Gossip among the agents is not simulated. What it would spread is sent directly to all servers.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use gossip::delegate::NodeState;
use gossip::envelope::Envelope;
use gossip::memberlist::message::{Ack, Alive, Packet, PushPull, PushedNode, Stream};
use gossip::serf::member;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

use super::agent::{NAME_PREFIX, node_id};
use super::server_address;
use crate::pool::{NONCE, VERSIONS, tags};

pub(super) const HOST: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 6, 1));
const PORT: u16 = 8301;
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Pool {
    socket: UdpSocket,
    envelope: Envelope,
}

impl Pool {
    pub(super) async fn start() -> Result<Arc<Pool>> {
        let envelope = Envelope { compress: false, ..Envelope::default() };
        let pool = Arc::new(Pool { socket: UdpSocket::bind((HOST, PORT)).await?, envelope });
        tokio::spawn(Arc::clone(&pool).answer());
        Ok(pool)
    }

    /// Tries the servers in order, until one of them sends its member list.
    pub(super) async fn join(&self, name: &str) -> bool {
        for server in 0..3 {
            if let Ok(Ok(())) = timeout(JOIN_TIMEOUT, self.push_pull(name, server)).await {
                self.spread(Packet::Alive(alive(name, 1))).await;
                return true;
            }
        }
        false
    }

    async fn push_pull(&self, name: &str, server: usize) -> Result<()> {
        let Alive { node: name, addr, port, meta, incarnation, vsn } = alive(name, 1);
        let nodes = vec![PushedNode { name, addr, port, meta, incarnation, vsn, state: Some(NodeState::Alive) }];
        let message = Stream::PushPull(PushPull { join: true, nodes, user_state: Bytes::new() }).encode();
        let mut stream = TcpStream::connect(server_address(server, PORT)).await?;
        stream.write_all(&self.envelope.seal_stream(&message, NONCE)).await?;
        let length =
            tokio::io::copy_buf(&mut BufReader::with_capacity(64 << 10, stream), &mut tokio::io::sink()).await?;
        ensure!(length > 0, "the server closed the stream");
        Ok(())
    }

    /// Acknowledges pings, refutes suspicions of agents, and passes on news about servers.
    async fn answer(self: Arc<Self>) {
        let mut buffer = vec![0; 1 << 16];
        while let Ok((length, from)) = self.socket.recv_from(&mut buffer).await {
            let Ok(opened) = self.envelope.open_packet(&buffer[..length]) else { continue };
            for packet in opened.messages.iter().flat_map(Packet::decode) {
                match packet {
                    Packet::Ping(ping) => {
                        self.send(from, &Packet::Ack(Ack { seq_no: ping.seq_no, ..Ack::default() })).await
                    }
                    Packet::Suspect(suspect) if suspect.node.starts_with(NAME_PREFIX) => {
                        self.spread(Packet::Alive(alive(&suspect.node, suspect.incarnation + 1))).await;
                    }
                    Packet::Alive(alive) if alive.node.starts_with(NAME_PREFIX) => {}
                    Packet::Alive(_) | Packet::Suspect(_) | Packet::Dead(_) => self.spread(packet).await,
                    _ => {}
                }
            }
        }
    }

    async fn spread(&self, packet: Packet) {
        for server in 0..3 {
            self.send(server_address(server, PORT), &packet).await;
        }
    }

    async fn send(&self, to: SocketAddr, packet: &Packet) {
        if let Ok(sealed) = self.envelope.seal_packet(&[packet.encode()], true, NONCE) {
            // Gossip tolerates lost packets.
            let _ = self.socket.send_to(&sealed, to).await;
        }
    }
}

fn alive(name: &str, incarnation: u32) -> Alive {
    let meta = member::encode_tags(4, &tags(&node_id(name)));
    Alive { incarnation, node: name.to_owned(), addr: Some(HOST), port: PORT, meta, vsn: Some(VERSIONS) }
}
