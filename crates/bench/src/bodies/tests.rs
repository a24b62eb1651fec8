//! Walks the route table, and counts the memory and the allocations that each body causes.

use std::net::TcpListener;
use std::sync::Arc;

use api::Api;
use api::http::decode::BODY_MAX;
use cap::Cap;
use peak_alloc::PeakAlloc;
use tokio::sync::watch;

use super::MEMORY_FACTOR;
use super::samples::{self, MANAGER, Sample};
use crate::embedded;
use crate::load::Connection;

/// It counts for the whole process, so this program has only one test.
#[global_allocator]
static ALLOCATOR: Cap<PeakAlloc> = Cap::new(PeakAlloc, usize::MAX);

/// What a smaller body may cost in addition. Each stage of decoding has a base budget, and the allocator counts a list
/// that grows three times.
const BASE_BYTES: usize = 24 << 20;
const ERROR_BYTES_MAX: usize = 32 << 10;
/// Routes whose bodies have no list, map or parsed text, or are those of a route with samples.
const WITHOUT_SAMPLES: &[&str] = &[
    "/v1/acl/auth-method/",
    "/v1/acl/binding-rule/",
    "/v1/acl/bootstrap",
    "/v1/acl/policy/",
    "/v1/acl/role/",
    "/v1/acl/token/",
    "/v1/acl/update",
    "/v1/connect/intentions/",
    "/v1/operator/autopilot/configuration",
    "/v1/operator/cluster/expel",
    "/v1/operator/cluster/retire",
    "/v1/operator/feature/",
    "/v1/operator/keyring",
    "/v1/query/",
];

struct Cost {
    /// The peak.
    bytes: usize,
    allocated: usize,
    /// The size of the response if it is an error.
    error_bytes: usize,
}

struct Subject {
    api: Arc<Api>,
    stop: (watch::Sender<bool>, watch::Receiver<bool>),
    /// The endpoint of the auth method. The agent must refuse each login before it connects there.
    sts: TcpListener,
}

impl Subject {
    async fn start() -> Subject {
        let (api, sts) = (Arc::new(embedded::start(Some(MANAGER)).unwrap()), TcpListener::bind("127.0.0.1:0").unwrap());
        let subject = Subject { api, stop: watch::channel(false), sts };
        for (route, body) in samples::setup(subject.sts.local_addr().unwrap()) {
            let (status, text) = subject.ask(&samples::request(route, body.as_bytes())).await;
            assert_eq!(status, 200, "{text}");
        }
        subject
    }

    /// Waits for the work that a write has started, so that it does not count for the next one.
    async fn end(self) {
        self.api.agent.stop().await;
        self.api.cluster.server().unwrap().shutdown().await;
        self.sts.set_nonblocking(true).unwrap();
        assert!(self.sts.accept().is_err(), "a login has called the auth method's endpoint");
    }

    /// Returns the status and the body.
    async fn ask(&self, request: &[u8]) -> (u16, String) {
        let mut connection = Connection::over(embedded::connect(&self.api, &self.stop.1));
        // A refusal may come before the whole request is sent.
        let _ = connection.send(request).await;
        let (status, ..) = connection.receive().await.expect("every request is answered");
        (status, connection.body())
    }

    async fn cost(&self, request: &[u8]) -> Cost {
        let (bytes, allocated) = (PeakAlloc.current_usage(), ALLOCATOR.total_allocated());
        PeakAlloc.reset_peak_usage();
        let (status, body) = self.ask(request).await;
        Cost {
            bytes: PeakAlloc.peak_usage().saturating_sub(bytes),
            allocated: ALLOCATOR.total_allocated() - allocated,
            error_bytes: if status == 200 { 0 } else { body.len() },
        }
    }

    /// The size limit of the route's body; `None` if it does not parse its body.
    async fn limit(&self, route: &str) -> Option<usize> {
        let one = self.ask(&samples::request(route, b"{]")).await;
        // A parser tells two syntax errors apart.
        if one.0 == 200 || one == self.ask(&samples::request(route, b"{\"a\"]")).await {
            return None;
        }
        for limit in [BODY_MAX, BODY_MAX / 8] {
            if self.ask(&samples::request(route, &vec![b']'; limit])).await.0 != 413 {
                return Some(limit);
            }
        }
        Some(BODY_MAX / 64)
    }

    async fn faults(self, sample: &Sample, limit: usize, stride: usize) -> Vec<String> {
        let small = self.cost(&sample.request(limit / 10, stride)).await;
        let large = self.cost(&sample.request(limit, stride)).await;
        self.end().await;
        let memory_max = |size: usize| (BASE_BYTES + MEMORY_FACTOR * size).min(MEMORY_FACTOR * BODY_MAX);
        let limits = [
            ("bytes for a tenth of the limit", small.bytes, memory_max(limit / 10)),
            ("bytes", large.bytes, memory_max(limit)),
            // Lists grow by doubling, so ten times the items can take twenty times the bytes.
            ("bytes allocated in total", large.allocated, BASE_BYTES + 20 * small.allocated),
            ("bytes of error text", small.error_bytes.max(large.error_bytes), ERROR_BYTES_MAX),
        ];
        let exceeded = limits.into_iter().filter(|(_, found, limit)| found > limit);
        let name = format!("{} with `{}` every {stride} bytes", sample.name(), sample.item);
        exceeded.map(|(what, found, limit)| format!("{name}: {found} {what}, more than {limit}\n")).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cost_of_a_body_follows_its_size_on_every_route() {
    let takes_body = |methods: &[&str]| methods.is_empty() || methods.contains(&"PUT") || methods.contains(&"POST");
    let mut faults = Vec::new();
    for route in api::routes().iter().filter(|route| takes_body(route.methods)).map(|route| route.pattern) {
        let own: Vec<_> = samples::of_fields().filter(|sample| sample.route == route).collect();
        let subject = Subject::start().await;
        let limit = subject.limit(route).await;
        subject.end().await;
        if limit.is_some() && own.is_empty() && !WITHOUT_SAMPLES.contains(&route) {
            faults.push(format!("{route} parses its body: add samples for its fields\n"));
        }
        if limit.is_none() && own.is_empty() {
            continue;
        }
        let limit = limit.unwrap_or(BODY_MAX);
        for sample in samples::general(route) {
            faults.extend(Subject::start().await.faults(&sample, limit, 0).await);
        }
        // The second stride is about the smallest with which a list of structs is accepted.
        for (sample, stride) in own.iter().flat_map(|sample| [(sample, 0), (sample, 256)]) {
            faults.extend(Subject::start().await.faults(sample, limit, stride).await);
        }
    }
    assert!(faults.is_empty(), "{}", faults.concat());
}
