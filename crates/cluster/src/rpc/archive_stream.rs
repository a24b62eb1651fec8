//! Saves and restores snapshot archives over a dedicated RPC connection.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::{Authorizer, Need, Resource, Secret};
use backup::Pieces;
use bytes::Bytes;
use net::rpc::BoxedStream;
use serde::{Deserialize, Serialize};
use server::{QueryMeta, ReadMode, Upload};
use state::Level;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use wire::msgpack::{self, ValueScanner};
use wire::rpc::Fault;

use super::envelope::{Fields, Meta};
use super::{archive_pieces, archive_upload};
use crate::route::call::{self, Attempt, Remote};
use crate::{Error, LocalServer, MethodSpec};

pub(crate) const SAVE_ARCHIVE: MethodSpec = MethodSpec::query("Snapshot.Save", Level::FIRST).exempt();
pub(crate) const RESTORE_ARCHIVE: MethodSpec = MethodSpec::write("Snapshot.Restore", Level::FIRST).exempt();

const SAVE: u8 = 0;
const RESTORE: u8 = 1;
/// The maximum size of a message header.
const HEAD_MAX: usize = 64 << 10;
/// How long the rest of a refused archive is read and discarded.
const DRAIN_TIME: Duration = Duration::from_secs(30);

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
    #[serde(skip_serializing_if = "String::is_empty")]
    error_kind: String,
    /// Curule before 0.8 reads and writes only this field. Consul has its fields beside `Error`.
    #[serde(rename = "QueryMeta")]
    meta: Meta,
}

impl Response {
    fn encode(&self) -> Result<Vec<u8>, msgpack::Error> {
        Fields::all(self)?.and(Fields::all(&self.meta)?).encode()
    }

    fn decode(bytes: &[u8]) -> Result<Response, msgpack::Error> {
        let fields = Fields::decode(bytes)?;
        let response = fields.read()?;
        Ok(if fields.has("QueryMeta") { response } else { Response { meta: fields.read()?, ..response } })
    }
}

fn broken(error: std::io::Error) -> Error {
    Error::Interrupted(error.to_string())
}

