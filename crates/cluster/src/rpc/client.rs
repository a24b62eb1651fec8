//! The RPC client: encodes one attempt of a request, and sends it to one server.
//!
//! Not here: choosing the server and retrying (`route`).

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::Authorizer;
use bytes::Bytes;
use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use net::rpc::{CallError, Pool};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use server::{AnyAnswer, QueryResult, ReadMode, ReadOptions};
use state::session::Session;
use state::{Command, Outcome};
use wire::duration::GoDuration;
use wire::msgpack;
use wire::rpc::Empty;

use super::envelope::{AnyRpcQuery, Options, pack_query};
use super::limits::CallLimiter;
use super::receipt::Identity;
use super::versions::ServerVersions;
use super::{Fields, RENEW, Stamp, commands, with_fields};
use crate::{Error, MethodSpec};

/// Calls remote servers over a connection pool.
#[derive(Clone)]
pub struct RpcClient {
    pub(crate) pool: Pool,
    pub(crate) datacenter: Arc<str>,
    /// `rpc_hold_timeout`.
    pub(crate) hold: Duration,
    pub(crate) limiter: Arc<CallLimiter>,
    pub(crate) versions: Arc<ServerVersions>,
    pub(crate) audit: Option<crate::rpc::audit::Audit>,
}

impl RpcClient {
    /// `hold` is `rpc_hold_timeout`.
    #[must_use]
    pub fn new(pool: Pool, datacenter: &str, hold: Duration) -> Self {
        RpcClient {
            pool,
            datacenter: datacenter.into(),
            hold,
            limiter: Arc::default(),
            versions: Arc::default(),
            audit: None,
        }
    }

    /// A client with its own connections to the servers of another datacenter.
    pub(crate) fn of_datacenter(&self, datacenter: &str) -> RpcClient {
        RpcClient { pool: self.pool.of_datacenter(datacenter), datacenter: datacenter.into(), ..self.clone() }
    }

    /// How long a call that does not block may take.
    pub(crate) fn timeout(&self) -> Duration {
        self.limiter.limits().timeout
    }

    /// How long a query may take. The server adds up to 1/16 of the wait as jitter.
    pub(crate) fn read_timeout(&self, options: &ReadOptions) -> Duration {
        options.blocks() + options.blocks() / 16 + self.timeout()
    }

    /// Calls a method without arguments. `None` if the server does not answer in time.
    pub(crate) async fn probe(&self, server: SocketAddr, spec: &MethodSpec, timeout: Duration) -> Option<Bytes> {
        self.try_probe(server, spec, timeout).await.ok()
    }

    pub(crate) async fn try_probe(
        &self,
        server: SocketAddr,
        spec: &MethodSpec,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        self.pool.probe(server, spec.name, &msgpack::to_vec(&Empty {}).expect("it has no field"), timeout).await
    }

    /// `None` if the server does not answer in time. Empty if it knows no leader.
    pub(crate) async fn leader_named_by(&self, server: SocketAddr, timeout: Duration) -> Option<String> {
        msgpack::from_slice(&self.probe(server, &super::LEADER, timeout).await?).ok()
    }

    /// How long ago the server last heard from a leader. `None` if it does not answer in time, or never did.
    pub(crate) async fn last_contact_of(&self, server: SocketAddr, timeout: Duration) -> Option<Duration> {
        let stats = Fields::decode(&self.probe(server, &super::RAFT_STATS, timeout).await?).ok()?;
        let last_contact: String = stats.get("LastContact").ok()?;
        GoDuration::parse(&last_contact).ok().map(GoDuration::to_std)
    }

    /// Fails if this command would be refused because of the server's version.
    pub(crate) fn require_support_for(&self, server: SocketAddr, command: &Command) -> Result<(), Error> {
        let args = commands::pack(command).map_err(Error::other)?;
        commands::spec_of(command).map_or(Ok(()), |spec| self.versions.require_support(server, spec, &args))
    }
}

