//! Servers that reach each other over loopback.

mod stalled_disk;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use acl::{AllowAll, Authorizer};
use net::rpc::FirstByte;
use replica::LogStore;
use replica::founding::{BootstrapRequest, Promise};
use replica::leader::Admission;
use state::kv::{Entry, KeyQuery, KvGet, KvsRequest, Octets, Op};
use state::{Command, Limits, Outcome};
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::{BootstrapOutcome, Config, Error, Peer, ReadMode, ReadOptions, Server};

/// Outgoing connections come from 127.0.0.1, so none takes the port of a stopped server at this address.
const RESTARTABLE: &str = "127.0.0.2:0";

struct Running {
    server: Server,
    id: String,
    address: String,
    listening: JoinHandle<()>,
}

impl Running {
    async fn start(id: &str, address: &str, data_dir: Option<&Path>) -> Self {
        Self::start_with(id, address, data_dir, Server::start).await
    }

    async fn start_on(id: &str, address: &str, store: Box<dyn LogStore>) -> Self {
        Self::start_with(id, address, None, |config| Server::start_on(store, config)).await
    }

    async fn start_with(
        id: &str,
        address: &str,
        data_dir: Option<&Path>,
        start: impl FnOnce(Config) -> Result<Server, Error>,
    ) -> Self {
        let listener = TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let config = Config {
            node_name: id.to_owned(),
            node_id: id.to_owned(),
            datacenter: "dc1".to_owned(),
            address: address.clone(),
            data_dir: data_dir.map(Into::into),
            snapshot_threshold: 100_000,
            snapshot_interval: Duration::ZERO,
            trailing_logs: 10,
            state_quota: None,
            limits: Limits::default(),
            timing: replica::Timing::of_multiplier(1),
            acls: None,
            key_list_policy: false,
            is_secondary: false,
            bootstrap: false,
            joins_others: false,
            dialer: Default::default(),
            tasks: Default::default(),
        };
        let server = start(config).unwrap();
        let accepting = server.clone();
        let listening = tokio::spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                let server = accepting.clone();
                connections.spawn(async move {
                    assert_eq!(stream.read_u8().await.unwrap(), FirstByte::Raft.byte());
                    let _ = server.receive_raft(stream).await;
                });
            }
        });
        Running { server, id: id.to_owned(), address, listening }
    }

    async fn stop(self) {
        // The port is free only once the task has ended.
        self.listening.abort();
        let _ = self.listening.await;

        self.server.shutdown().await;
    }
}

