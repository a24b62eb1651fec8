//! The Raft connections between the bridge and Consul's servers.
//!
//! Invariants: only known Consul servers are served. A message is buffered only as it arrives, and up to a limit.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bridge::message::{Reply, Request, Snapshot};
use bridge::{Answer, Call, Identity, Input, Question};
use bytes::{Bytes, BytesMut};
use net::rpc::BoxedStream;
use parking_lot::Mutex;
use replica::codec;
use server::{FromConsul, now_millis};
use state::State;
use state::snapshot::Record;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use wire::archive;
use wire::msgpack::ValueScanner;

use super::driver::Event;
use super::{Migration, refused};
use crate::Error;

/// Consul sends 64 entries of 512 KiB at most, unless its limits were raised.
const MESSAGE_BYTES_MAX: usize = 256 << 20;
const SNAPSHOT_BYTES_MAX: u64 = 4 << 30;
const READ_BYTES: usize = 16 << 10;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);
/// Consul keeps idle connections in a pool. They are closed after this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

struct Connection {
    stream: BoxedStream,
    buffer: BytesMut,
}

/// One idle connection to each server.
#[derive(Default)]
pub(super) struct Connections(Mutex<BTreeMap<SocketAddr, Connection>>);

fn broken(error: impl ToString) -> Error {
    Error::Interrupted(error.to_string())
}

impl Connection {
    async fn fill(&mut self) -> Result<(), Error> {
        self.buffer.reserve(READ_BYTES);
        match self.stream.read_buf(&mut self.buffer).await.map_err(broken)? {
            0 => Err(broken("EOF")),
            _ => Ok(()),
        }
    }

    async fn bytes(&mut self, count: usize) -> Result<Bytes, Error> {
        while self.buffer.len() < count {
            self.fill().await?;
        }
        Ok(self.buffer.split_to(count).freeze())
    }

    async fn value(&mut self) -> Result<Bytes, Error> {
        let mut scanner = ValueScanner::new();
        loop {
            match scanner.advance(&self.buffer).map_err(refused_by)? {
                Some(length) => return self.bytes(length).await,
                None if scanner.needed() > MESSAGE_BYTES_MAX => return Err(refused("a Raft message is too large")),
                None => self.fill().await?,
            }
        }
    }

    async fn request(&mut self) -> Result<(Identity, Request), Error> {
        let kind = self.bytes(1).await?[0];
        Request::decode(kind, &self.value().await?).map_err(refused_by)
    }

    async fn send(&mut self, parts: &[&[u8]]) -> Result<(), Error> {
        for part in parts {
            self.stream.write_all(part).await.map_err(broken)?;
        }
        self.stream.flush().await.map_err(broken)
    }

    async fn exchange(&mut self, parts: &[&[u8]]) -> Result<Reply, Error> {
        self.send(parts).await?;
        let (error, body) = (self.value().await?, self.value().await?);
        Reply::decode(&error, &body).map_err(refused_by)?.map_err(refused)
    }
}

fn refused_by(error: impl ToString) -> Error {
    refused(error.to_string())
}

impl Migration {
    /// Serves a connection until it ends.
    pub(crate) async fn serve_consul(
        &self,
        FromConsul { first, stream }: FromConsul<BoxedStream>,
    ) -> Result<(), Error> {
        if self.server.stage().is_none() {
            return Err(refused(
                "a Consul server has added this server to its cluster. Set migrate_from_consul to move from Consul",
            ));
        }
        let mut connection = Connection { stream, buffer: BytesMut::from(&first[..]) };
        loop {
            let (from, request) = timeout(IDLE_TIMEOUT, connection.request()).await.map_err(broken)??;
            let journal = self.journal().map_err(broken)?;
            let is_known = self.pool().consul.iter().any(|server| server.id == from.id);
            if (!is_known || self.has_lost_consul(&journal)) && journal.peers().all(|peer| peer.id != from.id) {
                return Err(refused(format!("{:?} is not a known Consul server", from.address)));
            }
            if journal.bridge().id != self.server.node_id() {
                return Err(broken("another server is the bridge"));
            }
            drop(journal);
            let snapshot = if let Request::Snapshot(snapshot) = &request { Some(snapshot.clone()) } else { None };
            let (replier, reply) = oneshot::channel();
            self.tell_bridge(Event::Request(from, request, replier)).await?;
            let reply = reply.await.map_err(broken)?;
            let is_accepted = reply.is_ok_and(|reply| reply.is_accepted);
            if let Some(snapshot) = snapshot.as_ref().filter(|_| is_accepted) {
                timeout(SNAPSHOT_TIMEOUT, self.receive_snapshot(&mut connection, snapshot)).await.map_err(broken)??;
            }
            timeout(CALL_TIMEOUT, connection.send(&[&Reply::encode(reply, &self.identity())]))
                .await
                .map_err(broken)??;
            if snapshot.is_some() {
                return Ok(());
            }
        }
    }

