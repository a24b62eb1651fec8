//! The I/O around [`answer`](crate::answer): sockets, clock, randomness and upstream resolvers.
//!
//! Invariants: the receiving loop answers a packet itself if the local state is enough. Requests that must wait run in
//! a limited number of separate tasks. Shutdown stops all of them.

mod datagrams;
mod grpc;
mod meter;
mod recursor;
mod remote;
mod tcp;
#[cfg(test)]
mod tests;
mod udp;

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
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub(crate) use self::datagrams::Datagrams;
pub use self::grpc::method as grpc_method;
use self::meter::Meter;
pub(crate) use self::meter::count_if_stale;
use self::remote::{Asked, Remote};
use crate::answer::{Aliases, Context, Handled, Outcome, ReplyCache, Subject, Transport, answer, answer_and_cache};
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

/// Maximum number of requests waiting for upstream resolvers. Further ones fail immediately.
const MAX_WAITING: usize = 1024;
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
    waiting: Arc<Semaphore>,
    meter: Arc<Meter>,
}

impl Responder {
    fn new(sources: Sources) -> Self {
        let meter = Arc::new(Meter::new(&sources.settings.load().node_name));
        Responder { sources, waiting: Arc::new(Semaphore::new(MAX_WAITING)), meter }
    }

    /// Answers a request whose caller can wait. `None` if it is to be ignored.
    async fn answer_fully(
        &self,
        request: &[u8],
        transport: Transport,
        source: IpAddr,
        reply: &mut Vec<u8>,
    ) -> Option<Subject> {
        let Handled { outcome, subject } = self.answer(request, transport, source, &Aliases::default(), reply);
        match outcome {
            Outcome::Ignore => return None,
            Outcome::Reply => {}
            Outcome::Recurse | Outcome::Resolve(..) | Outcome::Fetch => {
                if outcome == Outcome::Fetch {
                    reply.clear();
                }
                if let Ok(_permit) = self.waiting.try_acquire() {
                    self.complete(outcome, request, transport, source, reply).await;
                }
            }
        }
        Some(subject)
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
            return Handled { outcome: Outcome::Fetch, subject: Subject::Elsewhere };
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
            None => Handled { outcome: Outcome::Ignore, subject: Subject::Elsewhere },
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
            return Handled { outcome: Outcome::Fetch, subject: Subject::Elsewhere };
        }
        kept.renew(&state, &settings);
        if may.allows_everything()
            && let Some(subject) = kept.write_cached(request, &mut rand::rng(), reply)
        {
            return Handled { outcome: Outcome::Reply, subject };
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

    /// Performs the step that an outcome requests and replaces the fallback reply. The rare steps are boxed, because a
    /// client agent makes a task of this for every request.
    async fn complete(
        &self,
        outcome: Outcome,
        request: &[u8],
        transport: Transport,
        source: IpAddr,
        reply: &mut Vec<u8>,
    ) {
        let settings = self.sources.settings.load_full();
        let mut outcome = outcome;
        if outcome == Outcome::Fetch {
            outcome = self.answer_anywhere(request, transport, source, &Aliases::default(), reply).await.outcome;
        }
        match outcome {
            Outcome::Reply | Outcome::Ignore | Outcome::Fetch => {}
            Outcome::Recurse => {
                if let Some(better) = Box::pin(recursor::forward(request, transport, &settings)).await {
                    *reply = better;
                }
            }
            Outcome::Resolve(names, rtype) => {
                let aliases = Box::pin(recursor::resolve(names, rtype, &settings)).await;
                // Each request gets one round of upstream queries; remaining names stay unresolved.
                self.answer_anywhere(request, transport, source, &aliases, reply).await;
            }
        }
    }
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}
