//! An RPC method: its declaration and its function.
//!
//! Invariants: names are unique ([`Methods::new`] checks this).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

use acl::Authorizer;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use wire::msgpack;

use crate::rpc::envelope::Options;
use crate::rpc::{Recipient, UNKNOWN_METHOD, decode_call, unreadable};
use crate::{Error, Features, LocalServer, MethodSpec};

type CallFuture = Pin<Box<dyn Future<Output = Result<Vec<u8>, Error>> + Send>>;

/// A call that this server answers.
pub struct Call {
    pub(super) features: Arc<Features>,
    pub datacenter: Arc<str>,
    pub method: &'static str,
    pub args: Bytes,
    /// The address of the calling agent, if it is known.
    pub peer: Option<IpAddr>,
    /// The permissions of the caller's token; none if the method does not resolve it.
    pub may: Arc<dyn Authorizer>,
    pub(crate) options: Options,
}

impl Call {
    #[must_use]
    pub fn server(&self) -> &LocalServer {
        &self.features.server
    }

    pub(super) fn recipient(&self) -> Recipient<'_> {
        let server = self.server();
        Recipient {
            args: &self.args,
            options: &self.options,
            datacenter: &self.datacenter,
            server,
            versions: &server.client().versions,
            policy_words: server.resolver().policy_words(),
        }
    }

    /// Decodes the arguments. Unknown fields are ignored.
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, Error> {
        decode_call(&self.args, msgpack::from_slice).map_err(|error| unreadable(&error))
    }
}

/// One method.
pub struct Method {
    pub spec: &'static MethodSpec,
    /// Its response depends only on the state, the arguments and the token.
    pub(crate) is_pure: bool,
    answer: Box<dyn Fn(Call) -> CallFuture + Send + Sync>,
}

impl Method {
    /// A method whose response is one value.
    pub fn new<A, F>(spec: &'static MethodSpec, answer: impl Fn(Call) -> F + Send + Sync + 'static) -> Self
    where
        A: Serialize,
        F: Future<Output = Result<A, Error>> + Send + 'static,
    {
        Method::packed(spec, move |call| {
            let answering = answer(call);
            async { msgpack::to_vec(&answering.await?).map_err(Error::other) }
        })
    }

    /// A method whose response is encoded already.
    pub(super) fn packed<F>(spec: &'static MethodSpec, answer: impl Fn(Call) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Vec<u8>, Error>> + Send + 'static,
    {
        Method { spec, is_pure: false, answer: Box::new(move |call| Box::pin(answer(call))) }
    }

    pub(super) fn pure(self) -> Self {
        Method { is_pure: true, ..self }
    }

    pub(crate) fn answer(&self, call: Call) -> CallFuture {
        (self.answer)(call)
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
            let name = method.spec.name;
            assert!(by_name.insert(name, method).is_none(), "two RPC methods are called {name}");
        }
        Methods(Arc::new(by_name))
    }

    /// The names of all methods, sorted.
    #[must_use]
    pub fn names(&self) -> Vec<&'static str> {
        self.0.keys().copied().collect()
    }

    pub(crate) fn find(&self, name: &str) -> Result<&Method, Error> {
        self.0.get(name).ok_or_else(|| Error::UnknownMethod(self.unknown(name)))
    }

    /// The declaration of a method, or the one that stands for all unknown methods.
    pub(super) fn spec(&self, name: &str) -> &'static MethodSpec {
        self.0.get(name).map_or(&UNKNOWN_METHOD, |method| method.spec)
    }

    /// Compat: Consul's error distinguishes an unknown service from an unknown method.
    fn unknown(&self, name: &str) -> String {
        let Some((service, _)) = name.rsplit_once('.') else {
            return format!("rpc: service/method request ill-formed: {name}");
        };
        let is_known = self.0.keys().any(|known| known.split('.').next() == Some(service));
        format!("rpc: can't find {} {name}", if is_known { "method" } else { "service" })
    }

    #[cfg(test)]
    pub(crate) fn specs(&self) -> impl Iterator<Item = &'static MethodSpec> {
        self.0.values().map(|method| method.spec)
    }
}
