//! An RPC method: its name, which server may answer it, and its function.
//!
//! Invariants: names are unique ([`Methods::new`] checks this).

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use acl::Authorizer;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use server::ReadMode;
use wire::msgpack;

use super::envelope::Options;
use crate::{Error, LocalServer};

type CallFuture = Pin<Box<dyn Future<Output = Result<Vec<u8>, Error>> + Send>>;

/// Which server may answer a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandledBy {
    Leader,
    AnyServer,
    /// The leader, unless the caller allows stale responses: this is for queries.
    AnyServerIfStale,
}

/// A call that this server answers.
pub struct Call {
    pub server: LocalServer,
    pub datacenter: Arc<str>,
    pub method: &'static str,
    pub args: Bytes,
    pub(super) options: Options,
}

impl Call {
    /// Decodes the arguments. Unknown fields are ignored.
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, Error> {
        msgpack::from_slice(&self.args).map_err(|error| unreadable(&error))
    }

    /// The permissions of the caller's token.
    pub fn may(&self) -> Result<Arc<dyn Authorizer>, Error> {
        Ok(self.server.authorizer(self.options.token.expose())?)
    }
}

pub(super) fn unreadable(error: &msgpack::Error) -> Error {
    Error::Other(format!("rpc: cannot decode: {error}"))
}

/// One method.
pub struct Method {
    pub name: &'static str,
    pub by: HandledBy,
    answer: Box<dyn Fn(Call) -> CallFuture + Send + Sync>,
}

impl Method {
    /// A method whose response is one value.
    pub fn new<A, F>(name: &'static str, by: HandledBy, answer: impl Fn(Call) -> F + Send + Sync + 'static) -> Self
    where
        A: Serialize,
        F: Future<Output = Result<A, Error>> + Send + 'static,
    {
        Method::packed(name, by, move |call| {
            let answering = answer(call);
            async { msgpack::to_vec(&answering.await?).map_err(Error::other) }
        })
    }

    /// A method whose response is encoded already.
    pub(super) fn packed<F>(
        name: &'static str,
        by: HandledBy,
        answer: impl Fn(Call) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<Vec<u8>, Error>> + Send + 'static,
    {
        Method { name, by, answer: Box::new(move |call| Box::pin(answer(call))) }
    }

    pub(super) fn answer(&self, call: Call) -> CallFuture {
        (self.answer)(call)
    }

    pub(super) fn needs_leader(&self, options: &Options) -> bool {
        match self.by {
            HandledBy::Leader => true,
            HandledBy::AnyServer => false,
            HandledBy::AnyServerIfStale => options.mode() != ReadMode::Stale,
        }
    }
}

/// All methods of a server, by name.
#[derive(Clone)]
pub struct Methods(Arc<BTreeMap<&'static str, Method>>);

impl Methods {
    /// Combines the state methods with the agent's methods in `others`.
    #[must_use]
    pub fn new(others: Vec<Method>) -> Self {
        let mut by_name = BTreeMap::new();
        for method in super::state_methods::all().into_iter().chain(others) {
            let name = method.name;
            assert!(by_name.insert(name, method).is_none(), "two RPC methods are called {name}");
        }
        Methods(Arc::new(by_name))
    }

    /// The names of all methods, sorted.
    #[must_use]
    pub fn names(&self) -> Vec<&'static str> {
        self.0.keys().copied().collect()
    }

    pub(super) fn find(&self, name: &str) -> Result<&Method, String> {
        self.0.get(name).ok_or_else(|| self.unknown(name))
    }

    /// Compat: Consul's error distinguishes an unknown service from an unknown method.
    fn unknown(&self, name: &str) -> String {
        let Some((service, _)) = name.rsplit_once('.') else {
            return format!("rpc: service/method request ill-formed: {name}");
        };
        let is_known = self.0.keys().any(|known| known.split('.').next() == Some(service));
        format!("rpc: can't find {} {name}", if is_known { "method" } else { "service" })
    }

    /// The methods that evaluate queries.
    #[cfg(test)]
    pub(crate) fn queries(&self) -> Vec<&'static str> {
        self.0.values().filter(|method| method.by == HandledBy::AnyServerIfStale).map(|method| method.name).collect()
    }
}
