//! Decodes a query that has arrived, and encodes its answer for the caller.

use server::{AnyAnswer, Server};
use wire::budget::Budget;
use wire::msgpack;

use super::versions::ServerVersions;
use super::{AnyRpcQuery, Fields, Options, RpcQuery};
use crate::Error;

/// What a server knows about a call when it encodes the response.
pub struct Recipient<'a> {
    pub(crate) args: &'a [u8],
    pub(crate) options: &'a Options,
    pub(crate) datacenter: &'a str,
    pub(crate) server: &'a Server,
    pub(crate) versions: &'a ServerVersions,
    /// The server's default policy and down policy, as the configuration spells them.
    pub(crate) policy_words: (&'static str, &'static str),
}

impl Recipient<'_> {
    pub(super) fn fields(&self) -> Result<Fields, msgpack::Error> {
        decode_call(self.args, Fields::decode)
    }
}

/// The steps that depend on the type of the query.
pub(crate) trait Served: AnyRpcQuery {
    fn answer_fields(&self, answer: AnyAnswer, call: &Recipient<'_>) -> Result<Fields, Error>;
    fn body(&self, fields: Fields) -> Result<Vec<u8>, msgpack::Error>;
}

impl<Q: RpcQuery> Served for Q {
    fn answer_fields(&self, answer: AnyAnswer, call: &Recipient<'_>) -> Result<Fields, Error> {
        let mut answer = answer.of::<Q>();
        self.refuse(&answer)?;
        if !call.options.filter.is_empty() {
            self.filter(&mut answer, &call.options.filter)?;
        }
        self.pack_for(answer, call)
            .and_then(|fields| self.place(fields, call.datacenter))
            .map_err(|error| unreadable(&error))
    }

    fn body(&self, fields: Fields) -> Result<Vec<u8>, msgpack::Error> {
        self.seal(fields)
    }
}

pub(crate) type Decode = fn(&[u8]) -> Result<Box<dyn Served>, Error>;

/// Decodes the arguments of this query.
pub(crate) fn decoder<Q: RpcQuery>(args: &[u8]) -> Result<Box<dyn Served>, Error> {
    Ok(Box::new(decode_call(args, Q::unpack_arguments).map_err(|error| unreadable(&error))?))
}

/// Decodes the arguments of a call within their [`Budget`].
pub(crate) fn decode_call<T>(
    args: &[u8],
    decode: impl FnOnce(&[u8]) -> Result<T, msgpack::Error>,
) -> Result<T, msgpack::Error> {
    Budget::for_call(args).decode(|| decode(args))?
}

pub(crate) fn unreadable(error: &msgpack::Error) -> Error {
    Error::Other(format!("rpc: cannot decode: {error}"))
}
