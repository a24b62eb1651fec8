//! A sender, and a peer that reads its connections only when the test says so.

use std::sync::Arc;
use std::time::Duration;

use raft::eraftpb::{Entry, Message, MessageType};
use replica::{Outbox, Outgoing, Peer, RaftMessage, message};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::Inbox;
use crate::transport::{GREETING_MAX, RaftSender, read_frame, within};

const PATIENCE: Duration = Duration::from_secs(15);

struct Ends {
    sender: RaftSender,
    listener: TcpListener,
}

impl Ends {
    async fn new() -> Self {
        let inbox = Inbox { requests: crate::mailbox::channel().0, queued_bytes: Arc::default() };
        let handle = tokio::runtime::Handle::current();
        let config = crate::tests::config(None);
        let sender = RaftSender::new(handle, &config, Default::default(), inbox);
        Ends { sender, listener: TcpListener::bind("127.0.0.1:0").await.unwrap() }
    }

    fn send(&mut self, kind: MessageType, term: u64) {
        let mut message = Message { to: 2, from: 1, term, ..Message::default() };
        message.set_msg_type(kind);
        if kind == MessageType::MsgAppend {
            message.entries.push(Entry { index: 1, term, data: vec![0; 1 << 20].into(), ..Entry::default() });
        }

        let peer = Peer { address: self.listener.local_addr().unwrap().to_string(), ..Peer::default() };
        let parcel = RaftMessage { cluster: 1, message, ..RaftMessage::default() };
        self.sender.send(Outgoing { peer, number: 2, parcel, state: None });
    }

    /// The next connection, and its first message.
    async fn accept(&self) -> (TcpStream, Message) {
        let accepting = within(PATIENCE, async {
            let (mut stream, _) = self.listener.accept().await?;
            let mut bytes = Vec::new();
            stream.read_u8().await?;
            read_frame(&mut stream, &mut bytes, GREETING_MAX).await?;
            read_frame(&mut stream, &mut bytes, message::BYTES_MAX).await?;
            Ok((stream, message::decode(&bytes).unwrap().message))
        });
        accepting.await.unwrap()
    }
}

#[tokio::test]
async fn small_messages_pass_entries_that_are_not_read() {
    for kind in [MessageType::MsgHeartbeat, MessageType::MsgRequestVote, MessageType::MsgAppendResponse] {
        let mut ends = Ends::new().await;
        for _ in 0..16 {
            ends.send(MessageType::MsgAppend, 1);
        }
        let (mut unread, _) = ends.accept().await;

        ends.send(kind, 1);
        assert_eq!(ends.accept().await.1.get_msg_type(), kind);

        // The message did not just wait until the sender gave the entries up.
        for _ in 1..16 {
            within(PATIENCE, read_frame(&mut unread, &mut Vec::new(), message::BYTES_MAX)).await.unwrap();
        }
    }
}

#[tokio::test]
async fn first_append_after_a_restart_of_the_peer_arrives() {
    let mut ends = Ends::new().await;
    ends.send(MessageType::MsgAppend, 1);
    let (mut stream, _) = ends.accept().await;

    stream.shutdown().await.unwrap();
    assert_eq!(within(PATIENCE, stream.read_to_end(&mut Vec::new())).await.unwrap(), 0);

    ends.send(MessageType::MsgAppend, 2);
    assert_eq!(ends.accept().await.1.term, 2);
}

#[tokio::test]
async fn queued_entries_of_an_earlier_term_are_dropped() {
    let mut ends = Ends::new().await;
    ends.send(MessageType::MsgAppend, 1);
    ends.send(MessageType::MsgAppend, 2);
    assert_eq!(ends.accept().await.1.term, 2);
}
