//! The origin's side: names a write, and prepares each repeat.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use state::Index;
use state::receipt::{OpenWrites, WriteId};
use tokio::time::{Instant, sleep, timeout};

use super::{Next, Repeats};
use crate::route::handle::anonymous;
use crate::route::index::ReceiptIndex;
use crate::rpc::receipt::Identity;
use crate::{Error, MethodSpec, Route};

/// The servers forget an origin after 15 minutes, and then refuse older indexes.
const INDEX_LIFETIME: Duration = Duration::from_secs(300);
/// A datacenter without receipts may be about to reach their level.
const NO_INDEX_LIFETIME: Duration = Duration::from_secs(1);

/// What all writes of this agent share.
#[derive(Default)]
pub(crate) struct Writes {
    origin: Mutex<Arc<Origin>>,
    /// The last [`ReceiptIndex`] of each datacenter, and when it expires.
    indexes: Mutex<HashMap<String, (Option<Index>, Instant)>>,
}

struct Origin {
    id: u64,
    numbers: Mutex<Numbers>,
}

#[derive(Default)]
struct Numbers {
    next: u64,
    open: OpenWrites,
}

impl Default for Origin {
    fn default() -> Self {
        Origin { id: rand::random(), numbers: Mutex::default() }
    }
}

/// A write that this agent has named. Dropping it closes the write.
pub(crate) struct NamedWrite {
    pub identity: Arc<Identity>,
    origin: Arc<Origin>,
    repeats: Repeats,
    began: Instant,
}

/// `None` if the write goes without an identity.
type Naming<'a> = BoxFuture<'a, Result<Option<Box<NamedWrite>>, Error>>;

impl Drop for NamedWrite {
    fn drop(&mut self) {
        self.origin.numbers.lock().open.close(self.identity.id.number);
    }
}

impl Writes {
    fn begin(&self, datacenter: &str, since: Index) -> Box<NamedWrite> {
        let origin = Arc::clone(&self.origin.lock());
        // Two copies of a virtual machine share the origin and their random numbers, but not this.
        let nonce = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().subsec_nanos();
        let mut id = WriteId { origin: origin.id, since: since.0, caller: nonce.into(), ..WriteId::default() };

        let mut numbers = origin.numbers.lock();
        id.number = numbers.next;
        id.open = numbers.open.bounds();
        numbers.next += 1;
        drop(numbers);

        let identity = Arc::new(Identity { datacenter: datacenter.to_owned(), id });
        Box::new(NamedWrite { identity, origin, repeats: Repeats::default(), began: Instant::now() })
    }

    fn replace_origin(&self, refused: &NamedWrite) {
        let mut origin = self.origin.lock();
        if origin.id == refused.origin.id {
            *origin = Arc::default();
        }
    }
}

impl Route {
    /// Names a write, if its servers keep receipts. A server that is alone has nowhere to repeat it.
    pub(crate) fn name_write(&self, spec: &MethodSpec) -> Option<Naming<'_>> {
        let owner = self.server().and_then(|server| server.owner_of(spec));
        let is_alone = self.server().is_some_and(|server| server.position().borrow().configuration.peers.len() == 1);

        (owner.is_some() || !is_alone).then(|| self.name_for(owner.unwrap_or(self.datacenter())))
    }

    fn name_for<'a>(&'a self, datacenter: &'a str) -> Naming<'a> {
        Box::pin(
            async move { Ok(self.receipt_index(datacenter).await?.map(|since| self.writes.begin(datacenter, since))) },
        )
    }

    /// Prepares the next attempt of a write that has failed, or returns its final error.
    pub(crate) fn repeat_write(&self, mut write: Box<NamedWrite>, error: Error) -> Naming<'_> {
        Box::pin(async move {
            let has_time = write.began.elapsed() < self.client.timeout();
            let datacenter = match write.repeats.after(error, has_time, rand::random()) {
                Next::Fail(error) => return Err(error),
                Next::SendUnnamed => return Ok(None),
                Next::Repeat(pause) => {
                    metrics::counter!("curule.rpc.repeated_writes").increment(1);
                    sleep(pause).await;
                    Arc::make_mut(&mut write.identity).id.attempt = write.repeats.attempt();
                    return Ok(Some(write));
                }
                Next::Redirect(datacenter) => datacenter,
                Next::Rename { needs_new_origin } => {
                    if needs_new_origin {
                        self.writes.replace_origin(&write);
                    }
                    self.writes.indexes.lock().remove(&write.identity.datacenter);
                    write.identity.datacenter.clone()
                }
            };

            let mut renamed = self.name_for(&datacenter).await?;
            if let Some(renamed) = &mut renamed {
                renamed.repeats = std::mem::take(&mut write.repeats);
                renamed.began = write.began;
            }
            Ok(renamed)
        })
    }

    /// A recent index of this datacenter. `None` if it keeps no receipts, or if a server on the way might drop an identity.
    async fn receipt_index(&self, datacenter: &str) -> Result<Option<Index>, Error> {
        let versions = self.versions();
        match self.own_server() {
            Some(server) if server.relays() || versions.datacenter_lacks_receipts(datacenter) => return Ok(None),
            Some(server) if server.config().datacenter == datacenter && server.has_caught_up() => {
                return Ok(server.receipt_index());
            }
            Some(_) => {}
            None => {
                if self.servers().and_then(|servers| servers.pick()).is_none_or(|first| versions.lacks_receipts(first))
                {
                    return Ok(None);
                }
            }
        }

        let known = self.writes.indexes.lock().get(datacenter).copied();
        match known {
            Some((index, expiry)) if Instant::now() < expiry => Ok(index),
            _ => Box::pin(self.fetch_receipt_index(datacenter)).await,
        }
    }

    async fn fetch_receipt_index(&self, datacenter: &str) -> Result<Option<Index>, Error> {
        let index = match self.of_datacenter(datacenter).admitted().run(&ReceiptIndex {}, &anonymous()).await {
            Ok(index) => index,
            // The write would wait as long, and fail in the same way.
            Err(error) if error.is_unavailable() || matches!(error, Error::Interrupted(_)) => return Err(error),
            Err(_) => None,
        };

        // If the server was paused, gossip may have given it up meanwhile. The write itself would have been answered.
        let _ = timeout(self.hold(), self.any_server()).await;

        let now = Instant::now();
        let lifetime = if index.is_some() { INDEX_LIFETIME } else { NO_INDEX_LIFETIME };
        let mut indexes = self.writes.indexes.lock();
        indexes.retain(|_, (_, expiry)| now < *expiry);
        indexes.insert(datacenter.to_owned(), (index, now + lifetime));
        Ok(index)
    }
}
