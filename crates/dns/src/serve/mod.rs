//! The I/O around [`answer`](crate::answer): sockets, clock, randomness and upstream resolvers.
//!
//! Invariants: the receiving loop answers a packet itself if the local state is enough. Requests that must wait run in
//! a limited number of separate tasks. Shutdown stops all of them.

mod datagrams;
mod grpc;
mod meter;
mod places;
mod recursor;
mod remote;
mod tcp;
#[cfg(test)]
mod tests;
mod udp;
mod warnings;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use acl::{Authorizer, Secret};
use arc_swap::ArcSwap;
use cluster::Cluster;
use domain::base::Message;
use futures_util::future::BoxFuture;
use state::State;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub(crate) use self::datagrams::Datagrams;
pub use self::grpc::method as grpc_method;
use self::meter::Meter;
pub(crate) use self::meter::count_if_stale;
use self::places::{Place, Places};
use self::recursor::Recursors;
use self::remote::{Asked, Remote};
use self::warnings::Warnings;
use crate::answer::{Aliases, Context, Handled, Outcome, ReplyCache, Subject, Transport, answer, answer_and_cache};
use crate::limit::Limit;
use crate::settings::Settings;

/// The listening sockets.
#[derive(Debug, Default)]
pub struct Listeners {
    pub udp: Vec<Datagrams>,
    pub tcp: Vec<TcpListener>,
    /// At shutdown, requests that have been received get this much time.
    pub linger: Duration,
}

/// The data sources for answers. Each is read again for every request.
#[derive(Clone)]
pub struct Sources {
    pub state: Arc<dyn Fn() -> Arc<State> + Send + Sync>,
    /// The permissions of the DNS token.
    pub authorizer: Arc<dyn Fn() -> Arc<dyn Authorizer> + Send + Sync>,
    /// Called with a token that the servers do not know. Returns whether `authorizer` has another one by then.
    pub await_new_token: Arc<dyn Fn(Secret) -> BoxFuture<'static, bool> + Send + Sync>,
    pub settings: Arc<ArcSwap<Settings>>,
    /// The cluster to query when the local state is not enough; `None` if it always is.
    pub cluster: Option<Cluster>,
}

/// The interval of TCP keep-alive probes.
const TCP_KEEP_ALIVE: Duration = Duration::from_secs(15);

/// With port 0, the number of attempts to find a port that is free for both TCP and UDP.
const MAX_BIND_TRIES: usize = 16;

/// Binds one address for TCP and UDP; with several UDP sockets the kernel spreads clients over them. With
/// port zero both get the same port.
pub fn bind(address: SocketAddr, udp_sockets: usize) -> io::Result<Listeners> {
    let mut tries = 1;
    loop {
        match bind_both(address, udp_sockets) {
            Err(error) if address.port() == 0 && tries < MAX_BIND_TRIES && error.kind() == io::ErrorKind::AddrInUse => {
                tries += 1;
            }
            bound => return bound,
        }
    }
}

fn bind_both(address: SocketAddr, udp_sockets: usize) -> io::Result<Listeners> {
    let tcp = net::listen::tcp(address, TCP_KEEP_ALIVE)?;
    let address = SocketAddr::new(address.ip(), tcp.local_addr()?.port());
    let is_shared = udp_sockets > 1;
    let udp = (0..udp_sockets.max(1)).map(|_| Datagrams::bind(address, is_shared)).collect::<io::Result<_>>()?;
    Ok(Listeners { udp, tcp: vec![tcp], linger: Duration::ZERO })
}

/// Uses sockets that are bound to this address already, and binds those that are missing.
pub fn inherit(
    address: SocketAddr,
    tcp: Option<std::net::TcpListener>,
    udp: Option<std::net::UdpSocket>,
    linger: Duration,
) -> io::Result<Listeners> {
    let tcp = match tcp {
        Some(tcp) => net::listen::inherited_tcp(tcp, TCP_KEEP_ALIVE)?,
        None => net::listen::tcp(address, TCP_KEEP_ALIVE)?,
    };
    let udp = udp.map_or_else(|| Datagrams::bind(address, false), Datagrams::of)?;
    Ok(Listeners { udp: vec![udp], tcp: vec![tcp], linger })
}

/// Gives these tasks time to end, and then stops them.
async fn finish(mut tasks: JoinSet<()>, linger: Duration) {
    let _ = tokio::time::timeout(linger, async { while tasks.join_next().await.is_some() {} }).await;
}

/// Answers until `shutdown`. Returns when every loop has ended.
pub async fn serve(listeners: Listeners, sources: Sources, shutdown: CancellationToken) {
    let responder = Arc::new(Responder::new(sources));
    let mut loops = JoinSet::new();
    for socket in listeners.udp {
        loops.spawn(supervise(socket, Arc::clone(&responder), shutdown.clone(), listeners.linger));
    }
    for listener in listeners.tcp {
        loops.spawn(tcp::run(listener, Arc::clone(&responder), shutdown.clone(), listeners.linger));
    }
    while let Some(ended) = loops.join_next().await {
        if let Err(error) = ended {
            tracing::error!(%error, "a DNS loop broke");
        }
    }
}

