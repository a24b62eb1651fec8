//! The RPC server: puts each call on its route. A call for another server is forwarded without being decoded.
//!
//! Not here: what each method does (`state_methods.rs`, and the agent's own), and the route.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use net::gateways::Gateways;
use net::grpc::{self, KeepAlive, Port};
use net::rpc::{BoxedStream, Handler};
use server::ReadMode;
use state::Query as _;
use state::federation_state::FederationStateGet;
use tokio::time::Instant;
use wire::msgpack;
use wire::rpc::{Empty, Fault};

use super::audit::{audit_call, audits_calls};
use super::follower_watch::FollowerWatch;
use super::method::{Call, Methods};
use super::serve_query::in_turns;
use crate::route::call::{Attempt, Request};
use crate::rpc::audit::call::status;
use crate::rpc::config_entries::{fields_of, unwrapped, with_fields};
use crate::rpc::envelope::{Options, Origin};
use crate::rpc::receipt::Identity;
use crate::rpc::{Fields, Remote, UNKNOWN_METHOD, decode_call, reuse, unreadable};
use crate::{Arguments, Error, Features};

/// How long the next server may work on a forwarded call, beyond its wait for a leader and for changes.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of a call: a response body or an error.
type CallResult = Result<Vec<u8>, Fault>;

/// Handles calls from client agents and other servers.
#[derive(Clone)]
pub struct Dispatcher {
    pub features: Arc<Features>,
    pub methods: Methods,
    pub grpc: grpc::Methods,
}

impl Dispatcher {
    /// Handles one call of an agent whose address is not known.
    pub async fn answer(&self, name: &str, args: Bytes) -> CallResult {
        self.answer_peer(name, args, None).await
    }

    async fn answer_peer(&self, name: &str, args: Bytes, peer: Option<IpAddr>) -> CallResult {
        let result = if audits_calls(&self.features.server) {
            // Boxed, so that parked queries do not keep room for it.
            Box::pin(self.answer_audited(name, args, peer)).await
        } else {
            self.route(name, args, peer).await
        };
        result.map_err(Fault::from)
    }

    async fn answer_audited(&self, name: &str, args: Bytes, peer: Option<IpAddr>) -> Result<Vec<u8>, Error> {
        let recording = audit_call(
            &self.features.server,
            name,
            self.methods.spec(name).audited,
            &options_of(&args).token,
            &args,
            peer,
        )
        .await?;
        let routing = Box::pin(self.route(name, args, peer));
        let Some(recording) = recording else { return routing.await };
        let result = recording.during(routing).await;
        recording.end(status(&result));
        result
    }