    async fn receive_snapshot(&self, connection: &mut Connection, snapshot: &Snapshot) -> Result<(), Error> {
        let Snapshot { last, configuration, size, .. } = snapshot.clone();
        tracing::info!(target: "agent.server.migration", index = last.index, size, "receiving Consul's snapshot");
        let length = usize::try_from(size).ok().filter(|_| size <= SNAPSHOT_BYTES_MAX);
        let body = connection.bytes(length.ok_or_else(|| refused("Consul's snapshot is too large"))?).await?;
        let pack = move || {
            let servers = archive::Configuration { servers: configuration.servers };
            let meta = archive::SnapshotMeta::new(last.index, last.term, now_millis(), servers, configuration.index);
            let mut packed = Vec::new();
            archive::write(&mut packed, &meta.with_size(size), &body[..], 0).map(|()| packed)
        };
        let packed = spawn_blocking(pack).await.map_err(broken)?.map_err(refused_by)?;
        self.server
            .store_consul_archive(&packed)
            .await
            .map_err(|error| refused(format!("failed to store Consul's snapshot: {error}")))
    }

    /// `state` is the one whose journal the call was made from.
    pub(super) async fn call_consul(
        self: Arc<Self>,
        connections: Arc<Connections>,
        call: Call,
        state: Arc<State>,
    ) -> Input {
        let answer = match (self.address_of_consul(&call.to), &call.question) {
            (None, _) => Answer::Failed,
            (Some(address), Question::Leader) => {
                self.leader_known_to(address).await.map_or(Answer::Failed, Answer::Leader)
            }
            (Some(address), Question::Raft(request)) => {
                let limit = if matches!(request, Request::Snapshot(_)) { SNAPSHOT_TIMEOUT } else { CALL_TIMEOUT };
                let reply = timeout(limit, self.send_request(&connections, address, request, state)).await;
                reply.unwrap_or(Err(Error::TimedOut)).map(Answer::Raft).unwrap_or_else(|error| {
                    tracing::debug!(target: "agent.server.migration", %address, %error, "a Raft call to Consul failed");
                    Answer::Failed
                })
            }
        };
        Input::Answered(call, answer)
    }

    /// `None` if another server has the address now. Its replies would be taken for those of this one.
    fn address_of_consul(&self, peer: &Identity) -> Option<SocketAddr> {
        let pool = self.pool();
        let gossiped = pool.consul.iter().find(|server| server.id == peer.id).map(|server| server.address);
        let address = gossiped.or(peer.address.parse().ok())?;
        let is_taken =
            pool.consul.iter().any(|other| other.is_alive && other.address == address && other.id != peer.id);
        (!is_taken).then_some(address)
    }

    async fn send_request(
        &self,
        idle: &Connections,
        address: SocketAddr,
        request: &Request,
        state: Arc<State>,
    ) -> Result<Reply, Error> {
        // The address is that of this server, so that Consul's servers forward their requests here.
        let id = state.migration().map(|migration| migration.journal.bridge().id.clone()).unwrap_or_default();
        let from = Identity { id, ..self.identity() };
        let (head, body) = if let Request::Snapshot(snapshot) = request {
            tracing::info!(target: "agent.server.migration", %address, "sending a snapshot to a Consul server");
            let body =
                spawn_blocking(move || snapshot_for_consul(&state)).await.map_err(broken)?.map_err(refused_by)?;
            (Request::Snapshot(Snapshot { size: body.len() as u64, ..snapshot.clone() }).encode(&from), body)
        } else {
            drop(state);
            (request.encode(&from), Vec::new())
        };
        // The server may have closed an idle connection. Raft's calls can be repeated.
        let reused = idle.0.lock().remove(&address);
        if let Some(mut connection) = reused
            && let Ok(reply) = connection.exchange(&[&head, &body]).await
        {
            idle.0.lock().insert(address, connection);
            return Ok(reply);
        }
        let stream = self.server.client().pool.raft(address).await.map_err(broken)?;
        let mut connection = Connection { stream, buffer: BytesMut::new() };
        let reply = connection.exchange(&[&head, &body]).await?;
        idle.0.lock().insert(address, connection);
        Ok(reply)
    }
}

/// Leaves out the records that Curule does not keep up to date. A take-over allows only those that Consul makes again.
fn snapshot_for_consul(state: &State) -> Result<Vec<u8>, codec::Error> {
    let mut body = Vec::new();
    codec::write_records(state, state.records().filter(|record| !matches!(record, Record::Foreign(_))), &mut body)?;
    Ok(body)
}
