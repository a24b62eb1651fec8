//! Locks and semaphores made of sessions and keys. Their layout is that of Go's client, so that both can contend for
//! the same lock.
//!
//! Invariants: each holder has a session, which is renewed while the lock is held and destroyed afterwards; keys that
//! are used for something else are recognised by their flags and left alone.
//! Not here: running something while holding one (`command`).

pub(crate) mod command;
mod mutex;
mod semaphore;

use std::fmt;
use std::time::{Duration, Instant};

use serde::Deserialize;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

pub use self::mutex::Mutex;
pub use self::semaphore::Semaphore;

use crate::client::{Client, Failure, Path, Request};

/// The name of the main key, under the prefix of a lock.
const KEY: &str = ".lock";

/// How long a session lives without being renewed.
const SESSION_TTL: &str = "15s";
const SESSION_TTL_SPAN: Duration = Duration::from_secs(15);

/// How long one query for a change waits, unless the caller gives up earlier.
const WAIT: Duration = Duration::from_secs(15);

/// How often to try again while the lock is free but cannot be acquired yet (lock-delay).
const RETRY: Duration = Duration::from_secs(5);

/// The wait between two attempts to see whether a lock is still held.
const MONITOR_RETRY: Duration = Duration::from_secs(1);

/// The wait after a failed renewal.
const RENEW_RETRY: Duration = Duration::from_secs(1);

/// By then, the servers have ended a session that was not renewed. The lock delay leaves time to stop the program.
const UNRENEWED_MAX: Duration = SESSION_TTL_SPAN.saturating_mul(2);
/// Each retry beyond the default adds this. Compat: a look at the lock takes this long to fail at a cut-off Consul agent.
const RETRY_SPAN: Duration = Duration::from_secs(11);
const MONITOR_RETRIES_DEFAULT: u32 = 3;
/// How long the agent may take to show that it reaches a server.
const CONTACT_WAIT: Duration = Duration::from_secs(3);

/// Timeout and retries.
#[derive(Clone, Copy, Debug)]
pub struct LockOptions {
    /// Give up after this; `None` is never.
    pub timeout: Option<Duration>,
    /// How many failed checks of a held lock in a row are tolerated before it counts as lost.
    pub monitor_retries: u32,
}

/// Keeps track of how long to wait, and when to give up.
struct LockWaits {
    terms: LockOptions,
    start: Instant,
    attempts: u32,
}

impl LockWaits {
    fn new(terms: LockOptions) -> LockWaits {
        LockWaits { terms, start: Instant::now(), attempts: 0 }
    }

    /// How long the next query may wait; `None` when time is up. The first attempt is always granted.
    fn next(&mut self) -> Option<Duration> {
        self.attempts = self.attempts.saturating_add(1);
        match self.terms.timeout {
            Some(timeout) if self.attempts > 1 => timeout.checked_sub(self.start.elapsed()),
            Some(timeout) => Some(timeout),
            None => Some(WAIT),
        }
    }
}

/// Errors while acquiring, holding or releasing a lock, worded as by Go's client.
#[derive(Debug)]
pub enum LockError {
    Asking(&'static str, Failure),
    Plain(Failure),
    MutexConflict,
    SemaphoreConflict,
    LimitConflict { lock: i64, local: i64 },
    Unreadable(String),
    NoContender,
}

impl fmt::Display for LockError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LockError::Asking(doing, failure) => write!(f, "failed to {doing}: {failure}"),
            LockError::Plain(failure) => write!(f, "{failure}"),
            LockError::MutexConflict => f.write_str("Existing key does not match lock use"),
            LockError::SemaphoreConflict => f.write_str("Existing key does not match semaphore use"),
            LockError::LimitConflict { lock, local } => {
                write!(f, "semaphore limit conflict (lock: {lock}, local: {local})")
            }
            LockError::Unreadable(error) => write!(f, "lock decoding failed: {error}"),
            LockError::NoContender => f.write_str("failed to make contender entry: <nil>"),
        }
    }
}

impl std::error::Error for LockError {}

/// Adds what was being done to the error of a request.
fn doing(what: &'static str) -> impl FnOnce(Failure) -> LockError {
    move |failure| LockError::Asking(what, failure)
}

/// Go's client formats waits in milliseconds.
fn milliseconds(span: Duration) -> String {
    let whole = span.as_millis();
    format!("{}ms", if whole == 0 && !span.is_zero() { 1 } else { whole })
}

