//! Saves and restores snapshot archives over a dedicated RPC connection.

use acl::Secret;
use backup::Pieces;
use bytes::Bytes;
use net::rpc::BoxedStream;
use serde::{Deserialize, Serialize};
use server::{QueryMeta, ReadMode, Upload};
use state::Level;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use wire::msgpack::{self, ValueScanner};

use super::envelope::{Fields, Meta};
use super::{archive_pieces, archive_upload};
use crate::rpc::Remote;
use crate::{Error, MethodSpec};

pub(crate) const SAVE_ARCHIVE: MethodSpec = MethodSpec::query("Snapshot.Save", Level::FIRST).exempt();
pub(crate) const RESTORE_ARCHIVE: MethodSpec = MethodSpec::write("Snapshot.Restore", Level::FIRST).exempt();

pub(crate) const SAVE: u8 = 0;
pub(crate) const RESTORE: u8 = 1;
/// The maximum size of a message header.
const HEAD_MAX: usize = 64 << 10;
/// `structs.SnapshotRequest`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Request {
    pub datacenter: String,
    #[serde(with = "acl::secret::exposed")]
    pub token: Secret,
    pub allow_stale: bool,
    pub op: u8,
}

/// `structs.SnapshotResponse`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Response {
    /// Empty for success.
    pub error: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error_kind: String,
    /// Curule before 0.8 reads and writes only this field. Consul has its fields beside `Error`.
    #[serde(rename = "QueryMeta")]
    pub meta: Meta,
}

impl Response {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, msgpack::Error> {
        Fields::all(self)?.and(Fields::all(&self.meta)?).encode()
    }

    fn decode(bytes: &[u8]) -> Result<Response, msgpack::Error> {
        let fields = Fields::decode(bytes)?;
        let response = fields.read()?;
        Ok(if fields.has("QueryMeta") { response } else { Response { meta: fields.read()?, ..response } })
    }
}

pub(crate) fn broken(error: std::io::Error) -> Error {
    Error::Interrupted(error.to_string())
}

/// Reads the msgpack header. Also returns any bytes read past it.
pub(crate) async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> Result<(Bytes, Vec<u8>), Error> {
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

impl Remote {
    /// Connects and sends the request. A restore does nothing until the archive follows.
    pub(crate) async fn open(&self, op: u8, allow_stale: bool) -> Result<BoxedStream, Error> {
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
