//! Saves and restores snapshot archives over a dedicated RPC connection.

use acl::{Authorizer, Need, Resource, Secret};
use bytes::Bytes;
use net::rpc::BoxedStream;
use serde::{Deserialize, Serialize};
use server::{QueryMeta, ReadMode};
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use wire::msgpack::{self, ValueScanner};

use super::envelope::Meta;
use super::{Dispatcher, RpcClient};
use crate::Error;

const SAVE: u8 = 0;
const RESTORE: u8 = 1;
/// The maximum size of a message header.
const HEAD_MAX: usize = 64 << 10;

/// `structs.SnapshotRequest`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Request {
    datacenter: String,
    #[serde(with = "acl::secret::exposed")]
    token: Secret,
    allow_stale: bool,
    op: u8,
}

/// `structs.SnapshotResponse`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Response {
    /// Empty for success.
    error: String,
    #[serde(rename = "QueryMeta")]
    meta: Meta,
}

fn broken(error: std::io::Error) -> Error {
    Error::Interrupted(error.to_string())
}

/// Reads the msgpack header. Also returns any bytes read past it.
async fn read_head(stream: &mut BoxedStream) -> Result<(Bytes, Vec<u8>), Error> {
    let (mut bytes, mut scanner) = (Vec::new(), ValueScanner::new());
    loop {
        if stream.read_buf(&mut bytes).await.map_err(broken)? == 0 {
            return Err(Error::Other("truncated snapshot header".to_owned()));
        }
        let found = scanner.advance(&bytes).map_err(Error::other)?;
        if let Some(length) = found {
            let rest = bytes.split_off(length);
            return Ok((bytes.into(), rest));
        }
        if bytes.len() > HEAD_MAX {
            return Err(Error::Other("snapshot header is too long".to_owned()));
        }
    }
}

async fn read_archive(stream: &mut BoxedStream, mut archive: Vec<u8>) -> Result<Bytes, Error> {
    let max = replica::restore::ARCHIVE_MAX as u64;
    (&mut *stream).take(max + 1).read_to_end(&mut archive).await.map_err(broken)?;
    if archive.len() as u64 > max {
        return Err(Error::Other("the archive is too large".to_owned()));
    }
    Ok(archive.into())
}

/// Serves a connection whose first byte has been read.
pub(super) async fn answer(dispatcher: &Dispatcher, mut stream: BoxedStream) -> Result<(), Error> {
    let (head, rest) = read_head(&mut stream).await?;
    let request: Request = msgpack::from_slice(&head).map_err(Error::other)?;
    let server = &dispatcher.server;
    if !request.datacenter.is_empty() && *request.datacenter != *dispatcher.far.datacenter {
        return relay(dispatcher, stream, request, rest).await;
    }
    let is_here = server.is_leader() || (request.op == SAVE && request.allow_stale && server.has_caught_up());
    if !is_here && let Some(leader) = server.remote_leader() {
        // Proxy the bytes unchanged in both directions.
        let mut far = dispatcher.far.pool.snapshot(leader, head.to_vec()).await.map_err(broken)?;
        far.write_all(&rest).await.map_err(broken)?;
        tokio::io::copy_bidirectional(&mut stream, &mut far).await.map_err(broken)?;
        return Ok(());
    }
    let done = if is_here { run(dispatcher, &mut stream, &request, rest).await } else { Err(Error::NoLeader) };
    let (response, archive) = match done {
        Ok((meta, archive)) => (Response { meta, ..Response::default() }, archive),
        Err(error) => (Response { error: error.to_string(), ..Response::default() }, Bytes::new()),
    };
    let head = msgpack::to_vec(&response).map_err(Error::other)?;
    stream.write_all(&head).await.map_err(broken)?;
    stream.write_all(&archive).await.map_err(broken)?;
    stream.shutdown().await.map_err(broken)
}