/// A session that is renewed until it is ended.
#[derive(Debug)]
pub struct Session {
    pub id: String,
    client: Client,
    renewal: JoinHandle<()>,
    /// When it was created or last renewed.
    renewed: watch::Receiver<Instant>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Created {
    #[serde(rename = "ID")]
    id: String,
}

impl Session {
    /// Creates a session. When it ends, its keys are deleted if `deletes` is set; otherwise they are released.
    pub async fn create(client: &Client, name: &str, deletes: bool) -> Result<Session, LockError> {
        let mut body = serde_json::json!({ "Name": name });
        if deletes {
            body["Behavior"] = "delete".into();
        }
        Session::open(client, body).await.map_err(doing("create session"))
    }

    /// Creates a session with the fields of this JSON object, and a TTL.
    pub async fn open(client: &Client, mut body: serde_json::Value) -> Result<Session, Failure> {
        body["TTL"] = SESSION_TTL.into();
        let Created { id } = client.ask(Request::put("/v1/session/create").json(&body)?).await?.json()?;
        let (sender, renewed) = watch::channel(Instant::now());
        let renewal = tokio::spawn(renew(client.clone(), id.clone(), sender));
        Ok(Session { id, client: client.clone(), renewal, renewed })
    }

    /// Returns when the session must have expired, and no server can say so. Requests may hang for minutes then.
    async fn until_cut_off(&self, monitor_retries: u32) {
        let limit = UNRENEWED_MAX + RETRY_SPAN * monitor_retries.saturating_sub(MONITOR_RETRIES_DEFAULT);
        let left = || limit.saturating_sub(self.renewed.borrow().elapsed());

        loop {
            sleep(left().saturating_sub(CONTACT_WAIT).clamp(RENEW_RETRY, UNRENEWED_MAX)).await;
            if left() > CONTACT_WAIT {
                continue;
            }

            // Servers without a leader end no session.
            let contact = timeout(CONTACT_WAIT, self.client.ask(Request::get("/v1/status/leader"))).await;
            if !matches!(contact, Ok(Ok(_))) && left().is_zero() {
                return;
            }
        }
    }

    /// Destroys the session. Errors are ignored: without renewals, it expires anyway.
    pub async fn end(self) {
        self.renewal.abort();
        let _ = self.client.ask(Request::put(Path::to("/v1/session/destroy/", &self.id))).await;
    }
}

async fn renew(client: Client, id: String, renewed: watch::Sender<Instant>) {
    let mut pause = SESSION_TTL_SPAN / 2;
    while renewed.borrow().elapsed() <= SESSION_TTL_SPAN {
        sleep(pause).await;
        match client.ask(Request::put(Path::to("/v1/session/renew/", &id)).or_missing()).await {
            Ok(answer) if answer.missing => return,
            Ok(_) => {
                renewed.send_replace(Instant::now());
                pause = SESSION_TTL_SPAN / 2;
            }
            Err(_) => pause = RENEW_RETRY,
        }
    }
}

/// A lock or a semaphore.
#[derive(Clone, Debug)]
pub enum Lock {
    Mutex(Mutex),
    Semaphore(Semaphore),
}

impl Lock {
    /// Whether the keys of its session are to be deleted with it.
    fn deletes(&self) -> bool {
        matches!(self, Lock::Semaphore(_))
    }

    /// Waits until the lock is acquired (true) or the timeout has passed (false).
    pub async fn acquire(&self, client: &Client, session: &str) -> Result<bool, LockError> {
        match self {
            Lock::Mutex(mutex) => mutex.acquire(client, session).await,
            Lock::Semaphore(semaphore) => semaphore.acquire(client, session).await,
        }
    }

    /// Returns when the lock is lost, or when its state can no longer be checked.
    pub async fn lost(&self, client: &Client, session: &Session) {
        let (Lock::Mutex(Mutex { terms, .. }) | Lock::Semaphore(Semaphore { terms, .. })) = self;
        let seen = async {
            match self {
                Lock::Mutex(mutex) => mutex.lost(client, &session.id).await,
                Lock::Semaphore(semaphore) => semaphore.lost(client, &session.id).await,
            }
        };

        tokio::select! {
            () = seen => {}
            () = session.until_cut_off(terms.monitor_retries) => {}
        }
    }

    pub async fn release(&self, client: &Client, session: &str) -> Result<(), LockError> {
        match self {
            Lock::Mutex(mutex) => mutex.release(client, session).await,
            Lock::Semaphore(semaphore) => semaphore.release(client, session).await,
        }
    }

    /// Removes the main key unless it is in use, and returns whether it is gone.
    pub async fn clean_up(&self, client: &Client) -> Result<bool, LockError> {
        match self {
            Lock::Mutex(mutex) => mutex.clean_up(client).await,
            Lock::Semaphore(semaphore) => semaphore.clean_up(client).await,
        }
    }
}

#[cfg(test)]
mod tests;
