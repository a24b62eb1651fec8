//! The table of gRPC methods.
//!
//! Invariants: paths are unique ([`Methods::new`] checks this). A method is unknown on the other kind of port.

use std::collections::BTreeMap;
use std::future::ready;
use std::marker::PhantomData;
use std::net::IpAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use hyper::body::Incoming;
use prost::Message;
use tonic::body::Body;
use tonic::codec::{BufferSettings, Codec};
use tonic::server::Grpc;
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::{ProstCodec, ProstDecoder, ProstEncoder};
use tower::service_fn;

use super::Channel;

/// The messages of a response; an error is always the last item.
pub type Messages<T> = BoxStream<'static, Result<T, Status>>;

type Responding = BoxFuture<'static, http::Response<Body>>;

/// Where a method is served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// The RPC port of a server, for other agents.
    Rpc,
    /// `ports.grpc` and `ports.grpc_tls`, for proxies and other programs.
    Public,
    /// Connections to `ports.grpc_tls` from the servers of peers, which show no certificate. They reach only these
    /// methods, and the other ports serve them too.
    Peering,
}

impl Port {
    fn serves(self, method: &Method) -> bool {
        method.port == self || method.port == Port::Peering
    }
}

/// One row of the table. Its messages may have up to 4 MiB, except in the streams of peers.
pub struct Method {
    /// `/package.Service/Method`
    path: &'static str,
    port: Port,
    respond: Box<dyn Fn(http::Request<Incoming>) -> Responding + Send + Sync>,
}

impl Method {
    /// One request, one response.
    pub fn unary<Q, A, F>(
        path: &'static str,
        port: Port,
        answer: impl Fn(Request<Q>) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        Q: Message + Default + 'static,
        A: Message + 'static,
        F: Future<Output = Result<Response<A>, Status>> + Send + 'static,
    {
        Method::new(path, port, move |request| {
            let answer = service_fn(answer.clone());
            Box::pin(async { Grpc::new(ProstCodec::default()).unary(answer, request).await })
        })
    }

    /// One request, any number of responses.
    pub fn server_streaming<Q, A>(
        path: &'static str,
        port: Port,
        answer: impl Fn(Request<Q>) -> Messages<A> + Clone + Send + Sync + 'static,
    ) -> Self
    where
        Q: Message + Default + 'static,
        A: Message + 'static,
    {
        Method::new(path, port, move |request| {
            let answer = answer.clone();
            let answer = service_fn(move |request| ready(Ok(Response::new(answer(request)))));
            Box::pin(async { Grpc::new(ProstCodec::default()).server_streaming(answer, request).await })
        })
    }

    /// Messages in both directions.
    pub fn streaming<Q, A>(
        path: &'static str,
        port: Port,
        answer: impl Fn(Request<Streaming<Q>>) -> Messages<A> + Clone + Send + Sync + 'static,
    ) -> Self
    where
        Q: Message + Default + 'static,
        A: Message + 'static,
    {
        Method::new(path, port, move |request| {
            let answer = answer.clone();
            let answer = service_fn(move |request| ready(Ok(Response::new(answer(request)))));
            let limit = (port == Port::Peering).then_some(super::PEER_MESSAGE_BYTES_MAX);
            let mut grpc = Grpc::new(SmallBuffers(PhantomData)).apply_max_message_size_config(limit, None);
            Box::pin(async move { grpc.streaming(answer, request).await })
        })
    }

    fn new(
        path: &'static str,
        port: Port,
        respond: impl Fn(http::Request<Incoming>) -> Responding + Send + Sync + 'static,
    ) -> Self {
        Method { path, port, respond: Box::new(respond) }
    }
}

/// A codec for streams that are mostly idle. Its buffers start small, instead of with 8 KiB each.
struct SmallBuffers<A, Q>(PhantomData<(A, Q)>);

impl<A, Q> SmallBuffers<A, Q> {
    fn settings() -> BufferSettings {
        BufferSettings::new(256, 32 << 10)
    }
}

impl<A: Message + 'static, Q: Message + Default + 'static> Codec for SmallBuffers<A, Q> {
    type Encode = A;
    type Decode = Q;
    type Encoder = ProstEncoder<A>;
    type Decoder = ProstDecoder<Q>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(Self::settings())
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(Self::settings())
    }
}