/// Proxies a snapshot request to another datacenter.
async fn relay(dispatcher: &Dispatcher, mut stream: BoxedStream, request: Request, rest: Vec<u8>) -> Result<(), Error> {
    let token = dispatcher.server.token_to_forward(&request.token);
    let datacenter = request.datacenter.clone();
    let head = msgpack::to_vec(&Request { token, ..request }).map_err(Error::other)?;
    let connected = async {
        let datacenters = dispatcher.server.datacenters()?;
        let (far, head) = (&datacenters.far(&datacenter), &head);
        let connect = |server| async move {
            let connected = far.pool.snapshot(server, head.clone()).await;
            connected.map_err(|error| Error::Unreachable(error.to_string()))
        };
        datacenters.ask(&datacenter, |error| matches!(error, Error::Unreachable(_)), connect).await
    };
    match connected.await {
        Ok(mut far) => {
            far.write_all(&rest).await.map_err(broken)?;
            tokio::io::copy_bidirectional(&mut stream, &mut far).await.map(drop).map_err(broken)
        }
        Err(error) => {
            let response = Response { error: error.to_string(), ..Response::default() };
            let head = msgpack::to_vec(&response).map_err(Error::other)?;
            stream.write_all(&head).await.map_err(broken)?;
            stream.shutdown().await.map_err(broken)
        }
    }
}

async fn run(
    dispatcher: &Dispatcher,
    stream: &mut BoxedStream,
    request: &Request,
    rest: Vec<u8>,
) -> Result<(Meta, Bytes), Error> {
    let server = &dispatcher.server;
    // An archive holds every secret.
    let may = server.authorizer(request.token.expose())?;
    may.require(Need::write(Resource::Acl)).map_err(state::Error::from)?;
    match request.op {
        SAVE => {
            let mode = if request.allow_stale { ReadMode::Stale } else { ReadMode::Default };
            let (archive, index) = server.save_snapshot(mode).await?;
            Ok((Meta::from(server.meta(index, mode)), archive))
        }
        RESTORE => {
            let archive = read_archive(stream, rest).await?;
            server.restore_snapshot(archive).await?;
            Ok((Meta::default(), Bytes::new()))
        }
        unknown => Err(Error::Other(format!("unrecognized snapshot op: {unknown}"))),
    }
}

impl RpcClient {
    fn request(&self, op: u8, may: &dyn Authorizer) -> Request {
        let (datacenter, token) = (self.datacenter.to_string(), may.secret().cloned().unwrap_or_default());
        Request { datacenter, token, op, ..Request::default() }
    }

    async fn exchange(&self, server: SocketAddr, request: &Request, archive: &[u8]) -> Result<(Meta, Bytes), Error> {
        let head = msgpack::to_vec(request).map_err(Error::other)?;
        let far = self.pool.snapshot(server, head).await;
        let mut far = far.map_err(|error| Error::Unreachable(error.to_string()))?;
        far.write_all(archive).await.map_err(broken)?;
        far.shutdown().await.map_err(broken)?;
        let (head, rest) = read_head(&mut far).await?;
        let response: Response = msgpack::from_slice(&head).map_err(Error::other)?;
        match response.error.as_str() {
            "" => Ok((response.meta, read_archive(&mut far, rest).await?)),
            text => Err(Error::from_text(text)),
        }
    }

    /// Downloads an archive of the whole state.
    pub async fn save(
        &self,
        server: SocketAddr,
        mode: ReadMode,
        may: &dyn Authorizer,
    ) -> Result<(Bytes, QueryMeta), Error> {
        let allow_stale = mode == ReadMode::Stale;
        let request = Request { allow_stale, ..self.request(SAVE, may) };
        let (meta, archive) = self.exchange(server, &request, &[]).await?;
        Ok((archive, meta.facts(mode)))
    }

    /// Replaces the cluster's state with an archive.
    pub async fn restore(&self, server: SocketAddr, archive: &[u8], may: &dyn Authorizer) -> Result<(), Error> {
        self.exchange(server, &self.request(RESTORE, may), archive).await.map(drop)
    }
}
