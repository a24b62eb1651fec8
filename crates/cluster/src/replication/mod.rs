//! Replicates data from the primary datacenter: policies, roles, global tokens, the auth methods and binding rules that
//! create global tokens, and config entries.
//!
//! Invariants: only the leader replicates; whole tables are compared and only differences are written; existing local
//! objects are not deleted without the operator's consent ([`joining`]).
//!
//! Not here: how tables are compared (`state::acl::replication`).

mod joining;
mod listing;
mod older_primary;
mod status;

use std::time::Duration;

use metrics::gauge;
use server::{QueryResult, ReadMode, ReadOptions};
use state::acl::replication::{Table, singles};
use state::{Command, Index, Outcome, ReadSet, Topic};
use tokio::time::Instant;

pub(crate) use self::status::Replicated;
pub use self::status::TableStatus;
use crate::follow::{Failure, Follow};
use crate::rpc::RpcQuery;
use crate::{Backoff, Error, LocalServer};

/// The wait time of the blocking query. Tables are also compared on a timeout, which catches local changes.
const WAIT: Duration = Duration::from_secs(60);
/// A delay that batches changes made in quick succession.
const PAUSE: Duration = Duration::from_millis(200);
const BACKOFF: Backoff = Backoff::millis(1000, 30_000);

impl LocalServer {
    /// In a secondary datacenter, replicates until it is stopped.
    pub(crate) async fn replicate(self) {
        if let Some(primary) = self.remote_primary() {
            let tables = Table::copied(self.acls_enabled(), self.keeps_tokens());
            Source { server: &self, primary }.copy_across_restores(&tables).await;
        }
    }
}

/// Reads from the primary datacenter with the replication token.
struct Source<'a> {
    server: &'a LocalServer,
    primary: &'a str,
}

impl Source<'_> {
    /// Starts over after each restore, because an archive may lack the record of following, or have revoked tokens.
    async fn copy_across_restores(&self, tables: &[Table]) {
        let (mut everything, mut was_restored) = (ReadSet::default(), false);
        everything.note(Topic::Everything);
        loop {
            let restore = self.server.watch(&everything, &self.server.state());
            tokio::select! {
                biased;
                () = restore.touched() => was_restored |= restore.signal().is_replaced(),
                () = self.copy(tables, was_restored) => return,
            }
        }
    }

    /// Copies the tables until it is stopped.
    async fn copy(&self, tables: &[Table], was_restored: bool) {
        let status = self.server.replicated();
        status.start(self.primary, tables);
        let mut failures = 0;
        while let Err(error) = self.join(tables, was_restored).await {
            for table in tables {
                status.failed(*table, &error);
            }
            tracing::error!(target: "agent.server.replication", primary = self.primary, %error, "replication cannot begin");
            failures += 1;
            tokio::time::sleep(BACKOFF.pause(failures, rand::random())).await;
        }
        self.server.forget_import();
        futures_util::future::join_all(tables.iter().map(|table| self.keep_copied(*table))).await;
    }

    async fn keep_copied(&self, table: Table) {
        let (mut follow, name) = (Follow::new(BACKOFF).pausing(PAUSE), table.name());
        loop {
            let copy = |known| async move { self.copy_once(table, known).await.map(|index| (index, index)) };
            let copied = follow.next(copy).await;
            gauge!(format!("consul.leader.replication.{name}.status")).set(u8::from(copied.is_ok()));
            match copied {
                Ok(index) => gauge!(format!("consul.leader.replication.{name}.index")).set(index.0 as f64),
                Err(Failure { error, is_new, .. }) => {
                    self.server.replicated().failed(table, &error);
                    if is_new {
                        tracing::warn!(
                            target: "agent.server.replication", primary = self.primary, table = name, %error,
                            "replication error (will retry if still leader)"
                        );
                    }
                }
            }
        }
    }

    /// Waits for an index above `known`, then syncs the local table.
    async fn copy_once(&self, table: Table, known: Index) -> Result<Index, Error> {
        let there = self.list(table, known).await?;
        let difference = table.rows(&self.server.state()).difference(&there.rows);
        // Fetch everything before making any change.
        let objects = self.fetch(table, &there, &difference.wanted).await?;
        self.require_visible(table, &difference.surplus).await?;
        self.write_all(table.changes(&self.server.state(), difference.surplus, objects)).await?;
        self.require_complete(table).await?;
        let index = there.index;
        self.server.replicated().copied(table, &there, Instant::now());
        Ok(index)
    }

    /// Evaluates a query in the primary datacenter.
    async fn read<Q: RpcQuery>(&self, query: &Q, known: Index) -> Result<QueryResult<Q::Answer>, Error> {
        let options = ReadOptions::blocking(known, Some(WAIT), ReadMode::Stale, &mut rand::rng());
        let refusal = "the replication token may not see everything: it needs acl = \"write\", operator = \"write\" and \
                       read access to all services";
        let token = self.server.replication_token();
        self.server.read_all(self.primary, query, &options, token, refusal).await
    }

    /// Writes changes that may depend on each other. Rejected ones are retried one object at a time while there is
    /// progress, so one bad object does not block the others.
    async fn write_all(&self, mut commands: Vec<Command>) -> Result<(), Error> {
        loop {
            let (mut refused, mut last, mut goes_on) = (Vec::new(), None, false);
            for command in commands {
                match self.write(command.clone()).await {
                    Ok(()) => goes_on = true,
                    Err(error @ Error::Refused(_)) => {
                        let singles = singles(&command);
                        goes_on |= !singles.is_empty();
                        refused.extend(if singles.is_empty() { vec![command] } else { singles });
                        last = Some(error);
                    }
                    Err(error) => return Err(error),
                }
            }
            match last {
                None => return Ok(()),
                Some(error) if !goes_on => return Err(error),
                Some(_) => commands = refused,
            }
        }
    }

    async fn write(&self, command: Command) -> Result<(), Error> {
        match self.server.write(command, &acl::AllowAll).await? {
            Outcome::Failed(error) => Err(Error::Refused(error)),
            _ => Ok(()),
        }
    }
}
