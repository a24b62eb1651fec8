//! Orders the requests for the raft thread.
//!
//! Invariants: peer messages take priority over all queued writes. If many agents register at once, only other writes
//! are delayed; heartbeats and votes arrive on time, so leadership is stable.
//! Not here: how many requests may wait (`Inbox`).

use std::collections::VecDeque;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use crate::mailbox::Receiver;
use crate::{Request, Write};

/// The maximum number of writes per turn, which bounds how long the rest of a batch can delay its first write.
const BATCH_MAX: usize = 1024;
/// The same limit in bytes, roughly. It also bounds the memory that an append needs.
const BATCH_BYTES_MAX: usize = 8 << 20;

/// Writes that were received and have to wait for a later turn.
#[derive(Default)]
pub(crate) struct Queue {
    writes: VecDeque<Write>,
    holds_writes: bool,
}

impl Queue {
    /// While it is set, writes stay in the queue.
    pub(crate) fn hold_writes(&mut self, holds: bool) {
        self.holds_writes = holds;
    }

    /// Fills `batch` with the requests of the next turn, in order. Waits for the first one for at most `patience`.
    /// `false` if all senders are gone.
    pub(crate) fn next(&mut self, requests: &Receiver, patience: Duration, batch: &mut Vec<Request>) -> bool {
        let is_idle = self.writes.is_empty() || self.holds_writes;
        let patience = if is_idle { patience } else { Duration::ZERO };
        let mut next = match requests.recv_timeout(patience) {
            Ok(request) => Some(request),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) if is_idle => return false,
            Err(RecvTimeoutError::Disconnected) => None,
        };
        let mut bytes = 0;
        while let Some(request) = next {
            match request {
                Request::Write(write) => self.writes.push_back(write),
                request => {
                    bytes += request.bytes();
                    batch.push(request);
                }
            }
            let has_room = batch.len() < BATCH_MAX && bytes < BATCH_BYTES_MAX;
            next = if has_room { requests.try_recv().ok() } else { None };
        }
        for _ in 0..BATCH_MAX {
            let Some(write) = self.writes.pop_front_if(|_| !self.holds_writes && bytes < BATCH_BYTES_MAX) else {
                break;
            };
            bytes += write.data.len();
            batch.push(Request::Write(write));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::oneshot;

    use super::{BATCH_MAX, Queue};
    use crate::{Locks, Request, Write, mailbox};

    fn write(size: usize) -> Request {
        Request::Write(Write { data: vec![0; size], locks: Locks::None, answer: oneshot::channel().0 })
    }

    fn kinds(queue: &mut Queue, requests: &mailbox::Receiver) -> (usize, usize, bool) {
        let mut batch = Vec::new();
        queue.next(requests, Duration::ZERO, &mut batch);
        let is_write = |request: &Request| matches!(request, Request::Write(_));
        let writes = batch.iter().filter(|request| is_write(request)).count();
        (batch.len() - writes, writes, batch.is_sorted_by_key(is_write))
    }

    #[test]
    fn peer_messages_take_priority_over_writes() {
        let (sender, requests) = mailbox::channel();
        let mut queue = Queue::default();
        for _ in 0..3 * BATCH_MAX {
            sender.send(write(100)).unwrap();
        }
        sender.send(Request::Unreachable { number: 1 }).unwrap();
        assert_eq!(kinds(&mut queue, &requests), (1, BATCH_MAX, true));
        sender.send(Request::Unreachable { number: 1 }).unwrap();
        assert_eq!(kinds(&mut queue, &requests), (1, BATCH_MAX, true));
        drop(sender);
        assert_eq!(kinds(&mut queue, &requests), (0, BATCH_MAX, true));
        assert!(!queue.next(&requests, Duration::ZERO, &mut Vec::new()));
    }

    #[test]
    fn a_turn_takes_a_bounded_number_of_bytes() {
        let (sender, requests) = mailbox::channel();
        for _ in 0..6 {
            sender.send(write(3 << 20)).unwrap();
        }
        let mut queue = Queue::default();
        assert_eq!([(); 3].map(|()| kinds(&mut queue, &requests).1), [3, 3, 0]);
    }

    #[test]
    fn held_writes_stay_while_peer_messages_pass() {
        let (sender, requests) = mailbox::channel();
        sender.send(write(100)).unwrap();
        sender.send(Request::Unreachable { number: 1 }).unwrap();

        let mut queue = Queue::default();
        let batches = [true, true, false].map(|holds| {
            queue.hold_writes(holds);
            kinds(&mut queue, &requests)
        });
        assert_eq!(batches, [(1, 0, true), (0, 0, true), (0, 1, true)]);
    }
}
