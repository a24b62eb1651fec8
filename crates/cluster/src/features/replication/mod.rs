//! Replicates data from the primary datacenter: policies, roles, global tokens, the auth methods and binding rules that
//! create global tokens, and config entries.
//!
//! Invariants: only the leader replicates, and only from the primary's leader; whole tables are compared and only
//! differences are written; existing local objects are not deleted without the operator's consent ([`joining`]); an
//! object that cannot be copied is reported, and delays no other.
//!
//! Not here: how tables are compared (`state::acl::replication`).

mod endpoint;
mod joining;
mod listing;
mod older_primary;
mod status;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use metrics::gauge;
use server::{QueryResult, ReadMode, ReadOptions, Registration};
use state::acl::replication::{Difference, Plan, Table, singles};
use state::{Command, Index, Outcome, ReadSet, Topic};
use tokio::sync::Mutex;
use tokio::time::Instant;

pub use self::endpoint::{Replication, ReplicationStatus};
pub(crate) use self::joining::forget_import;
use self::listing::{Listing, Waiting};
use self::status::Replicated;
pub use self::status::TableStatus;
use super::freshness::{BACKOFF, WAIT, reporting, wait_for};
use crate::route::follow::{Failure, Follow};
use crate::rpc::RpcQuery;
use crate::tokens::endpoint::AuthMethods;
use crate::{Error, LocalServer};

/// A delay that batches changes made in quick succession.
const PAUSE: Duration = Duration::from_millis(200);
/// How many objects that cannot be copied are named. The rest are only counted.
const PROBLEMS_MAX: usize = 3;

/// A server's part in replication.
pub struct Replicator {
    server: LocalServer,
    auth_methods: Arc<AuthMethods>,
    pub(crate) status: Replicated,
}

impl Replicator {
    pub(crate) fn new(server: LocalServer, auth_methods: Arc<AuthMethods>) -> Self {
        Replicator { server, auth_methods, status: Replicated::default() }
    }

    /// In a secondary datacenter, replicates until it is stopped.
    pub(crate) async fn replicate(self: Arc<Self>) {
        if let Some(primary) = self.server.remote_primary() {
            let tables = Table::copied(self.server.acls_enabled(), self.server.keeps_tokens());
            let source = Source { server: &self.server, replicator: &self, primary, token_turn: Mutex::default() };
            // An archive may lack the record of following, or have revoked tokens.
            self.server.across_restores(|was_restored| source.copy(&tables, was_restored)).await;
        }
    }
}

/// Reads from the primary datacenter with the replication token.
struct Source<'a> {
    server: &'a LocalServer,
    replicator: &'a Replicator,
    primary: &'a str,
    /// Deleting an auth method deletes its tokens. That must not happen between fetching a token and writing it.
    token_turn: Mutex<()>,
}

/// What one round leaves to the next.
#[derive(Default)]
struct Memory {
    /// The last listing, if all of it could be copied.
    listing: Option<Listing>,
    /// The size of the last listing.
    rows: usize,
    /// Touched when the auth methods here change, for the tables that depend on them.
    methods: Option<Registration>,
}

enum Round {
    Copied(Index),
    /// The table must be compared again now.
    Interrupted,
}

