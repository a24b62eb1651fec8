//! The server in this process, together with the parts that serve the cluster's methods.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use acl::Authorizer;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, TryFutureExt as _};
use server::{AnyQuery, CacheableResult, QueryResult, ReadOptions, Server};
use state::{Command, Outcome, Query};

use crate::mirror::{Mirror, Mirrors};
use crate::{Error, Federation, auth_method, ca, limits, replication, rpc, streaming};

/// The server in this process. Clones are handles to the same one.
#[derive(Clone)]
pub struct LocalServer {
    pub(crate) parts: Arc<Parts>,
}

pub(crate) struct Parts {
    pub server: Server,
    /// Whether this server has left the cluster and is about to stop.
    pub has_left: AtomicBool,
    pub times_all_calls: AtomicBool,
    pub request_limiter: limits::RequestLimiter,
    pub verifier: auth_method::Verifier,
    pub feeds: streaming::Feeds,
    /// Set once, if there can be other datacenters.
    pub federation: OnceLock<Federation>,
    /// The progress of replication from the primary datacenter.
    pub replicated: replication::Replicated,
    pub mirrors: Mirrors,
    pub ca: ca::Ca,
}

impl Deref for LocalServer {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.parts.server
    }
}

impl LocalServer {
    #[must_use]
    pub fn new(server: Server, mirrors: Vec<Mirror>) -> Self {
        let parts = Parts {
            server,
            has_left: AtomicBool::new(false),
            times_all_calls: AtomicBool::new(false),
            request_limiter: limits::RequestLimiter::default(),
            verifier: auth_method::Verifier::default(),
            feeds: streaming::Feeds::default(),
            federation: OnceLock::new(),
            replicated: replication::Replicated::default(),
            mirrors: Mirrors::new(mirrors),
            ca: ca::Ca::default(),
        };
        LocalServer { parts: Arc::new(parts) }
    }

    /// Like [`Server::write`], but refuses to modify keys that are mirrored from another datacenter.
    pub fn write<'a>(&'a self, command: Command, may: &'a dyn Authorizer) -> BoxFuture<'a, Result<Outcome, Error>> {
        let timer = self.time_call(rpc::method_of(&command), None);
        let proposed = self.parts.mirrors.refuse(&command).map(|()| self.parts.server.write(command, may));
        Box::pin(async move { Ok(proposed?.await.inspect(|_| timer.succeeded())?) })
    }

    /// See [`Server::read`].
    pub fn read<'a, Q: Query>(
        &'a self,
        query: &'a Q,
        options: &'a ReadOptions,
        may: &Arc<dyn Authorizer>,
    ) -> impl Future<Output = Result<QueryResult<Q::Answer>, Error>> + Send {
        self.read_shared(query, options, may, None).map_ok(|result| result.uncached().of::<Q>())
    }

    /// See [`Server::read_shared`].
    pub(crate) fn read_shared<'a>(
        &'a self,
        query: &'a dyn AnyQuery,
        options: &'a ReadOptions,
        may: &Arc<dyn Authorizer>,
        key: Option<&'a str>,
    ) -> impl Future<Output = Result<CacheableResult, Error>> + Send + use<'a> {
        let timer = self.time_call(Some(query.method()), Some(options));
        self.parts.server.read_shared(query, options, may, key).map(|result| Ok(result.inspect(|_| timer.succeeded())?))
    }

    /// See [`Server::restore_snapshot`].
    pub(crate) async fn restore_snapshot(&self, archive: Bytes) -> Result<(), Error> {
        self.parts.server.restore_snapshot(archive).await?;
        // The archive may have no certificate authority.
        self.parts.ca.check.notify_one();
        Ok(())
    }

    /// Whether a read needs no rate limit, no timer and no other datacenter.
    pub(crate) fn reads_plainly(&self) -> bool {
        !self.limits_reads() && !self.parts.times_all_calls.load(Ordering::Relaxed) && self.remote_primary().is_none()
    }
}