pub(crate) async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let begin = Instant::now();
    while !condition().await {
        assert!(begin.elapsed() < Duration::from_secs(20), "{what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn founded(count: usize) -> Vec<Running> {
    let mut servers = Vec::new();
    for at in 0..count {
        servers.push(Running::start(&format!("server-{at}"), "127.0.0.1:0", None).await);
    }
    found(&servers).await;
    servers
}

async fn found(servers: &[Running]) {
    let all: Vec<_> = servers.iter().map(|running| (running.id.clone(), running.address.clone())).collect();
    for running in servers.iter().rev() {
        let founding = running.server.try_bootstrap_cluster(all.clone()).await.unwrap();
        let is_first = running.id == servers[0].id;
        assert_eq!(
            founding,
            if is_first { BootstrapOutcome::Done } else { BootstrapOutcome::LeftTo(servers[0].id.clone()) }
        );
    }
    leader(servers).await;
}

/// Waits until there is a leader that all servers know.
async fn leader(servers: &[Running]) -> usize {
    let mut found = 0;
    until("one leads and all know", async || {
        let leading: Vec<_> = (0..servers.len()).filter(|at| servers[*at].server.is_leader()).collect();
        let [leading] = leading[..] else { return false };
        found = leading;
        servers.iter().all(|running| running.server.leader().is_some_and(|peer| peer.id == servers[leading].id))
    })
    .await;
    found
}

async fn put(server: &Server, key: &str, value: &[u8]) -> Result<Outcome, Error> {
    let dir_ent = Entry { key: key.into(), value: Octets::copied(value), ..Entry::default() };
    server.write(Command::Kvs(KvsRequest { op: Op::Set, dir_ent, ..KvsRequest::default() }), &AllowAll).await
}

async fn get(server: &Server, key: &str, mode: ReadMode) -> Result<Option<Vec<u8>>, Error> {
    let may: Arc<dyn Authorizer> = Arc::new(AllowAll);
    let query = KvGet(KeyQuery { key: key.into() });
    let options = ReadOptions { mode, ..ReadOptions::default() };
    let found = server.read(&query, &options, &may).await?;
    Ok(found.answer.map(|entry| entry.value.0.to_vec()))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_runtime_is_stalled_steps_down() {
    let own = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let mut servers = vec![own.spawn(Running::start("server-0", "127.0.0.1:0", None)).await.unwrap()];
    for id in ["server-1", "server-2"] {
        servers.push(Running::start(id, "127.0.0.1:0", None).await);
    }
    found(&servers).await;
    until("the first server leads", async || {
        let leading = leader(&servers).await;
        leading == 0 || servers[leading].server.transfer_leadership(Some("server-0")).await.is_ok()
    })
    .await;
    let (release, blocked) = std::sync::mpsc::channel::<()>();
    own.spawn(async move { blocked.recv() });
    until("another server writes", async || {
        put(&servers[1].server, "a", b"1").await.is_ok() || put(&servers[2].server, "a", b"1").await.is_ok()
    })
    .await;
    drop(release);
    own.shutdown_background();
}

#[tokio::test(flavor = "multi_thread")]
async fn three_servers_write_read_and_lose_their_leader() {
    let mut servers = founded(3).await;
    let first = leader(&servers).await;
    put(&servers[first].server, "a", b"1").await.unwrap();
    for mode in [ReadMode::Default, ReadMode::Consistent, ReadMode::Stale] {
        assert_eq!(get(&servers[first].server, "a", mode).await.unwrap().as_deref(), Some(&b"1"[..]), "{mode:?}");
    }
    let follower = (first + 1) % 3;
    assert_eq!(put(&servers[follower].server, "a", b"2").await, Err(Error::NoLeader));
    for mode in [ReadMode::Default, ReadMode::Consistent] {
        assert_eq!(get(&servers[follower].server, "a", mode).await, Err(Error::NoLeader));
    }
    let stale = servers[follower].server.clone();
    until("the follower has it", async || {
        get(&stale, "a", ReadMode::Stale).await.is_ok_and(|value| value.as_deref() == Some(b"1"))
    })
    .await;
    let meta = stale.meta(state::Index(1), ReadMode::Stale);
    assert!(meta.known_leader && meta.last_contact < Duration::from_secs(2), "{meta:?}");
    servers.remove(first).stop().await;
    let second = leader(&servers).await;
    put(&servers[second].server, "a", b"3").await.unwrap();
    assert_eq!(get(&servers[second].server, "a", ReadMode::Default).await.unwrap().as_deref(), Some(&b"3"[..]));
    // Without a quorum the leader soon steps down, and no server acts for the cluster.
    servers.remove(1 - second).stop().await;
    let last = servers.pop().unwrap();
    until("the last one steps down", async || !last.server.is_leader()).await;
    assert!(get(&last.server, "a", ReadMode::Default).await.is_err());
    assert_eq!(get(&last.server, "a", ReadMode::Stale).await.unwrap().as_deref(), Some(&b"3"[..]));
    last.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_comes_late_is_sent_a_snapshot_and_stays_after_a_restart() {
    let dirs: Vec<_> = (0..2).map(|_| tempfile::tempdir().unwrap()).collect();
    let one = Running::start("one", RESTARTABLE, Some(dirs[0].path())).await;
    let mut servers = vec![one];
    found(&servers).await;
    let large = vec![7; 100_000];
    for at in 0..50 {
        put(&servers[0].server, &format!("k/{at}"), &large).await.unwrap();
    }
    // The log is compacted in segments of 16 MiB. A restore causes a snapshot.
    for _ in 0..100 {
        put(&servers[0].server, "k/0", &large).await.unwrap();
    }
    let archive = servers[0].server.save_snapshot(ReadMode::Default).await.unwrap().to_bytes().unwrap();
    servers[0].server.restore_snapshot(crate::tests::whole(archive)).await.unwrap();
    until("the log is compacted", async || servers[0].server.stats().first_log_index > 1).await;
    servers.push(Running::start("two", RESTARTABLE, Some(dirs[1].path())).await);
    let two = Peer { id: "two".to_owned(), address: servers[1].address.clone(), voter: false };
    servers[0].server.put_peer(two.clone()).await.unwrap();
    let has_all = async |server: &Server| {
        get(server, "k/49", ReadMode::Stale).await.is_ok_and(|value| value.is_some_and(|value| value == large))
    };
    until("the snapshot arrives", async || has_all(&servers[1].server).await).await;
    servers[0].server.put_peer(Peer { voter: true, ..two }).await.unwrap();
    until("it is known to vote", async || {
        servers[1].server.raft_configuration().iter().filter(|peer| peer.voter).count() == 2
    })
    .await;
    put(&servers[0].server, "after", b"1").await.unwrap();
    servers[0].server.hand_over(None).await.unwrap();
    until("leadership moves", async || servers[1].server.is_leader()).await;
    // Restart both from their disks.
    let addresses: Vec<String> = servers.iter().map(|running| running.address.clone()).collect();
    for running in servers.drain(..) {
        running.stop().await;
    }
    for (at, id) in ["one", "two"].into_iter().enumerate() {
        servers.push(Running::start(id, &addresses[at], Some(dirs[at].path())).await);
    }
    let leading = leader(&servers).await;
    assert_eq!(get(&servers[leading].server, "after", ReadMode::Default).await.unwrap().as_deref(), Some(&b"1"[..]));
    assert!(has_all(&servers[leading].server).await);
    // Remove one server.
    let other = servers[1 - leading].id.clone();
    servers[leading].server.remove_peer(&other).await.unwrap();
    servers.remove(1 - leading).stop().await;
    put(&servers[0].server, "alone", b"1").await.unwrap();
    servers.remove(0).stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn overlapping_membership_changes_take_turns() {
    let servers = founded(5).await;
    let leading = &servers[leader(&servers).await];
    let others: Vec<_> = servers.iter().filter(|running| running.id != leading.id).collect();

    let remove = |at: usize| leading.server.remove_peer(&others[at].id);
    assert_eq!(tokio::join!(remove(0), remove(1), remove(2)), (Ok(()), Ok(()), Ok(())));
    assert_eq!(leading.server.raft_configuration().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn handshake_from_another_cluster_is_rejected() {
    use tokio::io::AsyncWriteExt;
    let servers = founded(1).await;
    for garbage in [&b"\x00\x00\x00\x00\x00\x00\x00\x00"[..], &b"\xff\xff\xff\xff\x00\x00\x00\x00"[..], &[9; 64]] {
        let mut stream = tokio::net::TcpStream::connect(&servers[0].address).await.unwrap();
        stream.write_all(&[FirstByte::Raft.byte()]).await.unwrap();
        stream.write_all(garbage).await.unwrap();
        let mut rest = Vec::new();
        // The connection is closed, possibly with a reset.
        let _ = tokio::time::timeout(Duration::from_secs(10), stream.read_to_end(&mut rest)).await.unwrap();
        assert!(rest.is_empty());
    }
    put(&servers[0].server, "a", b"1").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn two_clusters_never_form_that_share_a_server() {
    let mut servers = Vec::new();
    for at in 0..5 {
        servers.push(Running::start(&format!("server-{at}"), "127.0.0.1:0", None).await);
    }
    let known = |range: std::ops::Range<usize>| -> Vec<_> {
        servers[range].iter().map(|running| (running.id.clone(), running.address.clone())).collect()
    };
    // Two founders that do not know of each other both need server 2.
    let (one, two) = tokio::join!(
        servers[0].server.try_bootstrap_cluster(known(0..3)),
        servers[2].server.try_bootstrap_cluster(known(2..5))
    );
    let founded = [one.unwrap(), two.unwrap()].into_iter().filter(|done| *done == BootstrapOutcome::Done).count();
    assert!(founded <= 1);
    // The rejected founder discovers the other cluster, or forms one without the shared server.
    let (mut again, mut theirs) = (BootstrapOutcome::NotYet(String::new()), BootstrapOutcome::NotYet(String::new()));
    until("both know", async || {
        again = servers[0].server.try_bootstrap_cluster(known(0..3)).await.unwrap();
        theirs = servers[2].server.try_bootstrap_cluster(known(2..5)).await.unwrap();
        // A promise is only resolved once the cluster's first message arrives.
        ![&again, &theirs].into_iter().any(|done| matches!(done, BootstrapOutcome::NotYet(_)))
    })
    .await;
    let is_one =
        [&again, &theirs].into_iter().all(|done| matches!(done, BootstrapOutcome::Done | BootstrapOutcome::Exists(_)));
    assert!(is_one, "{again:?} {theirs:?}");
    let clusters: std::collections::BTreeSet<u64> = servers
        .iter()
        .map(|running| running.server.position().borrow().configuration.cluster)
        .filter(|cluster| *cluster != 0)
        .collect();
    assert_eq!(clusters.len(), 1, "{clusters:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_releases_a_promise_from_an_attempt_that_its_founder_has_abandoned() {
    let servers = founded(2).await;
    let leader = &servers[leader(&servers).await].server;
    let cluster = leader.position().borrow().configuration.cluster;

    // The lowest bit gives another attempt of the same founder, and the highest another founder.
    for (bit, is_released) in [(0, true), (63, false)] {
        let late = Running::start("late", "127.0.0.1:0", None).await;
        let promise = BootstrapRequest::Promise(Promise { cluster: cluster ^ (1 << bit), attempt: 1 });
        crate::transport::ask(leader.config(), &late.address, promise).await.unwrap();

        assert!(matches!(leader.admission(&late.id, &late.address).await, Admission::Refused(_)));
        assert_eq!(leader.admission(&late.id, &late.address).await == Admission::New, is_released);
        late.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_cluster_is_founded_with_the_node_id_of_a_wiped_disk() {
    let servers = [Running::start("a", "127.0.0.1:0", None).await, Running::start("b", "127.0.0.1:0", None).await];
    let gossiped = vec![("a".to_owned(), servers[0].address.clone()), ("old".to_owned(), servers[1].address.clone())];

    let outcome = servers[0].server.try_bootstrap_cluster(gossiped).await.unwrap();
    assert!(matches!(&outcome, BootstrapOutcome::NotYet(reason) if reason.contains("but it has b")), "{outcome:?}");
    found(&servers).await;
}