/// Restarts the loop of a socket if it panics: one packet must not end the service for all.
async fn supervise(socket: Datagrams, responder: Arc<Responder>, shutdown: CancellationToken, linger: Duration) {
    let socket = Arc::new(socket);
    if responder.sources.cluster.as_ref().is_some_and(|cluster| cluster.servers().is_some()) {
        match udp::run_on_client(&socket, &responder, &shutdown).await {
            Ok(waiting) => finish(waiting, linger).await,
            Err(error) => tracing::error!(%error, "failed to serve DNS over UDP"),
        }
        return;
    }
    let waker = tokio::spawn(wake(Arc::clone(&socket), shutdown.clone()));
    loop {
        let (socket, responder, shutdown) = (Arc::clone(&socket), Arc::clone(&responder), shutdown.clone());
        match tokio::task::spawn_blocking(move || udp::run(&socket, &responder, &shutdown)).await {
            Ok(()) => break,
            Err(error) => tracing::error!(%error, "the DNS loop over UDP broke"),
        }
    }
    waker.abort();
}

/// On shutdown, wakes the receiver with an empty packet, which gets no reply.
async fn wake(socket: Arc<Datagrams>, shutdown: CancellationToken) {
    shutdown.cancelled().await;
    socket.wake();
}

/// State shared by all loops.
#[derive(Clone)]
struct Responder {
    sources: Sources,
    places: Arc<Places>,
    recursors: Arc<Recursors>,
    warnings: Arc<Warnings>,
    meter: Arc<Meter>,
}

/// A request and where it has come from.
#[derive(Clone, Copy)]
struct Incoming<'a> {
    request: &'a [u8],
    transport: Transport,
    client: SocketAddr,
}

impl Responder {
    fn new(sources: Sources) -> Self {
        let meter = Arc::new(Meter::new(&sources.settings.load().node_name));
        Responder {
            sources,
            places: Arc::new(Places::new()),
            recursors: Arc::new(Recursors::new()),
            warnings: Arc::default(),
            meter,
        }
    }

    /// Answers a request as far as that needs no recursor. The reply is empty if the request cannot wait for a server.
    async fn answer_from_catalog(&self, incoming: Incoming<'_>, reply: &mut Vec<u8>) -> Handled {
        let Incoming { request, transport, client } = incoming;
        let handled = self.answer(request, transport, client.ip(), &Aliases::default(), reply);
        if handled.outcome != Outcome::Fetch {
            self.warn(handled.limit, incoming);
            return handled;
        }

        reply.clear();
        let Some(_place) = self.admit(&handled.outcome, incoming) else { return handled };
        Handled::new(self.fetch(incoming, &Aliases::default(), reply).await, handled.subject)
    }

    /// A place to wait for the step that an outcome asks for. Without one, the reply so far is final.
    fn admit(&self, outcome: &Outcome, incoming: Incoming<'_>) -> Option<Place> {
        let is_loop = outcome.needs_recursors() && self.recursors.has_sent(incoming.request, incoming.client);
        let place = if is_loop { Err(Limit::OwnRecursor) } else { self.places.take(outcome) };
        place.map_err(|limit| self.warn(Some(limit), incoming)).ok()
    }

    fn warn(&self, limit: Option<Limit>, incoming: Incoming<'_>) {
        self.warnings.note(limit, incoming.request, incoming.client.ip());
    }

    /// The cluster to query instead of the local state: a client agent has no state, and a server's may be too stale,
    /// or lack the token.
    fn elsewhere(&self, settings: &Settings, may: &dyn Authorizer) -> Option<&Cluster> {
        let cluster = self.sources.cluster.as_ref()?;
        let is_fresh = cluster.answering_server().is_some_and(|server| {
            if may.is_undecided() && server.leader().is_some() {
                return false;
            }
            // Without a leader the server cannot catch up, so use the state that it has.
            let is_settled = || server.has_caught_up() || server.leader().is_none();
            server.is_leader() || (settings.allow_stale && is_settled() && server.last_contact() <= settings.max_stale)
        });
        (!is_fresh).then_some(cluster)
    }

    /// Whether the state is complete. After a restart it may lack entries until there is a leader again. If it lacks
    /// the token, every name would seem to be missing.
    fn is_loaded(&self, may: &dyn Authorizer) -> bool {
        let server = self.sources.cluster.as_ref().and_then(|cluster| cluster.server());
        !may.is_undecided() && server.is_none_or(|server| server.has_caught_up())
    }

    /// Records metrics for a reply and writes the request log.
    fn served(&self, subject: Subject, request: &[u8], transport: Transport, client: SocketAddr, since: Instant) {
        self.meter.count(subject, since);
        if !tracing::enabled!(target: "agent.dns", tracing::Level::DEBUG) {
            return;
        }
        let Some(question) = Message::from_slice(request).ok().and_then(|request| request.first_question()) else {
            return;
        };
        tracing::debug!(
            target: "agent.dns",
            name = %format_args!("{}.", question.qname()),
            r#type = %question.qtype(),
            class = %question.qclass(),
            latency = ?since.elapsed(),
            %client,
            client_network = if transport == Transport::Udp { "udp" } else { "tcp" },
            "request served from client"
        );
    }

