//! Read-only mirrors of KV prefixes from other datacenters (`kv_mirrors`).
//!
//! Invariants: only the leader copies keys, and it writes only differences. Mirrored keys change only when the source
//! changes. A new leader, and a restored one, compares all keys before it reports them as in sync.
//!
//! Not here: which keys are transferred (`state::kv::mirror`).

mod copying;

use std::collections::BTreeMap;
use std::sync::Arc;

use acl::{Authorizer, Secret};
use metrics::gauge;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use state::kv::{Key, Op as Verb, history};
use state::{Command, Index, Level, State};
use tokio::time::Instant;
use wire::duration::GoDuration;

use self::copying::Copying;
use super::freshness::{Freshness, Verdict};
use crate::route::endpoint::Endpoint;
use crate::{Error, LocalServer, MethodSpec};

/// A mirrored prefix.
#[derive(Debug, Clone)]
pub struct Mirror {
    pub datacenter: String,
    pub prefix: String,
    /// The token for reading from the source datacenter.
    pub token: Secret,
}

impl Mirror {
    /// The system metadata key for the source's index at the last write.
    fn fact(&self) -> String {
        format!("kv-mirror/{}/{}", self.datacenter, self.prefix)
    }

    fn stored_index(&self, state: &State) -> Index {
        Index(state.system_metadata(&self.fact()).and_then(|index| index.parse().ok()).unwrap_or(0))
    }
}

/// The progress of a mirror.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MirrorStatus {
    pub datacenter: String,
    pub prefix: String,
    pub in_sync: bool,
    /// The source index up to which all changes have been copied.
    pub index: u64,
    pub keys: u64,
    /// The time since the mirror was last known to be in sync; zero if it is in sync now.
    pub lag: GoDuration,
    /// The age of the source's last answer to this leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_contact: Option<GoDuration>,
    pub last_error: String,
}

/// A server's mirrors and, on the leader, their progress.
pub struct Mirrors {
    server: LocalServer,
    mirrors: Vec<Mirror>,
    /// By prefix.
    progress: Mutex<BTreeMap<String, Progress>>,
}

#[derive(Debug, Clone)]
struct Progress {
    /// The index of this datacenter's last restore. A later restore invalidates the other fields.
    restored: Index,
    index: Index,
    /// Whether the copy matches the last answer.
    is_equal: bool,
    /// Whether that answer may have left out keys.
    has_doubt: bool,
    freshness: Freshness,
}

impl Progress {
    fn new(state: &State, mirror: &Mirror) -> Self {
        let (index, freshness) = (mirror.stored_index(state), Freshness::new(Instant::now()));
        Progress { restored: state.restored(), index, is_equal: false, has_doubt: false, freshness }
    }
}

impl Mirrors {
    pub(crate) fn new(server: LocalServer, mirrors: Vec<Mirror>) -> Self {
        Mirrors { server, mirrors, progress: Mutex::default() }
    }

    pub(crate) fn forget_progress(&self) {
        self.progress.lock().clear();
    }
}

impl Mirrors {
    /// Mirrors keys until it is stopped.
    pub(crate) async fn mirror_keys(self: Arc<Self>) {
        let copy = |mirror| Copying::new(&self, mirror).run();
        self.server
            .across_restores(|_| async {
                futures_util::future::join_all(self.mirrors.iter().map(copy)).await;
            })
            .await;
    }

    fn progress_of(&self, mirror: &Mirror) -> MappedMutexGuard<'_, Progress> {
        MutexGuard::map(self.progress.lock(), |progress| {
            progress.entry(mirror.prefix.clone()).or_insert_with(|| Progress::new(&self.server.state(), mirror))
        })
    }

    fn verdict_on(&self, mirror: &Mirror) -> Verdict {
        let progress = self.progress_of(mirror);
        progress
            .freshness
            .verdict(Instant::now(), progress.is_equal && progress.restored == self.server.state().restored())
    }

    pub(crate) fn mirror_facts(&self) -> Vec<doctor::facts::Replication> {
        let facts = self.mirrors.iter().map(|mirror| {
            let Verdict { lag, error, .. } = self.verdict_on(mirror);
            let (name, source) = (format!("{:?}", mirror.prefix), mirror.datacenter.clone());
            doctor::facts::Replication { name, source, is_mirror: true, lag_seconds: lag.to_std().as_secs(), error }
        });
        facts.collect()
    }

    fn report_lag(&self, mirror: &Mirror) {
        gauge!("consul.kv.mirror.lag", "datacenter" => mirror.datacenter.clone(), "prefix" => mirror.prefix.clone())
            .set(self.verdict_on(mirror).lag.to_std().as_secs_f64());
    }
}

