//! The RPC server: handles calls locally or forwards them to the leader, retrying while there is no leader.
//!
//! Not here: what each method does (`state_methods.rs`, and the agent's own).

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use net::rpc::{BoxedStream, Handler};
use wire::msgpack;
use wire::rpc::Empty;

use super::config_entries::{fields_of, with_fields};
use super::envelope::{Options, Origin};
use super::method::{Call, HandledBy, Method, Methods, unreadable};
use super::{Fields, RetryWindow, RpcClient};
use crate::{Error, LocalServer, Target};

/// The result of a call: a response body or an error message.
type CallResult = Result<Vec<u8>, String>;

/// Handles calls from client agents and other servers.
#[derive(Clone)]
pub struct Dispatcher {
    pub server: LocalServer,
    pub far: RpcClient,
    pub methods: Methods,
    /// Whether clients may subscribe to health (`rpc.enable_streaming`).
    pub streaming: bool,
}

impl Dispatcher {
    /// Handles one call.
    pub async fn answer(&self, name: &str, args: Bytes) -> CallResult {
        let options = options_of(&args);
        let method = self.methods.find(name)?;
        self.server.admit_request(method.name).map_err(|error| error.to_string())?;
        let datacenter = self.datacenter_of(method, &options);
        if *datacenter != *self.far.datacenter {
            // Boxed, so that parked queries do not keep room for it.
            return Box::pin(self.relay(method, datacenter, args, &options)).await;
        }
        let args = without_foreign_source(args, &options, &self.far.datacenter);
        self.server.learn(&options.token).await;
        let needs_leader = method.needs_leader(&options);
        let mut hold = RetryWindow::begin(self.far.hold);
        loop {
            let answered = match self.server.target(needs_leader) {
                Some(Target::Here(server)) => {
                    let (datacenter, options) = (self.far.datacenter.clone(), options.clone());
                    method.answer(Call { server, datacenter, method: method.name, args: args.clone(), options }).await
                }
                Some(Target::There(leader)) => {
                    let wait = self.patience(&options);
                    self.far.call(leader, name, args.to_vec(), wait).await.map(|body| body.to_vec())
                }
                None => Err(Error::NoLeader),
            };
            match answered {
                Ok(body) => return Ok(body),
                // The call was not executed, so retry it once there is a leader.
                Err(Error::NoLeader | Error::Unreachable(_)) if !self.server.has_left() && hold.pause().await => {}
                Err(Error::Unreachable(_)) => return Err(Error::NoLeader.to_string()),
                // The leader has died during a query. With this error, the agent repeats it for the rest of its wait.
                Err(Error::Interrupted(_)) if method.by == HandledBy::AnyServerIfStale => {
                    return Err(Error::NoLeader.to_string());
                }
                Err(error) => return Err(error.to_string()),
            }
        }
    }
}

impl Dispatcher {
    /// The datacenter that a call is for.
    fn datacenter_of<'a>(&'a self, method: &Method, options: &'a Options) -> &'a str {
        match self.server.owner_of(method.name) {
            Some(primary) => primary,
            None if options.datacenter.is_empty() => &self.far.datacenter,
            None => &options.datacenter,
        }
    }

