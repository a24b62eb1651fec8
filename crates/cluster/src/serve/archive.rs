//! Saves and restores snapshot archives, for this agent and for the connections of others.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::{Authorizer, Need, Resource};
use backup::Pieces;
use net::rpc::BoxedStream;
use server::{QueryMeta, ReadMode, Upload};
use tokio::io::AsyncWriteExt;
use wire::msgpack;
use wire::rpc::Fault;

use super::audit::audit_call;
use crate::route::call::{self, Attempt};
use crate::rpc::archive_stream::{RESTORE, RESTORE_ARCHIVE, Request, Response, SAVE, SAVE_ARCHIVE, broken, read_head};
use crate::rpc::audit::call::status;
use crate::rpc::{archive_pieces, archive_upload};
use crate::{Error, Features};

/// How long the rest of a refused archive is read and discarded.
const DRAIN_TIME: Duration = Duration::from_secs(30);

/// What a connection is used for, once its route is known.
enum Served {
    Here(Arc<dyn Authorizer>),
    /// The connection to the server that answers.
    There(BoxedStream),
}

/// Serves a connection whose first byte has been read.
pub(super) async fn answer(features: &Features, mut stream: BoxedStream, peer: IpAddr) -> Result<(), Error> {
    let server = &features.server;
    let (head, rest) = read_head(&mut stream).await?;
    let request: &Request = &msgpack::from_slice(&head).map_err(Error::other)?;
    let spec = if request.op == SAVE { &SAVE_ARCHIVE } else { &RESTORE_ARCHIVE };
    let mode = if request.allow_stale && server.has_caught_up() { ReadMode::Stale } else { ReadMode::Default };
    let (route, may) = server.on_arrival(spec, &request.datacenter, &request.token);
    let attempt = |attempt| async move {
        match attempt {
            Attempt::Here(_, may) => Ok(Served::Here(may)),
            Attempt::There(remote) => remote.open(request.op, request.allow_stale).await.map(Served::There),
        }
    };
    let (recording, served) = match audit_call(server, spec.name, spec.audited, &request.token, &[], Some(peer)).await {
        Ok(recording) => {
            (recording, route.call(call::Request { mode, ..call::Request::new(spec, &may) }, attempt).await)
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
            features.save_archive(mode, &*may).await.map(|(archive, meta)| (meta.into(), Some(archive)))
        }
        (Ok(Served::Here(may)), RESTORE) => {
            let archive = archive_upload::of_connection(rest, &mut stream);
            features.restore_archive(archive, &*may).await.map(|()| Default::default())
        }
        (Ok(Served::Here(_)), unknown) => Err(Error::Other(format!("unrecognized snapshot op: {unknown}"))),
        (Err(error), _) => Err(error),
    };
    end(status(&done));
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

impl Features {
    pub(crate) async fn save_archive(
        &self,
        mode: ReadMode,
        may: &dyn Authorizer,
    ) -> Result<(Pieces, QueryMeta), Error> {
        permit(may)?;
        let archive = self.server.save_snapshot(mode).await?;
        let meta = self.server.meta(archive.index(), mode);
        Ok((archive_pieces::of_archive(archive), meta))
    }

    /// `archive` is read only if the caller has the permission.
    pub(crate) async fn restore_archive(&self, archive: Upload<'_>, may: &dyn Authorizer) -> Result<(), Error> {
        permit(may)?;
        self.server.restore_snapshot(archive).await?;
        // The archive may have no certificate authority.
        self.ca.check_now();
        Ok(())
    }
}
