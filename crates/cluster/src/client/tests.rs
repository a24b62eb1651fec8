//! A client agent and a server, with the calls between them on record.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::{AllowAll, Authorizer};
use answers::READS_MAX;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};
use net::rpc::{BoxedStream, Handler, Limits, Pool};
use parking_lot::Mutex;
use server::{ReadMode, ReadOptions};
use state::kv::{Entry, KeyQuery, KvGet, KvList, KvsRequest, Octets, Op};
use state::{Command, Index};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::Offline;
use crate::route::router::KnownServer;
use crate::rpc::RpcClient;
use crate::rpc::limits::{Exceeded, RequestLimits};
use crate::rpc::reuse::SPEC;
use crate::rpc::versions::{Advertised, Version};
use crate::serve::{Dispatcher, Methods};
use crate::tests::{config, start_with_features};
use crate::tokens::lookup::TokenCache;
use crate::{Cluster, Error, LocalServer, Servers};

#[derive(Clone)]
struct Recorded {
    dispatcher: Dispatcher,
    /// The method of each call, and the size of its response.
    calls: Arc<Mutex<Vec<(String, usize)>>>,
    /// A response is sent when it gets a permit.
    gate: Arc<Semaphore>,
    has_method: bool,
}

impl Handler for Recorded {
    fn call(
        &self,
        method: &str,
        args: Bytes,
        _peer: SocketAddr,
    ) -> BoxFuture<'static, Result<Vec<u8>, wire::rpc::Fault>> {
        let (this, method) = (self.clone(), method.to_owned());
        Box::pin(async move {
            let name = if method == SPEC.name && !this.has_method { "Internal.Other" } else { &method };
            let response = this.dispatcher.answer(name, args).await;
            this.calls.lock().push((method, response.as_ref().map_or(0, Vec::len)));
            drop(this.gate.acquire().await);
            response
        })
    }

    fn raft(&self, stream: BoxedStream, peer: SocketAddr) -> BoxFuture<'static, ()> {
        self.dispatcher.raft(stream, peer)
    }

    fn snapshot(&self, stream: BoxedStream, peer: SocketAddr) -> BoxFuture<'static, ()> {
        self.dispatcher.snapshot(stream, peer)
    }

    fn grpc(&self, stream: BoxedStream, peer: SocketAddr) -> BoxFuture<'static, ()> {
        self.dispatcher.grpc(stream, peer)
    }
}

struct Pair {
    server: LocalServer,
    agent: Cluster,
    recorded: Recorded,
    may: Arc<dyn Authorizer>,
    _serving: DropGuard,
}

impl Pair {
    async fn start() -> Self {
        Pair::of(true, true).await
    }

    /// The server's gossip tag and its methods may disagree.
    async fn of(offers_reuse: bool, has_method: bool) -> Self {
        let features = start_with_features(config());
        let server = features.server.clone();
        let dispatcher = Dispatcher { features, methods: Methods::new(Vec::new()), grpc: Default::default() };
        let recorded = Recorded { dispatcher, calls: Arc::default(), gate: Arc::new(Semaphore::new(1)), has_method };
        let (listener, stop) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), CancellationToken::new());
        let address = listener.local_addr().unwrap();
        tokio::spawn(net::rpc::serve(
            listener,
            Arc::new(recorded.clone()),
            Limits::default(),
            Default::default(),
            stop.clone(),
        ));
        let servers = Servers::default();
        servers.follow(vec![KnownServer::new("s1".into(), address, true)]);
        let client = RpcClient::new(Pool::new(Default::default()), "dc1", Duration::ZERO);
        let agent = Cluster::remote(client, servers, TokenCache::default(), Offline::Never);
        let (name, datacenter, version) = ("s1".into(), "dc1".into(), Version::new(2, 1, 0));
        let advertised = Advertised {
            name,
            datacenter,
            address,
            version,
            level: None,
            is_alive: true,
            has_acls: false,
            offers_reuse,
        };
        agent.versions().follow(&[advertised]);
        Pair { server, agent, recorded, may: Arc::new(AllowAll), _serving: stop.drop_guard() }
    }

    async fn put(&self, key: &str, value: &str) {
        let dir_ent = Entry { key: key.into(), value: Octets::copied(value.as_bytes()), ..Entry::default() };
        let command = Command::Kvs(KvsRequest { op: Op::Set, dir_ent, ..KvsRequest::default() });
        self.server.write(command, &AllowAll).await.unwrap();
    }

    /// About 300 kB below `big/`.
    async fn fill(&self) {
        for at in 0..500 {
            self.put(&format!("big/{at}"), &format!("{at:500}")).await;
        }
    }

    async fn get(&self, key: &str) -> Result<String, Error> {
        let found = self.agent.read(&KvGet(KeyQuery { key: key.into() }), &ReadOptions::default(), &self.may).await?;
        Ok(found.answer.map(|entry| String::from_utf8_lossy(&entry.value.0).into_owned()).unwrap_or_default())
    }

    /// Returns the index, after comparing the entries with those of the server.
    async fn list(&self, min_index: Index) -> Index {
        let query = KvList(KeyQuery { key: "big/".into() });
        let options = ReadOptions { min_index, wait: Duration::from_secs(600), ..ReadOptions::default() };
        let found = self.agent.read(&query, &options, &self.may).await.unwrap();
        let expected = self.server.read(&query, &ReadOptions::default(), &self.may).await.unwrap();
        assert_eq!((&found.answer, found.meta.index), (&expected.answer, expected.meta.index));
        found.meta.index
    }

    /// The number of calls since the last time, and the size of their responses.
    fn traffic(&self) -> (usize, usize) {
        let calls = std::mem::take(&mut *self.recorded.calls.lock());
        (calls.len(), calls.iter().map(|(_, bytes)| bytes).sum())
    }
}

