//! Answers stale reads of busy names from their last answer, which a waiting call at a server keeps current.
//!
//! Not here: when that is allowed and worthwhile (`busy.rs`).

use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use server::{QueryMeta, ReadMode, ReadOptions};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::Outage;
use super::busy::{Demand, Moment};
use super::last::{Expiry, Subject};
use crate::call::Remote;
use crate::handle::{Holdings, Role};
use crate::held::Digest;
use crate::rpc::AnyRpcQuery;
use crate::{Cluster, Error, Held, Read};

/// How many answers are followed at once. Their calls fit into one connection.
pub(super) const FOLLOWED_MAX: usize = 1000;
/// How long a call waits for a change.
const WAIT: Duration = Duration::from_secs(60);
/// An answer that was not read for this long gives way to others.
const IDLE: Duration = Duration::from_secs(3);

static LOCAL_ANSWERS: LazyLock<metrics::Counter> = LazyLock::new(|| metrics::counter!("curule.client.local_answers"));

/// The task that follows an answer. It ends with its entry.
pub(super) type Follower = AbortOnDropHandle<()>;

impl Outage {
    /// Call this when this agent has written something that may change an answer or a token.
    pub(crate) fn note_write(&self) {
        self.writes.fetch_add(1, Ordering::SeqCst);
    }

    /// The last answer, if a server keeps it current.
    pub(super) fn followed(&self, subject: &Subject<'_>, options: &ReadOptions, moment: &Moment) -> Option<Held> {
        let mut entries = self.store.lock();
        let Expiry::At(expires) = *entries.get::<Expiry>(&subject.token)? else { return None };
        let last = subject.last(&mut entries).filter(|_| expires > server::wall_clock().unix_seconds())?;
        let contact = last.demand.take(&last.response.digest, moment)?;
        last.meta = QueryMeta { known_leader: true, last_contact: contact.last_contact, ..last.meta };
        (last.at, last.arrival) = (contact.at, self.arrivals.fetch_add(1, Ordering::Relaxed));
        let last_contact = contact.last_contact + moment.now.saturating_duration_since(contact.at);
        let meta = QueryMeta { last_contact, mode: ReadMode::Stale, ..last.meta };
        (!options.is_too_stale(&meta)).then(|| {
            LOCAL_ANSWERS.increment(1);
            self.store.held(Arc::clone(&last.response), meta)
        })
    }

    /// Returns when no further answer can be followed, and this one is no longer read.
    async fn until_in_the_way(&self, subject: &Subject<'_>) {
        let is_idle = || self.with_last(subject, |last| Some(last.at.elapsed() >= IDLE)).unwrap_or(true);
        sleep(IDLE).await;
        while self.followers.available_permits() > 0 || !is_idle() {
            sleep(IDLE).await;
        }
    }

    /// Changes the demand for an answer, if the calling task still follows it.
    fn as_follower<T>(&self, subject: &Subject<'_>, change: impl FnOnce(&mut Demand<Follower>) -> T) -> Option<T> {
        self.with_last(subject, |last| {
            let is_own = last.demand.task()?.abort_handle().id() == tokio::task::id();
            is_own.then(|| change(&mut last.demand))
        })
    }
}

impl Cluster {
    /// `None` if this read always asks a server.
    pub(super) fn moment_of(&self, read: &Read<'_>) -> Option<Moment> {
        let (holdings, caching) = (self.holdings()?, read.query.spec().caching);
        let is_plain = read.options.mode == ReadMode::Stale && read.options.min_index.is_zero();
        let writes = holdings.outage.as_ref()?.writes.load(Ordering::SeqCst);
        (is_plain && caching.is_followed && read.query.reuse().is_some()).then(|| Moment {
            now: Instant::now(),
            contact: holdings.reuse.contact(),
            writes,
        })
    }

    /// Counts a read that has asked a server, and follows its answer if the name is busy.
    pub(super) fn count_read(&self, read: &Read<'_>, subject: &Subject<'_>, answer: &Held, moment: &Moment) {
        // The response to a plain call has no digest.
        let digest = answer.response.digest;
        let Some(outage) = self.outage().filter(|_| digest != Digest::default()) else { return };
        let Role::Client { holdings: Some(holdings), .. } = &self.role else { return };
        let follow = |address| {
            let following = Box::new(Following {
                _permit: Arc::clone(&outage.followers).try_acquire_owned().ok()?,
                holdings: Arc::clone(holdings),
                remote: Remote { client: self.client.clone(), address, may: Arc::clone(read.may) },
                query: read.query.boxed(),
                digest,
            });
            Some(AbortOnDropHandle::new(tokio::spawn(following.run())))
        };
        outage.with_last(subject, |last| {
            last.demand.count(&digest, moment, follow);
            Some(())
        });
    }
}

/// The state of a [`Follower`].
struct Following {
    _permit: OwnedSemaphorePermit,
    holdings: Arc<Holdings>,
    /// It stays with one server, since only contact with that one shows that no change was missed.
    remote: Remote,
    query: Box<dyn AnyRpcQuery>,
    /// That of the last response.
    digest: Digest,
}

impl Following {
    /// It takes a box, because the future stores its arguments twice.
    async fn run(mut self: Box<Self>) {
        let Following { holdings, remote, query, digest, .. } = &mut *self;
        let Some(outage) = &holdings.outage else { return };
        let Some(subject) = Subject::of(&**query, remote.may.secret()) else { return };
        let failure = loop {
            let held = tokio::select! {
                next = holdings.reuse.next_after(remote, &**query, digest, WAIT) => match next {
                    Ok(Some(held)) => held,
                    other => break other.err(),
                },
                () = outage.until_in_the_way(&subject) => {
                    outage.as_follower(&subject, |demand| demand.end(false, Instant::now()));
                    return;
                }
            };
            *digest = held.response.digest;
            // From now on, reads ask a server unless the last answer is this one.
            if outage.as_follower(&subject, |demand| demand.renew(digest)) != Some(true) {
                return;
            }
            // A read may have got a newer answer meanwhile, so this one counts only if its index is higher.
            if outage.remember(&subject, &held, Instant::now(), false) {
                // The token had been forgotten. The next read asks for its expiry.
                outage.set_expiry(&subject.token, None);
            }
        };
        outage.as_follower(&subject, |demand| demand.end(failure.is_none(), Instant::now()));
        if let Some(refusal @ Error::Refused(_)) = failure {
            outage.forget(&subject);
            if refusal.is_unknown_token() {
                outage.forget_token(remote.may.secret());
            }
        }
    }
}
