//! The leader's task for one mirror. It asks for changes, or for the whole prefix if the source is too old for that.
//!
//! Invariants: keys are deleted only if the source is known to lack them, never because the token cannot see them.

use std::time::Duration;

use acl::AllowAll;
use server::{QueryResult, ReadMode, ReadOptions, Server};
use state::kv::mirror::{Mirroring, Progress as Step, Run, changes, commands};
use state::kv::{Key, KeyList, KeyQuery, KvKeys, KvList, Op as Verb};
use state::system_metadata::SystemMetadataRequest;
use state::txn::KvOp;
use state::{Command, Index, Level, Outcome, Query as _, ReadSet};
use tokio::time::Instant;

use super::{Mirror, Mirrors, Progress};
use crate::features::freshness::{BACKOFF, WAIT, reporting, wait_for};
use crate::features::readable::{doubt_about, require_readable};
use crate::route::follow::{Failure, Follow};
use crate::rpc::RpcQuery;
use crate::rpc::versions::Version;
use crate::{Error, LocalServer};

/// A delay that batches changes made in quick succession.
const PAUSE: Duration = Duration::from_millis(100);
/// After this time, a source that could not send changes is asked again. It may have been upgraded.
const UPGRADE_INTERVAL: Duration = Duration::from_secs(600);

pub(super) struct Copying<'a> {
    mirrors: &'a Mirrors,
    server: &'a LocalServer,
    mirror: &'a Mirror,
    prefix: Key,
    mirroring: Mirroring,
    /// When the source last said that it cannot send changes.
    refused_at: Option<Instant>,
    /// How the last round has ended.
    last: Round,
    wait: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Round {
    /// The next query must not block.
    Behind,
    Equal,
    /// The copy equals a whole list.
    Listed,
}

impl<'a> Copying<'a> {
    pub(super) fn new(mirrors: &'a Mirrors, mirror: &'a Mirror) -> Self {
        let prefix = Key::from(mirror.prefix.as_str());
        let mirroring = Mirroring::new(prefix.clone());
        Copying {
            mirrors,
            server: &mirrors.server,
            mirror,
            prefix,
            mirroring,
            refused_at: None,
            last: Round::Behind,
            wait: WAIT,
        }
    }

    /// Copies until it is stopped.
    pub(super) async fn run(mut self) {
        let Copying { mirrors, server, mirror, .. } = self;
        *mirrors.progress_of(mirror) = Progress::new(&server.state(), mirror);
        let mut follow = Follow::new(BACKOFF).pausing(PAUSE);
        loop {
            let this = &mut self;
            let round = follow.next(|known| async move { Ok((this.round(known).await?, ())) });
            let Err(Failure { error, is_new, .. }) = reporting(round, || mirrors.report_lag(mirror)).await else {
                continue;
            };
            if is_new {
                tracing::warn!(
                    target: "agent.server.kv", datacenter = mirror.datacenter, prefix = mirror.prefix, %error,
                    "failed to mirror keys"
                );
            }
            mirrors.progress_of(mirror).freshness.failed(error.to_string());
            // The source may come back with other data under the same indexes, or with another version.
            let refused_at = self.refused_at.filter(|_| matches!(error, Error::Refused(_)));
            self = Copying { refused_at, ..Copying::new(mirrors, mirror) };
        }
    }

    /// Waits for a change, copies it, and returns the source's index.
    async fn round(&mut self, known: Index) -> Result<Index, Error> {
        if self.last == Round::Listed && !known.is_zero() && self.is_list_unchanged(known).await? {
            return Ok(known);
        }
        let source = self.server.client().versions.oldest_in(&self.mirror.datacenter);
        let is_consul = source.is_some_and(|server| server.version <= Version::FIRST_CURULE);
        if !is_consul && self.refused_at.is_none_or(|at| at.elapsed() > UPGRADE_INTERVAL) {
            match self.copy_changes().await {
                Err(Error::UnknownMethod(_)) => self.refused_at = Some(Instant::now()),
                result => return result,
            }
        }
        self.copy_list().await
    }

    async fn copy_changes(&mut self) -> Result<Index, Error> {
        let mut has_written = false;
        self.wait = WAIT;
        loop {
            let request = self.mirroring.request(&self.server.state());
            let known = if self.last == Round::Equal { request.since } else { Index(0) };
            let page = self.read(&request, known).await?.answer;
            if !page.next.is_empty() && page.next <= request.first {
                return Err(Error::other("the source has sent a page that does not advance"));
            }
            self.last = Round::Behind;
            has_written |= self.write(changes(&self.server.state(), &self.prefix, &page.runs)).await?;
            match self.mirroring.advance(&page, &self.server.state()) {
                Step::Unfinished => continue,
                Step::Behind => {}
                Step::Equal => self.last = Round::Equal,
            }
            self.finish(page.position.index, has_written, None).await?;
            return Ok(page.position.applied);
        }
    }

