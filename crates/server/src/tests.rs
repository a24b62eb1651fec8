//! Tests of a whole server: durable writes and blocking reads.

mod restores;
mod stopped_replica;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use acl::{AllowAll, Authorizer};
use futures_util::FutureExt;
use parking_lot::Mutex;
use raft::eraftpb as raft;
use replica::{LogStore, MemoryLog, SnapshotMeta, StoreError};
use state::kv::{Entry, KeyQuery, KvGet, KvsRequest, Octets, Op};
use state::{Command, Index, Outcome};

use crate::{CacheableResult, Config, Encoded, Error, ReadMode, ReadOptions, Server, SharedBody};

/// One server that leads at once.
pub(crate) fn config(data_dir: Option<&std::path::Path>) -> Config {
    Config {
        node_name: "n1".into(),
        node_id: "id".into(),
        datacenter: "dc1".into(),
        address: "127.0.0.1:8300".into(),
        data_dir: data_dir.map(Into::into),
        snapshot_threshold: 50,
        snapshot_interval: Duration::ZERO,
        trailing_logs: 10,
        state_quota: None,
        limits: state::Limits::default(),
        timing: replica::Timing::of_multiplier(1),
        acls: None,
        key_list_policy: false,
        is_secondary: false,
        bootstrap: true,
        joins_others: false,
        dialer: Default::default(),
        tasks: Default::default(),
    }
}

/// An archive that has arrived completely.
pub(crate) fn whole(archive: bytes::Bytes) -> crate::Upload<'static> {
    Box::pin(futures_util::stream::iter([Ok(archive)]))
}

async fn put(server: &Server, key: &str, value: &[u8]) -> Result<Outcome, Error> {
    let dir_ent = Entry { key: key.into(), value: Octets::copied(value), ..Entry::default() };
    server.write(Command::Kvs(KvsRequest { op: Op::Set, dir_ent, ..KvsRequest::default() }), &AllowAll).await
}

async fn get(server: &Server, key: &str, options: &ReadOptions) -> (Option<Vec<u8>>, Index) {
    let may: Arc<dyn Authorizer> = Arc::new(AllowAll);
    let query = KvGet(KeyQuery { key: key.into() });
    let found = server.read(&query, options, &may).await.unwrap();
    (found.answer.map(|entry| entry.value.0.to_vec()), found.meta.index)
}

#[tokio::test]
async fn writes_survive_restarts_and_compaction() {
    let dir = tempfile::tempdir().unwrap();
    for round in 0..3u64 {
        let server = Server::start(config(Some(dir.path()))).unwrap();
        for at in 0..100u64 {
            put(&server, &format!("{round}/{at}"), &at.to_be_bytes()).await.unwrap();
        }
        for (earlier, at) in (0..=round).flat_map(|earlier| (0..100u64).map(move |at| (earlier, at))) {
            let (value, _) = get(&server, &format!("{earlier}/{at}"), &ReadOptions::default()).await;
            assert_eq!(value, Some(at.to_be_bytes().to_vec()), "{earlier}/{at} in round {round}");
        }
        server.shutdown().await;
    }
    let snapshots = std::fs::read_dir(dir.path().join("raft/snapshots")).unwrap().count();
    assert!((1..=2).contains(&snapshots), "{snapshots}");
}

#[tokio::test]
async fn a_blocked_read_wakes_for_its_own_key_only() {
    let server = Server::start(config(None)).unwrap();
    put(&server, "a", b"1").await.unwrap();
    let (_, index) = get(&server, "a", &ReadOptions::default()).await;
    let options =
        ReadOptions { min_index: index, wait: Duration::from_secs(20), mode: ReadMode::Default, max_stale: None };
    let waiting = tokio::spawn({
        let server = server.clone();
        async move { get(&server, "a", &options).await }
    });
    while server.registry().parked() == 0 {
        tokio::task::yield_now().await;
    }
    for at in 0..100 {
        put(&server, &format!("other/{at}"), b"x").await.unwrap();
    }
    assert!(!waiting.is_finished());
    put(&server, "a", b"2").await.unwrap();
    let (value, later) = waiting.await.unwrap();
    assert_eq!(value.as_deref(), Some(&b"2"[..]));
    assert!(later > index);
    assert_eq!(server.registry().parked(), 0);
}