/// All gRPC methods of an agent, by path.
#[derive(Clone, Default)]
pub struct Methods {
    by_path: Arc<BTreeMap<&'static str, Method>>,
    observer: Option<Arc<dyn Observer>>,
    relay: Option<Arc<dyn Relay>>,
    client: Option<IpAddr>,
}

/// Decides for each call whether another server answers it.
pub trait Relay: Send + Sync {
    /// The connection to that server. `None` if the call is answered here.
    fn next_server(&self, path: &str) -> Option<BoxFuture<'static, Result<Channel, Status>>>;
}

/// Gets the status of a call. It is dropped without one if the call is canceled.
pub type Report = Box<dyn FnOnce(tonic::Code) + Send>;

/// Sees each call before it runs, and may refuse it.
pub trait Observer: Send + Sync {
    fn begin(
        &self,
        path: &str,
        headers: &http::HeaderMap,
        client: Option<IpAddr>,
    ) -> BoxFuture<'static, Result<Report, Status>>;
}

impl Methods {
    pub fn new(methods: impl IntoIterator<Item = Method>) -> Self {
        let mut by_path = BTreeMap::new();
        for method in methods {
            let path = method.path;
            assert!(by_path.insert(path, method).is_none(), "two gRPC methods have the path {path}");
        }
        Methods { by_path: Arc::new(by_path), ..Methods::default() }
    }

    #[must_use]
    pub fn observed(self, observer: Option<Arc<dyn Observer>>) -> Self {
        Methods { observer, ..self }
    }

    #[must_use]
    pub fn relayed_by(self, relay: impl Relay + 'static) -> Self {
        Methods { relay: Some(Arc::new(relay)), ..self }
    }

    /// The methods for one connection.
    #[must_use]
    pub fn for_client(&self, client: Option<IpAddr>) -> Self {
        Methods { client, ..self.clone() }
    }

    pub(super) async fn call(
        self,
        port: Port,
        mut request: http::Request<Incoming>,
    ) -> (http::Response<Body>, Option<Report>) {
        // Methods find the caller's address there.
        request.extensions_mut().insert(self.client);
        let Some(observer) = &self.observer else { return (self.respond(port, request).await, None) };
        match observer.begin(request.uri().path(), request.headers(), self.client).await {
            Ok(report) => (self.respond(port, request).await, Some(report)),
            Err(status) => (status.into_http(), None),
        }
    }

    fn respond(&self, port: Port, request: http::Request<Incoming>) -> Responding {
        if let Some(next) = self.relay.as_ref().and_then(|relay| relay.next_server(request.uri().path())) {
            let forwarding = async { next.await?.forward(request).await };
            return Box::pin(async { forwarding.await.unwrap_or_else(Status::into_http) });
        }
        match self.by_path.get(request.uri().path()).filter(|method| port.serves(method)) {
            Some(method) => (method.respond)(request),
            None => Box::pin(ready(self.unknown(port, request.uri().path()).into_http())),
        }
    }

    /// Compat: the text of Go's library, which tells an unknown service from an unknown method.
    fn unknown(&self, port: Port, path: &str) -> Status {
        let (service, method) = split(path);
        Status::unimplemented(
            if self.by_path.values().any(|known| port.serves(known) && split(known.path).0 == service) {
                format!("unknown method {method} for service {service}")
            } else {
                format!("unknown service {service}")
            },
        )
    }
}

/// The service and the method of a path.
fn split(path: &str) -> (&str, &str) {
    path.trim_start_matches('/').rsplit_once('/').unwrap_or_default()
}
