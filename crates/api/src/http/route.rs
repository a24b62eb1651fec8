//! The route table. Every route must declare how it is authorized.

use std::future::Future;
use std::pin::Pin;
use std::sync::OnceLock;
use std::time::Duration;

use acl::{Access, Authorizer, Need, Resource};
use cluster::Cluster;
use foldhash::HashMap;
use http::Method;
use metrics::{Histogram, histogram};

use super::{Facts, Failure, Reply, Request};
use crate::Api;
use crate::catalog::meter::RouteMeter;

/// How a route is authorized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guard {
    /// The server that executes the query or command authorizes it.
    Executed,
    /// The handler checks permissions itself, because they depend on rows or names that only it knows. The text
    /// describes them for documentation and for the authorization test.
    Handler(&'static str),
    /// This agent: `agent:<access>` on its own node name.
    Agent(Access),
    /// This agent's node: `node:<access>`.
    Node(Access),
    /// `operator:<access>`.
    Operator(Access),
    /// The token is not resolved in advance, for the given reason.
    Bearer(&'static str),
    /// No permission is required, for the given reason.
    Open(&'static str),
}

/// Where a request is authorized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decides {
    /// On this agent.
    Here,
    /// On this agent, which does not wait for servers that gossip has given up.
    HerePromptly,
    /// On the server that executes it.
    There,
    Nobody,
}

/// The future that a handler returns.
pub type Answer<'a> = Pin<Box<dyn Future<Output = Result<Reply, Failure>> + Send + 'a>>;

/// A handler: borrows the API and the request for as long as it runs.
pub type Handler = for<'a> fn(&'a Api, &'a mut Request, &'a Caller) -> Answer<'a>;

/// The caller's token, permissions and target datacenter.
pub struct Caller {
    /// The token as sent; stored with registrations.
    pub token: String,
    pub may: std::sync::Arc<dyn Authorizer>,
    /// The cluster of the datacenter that the request is for, if it is not the agent's own.
    pub elsewhere: Option<Box<Cluster>>,
}

impl Caller {
    /// The cluster that handles the request.
    #[must_use]
    pub fn cluster<'a>(&'a self, api: &'a Api) -> &'a Cluster {
        self.elsewhere.as_deref().unwrap_or(&api.cluster)
    }
}

/// One route of the table.
pub struct Route {
    /// A path, or a prefix when it ends in `/`.
    pub pattern: &'static str,
    /// In the order of the `Allow` header. If empty, the handler checks the method itself.
    pub methods: &'static [&'static str],
    pub guard: Guard,
    pub facts: Facts,
    pub handler: Handler,
}

impl Route {
    /// Where the token is resolved, if at all.
    #[must_use]
    pub fn decides(&self) -> Decides {
        match self.guard {
            Guard::Executed => Decides::There,
            Guard::Bearer(_) | Guard::Open(_) => Decides::Nobody,
            Guard::Handler(_) if self.facts.is_heartbeat => Decides::HerePromptly,
            Guard::Handler(_) | Guard::Agent(_) | Guard::Node(_) | Guard::Operator(_) => Decides::Here,
        }
    }
}

impl Guard {
    /// Checks the permission that the route requires.
    pub fn check(self, may: &dyn Authorizer, node: &str) -> Result<(), Failure> {
        let (resource, access) = match self {
            Guard::Executed | Guard::Handler(_) | Guard::Bearer(_) | Guard::Open(_) => return Ok(()),
            Guard::Agent(access) => (Resource::Agent(node), access),
            Guard::Node(access) => (Resource::Node(node), access),
            Guard::Operator(access) => (Resource::Operator, access),
        };
        Ok(may.require(Need { resource, access })?)
    }
}

/// A route's latency histograms, by method.
#[derive(Default)]
struct Timings([OnceLock<Histogram>; METHODS.len()]);

/// The methods whose histograms are cached. Looking one up by name costs more than recording a value.
const METHODS: [Method; 4] = [Method::GET, Method::PUT, Method::DELETE, Method::POST];

/// A route with its latency histograms.
pub struct TimedRoute {
    pub route: Route,
    timings: Timings,
    results: OnceLock<Option<RouteMeter>>,
}

impl TimedRoute {
    /// Counts the result of a request, if the route has counters.
    pub fn count(&self, node: &str, succeeded: bool) {
        if let Some(meter) =
            self.results.get_or_init(|| self.route.facts.counter.map(|name| RouteMeter::new(name, node)))
        {
            meter.count(succeeded);
        }
    }

    /// Records the latency of a request.
    pub fn took(&self, method: &Method, span: Duration) {
        let named =
            || histogram!("consul.api.http", "method" => method.to_string(), "path" => label(self.route.pattern));
        let millis = span.as_secs_f64() * 1000.0;
        match METHODS.iter().position(|known| known == method) {
            Some(at) => self.timings.0[at].get_or_init(named).record(millis),
            None => named().record(millis),
        }
    }
}

/// The metric label of a route: its pattern with `_` for `/`.
fn label(pattern: &str) -> String {
    pattern.trim_start_matches('/').replace('/', "_")
}

/// All routes, found by path: an exact pattern wins, else the longest prefix.
pub struct Routes {
    exact: HashMap<&'static str, TimedRoute>,
    /// Keyed by pattern without the trailing slash.
    prefixes: HashMap<&'static str, TimedRoute>,
    /// The length of the longest prefix.
    prefix_bytes_max: usize,
}

impl Routes {
    /// Orders the table for look-up. Patterns are unique.
    #[must_use]
    pub fn new(routes: Vec<Route>) -> Self {
        let measured =
            routes.into_iter().map(|route| TimedRoute { route, timings: Timings::default(), results: OnceLock::new() });
        let (mut exact, mut prefixes) = (HashMap::default(), HashMap::default());
        for known in measured {
            let pattern = known.route.pattern;
            let displaced = match pattern.strip_suffix('/') {
                Some(prefix) => prefixes.insert(prefix, known),
                None => exact.insert(pattern, known),
            };
            assert!(displaced.is_none(), "two routes share the pattern {pattern}");
        }
        let prefix_bytes_max = prefixes.keys().map(|prefix| prefix.len()).max().unwrap_or(0);
        Routes { exact, prefixes, prefix_bytes_max }
    }

    /// The route of a canonical path.
    #[must_use]
    pub fn find(&self, path: &str) -> Option<&TimedRoute> {
        self.exact.get(path).or_else(|| {
            let slashes = path.bytes().enumerate().take(self.prefix_bytes_max + 1).filter(|(_, byte)| *byte == b'/');
            slashes.rev().find_map(|(at, _)| self.prefixes.get(&path[..at]))
        })
    }

    /// Whether `path` only matches a route with a trailing slash added. Such requests are redirected.
    #[must_use]
    pub fn lacks_slash(&self, path: &str) -> bool {
        self.prefixes.contains_key(path) && !self.exact.contains_key(path)
    }

    /// Every route, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = &Route> {
        self.exact.values().chain(self.prefixes.values()).map(|known| &known.route)
    }
}