    /// Answers from the state alone.
    fn answer(
        &self,
        request: &[u8],
        transport: Transport,
        source: IpAddr,
        aliases: &Aliases,
        reply: &mut Vec<u8>,
    ) -> Handled {
        let state = (self.sources.state)();
        let may = (self.sources.authorizer)();
        let settings = self.sources.settings.load();
        let now_s = now_s();
        if self.elsewhere(&settings, &*may).is_some() {
            return Handled::new(Outcome::Fetch, Subject::Elsewhere);
        }
        if let Some(follower) =
            self.sources.cluster.as_ref().and_then(|cluster| cluster.server()).filter(|own| !own.is_leader())
        {
            count_if_stale(follower.last_contact());
        }
        let source = Some(source);
        let context = Context {
            state: &state,
            is_loaded: self.is_loaded(&*may),
            fetched: None,
            settings: &settings,
            may: &*may,
            transport,
            source,
            now_s,
            aliases,
        };
        answer(&context, request, &mut rand::rng(), reply)
    }

    async fn answer_anywhere(
        &self,
        request: &[u8],
        transport: Transport,
        source: IpAddr,
        aliases: &Aliases,
        reply: &mut Vec<u8>,
    ) -> Handled {
        if self.elsewhere(&self.sources.settings.load_full(), &*(self.sources.authorizer)()).is_none() {
            let answered = self.answer(request, transport, source, aliases, reply);
            if answered.outcome != Outcome::Fetch {
                return answered;
            }
        }
        match &self.sources.cluster {
            Some(cluster) => {
                Remote::new(&self.sources, cluster, Asked { request, transport, source, aliases }).answer(reply).await
            }
            None => Handled::new(Outcome::Ignore, Subject::Elsewhere),
        }
    }

    /// Answers a UDP request, from the reply cache if possible.
    fn answer_over_udp(
        &self,
        request: &[u8],
        source: IpAddr,
        aliases: &Aliases,
        reply: &mut Vec<u8>,
        kept: &mut ReplyCache,
    ) -> Handled {
        let state = (self.sources.state)();
        let may = (self.sources.authorizer)();
        let settings = self.sources.settings.load();
        if self.elsewhere(&settings, &*may).is_some() {
            return Handled::new(Outcome::Fetch, Subject::Elsewhere);
        }
        kept.renew(&state, &settings);
        if may.allows_everything()
            && let Some(subject) = kept.write_cached(request, &mut rand::rng(), reply)
        {
            return Handled::new(Outcome::Reply, subject);
        }
        let (transport, source, now_s) = (Transport::Udp, Some(source), now_s());
        let context = Context {
            state: &state,
            is_loaded: self.is_loaded(&*may),
            fetched: None,
            settings: &settings,
            may: &*may,
            transport,
            source,
            now_s,
            aliases,
        };
        answer_and_cache(&context, request, &mut rand::rng(), reply, kept)
    }

    /// Answers with data from the servers, if that is needed. Returns the next step.
    async fn fetch(&self, incoming: Incoming<'_>, aliases: &Aliases, reply: &mut Vec<u8>) -> Outcome {
        let Incoming { request, transport, client } = incoming;
        let handled = self.answer_anywhere(request, transport, client.ip(), aliases, reply).await;
        self.warn(handled.limit, incoming);
        handled.outcome
    }

    /// If the outcome needs recursors and there is a place, this asks them and replaces the fallback reply. It is boxed,
    /// because a client agent makes a task for every request.
    async fn recurse_if_needed(&self, outcome: Outcome, incoming: Incoming<'_>, reply: &mut Vec<u8>) {
        if outcome.needs_recursors()
            && let Some(_place) = self.admit(&outcome, incoming)
        {
            Box::pin(self.recurse(outcome, incoming, reply)).await;
        }
    }

    /// Asks the recursors and replaces the fallback reply. The caller holds a place.
    async fn recurse(&self, outcome: Outcome, incoming: Incoming<'_>, reply: &mut Vec<u8>) {
        let settings = self.sources.settings.load_full();
        match outcome {
            Outcome::Reply | Outcome::Ignore | Outcome::Fetch => {}
            Outcome::Recurse => {
                if let Some(better) = self.recursors.forward(incoming.request, incoming.transport, &settings).await {
                    *reply = better;
                }
            }
            Outcome::Resolve(names, rtype) => {
                let aliases = self.recursors.resolve(names, rtype, &settings).await;
                // Each request gets one round of upstream queries; remaining names stay unresolved.
                let next = self.fetch(incoming, &aliases, reply).await;
                self.warn(next.needs_recursors().then_some(Limit::Aliases), incoming);
            }
        }
    }
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}