/// Reads the msgpack header. Also returns any bytes read past it.
async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> Result<(Bytes, Vec<u8>), Error> {
    let (mut bytes, mut scanner) = (Vec::new(), ValueScanner::new());
    loop {
        if stream.read_buf(&mut bytes).await.map_err(broken)? == 0 {
            return Err(Error::Interrupted("the connection has ended before a header has arrived".to_owned()));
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

/// Reads the header of a successful response. Also returns any bytes read past it.
async fn read_response(stream: &mut (impl AsyncRead + Unpin)) -> Result<(Meta, Vec<u8>), Error> {
    let (head, rest) = read_head(stream).await?;
    let response = Response::decode(&head).map_err(Error::other)?;
    match response.error.as_str() {
        "" => Ok((response.meta, rest)),
        text => Err(Error::from_remote(&response.error_kind, text)),
    }
}

async fn read_archive(stream: &mut BoxedStream, mut archive: Vec<u8>) -> Result<Bytes, Error> {
    let max = replica::restore::ARCHIVE_MAX as u64;
    (&mut *stream).take(max + 1).read_to_end(&mut archive).await.map_err(broken)?;
    if archive.len() as u64 > max {
        return Err(Error::Other(format!("the archive is too large: the limit is {} MiB", max >> 20)));
    }
    Ok(archive.into())
}

/// What a connection is used for, once its route is known.
enum Served {
    Here(Arc<dyn Authorizer>),
    /// The connection to the server that answers.
    There(BoxedStream),
}

/// Serves a connection whose first byte has been read.
pub(crate) async fn answer(server: &LocalServer, mut stream: BoxedStream, peer: IpAddr) -> Result<(), Error> {
    let (head, rest) = read_head(&mut stream).await?;
    let request: &Request = &msgpack::from_slice(&head).map_err(Error::other)?;
    let spec = if request.op == SAVE { &SAVE_ARCHIVE } else { &RESTORE_ARCHIVE };
    let mode = if request.allow_stale && server.has_caught_up() { ReadMode::Stale } else { ReadMode::Default };
    let (cluster, may) = server.on_arrival(spec, &request.datacenter, &request.token);
    let attempt = |attempt| async move {
        match attempt {
            Attempt::Here(_, may) => Ok(Served::Here(may)),
            Attempt::There(remote) => remote.open(request.op, request.allow_stale).await.map(Served::There),
        }
    };
    let (recording, served) = match server.audit_call(spec.name, spec.audited, &request.token, &[], Some(peer)).await {
        Ok(recording) => {
            (recording, cluster.call(call::Request { mode, ..call::Request::new(spec, &may) }, attempt).await)
        }
        Err(error) => (None, Err(error)),
    };
    let end = |status| recording.into_iter().for_each(|recording| recording.end(status));
    let done = match (served, request.op) {
        (Ok(Served::There(mut next)), _) => {
            end("forwarded");
            next.write_all(&rest).await.map_err(broken)?;
            return tokio::io::copy_bidirectional(&mut stream, &mut next).await.map(drop).map_err(broken);
        }
        (Ok(Served::Here(may)), SAVE) => {
            server.save_archive(mode, &*may).await.map(|(archive, meta)| (meta.into(), Some(archive)))
        }
        (Ok(Served::Here(may)), RESTORE) => {
            let archive = archive_upload::of_connection(rest, &mut stream);
            server.restore_archive(archive, &*may).await.map(|()| Default::default())
        }
        (Ok(Served::Here(_)), unknown) => Err(Error::Other(format!("unrecognized snapshot op: {unknown}"))),
        (Err(error), _) => Err(error),
    };
    end(crate::serve::audit::status(&done));
    let (response, archive) = match done {
        Ok((meta, archive)) => (Response { meta, ..Response::default() }, archive),
        Err(error) => {
            let Fault { text, kind } = error.into();
            (Response { error: text, error_kind: kind, ..Response::default() }, None)
        }
    };
    stream.write_all(&response.encode().map_err(Error::other)?).await.map_err(broken)?;
    if let Some(mut archive) = archive {
        while let Some(piece) = archive.recv().await {
            stream.write_all(&piece.map_err(broken)?).await.map_err(broken)?;
        }
    }
    stream.shutdown().await.map_err(broken)?;
    if request.op == RESTORE && !response.error.is_empty() {
        // Closing with unread data resets the connection, and the caller might not see the response.
        let _ = tokio::time::timeout(DRAIN_TIME, tokio::io::copy(&mut stream, &mut tokio::io::sink())).await;
    }
    Ok(())
}

/// An archive holds every secret.
fn permit(may: &dyn Authorizer) -> Result<(), state::Error> {
    Ok(may.require(Need::write(Resource::Acl))?)
}

impl LocalServer {
    pub(crate) async fn save_archive(
        &self,
        mode: ReadMode,
        may: &dyn Authorizer,
    ) -> Result<(Pieces, QueryMeta), Error> {
        permit(may)?;
        let archive = self.save_snapshot(mode).await?;
        let meta = self.meta(archive.index(), mode);
        Ok((archive_pieces::of_archive(archive), meta))
    }

    /// `archive` is read only if the caller has the permission.
    pub(crate) async fn restore_archive(&self, archive: Upload<'_>, may: &dyn Authorizer) -> Result<(), Error> {
        permit(may)?;
        self.restore_snapshot(archive).await?;
        // The archive may have no certificate authority.
        self.parts.ca.check.notify_one();
        Ok(())
    }
}

impl Remote {
    /// Connects and sends the request. A restore does nothing until the archive follows.
    async fn open(&self, op: u8, allow_stale: bool) -> Result<BoxedStream, Error> {
        let (datacenter, token) = (self.client.datacenter.to_string(), self.may.secret().cloned().unwrap_or_default());
        let head = msgpack::to_vec(&Request { datacenter, token, allow_stale, op }).map_err(Error::other)?;
        self.client.pool.snapshot(self.address, head).await.map_err(|error| Error::Unreachable(error.to_string()))
    }

    /// Returns the header of the response, the bytes that were read past it, and the connection.
    async fn download(&self, allow_stale: bool) -> Result<(Meta, Vec<u8>, BoxedStream), Error> {
        let mut stream = self.open(SAVE, allow_stale).await?;
        stream.shutdown().await.map_err(broken)?;
        let (meta, rest) = read_response(&mut stream).await?;
        Ok((meta, rest, stream))
    }

    /// Begins to download an archive of the whole state.
    pub(crate) async fn save_archive(&self, mode: ReadMode) -> Result<(Pieces, QueryMeta), Error> {
        let (meta, first, stream) = self.download(mode == ReadMode::Stale).await?;
        Ok((archive_pieces::of_connection(first, stream), meta.facts(mode)))
    }

    /// Downloads an archive of this server's state into memory.
    pub(crate) async fn whole_archive(&self) -> Result<Bytes, Error> {
        let (_, first, mut stream) = self.download(true).await?;
        read_archive(&mut stream, first).await
    }

    /// Replaces the cluster's state with an archive. The server may refuse it before its end.
    pub(crate) async fn restore_archive(&self, archive: Upload<'_>) -> Result<(), Error> {
        let (mut reader, mut writer) = tokio::io::split(self.open(RESTORE, false).await?);
        tokio::select! {
            response = read_response(&mut reader) => response.map(drop),
            Err(error) = archive_upload::send(archive, &mut writer) => {
                Err(Error::Other(format!("failed to read the archive: {error}")))
            }
        }
    }
}
