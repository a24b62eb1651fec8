//! A simulated client agent. It has its own address and RPC session, and makes the calls that a real one makes.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use net::rpc::{self, CallError, Dialer, PoolLimits};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use wire::msgpack;

use super::pool::{HOST, Pool};
use super::{BOOT, server_address};

pub(super) const NAME_PREFIX: &str = "agent-";
/// Each service has one check.
pub(super) const SERVICES: usize = 50;
const INSTANCES_PER_SERVICE: usize = 100;
const CHECK_CHANGE_INTERVAL: Duration = Duration::from_secs(100);
/// The intervals of real agents in a pool of 10,000.
const COMPARE_INTERVAL: Duration = Duration::from_secs(480);
const COORDINATE_INTERVAL: Duration = Duration::from_secs(156);
const JOIN_RETRY_INTERVAL: Duration = Duration::from_secs(30);
const CALL_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A sample of the agents print their errors.
const LOGGED_AGENTS_STEP: usize = 997;
const WAIT_NS: u64 = 300_000_000_000;
/// Longer than a blocking query waits.
const CALL_TIMEOUT: Duration = Duration::from_secs(400);

/// Its methods retry until they succeed, so callers must set a time limit.
pub(super) struct Agent {
    number: usize,
    fleet_size: usize,
    name: String,
    sessions: rpc::Pool,
    server: AtomicUsize,
    failures: AtomicUsize,
    watched_index: AtomicU64,
}

/// The fields of responses that matter here.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Response {
    index: u64,
    health_checks: Vec<IgnoredAny>,
}

impl Agent {
    pub(super) fn new(number: usize, fleet_size: usize) -> Agent {
        let [.., high, low] = number.to_be_bytes();
        let dialer = Dialer { source: Some(Ipv4Addr::new(127, 7, high, low).into()), ..Dialer::default() };
        let name = format!("{NAME_PREFIX}{number:05}");
        Agent {
            number,
            fleet_size,
            name,
            sessions: rpc::Pool::dialing(PoolLimits::default(), dialer),
            server: number.into(),
            failures: 0.into(),
            watched_index: 1.into(),
        }
    }

    /// The number of failed joins and calls since the last time that this was asked.
    pub(super) fn take_failures(&self) -> usize {
        self.failures.swap(0, Ordering::Relaxed)
    }

    pub(super) async fn start(&self, pool: &Pool) {
        sleep(self.offset(BOOT)).await;
        while !pool.join(&self.name).await {
            self.failures.fetch_add(1, Ordering::Relaxed);
            sleep(JOIN_RETRY_INTERVAL.mul_f64(rand::random_range(0.8..1.2))).await;
        }
        self.synchronize().await;
    }

    /// Watches one service and does the periodic work, for `span`.
    pub(super) async fn run(&self, span: Duration) {
        let coordinate = || json!({"Coord": {"Vec": vec![rand::random::<f64>(); 8], "Error": 1.0, "Height": 0.001}});
        let work = async {
            tokio::join!(
                self.watch(),
                self.every(CHECK_CHANGE_INTERVAL, || self.change_check()),
                self.every(COMPARE_INTERVAL, || self.synchronize()),
                self.every(COORDINATE_INTERVAL, || self.call("Coordinate.Update", coordinate())),
            )
        };
        let _ = timeout(span, work).await;
    }

    pub(super) async fn change_check(&self) {
        let check = self.check(rand::random_range(0..SERVICES));
        self.register(json!({"SkipNodeUpdate": true, "Checks": [check]})).await;
    }

    /// Reads what the catalog has about this node, and registers everything if something is missing.
    async fn synchronize(&self) {
        self.call("Catalog.NodeServiceList", json!({"AllowStale": true})).await;
        if self.read("Health.NodeChecks", json!({"AllowStale": true})).await.health_checks.len() >= SERVICES {
            return;
        }
        self.register(json!({"TaggedAddresses": {"lan": HOST, "wan": HOST}})).await;
        for at in 0..SERVICES {
            let service =
                json!({"ID": self.service(at), "Service": self.service(at), "Port": 9000 + at, "Tags": ["v1"]});
            self.register(json!({"SkipNodeUpdate": true, "Service": service, "Checks": [self.check(at)]})).await;
        }
    }

    /// Reads the watched service, or waits for a change if it has been read before. Followers forward this to the leader.
    pub(super) async fn read_service(&self) {
        let index = self.watched_index.load(Ordering::Relaxed);
        let query = json!({"ServiceName": self.service(self.number % SERVICES), "MinQueryIndex": index, "MaxQueryTime": WAIT_NS});
        self.watched_index.store(self.read("Health.ServiceNodes", query).await.index, Ordering::Relaxed);
    }

    async fn watch(&self) {
        loop {
            self.read_service().await;
        }
    }

    async fn every<F: Future>(&self, interval: Duration, work: impl Fn() -> F) {
        sleep(self.offset(interval)).await;
        loop {
            work().await;
            sleep(interval).await;
        }
    }

    /// Spreads the agents evenly over `span`.
    fn offset(&self, span: Duration) -> Duration {
        span.mul_f64(self.number as f64 / self.fleet_size as f64)
    }

    fn service(&self, at: usize) -> String {
        format!("service-{}-{at}", self.number / INSTANCES_PER_SERVICE)
    }

    fn check(&self, at: usize) -> Value {
        let service = self.service(at);
        json!({
            "Node": self.name, "CheckID": format!("service:{service}"), "Name": "HTTP", "ServiceID": service,
            "Status": "passing", "Output": format!("HTTP GET /health: 200 OK Output: {}", rand::random::<u32>()),
        })
    }

    async fn register(&self, mut request: Value) {
        (request["ID"], request["Address"]) = (json!(node_id(&self.name)), json!(HOST));
        self.call("Catalog.Register", request).await;
    }

    async fn read(&self, method: &str, query: Value) -> Response {
        msgpack::from_slice(&self.call(method, query).await).expect("servers send valid responses")
    }

    async fn call(&self, method: &str, mut args: Value) -> Bytes {
        (args["Datacenter"], args["Node"]) = (json!("dc1"), json!(self.name));
        let args = msgpack::to_vec(&args).expect("JSON values can be encoded");
        loop {
            let server = self.server.load(Ordering::Relaxed);
            let error = match self.sessions.call(server_address(server, 8300), method, args.clone(), CALL_TIMEOUT).await
            {
                Ok(body) => return body,
                Err(error) => error,
            };
            if !matches!(error, CallError::Remote(_)) {
                // Real agents shuffle their servers, so the others share the load of a failed one.
                self.server.store(server + 1 + self.number % 2, Ordering::Relaxed);
            }
            if self.number.is_multiple_of(LOGGED_AGENTS_STEP) {
                eprintln!("{}: {method}: {error}", self.name);
            }
            self.failures.fetch_add(1, Ordering::Relaxed);
            sleep(CALL_RETRY_INTERVAL.mul_f64(rand::random_range(0.5..1.5))).await;
        }
    }
}

/// Looks random, so that member lists compress no better than real ones.
pub(super) fn node_id(name: &str) -> String {
    let [high, low] = [0, 1].map(|half| BuildHasherDefault::<DefaultHasher>::default().hash_one((name, half)));
    uuid::Uuid::from_u64_pair(high, low).to_string()
}
