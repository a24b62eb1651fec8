//! The path of a discovery read from a client of this agent: to the servers if they answer, and otherwise to memory.
//!
//! Not here: the agent's own reads, such as those of anti-entropy and of proxies. They never get a corrected answer.

use std::sync::LazyLock;
use std::time::Duration;

use acl::{Denied, Secret};
use futures_util::future::{BoxFuture, Either};
use futures_util::{FutureExt as _, TryFutureExt as _};
use server::{ReadMode, ReadOptions};
use state::Index;
use state::acl::Token;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::Outage;
use super::last::{Expiry, Presented, Subject};
use super::reach::{Heard, Reach};
use crate::handle::Role;
use crate::lookup::fetch_token;
use crate::{Answered, CacheControl, Cached, Cluster, Error, Held, Read};

/// If the servers take longer to answer, they are probed.
const PATIENCE: Duration = Duration::from_millis(300);
/// The first read of a node's instances waits this long for its report.
const REPORT_WAIT: Duration = Duration::from_millis(300);

static OFFLINE_ANSWERS: LazyLock<metrics::Counter> = LazyLock::new(|| metrics::counter!("curule.offline.answers"));

/// The `?filter=` expression and the directives of a read with `?cached`.
pub type Caching<'a> = Option<(&'a str, &'a CacheControl)>;

impl Cluster {
    /// Evaluates the query of a client. A client agent answers a discovery read that allows stale data also without servers.
    pub fn read_for_client<'a>(
        &'a self,
        read: &'a Read<'a>,
        caching: Caching<'a>,
    ) -> impl Future<Output = Result<Cached<Answered>, Error>> + Send {
        let subject = |outage| Some((outage, Subject::of(read.query, read.may.secret())?));
        match (self.outage().and_then(subject), caching) {
            (Some((outage, subject)), _) => {
                Either::Left(Lookup { cluster: self, outage, read, caching, subject }.run())
            }
            (None, Some((filter, control))) => Either::Left(self.read_any_cached(*read, filter, control)),
            (None, None) => Either::Right(self.read_shared(read).map_ok(|answer| Cached { answer, age: None })),
        }
    }

    /// Takes the result of a read that the cache has made in the background. `last` is its newest answer.
    pub(crate) fn note_refresh(&self, read: &Read<'_>, last: Option<&Held>, error: Option<&Error>) {
        let Some((outage, subject)) = self.outage().zip(Subject::of(read.query, read.may.secret())) else { return };
        let lookup = Lookup { cluster: self, outage, read, caching: None, subject };
        // A read fails at once if its server closes the connection, so the answer was current until now. At a frozen
        // server, it fails only when gossip declares that server failed. Then the answer keeps its age.
        let has_server = || self.servers().is_some_and(|all| all.with(|all| all.iter().any(|server| server.is_alive)));
        if let Some(last) = last.filter(|_| error.is_none() || has_server()) {
            lookup.remember(last, error.map(|_| Duration::ZERO));
        }
        match error {
            Some(Error::Refused(_)) => outage.forget(&lookup.subject),
            Some(_) => outage.doubt.notify_one(),
            None => {}
        }
    }
}

struct Lookup<'a> {
    cluster: &'a Cluster,
    outage: &'a Outage,
    read: &'a Read<'a>,
    caching: Caching<'a>,
    subject: Subject<'a>,
}

