//! Sends gossip packets to the members of other datacenters, over one connection through mesh gateways for each.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::gateways::{Arrival, Gateways, Protocol};

/// Packets that wait for one member. Further ones are dropped.
const QUEUE_MAX: usize = 64;
const MEMBERS_MAX: usize = 1024;
const IDLE: Duration = Duration::from_secs(60);

pub(super) struct Tunnel {
    gateways: Arc<Gateways>,
    pub(super) arrivals: mpsc::Receiver<Arrival>,
    /// By the member's name. Each has a task, which ends with its connection.
    queues: HashMap<String, mpsc::Sender<Bytes>>,
}

impl Tunnel {
    pub(super) fn new(gateways: Arc<Gateways>) -> Option<Tunnel> {
        Some(Tunnel { arrivals: gateways.take_arrivals()?, gateways, queues: HashMap::new() })
    }

    /// Returns false if the member is in this datacenter.
    pub(super) fn send(&mut self, member: &str, packet: &[u8]) -> bool {
        let Some((node, datacenter)) = self.gateways.elsewhere(member) else { return false };
        if self.queues.get(member).is_none_or(mpsc::Sender::is_closed) {
            self.queues.retain(|_, queue| !queue.is_closed());
            if self.queues.len() >= MEMBERS_MAX {
                return true;
            }
            let (queue, packets) = mpsc::channel(QUEUE_MAX);
            let forwarding = forward(Arc::clone(&self.gateways), node.to_owned(), datacenter.to_owned(), packets);
            tokio::spawn(async move {
                if let Err(error) = forwarding.await {
                    tracing::debug!("memberlist: failed to send packets: {error}");
                }
            });
            self.queues.insert(member.to_owned(), queue);
        }
        let length = u32::try_from(packet.len()).unwrap_or(u32::MAX).to_be_bytes();
        let _ = self.queues[member].try_send([&length, packet].concat().into());
        true
    }
}

async fn forward(
    gateways: Arc<Gateways>,
    node: String,
    datacenter: String,
    mut packets: mpsc::Receiver<Bytes>,
) -> io::Result<()> {
    let mut stream = gateways.open(&node, &datacenter, Protocol::Packets).await?;
    loop {
        let packet = tokio::select! {
            packet = timeout(IDLE, packets.recv()) => packet,
            // The other side never sends, so this is the end of the connection.
            ended = stream.read_u8() => return ended.map(drop),
        };
        let Ok(Some(packet)) = packet else { return stream.shutdown().await };
        timeout(IDLE, stream.write_all(&packet)).await??;
        timeout(IDLE, stream.flush()).await??;
    }
}
