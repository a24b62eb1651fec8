//! Read-only mirrors of KV prefixes from other datacenters (`kv_mirrors`).
//!
//! Invariants: only the leader copies keys, and it writes only differences. Progress is stored in the state, so the
//! next leader can resume. Mirrored keys change only when the source changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use acl::{AllowAll, Authorizer, Secret};
use metrics::gauge;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use server::{ReadMode, ReadOptions};
use state::kv::{Entry, Key, KeyQuery, KvList, Op as Verb};
use state::system_metadata::SystemMetadataRequest;
use state::txn::{KvOp, Op, TxnRequest};
use state::{Command, Index, Outcome, ReadSet, execute};
use tokio::time::Instant;
use wire::duration::GoDuration;

use crate::endpoint::Endpoint;
use crate::follow::{Failure, Follow};
use crate::{Backoff, Error, LocalServer, MethodSpec};

/// The wait time of the blocking query.
const WAIT: Duration = Duration::from_secs(60);
/// A delay that batches changes made in quick succession.
const PAUSE: Duration = Duration::from_millis(100);
const BACKOFF: Backoff = Backoff::millis(1000, 30_000);
/// The maximum number of keys per log entry.
const BATCH: usize = 64;

/// A mirrored prefix.
#[derive(Debug, Clone)]
pub struct Mirror {
    pub datacenter: String,
    pub prefix: String,
    /// The token for reading from the source datacenter.
    pub token: Secret,
}

/// The progress of a mirror.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MirrorStatus {
    pub datacenter: String,
    pub prefix: String,
    /// The source index up to which all changes have been copied.
    pub index: u64,
    pub keys: u64,
    /// The time since the mirror was last known to be in sync.
    pub lag: GoDuration,
    pub last_error: String,
}

/// A server's mirrors and, on the leader, their progress.
#[derive(Debug, Default)]
pub(crate) struct Mirrors {
    mirrors: Vec<Mirror>,
    progress: Mutex<BTreeMap<usize, Progress>>,
}

#[derive(Debug, Clone)]
struct Progress {
    index: Index,
    keys: usize,
    at: Instant,
    error: String,
}

impl Progress {
    fn now(index: Index, keys: usize) -> Self {
        Progress { index, keys, at: Instant::now(), error: String::new() }
    }
}

impl Mirrors {
    pub(crate) fn new(mirrors: Vec<Mirror>) -> Self {
        Mirrors { mirrors, progress: Mutex::default() }
    }

    pub(crate) fn forget_progress(&self) {
        self.progress.lock().clear();
    }

    /// Rejects writes to mirrored keys.
    pub(crate) fn refuse(&self, command: &Command) -> Result<(), state::Error> {
        if self.mirrors.is_empty() {
            return Ok(());
        }
        let writes = |verb: Verb| {
            matches!(
                verb,
                Verb::Set | Verb::Cas | Verb::Lock | Verb::Unlock | Verb::Delete | Verb::DeleteCas | Verb::DeleteTree
            )
        };
        match command {
            Command::Kvs(request) if writes(request.op) => self.refuse_key(request.op, &request.dir_ent.key),
            Command::Txn(request) => {
                let kv = request.ops.iter().filter_map(|op| op.kv.as_ref()).filter(|kv| writes(kv.verb));
                kv.into_iter().try_for_each(|kv| self.refuse_key(kv.verb, &kv.dir_ent.key))
            }
            _ => Ok(()),
        }
    }

    fn refuse_key(&self, verb: Verb, key: &Key) -> Result<(), state::Error> {
        let covers = |mirror: &&Mirror| {
            let prefix = mirror.prefix.as_bytes();
            // A recursive delete may cover the prefix.
            key.starts_with(prefix) || (verb == Verb::DeleteTree && prefix.starts_with(key))
        };
        match self.mirrors.iter().find(covers) {
            Some(Mirror { prefix, datacenter, .. }) => Err(state::Error::failed(format!(
                "keys below {prefix:?} are copied from datacenter {datacenter:?}: write them there"
            ))),
            None => Ok(()),
        }
    }
}

