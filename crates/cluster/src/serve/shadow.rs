//! Answers relayed reads from Curule's state too, and compares the result with Consul's.
//!
//! Invariants: the caller has Consul's answer before this begins. A difference counts only if a second reading
//! confirms it while Curule's answer stays the same. Reads that arrive while the comparisons are busy are skipped.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use replica::consul_log::differing_answers;
use tokio::time::{sleep, timeout};
use wire::rpc::Empty;

use super::{Call, Dispatcher};
use crate::rpc::{Fields, Meta, Options, RAFT_STATS, with_fields};
use crate::{Error, LocalServer};

const ANSWER_BYTES_MAX: usize = 4 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// These fields describe the server or the read, not the data.
const NOT_DATA: [&str; 8] = [
    "AgentACLDownPolicy",
    "Index",
    "LastContact",
    "KnownLeader",
    "ConsistencyLevel",
    "Backend",
    "QueryMeta",
    "ResolvedByAgent",
];
/// Each program makes these up for rows that it does not store: the policies of identities, and a gateway's services.
const DERIVED: [(&str, &str); 4] = [
    ("ACL.TokenRead", "ExpandedPolicies.Description"),
    ("ACL.TokenRead", "ExpandedPolicies.Hash"),
    ("Catalog.GatewayServices", "Services.CreateIndex"),
    ("Catalog.GatewayServices", "Services.ModifyIndex"),
];
/// Stands for a field if only one side returns an error.
const ERROR: &str = "(error)";

/// A read that Consul has answered.
struct Read {
    dispatcher: Dispatcher,
    method: &'static str,
    args: Bytes,
    options: Options,
}

/// `None` is a refusal.
type Answer = Option<Bytes>;

impl Dispatcher {
    /// Call this with the result of each relayed call.
    pub(super) fn shadow(&self, name: &str, args: Bytes, options: Options, result: &Result<Vec<u8>, Error>) {
        let server = &self.features.server;
        let shadow = &self.features.migration.answers;
        let is_local = options.datacenter.is_empty() || options.datacenter == server.config().datacenter;
        if !is_local || !server.has_caught_up() {
            return;
        }
        let Ok(method) = self.methods.find(name) else {
            // Only names that Consul knows are kept.
            if result.is_ok() {
                shadow.note_unknown(name);
            }
            return;
        };
        let is_comparable = method.is_pure && server.owner_of(method.spec).is_none();
        let Some(turn) = shadow.turn().filter(|_| is_comparable) else { return };
        let theirs = match result {
            Ok(body) if body.len() <= ANSWER_BYTES_MAX => Some(Bytes::copy_from_slice(body)),
            Err(Error::Refused(_)) => None,
            _ => return,
        };
        let Ok(args) = without_narrowing(&args) else { return };
        let read = Read { dispatcher: self.clone(), method: method.spec.name, args, options };
        tokio::spawn(async move {
            if let Ok(Some(fields)) = timeout(TIMEOUT, read.compare(theirs)).await {
                read.dispatcher.features.migration.answers.count(read.method, &fields);
            }
            drop(turn);
        });
    }
}

impl Read {
    fn server(&self) -> &LocalServer {
        &self.dispatcher.features.server
    }

    /// The fields that differ. `None` if that cannot be told.
    async fn compare(&self, theirs: Answer) -> Option<BTreeSet<String>> {
        if meta(&theirs).not_modified {
            return None;
        }
        let before = self.ours().await?;
        if differences(self.method, &before, &theirs).await?.is_empty() {
            return Some(BTreeSet::new());
        }
        let leader = self.server().consul_leader()?;
        let theirs = self.theirs(leader).await?;
        let stats: Fields = self
            .dispatcher
            .features
            .migration
            .remote(leader, &self.options.token)
            .ask(&RAFT_STATS, &Empty {})
            .await
            .ok()?;
        while self.server().state().applied().0 < stats.get("LastIndex").ok()? {
            sleep(POLL_INTERVAL).await;
        }
        let after = self.ours().await?;
        let fields = differences(self.method, &after, &theirs).await?;
        let is_unchanged =
            meta(&before).index == meta(&after).index && differences(self.method, &before, &after).await?.is_empty();
        (fields.is_empty() || is_unchanged).then_some(fields)
    }

    /// `None` if this server cannot resolve the token, because only the primary datacenter has it.
    async fn ours(&self) -> Option<Answer> {
        let server = self.server();
        let Ok(may) = server.authorizer(self.options.token.expose()) else {
            return server.remote_primary().is_none().then_some(None);
        };
        let options =
            Options { min_query_index: 0, allow_stale: true, require_consistent: false, ..self.options.clone() };
        let call = Call {
            features: Arc::clone(&self.dispatcher.features),
            datacenter: Arc::clone(&server.client().datacenter),
            method: self.method,
            args: self.args.clone(),
            peer: None,
            may,
            options,
        };
        Some(self.dispatcher.methods.find(self.method).ok()?.answer(call).await.ok().map(Bytes::from))
    }

    /// What Consul's leader answers now.
    async fn theirs(&self, leader: SocketAddr) -> Option<Answer> {
        let fields = Fields::of("MinQueryIndex", &0).ok()?.and(Fields::of("AllowStale", &false).ok()?);
        let args = with_fields(&self.args, fields).ok()?;
        match self.server().client().pool.call(leader, self.method, args, TIMEOUT).await.map_err(Error::from) {
            Ok(body) => Some(Some(body)),
            Err(Error::Refused(_)) => Some(None),
            Err(_) => None,
        }
    }
}

fn meta(answer: &Answer) -> Meta {
    answer.as_ref().and_then(|body| wire::msgpack::from_slice(body).ok()).unwrap_or_default()
}

async fn differences(method: &'static str, ours: &Answer, theirs: &Answer) -> Option<BTreeSet<String>> {
    let (Some(one), Some(other)) = (ours.clone(), theirs.clone()) else {
        return Some(BTreeSet::from_iter((ours.is_some() || theirs.is_some()).then(|| ERROR.to_owned())));
    };
    let is_ignored = move |path: &str| NOT_DATA.contains(&path) || DERIVED.contains(&(method, path));
    tokio::task::spawn_blocking(move || differing_answers(&one, &other, is_ignored)).await.ok()
}

/// Consul may ignore the arguments with which newer agents narrow an answer. Those agents then do that themselves.
fn without_narrowing(args: &[u8]) -> Result<Bytes, wire::msgpack::Error> {
    let whole = Fields::of("HealthFilterType", &0)?.and(Fields::of("After", &())?).and(Fields::of("Limit", &())?);
    with_fields(args, whole).map(Bytes::from)
}
