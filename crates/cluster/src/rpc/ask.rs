//! The RPC client: sends queries and commands to a remote server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::Authorizer;
use bytes::Bytes;
use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use net::rpc::Pool;
use rand::Rng;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use server::{AnyAnswer, QueryResult, ReadMode, ReadOptions};
use state::session::Session;
use state::{Command, Outcome};
use wire::msgpack;

use super::commands;
use super::envelope::{AnyRpcQuery, Options, RpcQuery, pack_query};
use crate::Error;
use crate::limits::CallLimiter;
use crate::versions::ServerVersions;

/// The initial delay between retries.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// How long to keep retrying while there is no leader (`rpc_hold_timeout`).
#[derive(Debug, Clone, Copy)]
pub struct RetryWindow {
    until: tokio::time::Instant,
    pause: Duration,
}

impl RetryWindow {
    #[must_use]
    pub fn begin(hold: Duration) -> Self {
        RetryWindow { until: tokio::time::Instant::now() + hold, pause: PAUSE_MIN }
    }

    /// Waits before the next attempt. Returns `false` once the deadline has passed.
    pub async fn pause(&mut self) -> bool {
        let pause = self.pause.mul_f64(rand::rng().random_range(0.5..1.5));
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        if tokio::time::Instant::now() + pause >= self.until {
            return false;
        }
        tokio::time::sleep(pause).await;
        true
    }
}

/// Calls remote servers over a connection pool.
#[derive(Clone)]
pub struct RpcClient {
    pub pool: Pool,
    pub datacenter: Arc<str>,
    /// `rpc_hold_timeout`.
    pub hold: Duration,
    pub limiter: Arc<CallLimiter>,
    pub versions: Arc<ServerVersions>,
}

impl RpcClient {
    /// Returns a client for the servers of another datacenter.
    #[must_use]
    pub fn of_datacenter(&self, datacenter: &str) -> RpcClient {
        RpcClient { pool: self.pool.of_datacenter(datacenter), datacenter: datacenter.into(), ..self.clone() }
    }

    /// How long a call that does not block may take.
    pub(super) fn timeout(&self) -> Duration {
        self.limiter.limits().timeout
    }

    /// Calls a method with arguments that are encoded already.
    ///
    /// Boxed, so that callers which usually stay local do not keep room for it.
    pub fn call<'a>(
        &'a self,
        server: SocketAddr,
        method: &'a str,
        args: Vec<u8>,
        wait: Duration,
    ) -> BoxFuture<'a, Result<Bytes, Error>> {
        if let Err(error) = self.versions.require_support(server, method, &args) {
            return Box::pin(std::future::ready(Err(error)));
        }
        Box::pin(self.pool.call(server, method, args, wait).map_err(Error::from))
    }

    /// Fails if [`RpcClient::write`] would refuse this command because of the server's version.
    pub fn require_support_for(&self, server: SocketAddr, command: &Command) -> Result<(), Error> {
        let args = commands::pack(command).map_err(|error| unfit(&error))?;
        self.versions.require_support(server, commands::method(command).unwrap_or_default(), &args)
    }

    /// Calls a method with the given token.
    pub async fn ask<A: Serialize, R: DeserializeOwned>(
        &self,
        server: SocketAddr,
        method: &str,
        asked: &A,
        may: &dyn Authorizer,
    ) -> Result<R, Error> {
        let args = msgpack::to_vec(asked).and_then(|args| commands::with_token(args, &self.datacenter, may.secret()));
        let args = args.map_err(Error::other)?;
        let body = self.call(server, method, args, self.timeout()).await?;
        msgpack::from_slice(&body).map_err(Error::other)
    }

    /// Runs a query on the remote server.
    pub async fn read<Q: RpcQuery>(
        &self,
        server: SocketAddr,
        query: &Q,
        options: &ReadOptions,
        may: &dyn Authorizer,
    ) -> Result<QueryResult<Q::Answer>, Error> {
        unpack(query, &self.read_packed(server, query, options, may).await?, options.mode).map(QueryResult::of::<Q>)
    }

    /// Runs a query on the remote server and returns the encoded response; see [`unpack`].
    pub async fn read_packed(
        &self,
        server: SocketAddr,
        query: &dyn AnyRpcQuery,
        options: &ReadOptions,
        may: &dyn Authorizer,
    ) -> Result<Bytes, Error> {
        let args = pack_query(query, Options::of(&self.datacenter, options, may)).map_err(|error| unfit(&error))?;
        // The server adds up to 1/16 of the wait as jitter.
        let blocks = options.blocks() + options.blocks() / 16;
        self.call(server, query.method(), args, blocks + self.timeout()).await
    }

    /// Submits a command to the remote server.
    pub async fn write(&self, server: SocketAddr, command: &Command, may: &dyn Authorizer) -> Result<Outcome, Error> {
        let Some(method) = commands::method(command) else { return Err(Error::NoLeader) };
        let args = commands::pack(command).and_then(|args| commands::with_token(args, &self.datacenter, may.secret()));
        let body = self.call(server, method, args.map_err(|error| unfit(&error))?, self.timeout()).await?;
        commands::unpack_outcome(command, &body).map_err(|error| unfit(&error))
    }

    /// Resets the expiry of a session; `None` when it does not exist.
    pub async fn renew(
        &self,
        server: SocketAddr,
        id: &str,
        may: &dyn Authorizer,
    ) -> Result<Option<Arc<Session>>, Error> {
        let renewal = Renewal { session_id: id.to_owned(), session: id.to_owned() };
        let options = ReadOptions { mode: ReadMode::Default, ..ReadOptions::default() };
        let options = Options::of(&self.datacenter, &options, may);
        let args = super::Fields::all(&renewal)
            .and_then(|fields| fields.and(super::Fields::all(&options)?).encode())
            .map_err(|error| unfit(&error))?;
        let body = self.call(server, "Session.Renew", args, self.timeout()).await?;
        let fields = super::Fields::decode(&body).map_err(|error| unfit(&error))?;
        let sessions: Vec<Arc<Session>> = fields.get("Sessions").map_err(|error| unfit(&error))?;
        Ok(sessions.into_iter().next())
    }
}

/// Decodes the response to a query that was read in this mode.
pub fn unpack(query: &dyn AnyRpcQuery, body: &[u8], mode: ReadMode) -> Result<QueryResult<AnyAnswer>, Error> {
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