impl<'a> Lookup<'a> {
    fn run(self) -> BoxFuture<'a, Result<Cached<Answered>, Error>> {
        async move {
            let (options, began) = (self.read.options, Instant::now());
            if !self.is_corrected() && !self.outage.is_ahead(&self.subject) {
                let moment = self.cluster.moment_of(self.read).filter(|_| self.caching.is_none());
                if let Some(answer) = moment.and_then(|moment| self.outage.followed(&self.subject, options, &moment)) {
                    return Ok(held(Cached { answer, age: None }));
                }
                match self.ask_servers(options).await {
                    // An outage may have begun meanwhile.
                    Ok(found) if !self.is_corrected() && !self.outage.is_ahead(&self.subject) => {
                        if let Some(moment) = &moment {
                            self.cluster.count_read(self.read, &self.subject, &found.answer, moment);
                        }
                        return Ok(held(found));
                    }
                    Ok(_) => {}
                    Err(error) => drop(self.recall_after(error)?),
                }
            }
            Box::pin(self.run_with_corrections(began + options.blocks())).await.map(held)
        }
        .boxed()
    }

    fn allows_stale(&self) -> bool {
        self.read.options.mode == ReadMode::Stale || self.caching.is_some()
    }

    fn is_corrected(&self) -> bool {
        self.allows_stale() && self.outage.corrects()
    }

    /// The index that the client knows may be one of ours, so the servers cannot wait for it.
    async fn run_with_corrections(&self, deadline: Instant) -> Result<Cached<Held>, Error> {
        let (mut reach, mut news) = (self.outage.reach.subscribe(), self.outage.news.subscribe());
        let mut first_real = None;
        loop {
            reach.mark_unchanged();
            let (Cached { answer, age }, real) = self.corrected(&mut news).await?;
            // A lower index means that the servers were restored.
            let is_new = answer.meta.index > self.read.options.min_index || real < *first_real.get_or_insert(real);
            if is_new || Instant::now() >= deadline {
                OFFLINE_ANSWERS.increment((!answer.meta.known_leader).into());
                return Ok(Cached { answer, age });
            }
            let wait = deadline.saturating_duration_since(Instant::now());
            let options = ReadOptions { min_index: real, wait, ..self.read.options.clone() }.after(Duration::ZERO);
            tokio::select! {
                _ = reach.changed() => {}
                _ = news.changed(), if self.allows_stale() => {}
                () = sleep_until(deadline) => {}
                changed = self.ask_servers(&options), if !(self.allows_stale() && self.outage.is_on()) => {
                    if let Err(error) = changed {
                        self.recall_after(error)?;
                    }
                }
            }
        }
    }

    /// The newest answer that there is, without blocking.
    async fn current(&self) -> Result<Cached<Held>, Error> {
        let reach = *self.outage.reach.borrow();
        if reach.is_down()
            && let Some((known, at)) = self.recall()?
            // A server without a leader is asked once, since it may have a newer answer.
            && !matches!(reach, Reach::Leaderless { since } if at < since)
        {
            return Ok(known);
        }
        let options = ReadOptions { min_index: Index(0), ..self.read.options.clone() };
        self.ask_servers(&options).await.or_else(|error| self.recall_after(error))
    }

    /// The newest answer with its corrections, and the servers' index. Waits briefly for the first reports of its nodes.
    async fn corrected(&self, news: &mut watch::Receiver<()>) -> Result<(Cached<Held>, Index), Error> {
        let mut latest = None;
        loop {
            news.mark_unchanged();
            let Cached { answer, age } = self.current().await?;
            let (real, latest) = (answer.meta.index, *latest.get_or_insert_with(|| Instant::now() + REPORT_WAIT));
            let Presented { held, nodes } = self.outage.present(&self.subject, answer, self.is_corrected())?;
            if self.outage.is_on() && self.outage.sightings.lock().want(&nodes, latest) {
                self.outage.wanted.notify_one();
            }
            let until = self.outage.sightings.lock().awaited_until(&nodes).map(|until| until.min(latest));
            match until.filter(|until| Instant::now() < *until) {
                Some(until) => drop(timeout_at(until, news.changed()).await),
                None if matches!(news.has_changed(), Ok(true)) && Instant::now() < latest => {}
                None => return Ok((Cached { answer: held, age }, real)),
            }
        }
    }

    /// Gives up early if the servers turn out to be down and there is another answer.
    async fn ask_servers(&self, options: &ReadOptions) -> Result<Cached<Held>, Error> {
        let found = tokio::select! {
            biased;
            found = self.fetch(options) => found,
            error = self.until_down(options), if self.allows_stale() => Err(error),
        };
        match &found {
            Ok(Cached { answer, age }) => self.remember(answer, *age),
            Err(Error::Refused(_)) => self.outage.forget(&self.subject),
            Err(_) => {}
        }
        found
    }

    async fn fetch(&self, options: &ReadOptions) -> Result<Cached<Held>, Error> {
        let read = Read { options, ..*self.read };
        match self.caching {
            // The cache may need some seconds to find the servers again.
            Some(_) if self.outage.corrects() && read.query.spec().caching.is_followed => {
                let options = &ReadOptions { mode: ReadMode::Stale, ..options.clone() };
                Ok(Cached {
                    answer: Box::pin(self.cluster.read_fresh_enough(&Read { options, ..read })).await?,
                    age: None,
                })
            }
            Some((filter, control)) => self.cluster.read_through_cache(read, filter, control).await,
            None => Ok(Cached { answer: self.cluster.read_fresh_enough(&read).await?, age: None }),
        }
    }

    async fn until_down(&self, options: &ReadOptions) -> Error {
        if options.min_index.is_zero() {
            sleep(PATIENCE).await;
            self.outage.doubt.notify_one();
        }
        let mut reach = self.outage.reach.subscribe();
        let is_lost = reach.wait_for(Reach::is_down).await.is_ok_and(|reach| *reach == Reach::Lost);
        match self.recall() {
            Ok(None) => std::future::pending().await,
            _ if is_lost => Error::abandoned(),
            _ => Error::NoLeader,
        }
    }

    /// `age` is set for an answer from the cache.
    fn remember(&self, answer: &Held, age: Option<Duration>) {
        if !answer.meta.known_leader && !self.outage.is_on() {
            self.outage.doubt.notify_one();
        }
        let now = Instant::now();
        if !self.outage.remember(
            &self.subject,
            answer,
            age.and_then(|age| now.checked_sub(age)).unwrap_or(now),
            age.is_none(),
        ) {
            return;
        }
        let Some(secret) = self.read.may.secret().filter(|secret| !secret.is_empty() && self.cluster.acls_enabled())
        else {
            return self.outage.set_expiry(&self.subject.token, Some(Expiry::NEVER));
        };
        let (cluster, secret, token) = (self.cluster.clone().admitted(), Secret::clone(secret), self.subject.token);
        tokio::spawn(async move {
            let found = fetch_token(&cluster, &secret).await.ok().and_then(|answer| answer.token);
            let expiry = |token: &Token| token.expires().map_or(Expiry::NEVER, |end| Expiry::At(end.unix_seconds()));
            if let Some(outage) = cluster.outage() {
                outage.set_expiry(&token, found.as_deref().map(expiry));
            }
        });
    }

    /// The last answer, if the error says that the servers are down.
    fn recall_after(&self, error: Error) -> Result<Cached<Held>, Error> {
        let Some(heard) = Heard::of(&error) else { return Err(error) };
        let Some((known, _)) = self.recall()? else { return Err(error) };
        self.outage.note(heard);
        Ok(known)
    }

    /// The last answer and when it was got, if this read accepts it. Fails if its token may no longer have it.
    fn recall(&self) -> Result<Option<(Cached<Held>, Instant)>, Error> {
        let found = self.allows_stale().then(|| self.outage.recall(&self.subject)).flatten();
        let Some((answer, at, expires)) = found else { return Ok(None) };
        let age = answer.meta.last_contact;
        let is_followed = self.read.query.spec().caching.is_followed;
        if self.read.options.max_stale.is_some_and(|max| age > max)
            || self.caching.is_some_and(|(_, control)| !is_followed && !control.accepts_without_servers(age))
        {
            return Ok(None);
        }
        if expires <= server::wall_clock().unix_seconds() {
            return Err(state::Error::from(Denied::unknown_token()).into());
        }
        if let Role::Client { tokens, .. } = &self.cluster.role {
            tokens.require_access_while_down()?;
        }
        Ok(Some((Cached { answer, age: Some(age) }, at)))
    }
}

fn held(Cached { answer, age }: Cached<Held>) -> Cached<Answered> {
    Cached { answer: Answered::Held(answer), age }
}