#[tokio::test]
async fn timed_out_query_returns_the_current_result() {
    let server = Server::start(config(None)).unwrap();
    put(&server, "a", b"1").await.unwrap();
    let (_, index) = get(&server, "a", &ReadOptions::default()).await;
    let options =
        ReadOptions { min_index: index, wait: Duration::from_millis(20), mode: ReadMode::Consistent, max_stale: None };
    assert_eq!(get(&server, "a", &options).await, (Some(b"1".to_vec()), index));
}

#[tokio::test]
async fn an_archive_restores_into_another_server_and_stays() {
    let dir = tempfile::tempdir().unwrap();
    let source = Server::start(config(None)).unwrap();
    for at in 0..20 {
        put(&source, &format!("k/{at}"), b"from the archive").await.unwrap();
    }
    let archive = source.save_snapshot(ReadMode::Default).await.unwrap().to_bytes().unwrap();
    let target = Server::start(config(Some(dir.path()))).unwrap();
    put(&target, "gone", b"x").await.unwrap();
    target.restore_snapshot(whole(archive.clone())).await.unwrap();
    put(&target, "after", b"y").await.unwrap();
    target.shutdown().await;
    let target = Server::start(config(Some(dir.path()))).unwrap();
    let options = ReadOptions::default();
    assert_eq!(get(&target, "gone", &options).await.0, None);
    assert_eq!(get(&target, "after", &options).await.0.as_deref(), Some(&b"y"[..]));
    assert_eq!(get(&target, "k/19", &options).await.0.as_deref(), Some(&b"from the archive"[..]));
    let cut = archive.slice(..archive.len() / 2);
    assert!(matches!(target.restore_snapshot(whole(cut)).await, Err(Error::BadArchive(_))));
    assert!(get(&target, "k/19", &options).await.0.is_some());
}