    async fn route(&self, name: &str, args: Bytes, peer: Option<IpAddr>) -> Result<Vec<u8>, Error> {
        let (method, mut options) = (self.methods.find(name), options_of(&args));
        if name == FederationStateGet::METHOD {
            options.datacenter = msgpack::from_slice::<FederationStateGet>(&args).unwrap_or_default().target_datacenter;
        }
        let spec = method.as_ref().map_or(&UNKNOWN_METHOD, |method| method.spec);
        let _running = (!spec.is_repeatable).then(|| self.features.server.accept_write()).transpose()?;
        let (route, may) = self.features.server.on_arrival(spec, &options.datacenter, &options.token);
        let is_relayed = route.relay_for(spec).is_some();
        if !is_relayed && let Err(error) = &method {
            return Err(error.clone());
        }
        if let Some(server) = route.answering_server().filter(|server| server.owner_of(spec).is_some())
            && let Some((kind, _)) = unwrapped(&args)
        {
            server.require_replicated(&kind)?;
        }
        let args = match route.answering_server() {
            Some(_) => without_foreign_source(args, &options, route.datacenter()),
            None => args,
        };
        let blocks = options.read_options().blocks();
        let began = Instant::now();
        let call = |may, options| Call {
            features: Arc::clone(&self.features),
            datacenter: Arc::clone(&route.client.datacenter),
            method: spec.name,
            args: args.clone(),
            peer,
            may,
            options,
        };

        let is_watch = name == reuse::SPEC.name && !blocks.is_zero() && options.mode() == ReadMode::Default;
        let may_wait_here = is_watch && route.answering_server().is_some_and(|server| !server.is_leader());
        let watch = may_wait_here.then(|| FollowerWatch::accept(call(Arc::clone(&may), options.clone()))).flatten();
        let mut is_first = watch.is_none();
        if let Some(watch) = watch
            && let Some(body) = answer_at_follower(watch).await
        {
            return Ok(body);
        }

        let attempt = |attempt| {
            // A repeated query blocks only for the rest of its wait.
            let is_repeated = !std::mem::take(&mut is_first) && !blocks.is_zero();
            let rest = is_repeated
                .then(|| i64::try_from(blocks.saturating_sub(began.elapsed()).as_nanos()).unwrap_or(0).max(1));
            match (attempt, &method) {
                (Attempt::Here(..), Err(error)) => Box::pin(std::future::ready(Err(error.clone()))) as BoxFuture<'_, _>,
                (Attempt::Here(_, may), Ok(method)) => {
                    let max_query_time = rest.unwrap_or(options.max_query_time);
                    method.answer(call(may, Options { max_query_time, ..options.clone() }))
                }
                (Attempt::There(remote), _) => {
                    let args = self.forwarded_args(&args, &options, &remote, rest);
                    let timeout = blocks + blocks / 8 + remote.client.hold + FORWARD_TIMEOUT;
                    Box::pin(async move {
                        let args = args.map_err(|error| unreadable(&error))?;
                        let body = if is_relayed && !remote.needs_grpc(name) {
                            remote.client.pool.call(remote.address, name, args, timeout).await?
                        } else {
                            remote.send(spec, args, timeout).await?
                        };
                        Ok(body.to_vec())
                    })
                }
            }
        };
        let identity =
            options.write_identity.as_deref().map(|packed| Identity::unpack(packed).map(Arc::new)).transpose()?;
        let identity = identity.as_ref().filter(|_| spec.has_receipt);
        // An agent that stamps its writes sends them again by itself.
        let is_origin = spec.has_receipt && identity.is_none() && options.sync_stamp.is_none();

        let request = Request { spec, may: &may, mode: options.mode(), blocks, identity, is_origin };
        let result = route.call(request, attempt).await;
        if is_relayed && route.relay_for(spec).is_some() {
            self.shadow(name, args, options, &result);
        }
        result
    }

    /// The caller's arguments, with the values that must differ for the next server.
    fn forwarded_args(
        &self,
        args: &[u8],
        options: &Options,
        remote: &Remote,
        wait_ns: Option<i64>,
    ) -> Result<Vec<u8>, msgpack::Error> {
        let (datacenter, token) = (&*remote.client.datacenter, remote.may.secret().cloned().unwrap_or_default());
        let mut fields = wait_ns.map_or_else(|| Ok(Fields::default()), |wait| Fields::of("MaxQueryTime", &wait))?;
        if datacenter != self.features.server.config().datacenter
            && (datacenter != options.datacenter || token != options.token)
        {
            fields = fields.and(Fields::of("Datacenter", datacenter)?).and(Fields::of("Token", token.expose())?);
        }
        if let (Some(identity), None) = (&remote.identity, &options.write_identity) {
            fields = fields.and(Fields::of("WriteIdentity", &identity.pack())?);
        }
        if fields == Fields::default() {
            Ok(args.to_vec())
        } else {
            decode_call(args, |args| with_fields(args, fields))
        }
    }
}

/// Boxed, so that other parked queries do not keep room for it.
fn answer_at_follower(watch: Box<FollowerWatch>) -> BoxFuture<'static, Option<Vec<u8>>> {
    Box::pin(async move { msgpack::to_vec(&in_turns(pin!(watch.answer())).await?).ok() })
}

