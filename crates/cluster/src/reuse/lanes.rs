//! Lets reads that arrive together share a call.
//!
//! A lane has one call under way. The reads that arrive meanwhile go together in the next one. A read on an idle lane
//! is sent at once.
//!
//! Invariants: a read never joins a call that has been sent, because its answer could then be older than the read.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use net::gathering::Gathering;
use parking_lot::Mutex;
use server::{ReadMode, ReadOptions};
use tokio::sync::oneshot;

use super::exchange::{Asked, Outcome, exchange};
use super::message::READS_MAX;
use crate::held::{Question, Store};
use crate::rpc::RpcClient;

/// A lane waits this long for a call, then sends the next one. An election or a frozen server may delay a call.
const PATIENCE: Duration = Duration::from_millis(20);

/// What the reads of one call have in common.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Lane {
    pub address: SocketAddr,
    pub is_stale: bool,
    /// `None` is the lane for all small responses.
    pub question: Option<Arc<Question>>,
}

type Waiting = (Asked, oneshot::Sender<Outcome>);

#[derive(Clone, Default)]
pub(super) struct Lanes(Arc<Mutex<Queues>>);

#[derive(Default)]
struct Queues {
    /// A lane is in the map as long as its task runs.
    waiting: HashMap<Lane, VecDeque<Waiting>>,
    gathering: Gathering,
}

impl Lanes {
    pub(super) async fn read(&self, store: &Store, client: &RpcClient, lane: Lane, asked: Asked) -> Outcome {
        let (sender, outcome) = oneshot::channel();
        let mut idle_lane = None;
        self.0
            .lock()
            .waiting
            .entry(lane)
            .or_insert_with_key(|lane| {
                idle_lane = Some(lane.clone());
                VecDeque::new()
            })
            .push_back((asked, sender));
        if let Some(lane) = idle_lane {
            tokio::spawn(self.clone().drive(store.clone(), client.clone(), lane));
        }
        outcome.await.unwrap_or(Outcome::Declined)
    }

    /// Sends calls until no read waits.
    async fn drive(self, store: Store, client: RpcClient, lane: Lane) {
        loop {
            // The requests that have arrived already get their turn first, and join this call.
            if self.0.lock().gathering.should_yield() {
                tokio::task::yield_now().await;
            }
            let Some(waiting) = self.take(&lane) else { return };
            let mut call = Box::pin(call(store.clone(), client.clone(), lane.clone(), waiting));
            if tokio::time::timeout(PATIENCE, &mut call).await.is_err() {
                tokio::spawn(call);
            }
        }
    }

    /// The reads for the next call. If there are none, the lane becomes idle.
    fn take(&self, lane: &Lane) -> Option<Vec<Waiting>> {
        let mut lanes = self.0.lock();
        let queue = lanes.waiting.get_mut(lane)?;
        let open = std::iter::from_fn(|| queue.pop_front()).filter(|(_, sender)| !sender.is_closed());
        let waiting: Vec<Waiting> = open.take(READS_MAX).collect();
        if waiting.is_empty() {
            lanes.waiting.remove(lane);
            return None;
        }
        if waiting.len() > 1 {
            lanes.gathering.note_gain();
        }
        Some(waiting)
    }
}

/// Ends early once all of its reads have been abandoned.
async fn call(store: Store, client: RpcClient, lane: Lane, waiting: Vec<Waiting>) {
    let (reads, mut senders): (Vec<Asked>, Vec<_>) = waiting.into_iter().unzip();
    let options =
        ReadOptions { mode: if lane.is_stale { ReadMode::Stale } else { ReadMode::Default }, ..Default::default() };
    let reads: Vec<&Asked> = reads.iter().collect();
    let abandoned = async {
        for sender in &mut senders {
            sender.closed().await;
        }
    };
    let outcomes = tokio::select! {
        biased;
        outcomes = exchange(&store, &client, lane.address, &options, &reads, lane.question.as_deref()) => outcomes,
        () = abandoned => return,
    };
    for (sender, outcome) in senders.into_iter().zip(outcomes) {
        // The reader may have left.
        let _ = sender.send(outcome);
    }
}