async fn park(server: &Server, count: usize) {
    for _ in 0..100_000 {
        if server.registry().parked() == count {
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("{} parked instead of {count}", server.registry().parked());
}

fn blocked(server: &Server, key: &str, index: Index) -> tokio::task::JoinHandle<(Option<Vec<u8>>, Index)> {
    let (server, key) = (server.clone(), key.to_owned());
    let options =
        ReadOptions { min_index: index, wait: Duration::from_secs(60), mode: ReadMode::Default, max_stale: None };
    tokio::spawn(async move { get(&server, &key, &options).await })
}

#[tokio::test]
async fn a_restore_wakes_every_blocked_read_and_sets_no_index_back() {
    let source = Server::start(config(None)).unwrap();
    for at in 0..200 {
        put(&source, &format!("k/{at}"), b"from the archive").await.unwrap();
    }
    let archive = source.save_snapshot(ReadMode::Default).await.unwrap();
    let (archived, archive) = (archive.index(), archive.to_bytes().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let target = Server::start(config(Some(dir.path()))).unwrap();
    put(&target, "k/7", b"mine").await.unwrap();
    put(&target, "other", b"mine").await.unwrap();
    let before = target.state().applied();
    let (_, index) = get(&target, "k/7", &ReadOptions::default()).await;
    // The first would be woken by its new index alone; the second would not.
    let (one, other) = (blocked(&target, "k/7", index), blocked(&target, "other", Index(1_000_000)));
    park(&target, 2).await;
    target.restore_snapshot(whole(archive)).await.unwrap();
    assert_eq!(one.await.unwrap().0.as_deref(), Some(&b"from the archive"[..]));
    assert_eq!(other.await.unwrap().0, None, "evaluated on the restored state");
    assert!(target.state().applied() > archived.max(before));
    // A watcher of a restored key sees the next write, whose index is above all indexes in the archive.
    let (_, index) = get(&target, "k/7", &ReadOptions::default()).await;
    let waiting = blocked(&target, "k/7", index);
    park(&target, 1).await;
    put(&target, "k/7", b"next").await.unwrap();
    let (value, later) = waiting.await.unwrap();
    assert_eq!(value.as_deref(), Some(&b"next"[..]));
    assert!(later > archived.max(index), "{later} after {archived}");
    // And all of it is there after a restart, with the same indexes.
    let state = target.state();
    target.shutdown().await;
    let target = Server::start(config(Some(dir.path()))).unwrap();
    assert!(data(&state).eq(data(&target.state())));
    assert!(target.state().applied() > state.applied());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_watchers_of_one_key_wake_promptly_and_only_for_it() {
    const CROWD: usize = 5000;
    let server = Server::start(config(None)).unwrap();
    put(&server, "a", b"1").await.unwrap();
    let (_, index) = get(&server, "a", &ReadOptions::default()).await;
    let crowd: Vec<_> = (0..CROWD).map(|_| blocked(&server, "a", index)).collect();
    park(&server, CROWD).await;
    for at in 0..1000 {
        put(&server, &format!("unrelated/{at}"), b"x").await.unwrap();
    }
    assert_eq!(server.registry().parked(), CROWD);
    assert!(crowd.iter().all(|one| !one.is_finished()));
    let started = std::time::Instant::now();
    put(&server, "a", b"2").await.unwrap();
    for one in crowd {
        assert_eq!(one.await.unwrap().0.as_deref(), Some(&b"2"[..]));
    }
    // 100 ms in a release build; a test build on a shared machine gets ten times that.
    assert!(started.elapsed() < Duration::from_secs(1), "{:?}", started.elapsed());
    park(&server, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_change_is_missed_between_reading_and_blocking() {
    const LAST: u64 = 2000;
    let server = Server::start(config(None)).unwrap();
    put(&server, "a", &0u64.to_be_bytes()).await.unwrap();
    let watchers: Vec<_> = (0..4)
        .map(|_| {
            let server = server.clone();
            tokio::spawn(async move {
                let (mut index, mut last, mut seen) = (Index(0), 0, 0);
                while last < LAST {
                    let options = ReadOptions {
                        min_index: index,
                        wait: Duration::from_secs(20),
                        mode: ReadMode::Default,
                        max_stale: None,
                    };
                    let (value, next) = get(&server, "a", &options).await;
                    let value = u64::from_be_bytes(value.unwrap().try_into().unwrap());
                    assert!(next > index && (value > last || index.is_zero()), "woken without a change");
                    (index, last, seen) = (next, value, seen + 1);
                }
                seen
            })
        })
        .collect();
    for value in 1..=LAST {
        put(&server, "a", &value.to_be_bytes()).await.unwrap();
        put(&server, "b", &value.to_be_bytes()).await.unwrap();
    }
    for watcher in watchers {
        let seen = tokio::time::timeout(Duration::from_secs(10), watcher).await.expect("a watcher sleeps on").unwrap();
        assert!(seen > 1);
    }
}

#[tokio::test]
async fn cancelled_watchers_are_unregistered() {
    let server = Server::start(config(None)).unwrap();
    put(&server, "a", b"1").await.unwrap();
    let (_, index) = get(&server, "a", &ReadOptions::default()).await;
    let crowd: Vec<_> = (0..100).map(|_| blocked(&server, "a", index)).collect();
    park(&server, 100).await;
    crowd.iter().for_each(tokio::task::JoinHandle::abort);
    park(&server, 0).await;
}

#[tokio::test]
async fn identical_queries_share_a_response_until_it_changes() {
    let server = Server::start(config(None)).unwrap();
    put(&server, "a", b"1").await.unwrap();
    let may: Arc<dyn Authorizer> = Arc::new(AllowAll);
    let query = KvGet(KeyQuery { key: "a".into() });
    let ask = async |index: Index| {
        let options =
            ReadOptions { min_index: index, wait: Duration::from_secs(10), mode: ReadMode::Default, max_stale: None };
        match server.read_shared(&query, &options, &may, Some("kv/a")).await.unwrap() {
            CacheableResult::Kept(encoded) => (true, encoded.index),
            CacheableResult::Fresh { answer, basis } => {
                let encoded = Encoded::new(SharedBody::new("body"), &answer.meta);
                server.answers().put("kv/a", basis, encoded);
                (false, answer.meta.index)
            }
            CacheableResult::Uncacheable(answer) => panic!("no other server was asked: {:?}", answer.meta),
        }
    };
    let (kept, index) = ask(Index(0)).await;
    assert!(!kept);
    assert_eq!(ask(Index(0)).await, (true, index));
    put(&server, "b", b"1").await.unwrap();
    assert_eq!(ask(Index(0)).await, (true, index));
    put(&server, "a", b"2").await.unwrap();
    let (kept, later) = ask(index).await;
    assert!(!kept && later > index);
    assert_eq!(ask(index).await, (true, later));
    // This query waits on the topics of the cached response.
    let mut waiting = std::pin::pin!(ask(later));
    assert!(waiting.as_mut().now_or_never().is_none());
    put(&server, "b", b"2").await.unwrap();
    assert!(waiting.as_mut().now_or_never().is_none());
    put(&server, "a", b"3").await.unwrap();
    assert_eq!(waiting.await, (false, server.state().applied()));
}

#[tokio::test]
async fn a_stale_read_waits_for_an_answer_that_was_passed_on() {
    let server = Server::start(config(None)).unwrap();
    let stale = ReadOptions { mode: ReadMode::Stale, ..ReadOptions::default() };
    put(&server, "a", b"0").await.unwrap();

    server.note_passed_on(Index(server.state().applied().0 + 20));
    let mut waiting = Box::pin(get(&server, "a", &stale));
    assert!(waiting.as_mut().now_or_never().is_none());

    for value in 1..=20 {
        put(&server, "a", &[value]).await.unwrap();
    }
    assert_eq!(waiting.await.0, Some(vec![20]));

    // These entries never come. Only the first read waits for them.
    server.note_passed_on(Index(u64::MAX));
    assert_eq!(get(&server, "a", &stale).await.0, Some(vec![20]));
    assert!(get(&server, "a", &stale).now_or_never().is_some());
}

#[tokio::test]
async fn a_parked_query_is_small() {
    let (server, may): (_, Arc<dyn Authorizer>) = (Server::start(config(None)).unwrap(), Arc::new(AllowAll));
    let size = size_of_val(&server.read_shared(&KvGet(KeyQuery::default()), &ReadOptions::default(), &may, None));
    assert!(size <= 400, "{size} bytes");
}

#[tokio::test]
async fn after_a_long_replay_the_history_has_no_gap() {
    let dir = tempfile::tempdir().unwrap();
    let start = || Server::start(Config { snapshot_threshold: 100_000, ..config(Some(dir.path())) }).unwrap();
    let server = start();
    let first = server.state().applied();
    // Only the first of these writes changes the key, so the history would have room for all changes.
    for _ in 0..40 {
        futures_util::future::try_join_all((0..500).map(|_| put(&server, "old", &[0; 200]))).await.unwrap();
    }
    let recent = server.state().applied();
    put(&server, "new", b"").await.unwrap();
    server.shutdown().await;
    let (state, history) = start().state_with_history();
    assert_eq!(history.between(recent, state.applied()).map(Iterator::count), Some(1));
    assert!(history.between(first, state.applied()).is_none());
}

/// A store that fails on demand.
#[derive(Clone, Default)]
pub(crate) struct Failing {
    log: Arc<Mutex<MemoryLog>>,
    fails: Arc<Mutex<Option<StoreError>>>,
    /// Appends do not return while this is true.
    pub hangs: Arc<AtomicBool>,
    /// The next append panics.
    panics: Arc<AtomicBool>,
}

impl LogStore for Failing {
    fn recovered(&self) -> replica::Recovered {
        self.log.lock().recovered()
    }
    fn append(&mut self, entries: &[raft::Entry], hard_state: Option<&raft::HardState>) -> Result<(), StoreError> {
        while self.hangs.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(1));
        }
        assert!(!self.panics.load(Ordering::Relaxed), "a panic on demand");
        self.fails.lock().clone().map_or(Ok(()), Err)?;
        self.log.lock().append(entries, hard_state)
    }
    fn entries(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<raft::Entry>, StoreError> {
        self.log.lock().entries(low, high, max_bytes)
    }
    fn first_index(&self) -> u64 {
        self.log.lock().first_index()
    }
    fn last_index(&self) -> u64 {
        self.log.lock().last_index()
    }
    fn reset_after(&mut self, meta: SnapshotMeta) -> Result<(), StoreError> {
        self.log.lock().reset_after(meta)
    }
    fn snapshot_taken(&mut self, meta: SnapshotMeta) -> Result<(), StoreError> {
        self.log.lock().snapshot_taken(meta)
    }
    fn compact(&mut self, index: u64) -> Result<(), StoreError> {
        self.log.lock().compact(index)
    }
    fn open_snapshot(&self) -> Result<Box<dyn std::io::Read + Send>, StoreError> {
        self.log.lock().open_snapshot()
    }
    fn configuration(&self) -> Option<Vec<u8>> {
        self.log.lock().configuration()
    }
    fn set_configuration(&mut self, bytes: Vec<u8>) -> Result<(), StoreError> {
        self.log.lock().set_configuration(bytes)
    }
}

#[tokio::test]
async fn change_just_after_a_timeout_raises_the_index() {
    let store = Failing::default();
    let server = Server::start_on(Box::new(store.clone()), config(None)).unwrap();
    put(&server, "a", b"1").await.unwrap();
    let (_, min_index) = get(&server, "a", &ReadOptions::default()).await;
    let wait = Duration::from_millis(50);
    let options = ReadOptions { mode: ReadMode::Consistent, min_index, wait, ..ReadOptions::default() };
    let mut read = Box::pin(get(&server, "a", &options));
    crate::cluster_tests::until("the query is parked", async || {
        (&mut read).now_or_never().is_none() && server.registry().parked() == 1
    })
    .await;
    // The query confirms leadership after its timeout, and that waits for this write.
    store.hangs.store(true, Ordering::Relaxed);
    let mut write = Box::pin(put(&server, "a", b"2"));
    assert!(tokio::time::timeout(2 * wait, &mut write).await.is_err());
    assert!((&mut read).now_or_never().is_none());
    store.hangs.store(false, Ordering::Relaxed);
    let (value, index) = read.await;
    assert!(value.as_deref() == Some(b"2") && index > min_index, "{value:?} at {index}");
}

#[tokio::test]
async fn full_disk_rejects_writes_serves_reads_and_recovers() {
    let store = Failing::default();
    let server = Server::start_on(Box::new(store.clone()), config(None)).unwrap();
    put(&server, "a", b"1").await.unwrap();
    *store.fails.lock() = Some(StoreError::Full("no space left on device".into()));
    for _ in 0..3 {
        let refused = put(&server, "a", b"2").await;
        assert!(matches!(&refused, Err(Error::StorageFull(text)) if text.contains("no space")), "{refused:?}");
    }
    for mode in [ReadMode::Default, ReadMode::Consistent, ReadMode::Stale] {
        let options = ReadOptions { mode, ..ReadOptions::default() };
        assert_eq!(get(&server, "a", &options).await.0.as_deref(), Some(&b"1"[..]), "{mode:?}");
    }
    *store.fails.lock() = None;
    let mut outcome = put(&server, "a", b"3").await;
    for _ in 0..500 {
        if outcome.is_ok() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
        outcome = put(&server, "a", b"3").await;
    }
    assert_eq!(outcome, Ok(Outcome::Done));
    assert_eq!(get(&server, "a", &ReadOptions::default()).await.0.as_deref(), Some(&b"3"[..]));
}

#[tokio::test]
async fn lock_delay_is_reported_by_kv_and_txn() {
    use state::txn::{KvOp, Op as TxnOp, TxnRequest};
    let server = Server::start(config(None)).unwrap();
    let node = state::catalog::RegisterRequest { node: "n".into(), address: "10.0.0.1".into(), ..Default::default() };
    server.write(Command::Register(node), &AllowAll).await.unwrap();
    let session = async |op: &str, id: &str| {
        let session = state::session::Session {
            id: id.into(),
            node: "n".into(),
            lock_delay: 15_000_000_000,
            ..Default::default()
        };
        let request = state::session::SessionRequest { op: op.into(), session, ..Default::default() };
        server.write(Command::Session(request), &AllowAll).await.unwrap()
    };
    let lock = |key: &str, session: &str| Entry { key: key.into(), session: session.into(), ..Entry::default() };
    let kvs = |entry| Command::Kvs(KvsRequest { op: Op::Lock, dir_ent: entry, ..KvsRequest::default() });
    let (one, two) = ("11111111-1111-1111-1111-111111111111", "22222222-2222-2222-2222-222222222222");
    session("create", one).await;
    session("create", two).await;
    assert_eq!(server.write(kvs(lock("held", one)), &AllowAll).await, Ok(Outcome::Decided(true)));
    session("destroy", one).await;
    assert_eq!(server.write(kvs(lock("held", two)), &AllowAll).await, Ok(Outcome::Decided(false)));
    let op = |verb, entry| TxnOp { kv: Some(KvOp { verb, dir_ent: entry }), ..TxnOp::default() };
    let ops = vec![op(Op::Set, lock("other", "")), op(Op::Lock, lock("held", two))];
    let txn = server.write(Command::Txn(TxnRequest { ops, ..TxnRequest::default() }), &AllowAll).await.unwrap();
    let Outcome::Txn(response) = txn else { panic!("{txn:?}") };
    let errors = response.errors.unwrap();
    assert_eq!((errors.len(), errors[0].op_index), (1, 1));
    assert_eq!(errors[0].what, "failed to lock key \"held\" due to lock delay");
    assert_eq!(get(&server, "other", &ReadOptions::default()).await.0, None, "the transaction was not applied");
    assert_eq!(server.write(kvs(lock("free", two)), &AllowAll).await, Ok(Outcome::Decided(true)));
}

#[tokio::test]
async fn single_server_with_a_failing_disk_serves_reads_and_recovers() {
    let store = Failing::default();
    let server = Server::start_on(Box::new(store.clone()), config(None)).unwrap();
    put(&server, "a", b"1").await.unwrap();
    *store.fails.lock() = Some(StoreError::Broken("input/output error".into()));
    assert!(matches!(put(&server, "a", b"2").await, Err(Error::StorageBroken(_))));
    assert_eq!(get(&server, "a", &ReadOptions::default()).await.0.as_deref(), Some(&b"1"[..]));
    let is_reported = || server.troubles().iter().any(|trouble| trouble.kind == crate::TroubleKind::DiskFailing);
    crate::cluster_tests::until("the trouble is listed", async || is_reported()).await;
    *store.fails.lock() = None;
    crate::cluster_tests::until("writes work again", async || put(&server, "a", b"3").await.is_ok()).await;
    crate::cluster_tests::until("the trouble is over", async || !is_reported()).await;
}

#[tokio::test]
async fn the_last_handle_stops_the_server() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(config(Some(dir.path()))).unwrap();
    put(&server, "a", b"1").await.unwrap();
    assert!(
        matches!(Server::start(config(Some(dir.path()))), Err(Error::CannotStart(text)) if text.contains("in use"))
    );
    let thread = server.shared.thread.lock().take().unwrap();
    drop(server);
    thread.join().unwrap();
    let server = Server::start(config(Some(dir.path()))).unwrap();
    assert!(get(&server, "a", &ReadOptions::default()).await.0.is_some());
}

/// The records that a restart leaves as they are.
fn data(state: &state::State) -> impl Iterator<Item = state::snapshot::Record> {
    state.records().filter(|record| !record.is_about_epoch())
}

#[tokio::test]
async fn log_truncated_at_any_byte_recovers_an_earlier_state() {
    let dir = tempfile::tempdir().unwrap();
    let quiet = |dir: &std::path::Path| Config { snapshot_threshold: 1000, ..config(Some(dir)) };
    let server = Server::start(quiet(dir.path())).unwrap();
    let mut was = vec![server.state()];
    for at in 0..40 {
        put(&server, &format!("k/{}", at % 7), &vec![at; usize::from(at) * 3]).await.unwrap();
        was.push(server.state());
    }
    server.shutdown().await;
    let log = std::fs::read_dir(dir.path().join("raft/log")).unwrap().next().unwrap().unwrap().path();
    let mut whole = std::fs::read(&log).unwrap();
    // Strip the preallocated zeros after the records.
    whole.truncate(whole.iter().rposition(|byte| *byte != 0).unwrap() + 1);
    let mut least = 0;
    for cut in (0..=whole.len()).step_by(13).chain([whole.len()]) {
        let copy = tempfile::tempdir().unwrap();
        let place = copy.path().join("raft/log");
        std::fs::create_dir_all(&place).unwrap();
        std::fs::write(place.join(log.file_name().unwrap()), &whole[..cut]).unwrap();
        let server = Server::start(quiet(copy.path())).unwrap();
        let state = server.state();
        let found = was.iter().rposition(|then| data(then).eq(data(&state)));
        let found = found.unwrap_or_else(|| panic!("a state that never was, cut at {cut}"));
        assert!(found >= least, "more bytes, less state: cut at {cut}");
        least = found;
    }
    assert_eq!(least, 40);
}

#[tokio::test]
async fn concurrent_writers_are_all_answered() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(config(Some(dir.path()))).unwrap();
    let writers: Vec<_> = (0..64)
        .map(|writer| {
            let server = server.clone();
            tokio::spawn(async move {
                for at in 0..20 {
                    put(&server, &format!("{writer}/{at}"), b"x").await.unwrap();
                }
            })
        })
        .collect();
    for writer in writers {
        writer.await.unwrap();
    }
    assert_eq!(state::usage::keys(&server.state()), 64 * 20);
}
