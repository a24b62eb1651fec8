//! gRPC calls on a connection that the caller has opened.

use http::Uri;
use http::uri::PathAndQuery;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tonic::client::Grpc;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;
use tower::service_fn;

use crate::rpc::BoxedStream;

/// Makes a unary call, and closes the connection.
pub async fn call<Q, A>(stream: BoxedStream, path: &'static str, request: Request<Q>) -> Result<Response<A>, Status>
where
    Q: Message + 'static,
    A: Message + Default + 'static,
{
    let failed = |error: hyper::Error| Status::unavailable(error.to_string());
    let connecting = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
    let (mut sender, connection) = connecting.await.map_err(failed)?;
    let send = service_fn(move |request| sender.send_request(request));
    let mut client = Grpc::with_origin(send, Uri::from_static("http://server"));
    tokio::select! {
        biased;
        answer = client.unary(request, PathAndQuery::from_static(path), ProstCodec::default()) => answer,
        ended = connection => Err(ended.err().map_or_else(|| Status::unavailable("EOF"), failed)),
    }
}