/// Another server, and the token to send to it.
pub(crate) struct Remote {
    pub client: RpcClient,
    pub address: SocketAddr,
    pub may: Arc<dyn Authorizer>,
    pub identity: Option<Arc<Identity>>,
}

impl Remote {
    pub(crate) fn new(client: RpcClient, address: SocketAddr, may: Arc<dyn Authorizer>) -> Self {
        Remote { client, address, may, identity: None }
    }

    /// Calls a method with arguments that are encoded already.
    ///
    /// Boxed, so that callers which usually stay local do not keep room for it.
    pub(crate) fn send(
        &self,
        spec: &MethodSpec,
        args: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, Error>> {
        if let Err(error) = self.client.versions.require_support(self.address, spec, &args) {
            return Box::pin(std::future::ready(Err(error)));
        }
        if self.identity.is_some() && self.client.versions.lacks_receipts(self.address) {
            return Box::pin(std::future::ready(Err(Error::OutdatedIdentity)));
        }
        if self.needs_grpc(spec.name) {
            return Box::pin(self.send_as_grpc(spec.name, args, timeout));
        }
        Box::pin(self.client.pool.call(self.address, spec.name, args, timeout).map_err(Error::from))
    }

    /// Adds the datacenter and the token to the arguments, and sends them.
    pub(crate) async fn send_with_token(
        &self,
        spec: &MethodSpec,
        args: Result<Vec<u8>, msgpack::Error>,
    ) -> Result<Bytes, Error> {
        let Remote { client, may, identity, .. } = self;
        let args =
            args.and_then(|args| commands::with_caller(args, &client.datacenter, may.secret(), identity.as_deref()));
        self.send(spec, args.map_err(Error::other)?, self.client.timeout()).await
    }

    pub(crate) async fn ask<A: Serialize, R: DeserializeOwned>(&self, spec: &MethodSpec, args: &A) -> Result<R, Error> {
        msgpack::from_slice(&self.send_with_token(spec, msgpack::to_vec(args)).await?).map_err(|error| unfit(&error))
    }

    /// Runs a query and returns the encoded response; see [`unpack`].
    pub(crate) async fn read(&self, query: &dyn AnyRpcQuery, options: &ReadOptions) -> Result<Bytes, Error> {
        let args = pack_query(query, Options::of(&self.client.datacenter, options, &*self.may));
        self.send(query.spec(), args.map_err(Error::other)?, self.client.read_timeout(options)).await
    }

    pub(crate) async fn write(
        &self,
        spec: &MethodSpec,
        command: &Command,
        stamp: Option<Stamp>,
    ) -> Result<Outcome, Error> {
        let args = commands::pack(command).and_then(|args| match stamp {
            Some(stamp) => with_fields(&args, Fields::of("SyncStamp", &stamp)?),
            None => Ok(args),
        });

        let body = self.send_with_token(spec, args).await?;
        commands::unpack_outcome(command, &body).map_err(|error| unfit(&error))
    }

    /// Resets the expiry of a session; `None` when it does not exist.
    pub(crate) async fn renew(&self, id: &str) -> Result<Option<Arc<Session>>, Error> {
        let renewal = Renewal { session_id: id.to_owned(), session: id.to_owned() };
        let fields: Fields = self.ask(&RENEW, &renewal).await?;
        let sessions: Vec<Arc<Session>> = fields.get("Sessions").map_err(|error| unfit(&error))?;
        Ok(sessions.into_iter().next())
    }
}

/// Decodes the response to a query that was read in this mode.
pub(crate) fn unpack(query: &dyn AnyRpcQuery, body: &[u8], mode: ReadMode) -> Result<QueryResult<AnyAnswer>, Error> {
    query.decode_result(body, mode).map_err(|error| unfit(&error))
}

/// `structs.SessionSpecificRequest`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Renewal {
    #[serde(rename = "SessionID")]
    pub session_id: String,
    /// The field name used by agents before 1.7.
    pub session: String,
}

pub(crate) fn unfit(error: &msgpack::Error) -> Error {
    Error::Other(format!("failed to decode the response: {error}"))
}
