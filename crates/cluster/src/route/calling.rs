//! Calls endpoints, and other methods by their arguments.
//!
//! Only encoding and decoding are generic. The route is large, and would otherwise be compiled for each method.

use std::any::Any;
use std::sync::Arc;

use acl::Authorizer;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use wire::msgpack;
use wire::rpc::Empty;

use super::call::{Attempt, Request};
use super::endpoint::Endpoint;
use super::handle::anonymous;
use crate::rpc::{audit, unfit};
use crate::{Error, LocalServer, MethodSpec, Route};

/// An endpoint's answer, from the server in this process or from another.
enum Answer {
    Value(Box<dyn Any + Send>),
    Encoded(Bytes),
}

/// An [`Endpoint`] of any type.
trait AnyEndpoint: Sync {
    fn encode(&self) -> Result<Vec<u8>, msgpack::Error>;

    fn run_at<'a>(
        &'a self,
        server: &'a LocalServer,
        may: &'a Arc<dyn Authorizer>,
    ) -> BoxFuture<'a, Result<Answer, Error>>;
}

/// A request, and the part that would execute it in this process.
struct Bound<'a, E: Endpoint>(&'a E, Option<&'a E::Part>);

impl<E: Endpoint> AnyEndpoint for Bound<'_, E> {
    fn encode(&self) -> Result<Vec<u8>, msgpack::Error> {
        msgpack::to_vec(self.0)
    }

    fn run_at<'a>(
        &'a self,
        server: &'a LocalServer,
        may: &'a Arc<dyn Authorizer>,
    ) -> BoxFuture<'a, Result<Answer, Error>> {
        let part = self.1.expect("a server has all its parts");
        Box::pin(async move { Ok(Answer::Value(Box::new(server.run(self.0.clone(), part, may).await?))) })
    }
}

impl Route {
    /// Like `run_with`, for an endpoint that needs no feature.
    pub(crate) async fn run<E: Endpoint<Part = LocalServer>>(
        &self,
        request: &E,
        may: &Arc<dyn Authorizer>,
    ) -> Result<E::Answer, Error> {
        self.run_with(self.own_server(), request, may).await
    }

    /// Runs an endpoint on a server that can handle it. Only a client agent has no `part`.
    pub(crate) async fn run_with<E: Endpoint>(
        &self,
        part: Option<&E::Part>,
        request: &E,
        may: &Arc<dyn Authorizer>,
    ) -> Result<E::Answer, Error> {
        audit::report(|| request.object());
        let answer = match self.run_any(&E::SPEC, &Bound(request, part), may).await? {
            Answer::Value(answer) => *answer.downcast().expect("an endpoint returns its own type of answer"),
            Answer::Encoded(body) => decode(&body)?,
        };
        audit::report(|| E::made(&answer));
        Ok(answer)
    }

    fn run_any<'a>(
        &'a self,
        spec: &'static MethodSpec,
        request: &'a dyn AnyEndpoint,
        may: &'a Arc<dyn Authorizer>,
    ) -> BoxFuture<'a, Result<Answer, Error>> {
        let attempt = move |attempt| async move {
            match attempt {
                Attempt::Here(server, may) => request.run_at(server, &may).await,
                Attempt::There(remote) => remote.send_with_token(spec, request.encode()).await.map(Answer::Encoded),
            }
        };
        Box::pin(async move { self.call(Request::new(spec, may), attempt).await })
    }

    /// Calls a method on another server: from a client agent, or in another datacenter.
    pub async fn ask<A: Serialize + Sync, R: DeserializeOwned>(
        &self,
        spec: &'static MethodSpec,
        args: &A,
        may: &Arc<dyn Authorizer>,
    ) -> Result<R, Error> {
        decode(&self.ask_any(spec, &|| msgpack::to_vec(args), may).await?)
    }

    fn ask_any<'a>(
        &'a self,
        spec: &'static MethodSpec,
        encode: &'a (dyn Fn() -> Result<Vec<u8>, msgpack::Error> + Sync),
        may: &'a Arc<dyn Authorizer>,
    ) -> BoxFuture<'a, Result<Bytes, Error>> {
        let attempt =
            move |attempt: Attempt<'a>| async move { attempt.remote()?.send_with_token(spec, encode()).await };
        Box::pin(async move { self.call(Request::new(spec, may), attempt).await })
    }

    /// Like `ask`, for a method without arguments that needs no token.
    pub async fn ask_public<R: DeserializeOwned>(&self, spec: &'static MethodSpec) -> Result<R, Error> {
        self.ask(spec, &Empty {}, &anonymous()).await
    }
}

pub(crate) fn decode<R: DeserializeOwned>(body: &[u8]) -> Result<R, Error> {
    msgpack::from_slice(body).map_err(|error| unfit(&error))
}