impl LocalServer {
    /// Mirrors keys until it is stopped.
    pub(crate) async fn mirror_keys(self) {
        futures_util::future::join_all((0..self.parts.mirrors.mirrors.len()).map(|at| self.keep_mirrored(at))).await;
    }

    async fn keep_mirrored(&self, at: usize) {
        let mirror = &self.parts.mirrors.mirrors[at];
        let fact = format!("kv-mirror/{}/{}", mirror.datacenter, mirror.prefix);
        let known = self.state().system_metadata(&fact).and_then(|index| index.parse().ok());
        let known = Index(known.unwrap_or(0));
        let mut follow = Follow::new(BACKOFF).pausing(PAUSE).after(known);
        loop {
            let result = follow.next(|known| self.mirror_once(mirror, &fact, known)).await;
            self.note_progress(at, mirror, result, known);
        }
    }

    /// Records the result of a round. `first` is the index at which this leader has begun.
    fn note_progress(&self, at: usize, mirror: &Mirror, result: Result<Progress, Failure>, first: Index) {
        let mut progress = self.parts.mirrors.progress.lock();
        let entry = progress.entry(at).or_insert_with(|| Progress::now(first, 0));
        match result {
            Ok(reached) => *entry = reached,
            Err(Failure { error, is_new, .. }) => {
                if is_new {
                    tracing::warn!(
                        target: "agent.server.kv", datacenter = mirror.datacenter, prefix = mirror.prefix, %error,
                        "failed to mirror keys"
                    );
                }
                entry.error = error.to_string();
            }
        }
        gauge!("consul.kv.mirror.lag", "datacenter" => mirror.datacenter.clone(), "prefix" => mirror.prefix.clone())
            .set(entry.at.elapsed().as_secs_f64());
    }

    /// Waits for an index above `known`, then syncs the local keys.
    async fn mirror_once(&self, mirror: &Mirror, fact: &str, known: Index) -> Result<(Index, Progress), Error> {
        let query = &KvList(KeyQuery { key: mirror.prefix.as_bytes().to_vec().into() });
        let options = &ReadOptions::blocking(known, Some(WAIT), ReadMode::Default, &mut rand::rng());
        let refusal = "the token of the mirror may not read all keys";
        let token = mirror.token.clone();
        let there = self.read_all(&mirror.datacenter, query, options, token, refusal).await?;
        let here = execute(query, &self.state(), &mut ReadSet::default(), &AllowAll)?.answer;
        let ops = changes(&here, &there.answer);
        let deleted = ops.iter().filter_map(|op| op.kv.as_ref()).filter(|op| op.verb == Verb::Delete);
        let deleted = deleted.map(|op| ("key", String::from_utf8_lossy(&op.dir_ent.key).into_owned())).collect();
        self.require_readable(&mirror.datacenter, mirror.token.clone(), deleted).await?;
        for ops in ops.chunks(BATCH) {
            let request = TxnRequest { ops: ops.to_vec(), ..TxnRequest::default() };
            match self.parts.server.write(Command::Txn(request), &AllowAll).await? {
                Outcome::Txn(response) if response.errors.is_some() => {
                    return Err(Error::Refused(state::Error::failed("a copied key could not be written")));
                }
                _ => {}
            }
        }
        let index = there.meta.index;
        if index != known {
            let reached = SystemMetadataRequest::set(fact, index.0.to_string());
            self.parts.server.write(Command::SystemMetadata(reached), &AllowAll).await?;
        }
        Ok((index, Progress::now(index, there.answer.len())))
    }
}

