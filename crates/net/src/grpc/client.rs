//! gRPC calls on a connection that the caller has opened.

use futures_util::Stream;
use futures_util::future::BoxFuture;
use http::Uri;
use http::uri::PathAndQuery;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use prost::Message;
use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;
use tower::service_fn;

use super::{KeepAlive, PEER_MESSAGE_BYTES_MAX};
use crate::rpc::BoxedStream;

/// Each call has a window of its own. With a small one for all, a few calls that are not read would stop the others.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

/// A connection for any number of calls. It closes with its last clone and its last call.
#[derive(Clone)]
pub struct Channel(SendRequest<Body>);

impl Channel {
    #[inline(never)]
    pub fn open(stream: BoxedStream) -> BoxFuture<'static, Result<Channel, Status>> {
        Box::pin(async move {
            let KeepAlive { interval, timeout } = KeepAlive::DEFAULT;
            let mut http = Builder::new(TokioExecutor::new());
            http.timer(TokioTimer::new()).keep_alive_interval(interval).keep_alive_timeout(timeout);
            http.initial_connection_window_size(CONNECTION_WINDOW_BYTES);
            let (sender, connection) =
                http.handshake(TokioIo::new(stream)).await.map_err(|error| Status::unavailable(error.to_string()))?;
            // The calls report its errors.
            tokio::spawn(connection);
            Ok(Channel(sender))
        })
    }

    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    /// One request, one response.
    pub async fn call<Q, A>(self, path: &'static str, request: Request<Q>) -> Result<Response<A>, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        self.client().unary(request, PathAndQuery::from_static(path), ProstCodec::default()).await
    }

    /// Messages in both directions.
    pub async fn stream<Q, A>(
        self,
        path: &'static str,
        requests: impl Stream<Item = Q> + Send + 'static,
    ) -> Result<Streaming<A>, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let (request, path) = (Request::new(requests), PathAndQuery::from_static(path));
        self.client().streaming(request, path, ProstCodec::default()).await.map(Response::into_inner)
    }

    /// Passes a call on without decoding its messages.
    pub(super) async fn forward(mut self, request: http::Request<Incoming>) -> Result<http::Response<Body>, Status> {
        let (mut head, body) = request.into_parts();
        let uri = Uri::builder().scheme("http").authority("server").path_and_query(head.uri.path()).build();
        head.uri = uri.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let response = self.0.send_request(http::Request::from_parts(head, Body::new(body))).await;
        Ok(response.map_err(|error| Status::unavailable(error.to_string()))?.map(Body::new))
    }

    fn client(mut self) -> Grpc<impl GrpcService<Body, ResponseBody = Body, Error = Status, Future: Send> + Send> {
        let send = service_fn(move |request| {
            let sending = self.0.send_request(request);
            async { sending.await.map(without_details).map_err(|error| Status::unavailable(error.to_string())) }
        });
        Grpc::with_origin(send, Uri::from_static("http://server")).max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
    }
}

/// Drops the details of a status. We never read them, and `tonic` panics if they are not base64.
fn without_details(mut response: http::Response<Incoming>) -> http::Response<Body> {
    response.headers_mut().remove(Status::GRPC_STATUS_DETAILS);
    response.map(|body| {
        Body::new(body.map_frame(|mut frame| {
            if let Some(trailers) = frame.trailers_mut() {
                trailers.remove(Status::GRPC_STATUS_DETAILS);
            }
            frame
        }))
    })
}

/// Makes a unary call, and closes the connection.
pub async fn call<Q, A>(stream: BoxedStream, path: &'static str, request: Request<Q>) -> Result<Response<A>, Status>
where
    Q: Message + 'static,
    A: Message + Default + 'static,
{
    Channel::open(stream).await?.call(path, request).await
}