    /// Forwards a call to a server in another datacenter.
    async fn relay(&self, method: &Method, datacenter: &str, args: Bytes, options: &Options) -> CallResult {
        let token = self.server.token_to_forward(&options.token);
        let args = if options.datacenter == datacenter && token == options.token {
            args.to_vec()
        } else {
            // Overwrite the caller's values.
            let fields = Fields::of("Datacenter", datacenter)
                .and_then(|fields| Ok(fields.and(Fields::of("Token", token.expose())?)))
                .and_then(|fields| with_fields(&args, fields));
            fields.map_err(|error| unreadable(&error).to_string())?
        };
        let again = if method.by == HandledBy::Leader { was_not_executed } else { is_retryable_read };
        let (args, wait) = (&args, self.patience(options));
        let answered = async {
            let datacenters = self.server.datacenters()?;
            let far = &datacenters.far(datacenter);
            let ask = |server| async move { far.call(server, method.name, args.clone(), wait).await };
            datacenters.ask(datacenter, again, ask).await
        };
        match answered.await {
            Ok(body) => Ok(body.to_vec()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// How long a call to another server may take.
    fn patience(&self, options: &Options) -> Duration {
        // A blocking query without a wait time gets the default one.
        let wait = options.read_options().blocks();
        wait + wait / 8 + self.far.hold + Duration::from_secs(30)
    }
}

/// Drops the source of a query from another datacenter. That caller is equally far from all local nodes, even one with
/// the same name.
fn without_foreign_source(args: Bytes, options: &Options, own: &str) -> Bytes {
    let is_foreign = |source: &Origin| !source.datacenter.is_empty() && source.datacenter != own;
    if !is_foreign(&options.source) && !is_foreign(&options.agent) {
        return args;
    }
    let nowhere = Fields::of("Source", &Empty {}).and_then(|fields| Ok(fields.and(Fields::of("Agent", &Empty {})?)));
    nowhere.and_then(|fields| with_fields(&args, fields)).map_or(args, Bytes::from)
}

/// Whether the request was certainly not executed, so that even a write can be retried.
fn was_not_executed(error: &Error) -> bool {
    matches!(error, Error::NoLeader | Error::Unreachable(_))
}

/// Whether a read-only request can be retried.
fn is_retryable_read(error: &Error) -> bool {
    was_not_executed(error) || matches!(error, Error::Interrupted(_))
}

/// The datacenter, the token and the read options of a call.
pub(super) fn options_of(args: &Bytes) -> Options {
    msgpack::from_slice(args).or_else(|_| fields_of(args)?.read()).unwrap_or_default()
}

/// Whether a call is large, or may have a filter with a regular expression. The value of a key is not decoded.
fn is_costly(method: &str, args: &[u8]) -> bool {
    const OPERATOR: &[u8] = b"matches";
    method != "KVS.Apply"
        && (args.len() > net::costly::CHEAP_BYTES_MAX || args.windows(OPERATOR.len()).any(|part| part == OPERATOR))
}

impl Handler for Dispatcher {
    fn call(
        &self,
        method: &str,
        args: Bytes,
        _peer: SocketAddr,
    ) -> futures_util::future::BoxFuture<'static, CallResult> {
        let (dispatcher, method) = (self.clone(), method.to_owned());
        let is_costly = is_costly(&method, &args);
        let answer = Box::pin(async move { dispatcher.answer(&method, args).await });
        if is_costly { net::costly::run(true, answer) } else { answer }
    }

    fn enroll(&self, method: &str, args: Bytes) -> futures_util::future::BoxFuture<'static, CallResult> {
        net::costly::run(true, Box::pin(self.clone().answer_enrollment(method.to_owned(), args)))
    }

    fn is_server(&self, address: IpAddr) -> bool {
        let view = self.server.position().borrow().clone();
        let mut known =
            view.configuration.peers.values().flat_map(|peer| self.server.address_of(peer).parse::<SocketAddr>());
        // Connections to any loopback address come from 127.0.0.1.
        known.any(|known| known.ip() == address || known.ip().is_loopback() && address == Ipv4Addr::LOCALHOST)
    }

    fn raft(&self, stream: BoxedStream, peer: SocketAddr) -> futures_util::future::BoxFuture<'static, ()> {
        let server = self.server.clone();
        Box::pin(async move {
            if let Err(error) = server.receive_raft(stream).await {
                tracing::debug!(target: "agent.server.raft", %peer, %error, "raft connection closed");
            }
        })
    }

    fn snapshot(&self, stream: BoxedStream, peer: SocketAddr) -> futures_util::future::BoxFuture<'static, ()> {
        let dispatcher = self.clone();
        Box::pin(async move {
            if let Err(error) = super::archive_stream::answer(&dispatcher, stream).await {
                tracing::debug!(target: "agent.server", %peer, %error, "a snapshot stream ended");
            }
        })
    }

    fn grpc(&self, stream: BoxedStream, peer: SocketAddr) -> futures_util::future::BoxFuture<'static, ()> {
        let dispatcher = self.clone();
        Box::pin(async move {
            if let Err(error) = dispatcher.answer_grpc(stream).await {
                tracing::debug!(target: "agent.server", %peer, error, "gRPC connection closed");
            }
        })
    }
}