/// The operations that make `here` equal to `there`.
fn changes(here: &[Arc<Entry>], there: &[Arc<Entry>]) -> Vec<Op> {
    let by_key = |entries: &[Arc<Entry>]| -> BTreeMap<Key, Arc<Entry>> {
        entries.iter().map(|entry| (entry.key.clone(), Arc::clone(entry))).collect()
    };
    let (here, there) = (by_key(here), by_key(there));
    let op = |verb, dir_ent| Op { kv: Some(KvOp { verb, dir_ent }), ..Op::default() };
    let gone = here.keys().filter(|key| !there.contains_key(*key));
    let gone = gone.map(|key| op(Verb::Delete, Entry { key: key.clone(), ..Entry::default() }));
    let is_new = |entry: &&Arc<Entry>| {
        here.get(&entry.key).is_none_or(|known| known.value != entry.value || known.flags != entry.flags)
    };
    let written = there.values().filter(is_new).map(|entry| {
        let (key, value, flags) = (entry.key.clone(), entry.value.clone(), entry.flags);
        op(Verb::Set, Entry { key, value, flags, ..Entry::default() })
    });
    gone.chain(written).collect()
}

/// Lists the mirrors of this datacenter. Curule extension.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct MirrorList {}

impl Endpoint for MirrorList {
    const SPEC: MethodSpec = MethodSpec::read("Curule.KVMirrors");
    type Answer = Vec<MirrorStatus>;

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<Vec<MirrorStatus>, Error> {
        may.require(acl::Need::read(acl::Resource::Operator)).map_err(state::Error::from)?;
        let progress = server.parts.mirrors.progress.lock();
        let mirrors = server.parts.mirrors.mirrors.iter().enumerate().map(|(at, mirror)| {
            let known = progress.get(&at);
            MirrorStatus {
                datacenter: mirror.datacenter.clone(),
                prefix: mirror.prefix.clone(),
                index: known.map_or(0, |known| known.index.0),
                keys: known.map_or(0, |known| known.keys as u64),
                // There is no lag while the blocking query is healthy, because it would have reported any change.
                lag: known
                    .filter(|known| !known.error.is_empty())
                    .map_or(GoDuration(0), |known| known.at.elapsed().into()),
                last_error: known.map(|known| known.error.clone()).unwrap_or_default(),
            }
        });
        Ok(mirrors.collect())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use acl::Secret;
    use state::Command;
    use state::kv::{Entry, KvsRequest, Octets, Op as Verb};

    use super::{Mirror, Mirrors, changes};

    fn entry(key: &str, value: &str) -> Arc<Entry> {
        Arc::new(Entry { key: key.into(), value: Octets::copied(value.as_bytes()), ..Entry::default() })
    }

    #[test]
    fn only_differences_are_written() {
        let here = [entry("a/1", "x"), entry("a/2", "x"), entry("a/3", "x")];
        let there = [entry("a/1", "x"), entry("a/2", "y"), entry("a/4", "x")];
        let changed: Vec<_> = changes(&here, &there).into_iter().map(|op| op.kv.unwrap()).collect();
        let changed: Vec<_> = changed.iter().map(|kv| (kv.verb, kv.dir_ent.key.to_string())).collect();
        assert_eq!(changed, [(Verb::Delete, "a/3".into()), (Verb::Set, "a/2".into()), (Verb::Set, "a/4".into())]);
        assert!(changes(&there, &there).is_empty());
    }

    #[test]
    fn mirrored_keys_are_read_only() {
        let mirror = Mirror { datacenter: "dc1".into(), prefix: "a/".into(), token: Secret::default() };
        let mirrors = Mirrors::new(vec![mirror]);
        let refused = |op, key: &str| {
            let dir_ent = Entry { key: key.into(), ..Entry::default() };
            mirrors.refuse(&Command::Kvs(KvsRequest { op, dir_ent, ..KvsRequest::default() })).is_err()
        };
        assert!(refused(Verb::Set, "a/x") && refused(Verb::DeleteTree, "a") && refused(Verb::DeleteTree, ""));
        assert!(!refused(Verb::Set, "b") && !refused(Verb::Set, "a") && !refused(Verb::DeleteTree, "b"));
    }
}