/// Rejects writes to mirrored keys.
pub(crate) fn refuse_mirrored(mirrors: &[Mirror], command: &Command) -> Result<(), state::Error> {
    if mirrors.is_empty() {
        return Ok(());
    }
    let writes = |verb: Verb| {
        matches!(
            verb,
            Verb::Set | Verb::Cas | Verb::Lock | Verb::Unlock | Verb::Delete | Verb::DeleteCas | Verb::DeleteTree
        )
    };
    match command {
        Command::Kvs(request) if writes(request.op) => refuse_key(mirrors, request.op, &request.dir_ent.key),
        Command::Txn(request) => {
            let kv = request.ops.iter().filter_map(|op| op.kv.as_ref()).filter(|kv| writes(kv.verb));
            kv.into_iter().try_for_each(|kv| refuse_key(mirrors, kv.verb, &kv.dir_ent.key))
        }
        Command::KeyHistory(request) if request.op == history::Verb::Rollback => {
            refuse_key(mirrors, if request.recurse { Verb::DeleteTree } else { Verb::Set }, &request.key)
        }
        _ => Ok(()),
    }
}

fn refuse_key(mirrors: &[Mirror], verb: Verb, key: &Key) -> Result<(), state::Error> {
    let covers = |mirror: &&Mirror| {
        let prefix = mirror.prefix.as_bytes();
        // A recursive delete may cover the prefix.
        key.starts_with(prefix) || (verb == Verb::DeleteTree && prefix.starts_with(key))
    };
    match mirrors.iter().find(covers) {
        Some(Mirror { prefix, datacenter, .. }) => Err(state::Error::failed(format!(
            "keys below {prefix:?} are copied from datacenter {datacenter:?}: write them there"
        ))),
        None => Ok(()),
    }
}

/// Lists the mirrors of this datacenter. Curule extension.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct MirrorList {}

impl Endpoint for MirrorList {
    const SPEC: MethodSpec = MethodSpec::read("Curule.KVMirrors", Level::MESH);
    type Part = Arc<Mirrors>;
    type Answer = Vec<MirrorStatus>;

    async fn run(self, mirrors: &Arc<Mirrors>, may: &Arc<dyn Authorizer>) -> Result<Vec<MirrorStatus>, Error> {
        let server = &mirrors.server;
        may.require(acl::Need::read(acl::Resource::Operator)).map_err(state::Error::from)?;
        let all = mirrors.mirrors.iter().map(|mirror| {
            let Verdict { in_sync, lag, last_contact, error } = mirrors.verdict_on(mirror);
            let keys = server.state().count_keys(mirror.prefix.as_bytes());
            MirrorStatus {
                datacenter: mirror.datacenter.clone(),
                prefix: mirror.prefix.clone(),
                in_sync,
                index: mirrors.progress_of(mirror).index.0,
                keys,
                lag,
                last_contact,
                last_error: error,
            }
        });
        Ok(all.collect())
    }
}

#[cfg(test)]
mod tests {
    use acl::Secret;
    use state::Command;
    use state::kv::{Entry, KvsRequest, Op as Verb};

    use super::{Mirror, refuse_mirrored};

    #[test]
    fn mirrored_keys_are_read_only() {
        let mirror = Mirror { datacenter: "dc1".into(), prefix: "a/".into(), token: Secret::default() };
        let mirrors = [mirror];
        let refused = |op, key: &str| {
            let dir_ent = Entry { key: key.into(), ..Entry::default() };
            refuse_mirrored(&mirrors, &Command::Kvs(KvsRequest { op, dir_ent, ..KvsRequest::default() })).is_err()
        };
        assert!(refused(Verb::Set, "a/x") && refused(Verb::DeleteTree, "a") && refused(Verb::DeleteTree, ""));
        assert!(!refused(Verb::Set, "b") && !refused(Verb::Set, "a") && !refused(Verb::DeleteTree, "b"));
    }
}