impl Source<'_> {
    /// Copies the tables until it is stopped.
    async fn copy(&self, tables: &[Table], was_restored: bool) {
        let status = &self.replicator.status;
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
        forget_import(self.server).await;
        futures_util::future::join_all(tables.iter().map(|table| self.keep_copied(*table))).await;
    }

    async fn keep_copied(&self, table: Table) {
        let (start, name) = (|| Follow::new(BACKOFF).pausing(PAUSE), table.name());
        let (mut follow, mut memory, status) = (start(), Memory::default(), &self.replicator.status);
        let is_healthy = gauge!(format!("consul.leader.replication.{name}.status"));
        loop {
            let round = follow.next(|known| self.copy_once(table, known, &mut memory));
            match reporting(round, || is_healthy.set(u8::from(status.is_healthy(table, Instant::now())))).await {
                Ok(Round::Copied(index)) => {
                    gauge!(format!("consul.leader.replication.{name}.index")).set(index.0 as f64)
                }
                Ok(Round::Interrupted) => follow = start(),
                Err(Failure { error, is_new, .. }) => {
                    status.failed(table, &error);
                    if is_new {
                        self.warn(table, &error.to_string());
                    }
                }
            }
        }
    }

    fn warn(&self, table: Table, error: &str) {
        tracing::warn!(
            target: "agent.server.replication", primary = self.primary, table = table.name(), error,
            "replication error (will retry if still leader)"
        );
    }

    /// Waits for an index above `known`, then syncs the local table. It is compared after a timeout too.
    async fn copy_once(&self, table: Table, known: Index, memory: &mut Memory) -> Result<(Index, Round), Error> {
        let previous = memory.listing.take().filter(|listing| listing.index == known);
        let was_whole = previous.is_some();
        let methods = memory.methods.take().filter(|_| !known.is_zero()).or_else(|| self.watch_methods(table));
        let there = tokio::select! {
            there = self.list(table, Waiting { known, wait: wait_for(memory.rows), previous }) => there?,
            Some(()) = OptionFuture::from(methods.as_ref().map(Registration::touched)) => {
                return Ok((known, Round::Interrupted));
            }
        };
        memory.methods = methods;
        memory.rows = there.rows.len();
        let doubt = if was_whole && there.index == known { None } else { self.doubt(table).await? };
        let status = &self.replicator.status;
        status.listed(table, &there, doubt.as_deref(), wait_for(memory.rows), Instant::now());
        let mut problems = self.write_difference(table, &there, doubt.is_none()).await?;
        problems.extend(doubt);
        let (index, problem) = (there.index, summarize(&problems));
        let is_equal = table.rows(&self.server.state()) == there.rows;
        if let Some(new) = status.copied(table, index, is_equal, problem, Instant::now()) {
            self.warn(table, &new);
        }
        memory.listing = problems.is_empty().then_some(there);
        Ok((index, Round::Copied(index)))
    }

    /// A rule can be written only after its method, and deleting a method deletes tokens that the primary may keep.
    fn watch_methods(&self, table: Table) -> Option<Registration> {
        let mut seen = ReadSet::default();
        seen.note(Topic::AclAuthMethods);
        matches!(table, Table::BindingRules | Table::Tokens).then(|| self.server.watch(&seen, &self.server.state()))
    }

    /// Returns why some objects were not written.
    async fn write_difference(&self, table: Table, there: &Listing, is_whole: bool) -> Result<Vec<String>, Error> {
        let _turn = match table {
            Table::Tokens | Table::AuthMethods => Some(self.token_turn.lock().await),
            _ => None,
        };
        let Difference { surplus, wanted } = table.rows(&self.server.state()).difference(&there.rows);
        // Fetch everything before making any change.
        let objects = self.fetch(table, there, &wanted).await?;
        self.require_visible(table, &surplus).await?;
        let _naming = match table {
            Table::AuthMethods | Table::BindingRules => Some(self.replicator.auth_methods.names.lock().await),
            _ => None,
        };
        let Plan { commands, mut problems } = table.plan(&self.server.state(), surplus, objects, is_whole);
        match self.write_all(commands).await {
            Err(Error::Refused(error)) => problems.push(error.to_string()),
            result => result?,
        }
        Ok(problems)
    }

    /// Evaluates a query in the primary datacenter, at once.
    async fn read<Q: RpcQuery>(&self, query: &Q) -> Result<QueryResult<Q::Answer>, Error> {
        self.watch(query, Index(0), WAIT).await
    }

    /// Only the primary's leader answers. Another server might be cut off, and still have what was deleted.
    async fn watch<Q: RpcQuery>(
        &self,
        query: &Q,
        known: Index,
        wait: Duration,
    ) -> Result<QueryResult<Q::Answer>, Error> {
        let options = ReadOptions::blocking(known, Some(wait), ReadMode::Consistent, &mut rand::rng());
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

fn summarize(problems: &[String]) -> Option<String> {
    let (named, rest) = problems.split_at(problems.len().min(PROBLEMS_MAX));
    let more = if rest.is_empty() { String::new() } else { format!("; and {} more", rest.len()) };
    (!named.is_empty()).then(|| named.join("; ") + &more)
}