/// Drops the source of a query from another datacenter. That caller is equally far from all local nodes, even one with
/// the same name.
fn without_foreign_source(args: Bytes, options: &Options, own: &str) -> Bytes {
    let is_foreign = |source: &Origin| !source.datacenter.is_empty() && source.datacenter != own;
    if !is_foreign(&options.source) && !is_foreign(&options.agent) {
        return args;
    }
    let nowhere = Fields::of("Source", &Empty {}).and_then(|fields| Ok(fields.and(Fields::of("Agent", &Empty {})?)));
    nowhere.and_then(|fields| decode_call(&args, |args| with_fields(args, fields))).map_or(args, Bytes::from)
}

/// The datacenter, the token and the read options of a call.
pub(super) fn options_of(args: &Bytes) -> Options {
    msgpack::from_slice(args).or_else(|_| decode_call(args, fields_of)?.read()).unwrap_or_default()
}

/// Whether a call is large, or may have a filter with a regular expression.
fn is_costly(arguments: Arguments, args: &[u8]) -> bool {
    /// Finding the end of this many bytes can take long, if they are many small values.
    const VALUE_BYTES_MAX: usize = 1 << 20;
    const OPERATOR: &[u8] = b"matches";
    if arguments == Arguments::Value {
        return args.len() > VALUE_BYTES_MAX;
    }
    args.len() > net::costly::CHEAP_BYTES_MAX || args.windows(OPERATOR.len()).any(|part| part == OPERATOR)
}

impl Handler for Dispatcher {
    fn call(&self, method: &str, args: Bytes, peer: SocketAddr) -> BoxFuture<'static, CallResult> {
        let (dispatcher, method, peer) = (self.clone(), method.to_owned(), Some(peer.ip()));
        let is_costly = is_costly(self.methods.spec(&method).arguments, &args);
        let answer = Box::pin(async move { dispatcher.answer_peer(&method, args, peer).await });
        if is_costly { net::costly::run(true, peer, answer) } else { answer }
    }

    fn enroll(&self, method: &str, args: Bytes, shown: Option<Bytes>) -> BoxFuture<'static, CallResult> {
        net::costly::run(true, None, Box::pin(self.clone().answer_enrollment(method.to_owned(), args, shown)))
    }

    fn is_server(&self, address: IpAddr) -> bool {
        let view = self.features.server.position().borrow().clone();
        let mut known = view
            .configuration
            .peers
            .values()
            .flat_map(|peer| self.features.server.address_of(peer).parse::<SocketAddr>());
        // Connections to any loopback address come from 127.0.0.1.
        known.any(|known| known.ip() == address || known.ip().is_loopback() && address == Ipv4Addr::LOCALHOST)
    }

    fn gateways(&self) -> Option<Arc<Gateways>> {
        self.features.server.gateways().cloned()
    }

    fn raft(&self, stream: BoxedStream, peer: SocketAddr) -> BoxFuture<'static, ()> {
        let features = Arc::clone(&self.features);
        Box::pin(async move {
            let ended = match features.server.receive_raft(stream).await {
                Ok(Some(connection)) => features.migration.serve_consul(connection).await,
                other => other.map(drop).map_err(Error::from),
            };
            match ended {
                Ok(()) => {}
                Err(Error::Refused(error)) => {
                    tracing::warn!(target: "agent.server.raft", %peer, %error, "refused a raft call")
                }
                Err(error) => tracing::debug!(target: "agent.server.raft", %peer, %error, "raft connection closed"),
            }
        })
    }

    fn snapshot(&self, stream: BoxedStream, peer: SocketAddr) -> BoxFuture<'static, ()> {
        let features = Arc::clone(&self.features);
        Box::pin(async move {
            if let Err(error) = super::archive::answer(&features, stream, peer.ip()).await {
                tracing::debug!(target: "agent.server", %peer, %error, "a snapshot stream ended");
            }
        })
    }

    fn grpc(&self, stream: BoxedStream, peer: SocketAddr) -> BoxFuture<'static, ()> {
        let methods = self.grpc.for_client(Some(peer.ip())).relayed_by(self.features.server.clone());
        Box::pin(async move {
            if let Err(error) = grpc::serve(stream, methods, Port::Rpc, KeepAlive::DEFAULT).await {
                tracing::debug!(target: "agent.server", %peer, error, "gRPC connection closed");
            }
        })
    }
}