async fn until(is_so: impl Fn() -> bool) {
    for _ in 0..60_000 {
        if is_so() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("the condition does not come true");
}

#[tokio::test]
async fn only_a_changed_response_is_sent() {
    let pair = Pair::start().await;
    for value in ["a".repeat(5000), "b".repeat(5000)] {
        pair.put("key", &value).await;
        assert_eq!(pair.get("key").await.as_ref(), Ok(&value));
        assert!(matches!(pair.traffic(), (1, 5000..)));
        assert_eq!(pair.get("key").await, Ok(value));
        assert!(matches!(pair.traffic(), (1, ..200)));
    }
}

#[tokio::test]
async fn watchers_of_a_large_response_share_one_transfer_of_its_change() {
    let pair = Pair::start().await;
    pair.fill().await;
    let index = pair.list(Index(0)).await;
    assert!(matches!(pair.traffic(), (1, 250_000..)));
    let write = async {
        until(|| pair.server.registry().parked() == 5).await;
        pair.put("big/250", "new").await;
    };
    let (indexes, ()) = tokio::join!(join_all([index; 5].map(|index| pair.list(index))), write);
    assert!(indexes.iter().all(|new| *new > index));
    let (_, bytes) = pair.traffic();
    assert!(bytes < 50_000, "{bytes} bytes");
}

#[tokio::test]
async fn reads_that_arrive_together_share_calls() {
    let pair = Pair::start().await;
    let keys: Vec<String> = (0..2 * READS_MAX).map(|at| at.to_string()).collect();
    for key in &keys {
        pair.put(key, key).await;
    }
    let values = tokio::task::unconstrained(join_all(keys.iter().map(|key| pair.get(key)))).await;
    assert_eq!(values.into_iter().collect::<Result<Vec<_>, _>>(), Ok(keys));
    let (calls, _) = pair.traffic();
    assert!(calls < 10, "{calls} calls");
}

/// The first call has read the old value, and its response is held back.
#[tokio::test]
async fn a_read_neither_joins_a_call_under_way_nor_waits_for_it() {
    let pair = Pair::start().await;
    pair.put("key", "old").await;
    let closed = pair.recorded.gate.acquire().await;
    let later = async {
        until(|| pair.recorded.calls.lock().len() == 1).await;
        pair.put("key", "new").await;
        let open = until(|| pair.recorded.calls.lock().len() == 2).map(|()| drop(closed));
        tokio::join!(pair.get("key"), open).0
    };
    assert_eq!(tokio::join!(pair.get("key"), later), (Ok("old".into()), Ok("new".into())));
}

#[tokio::test]
async fn each_read_counts_against_the_rate_limit() {
    let pair = Pair::start().await;
    // This allows a burst of one read, and the next one after 1,000 seconds.
    pair.server.set_request_limits(RequestLimits { read_rate: Some(0.001), write_rate: None, is_enforcing: true });
    let refused = Err(Error::RateLimited(Exceeded::Server));
    assert_eq!(join_all(["a", "b", "c"].map(|key| pair.get(key))).await, [Ok(String::new()), refused.clone(), refused]);
}

#[tokio::test]
async fn older_servers_and_consistent_reads_get_plain_calls() {
    for (offers_reuse, has_method, mode, expected) in [
        (false, false, ReadMode::Default, &["KVS.Get"][..]),
        (true, false, ReadMode::Default, &[SPEC.name, "KVS.Get"]),
        (true, true, ReadMode::Consistent, &["KVS.Get"]),
        (true, true, ReadMode::Stale, &[SPEC.name]),
    ] {
        let pair = Pair::of(offers_reuse, has_method).await;
        pair.put("key", "value").await;
        let options = ReadOptions { mode, ..ReadOptions::default() };
        let found = pair.agent.read(&KvGet(KeyQuery { key: "key".into() }), &options, &pair.may).await.unwrap();
        assert_eq!((&*found.answer.unwrap().value.0, found.meta.mode), (&b"value"[..], mode));
        assert!(pair.recorded.calls.lock().iter().map(|(method, _)| method).eq(expected), "{expected:?}");
    }
}

#[tokio::test]
async fn reads_beyond_the_size_of_one_call_are_answered_too() {
    let pair = Pair::start().await;
    let values: Vec<String> = (0..40).map(|at| format!("{at:08}").repeat(60_000)).collect();
    for value in &values {
        pair.put(&value[..8], value).await;
    }
    let found = join_all(values.iter().map(|value| pair.get(&value[..8]))).await;
    assert!(found.iter().map(Result::as_ref).eq(values.iter().map(Ok)));
    assert!(pair.recorded.calls.lock().iter().any(|(method, _)| method == "KVS.Get"));
}
