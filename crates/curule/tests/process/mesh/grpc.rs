//! A gRPC server for the services that Envoy calls by itself.

use std::net::TcpListener;

use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;

/// One field of a protobuf message: a text, or another message.
pub(super) fn field(number: u32, content: impl AsRef<[u8]>) -> Vec<u8> {
    let mut encoded = Vec::new();
    prost::encoding::bytes::encode(number, &content.as_ref().to_vec(), &mut encoded);
    encoded
}

/// `answer` gets the first request of each call, as text. A stream stays open after its one response.
pub(super) fn serve(listener: TcpListener, answer: impl Fn(&str) -> Vec<u8> + Clone + Send + Sync + 'static) {
    listener.set_nonblocking(true).expect("it is a socket");
    let accept = async move {
        let listener = tokio::net::TcpListener::from_std(listener).expect("a runtime is running");
        while let Ok((socket, _)) = listener.accept().await {
            let (Ok(mut connection), answer) = (h2::server::handshake(socket).await, answer.clone()) else { continue };
            tokio::spawn(async move {
                while let Some(Ok((request, response))) = connection.accept().await {
                    tokio::spawn(respond(request, response, answer.clone()));
                }
            });
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("there are threads");
    std::thread::spawn(move || runtime.block_on(accept));
}

async fn respond(
    request: http::Request<RecvStream>,
    mut response: SendResponse<Bytes>,
    answer: impl Fn(&str) -> Vec<u8>,
) -> Option<()> {
    let (is_stream, mut body, mut received) =
        (request.uri().path().contains("/Stream"), request.into_body(), Vec::new());
    while received
        .get(1..5)
        .is_none_or(|length| length.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)) + 5 > received.len())
    {
        let piece = body.data().await?.ok()?;
        body.flow_control().release_capacity(piece.len()).ok()?;
        received.extend(piece);
    }
    let message = answer(&String::from_utf8_lossy(&received));
    let head = http::Response::builder().header("content-type", "application/grpc").body(()).ok()?;
    let mut stream = response.send_response(head, false).ok()?;
    stream.send_data([&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat().into(), false).ok()?;
    while is_stream && body.data().await.is_some_and(|piece| piece.is_ok()) {}
    stream.send_trailers([(http::HeaderName::from_static("grpc-status"), 0.into())].into_iter().collect()).ok()
}