    /// Waits with a query for the first level of names, since each timeout transfers the whole answer.
    async fn is_list_unchanged(&mut self, known: Index) -> Result<bool, Error> {
        let query = KvKeys(KeyList { prefix: self.prefix.clone(), separator: "/".into(), ..KeyList::default() });
        let there = self.read(&query, known).await?;
        self.wait = wait_for(there.answer.len());
        // A lost permission changes the names, but not the index.
        let here = query.run(&self.server.state(), &mut ReadSet::default())?.answer;
        if there.meta.index != known || there.answer != here {
            return Ok(false);
        }
        let had_doubt = {
            let mut progress = self.mirrors.progress_of(self.mirror);
            progress.freshness.answered(Instant::now(), self.wait);
            progress.has_doubt
        };
        let doubt = if had_doubt { self.doubt().await? } else { None };
        self.finish(known, false, doubt).await.map(|()| true)
    }

    async fn copy_list(&mut self) -> Result<Index, Error> {
        self.mirroring = Mirroring::new(self.prefix.clone());
        let there = self.read(&KvList(KeyQuery { key: self.prefix.clone() }), Index(0)).await?;
        let whole = Run { entries: there.answer, ..Run::default() };
        let ops = changes(&self.server.state(), &self.prefix, &[whole]);
        let deleted = ops.iter().filter(|op| op.verb == Verb::Delete);
        let deleted = deleted.map(|op| ("key", String::from_utf8_lossy(&op.dir_ent.key).into_owned())).collect();
        require_readable(self.server, &self.mirror.datacenter, self.mirror.token.clone(), deleted).await?;
        let doubt = self.doubt().await?;
        let has_written = self.write(ops).await?;
        self.last = Round::Listed;
        self.finish(there.meta.index, has_written, doubt).await.map(|()| there.meta.index)
    }

    /// Why a list may be incomplete without saying so.
    async fn doubt(&self) -> Result<Option<String>, Error> {
        let prefix = vec![("key", self.mirror.prefix.clone())];
        doubt_about(self.server, &self.mirror.datacenter, self.mirror.token.clone(), prefix).await
    }

    /// Only the source's leader answers. Another server might be cut off, and have older values.
    async fn read<Q: RpcQuery>(&self, query: &Q, known: Index) -> Result<QueryResult<Q::Answer>, Error> {
        let options = ReadOptions::blocking(known, Some(self.wait), ReadMode::Consistent, &mut rand::rng());
        let refusal = "the token of the mirror may not read all keys";
        self.server.read_all(&self.mirror.datacenter, query, &options, self.mirror.token.clone(), refusal).await
    }

    /// Writes what an answer has brought. Returns whether there was anything.
    async fn write(&self, ops: Vec<KvOp>) -> Result<bool, Error> {
        let has_changes = !ops.is_empty();
        {
            let mut progress = self.mirrors.progress_of(self.mirror);
            progress.freshness.answered(Instant::now(), self.wait);
            progress.is_equal &= !has_changes;
        }
        for command in commands(ops) {
            if let Outcome::Txn(response) = Server::write(self.server, command, &AllowAll).await?
                && response.errors.is_some()
            {
                return Err(Error::Refused(state::Error::failed("a copied key could not be written")));
            }
        }
        Ok(has_changes)
    }

    /// Ends a round. The index is stored, so that the next leader can report it before the source has answered.
    async fn finish(&self, index: Index, has_written: bool, doubt: Option<String>) -> Result<(), Error> {
        let is_equal = self.last != Round::Behind;
        {
            let mut progress = self.mirrors.progress_of(self.mirror);
            (progress.is_equal, progress.has_doubt) = (is_equal, doubt.is_some());
            progress.index = if is_equal { index } else { progress.index };
            progress.freshness.copied(Instant::now(), is_equal, doubt);
        }
        let is_due = has_written || self.mirror.stored_index(&self.server.state()).is_zero();
        if is_equal && is_due && self.server.state().level() >= Level::MESH {
            let reached = SystemMetadataRequest::set(&self.mirror.fact(), index.0.to_string());
            Server::write(self.server, Command::SystemMetadata(reached), &AllowAll).await?;
        }
        Ok(())
    }
}
