//! The agent's side of one call: names the responses that it holds, and stores those that arrive.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::Secret;
use server::{QueryMeta, ReadMode, ReadOptions};
use state::Index;
use state::kv::Octets;
use wire::msgpack;

use super::message::{Read, ReadResult, Reply, Request, SPEC};
use super::versions;
use crate::Error;
use crate::held::chunks::Chunked;
use crate::held::{Digest, Held, Question, Response, Store};
use crate::rpc::{RpcClient, unfit};

/// One read.
#[derive(Clone)]
pub(super) struct Asked {
    pub question: Arc<Question>,
    pub token: Secret,
    /// See [`Read::follows`].
    pub follows: Option<Digest>,
}

pub(super) enum Outcome {
    Held(Held),
    /// The server has sent only the hash of the response, and the agent does not hold that response.
    NotSent,
    /// The server has not run the read.
    Declined,
    Failed(Error),
}

/// Returns one outcome for each read. Only the responses to `large` are sent regardless of their size.
pub(super) async fn exchange(
    store: &Store,
    client: &RpcClient,
    address: SocketAddr,
    options: &ReadOptions,
    reads: &[&Asked],
    large: Option<&Question>,
) -> Vec<Outcome> {
    let old = large.and_then(|question| versions::newest(store, question));
    let old = old.as_ref().and_then(|old| old.chunks());
    let read = |Asked { question, token, follows }: &&Asked| Read {
        method: question.method.to_owned(),
        args: Octets(question.args.clone()),
        token: token.clone(),
        held: Octets(versions::digests(store, question).into_flattened().into()),
        follows: follows.map(|digest| Octets::copied(&digest)),
    };
    let args = msgpack::to_vec(&Request {
        datacenter: client.datacenter.to_string(),
        allow_stale: options.mode == ReadMode::Stale,
        min_query_index: options.min_index.0,
        max_query_time: options.wait.as_nanos().try_into().unwrap_or(i64::MAX),
        reads: reads.iter().map(read).collect(),
        wants_large: large.is_some(),
        chunks: old.map(|old| Octets::copied(old.list())).unwrap_or_default(),
    });
    let reply = async {
        let body =
            client.pool.call(address, SPEC.name, args.map_err(Error::other)?, client.read_timeout(options)).await?;
        let reply: Reply = msgpack::from_slice(&body).map_err(|error| unfit(&error))?;
        if reply.results.len() == reads.len() {
            Ok(reply)
        } else {
            Err(Error::other("the server has not answered each read"))
        }
    };
    match reply.await {
        Ok(reply) => {
            let mut received = Received { store, reply: &reply, old, mode: options.mode, joined: Vec::new() };
            reads.iter().zip(&reply.results).map(|(read, result)| received.outcome(&read.question, result)).collect()
        }
        Err(error) => reads.iter().map(|_| Outcome::Failed(error.clone())).collect(),
    }
}

struct Received<'a> {
    store: &'a Store,
    reply: &'a Reply,
    /// The response whose chunks the request has listed.
    old: Option<&'a Chunked>,
    mode: ReadMode,
    /// The responses of this reply. The store may not keep them, but its reads must share them.
    joined: Vec<(Arc<Question>, Arc<Response>)>,
}

impl Received<'_> {
    fn outcome(&mut self, question: &Arc<Question>, result: &ReadResult) -> Outcome {
        if !result.error.is_empty() {
            return Outcome::Failed(Error::from_remote(&result.error_kind, &result.error));
        }
        let Ok(digest) = Digest::try_from(&*result.digest.0) else { return Outcome::Declined };
        let meta = QueryMeta {
            index: Index(result.index.max(1)),
            known_leader: self.reply.known_leader,
            last_contact: Duration::from_nanos(self.reply.last_contact),
            mode: self.mode,
            filtered: result.filtered,
        };
        let response = versions::get(self.store, question, &digest, meta.index)
            .or_else(|| self.join(question, &digest, meta.index));
        response.map_or(Outcome::NotSent, |response| Outcome::Held(self.store.held(response, meta)))
    }

    fn join(&mut self, question: &Arc<Question>, digest: &Digest, index: Index) -> Option<Arc<Response>> {
        if let Some((_, response)) =
            self.joined.iter().find(|(of, response)| response.digest == *digest && of == question)
        {
            return Some(Arc::clone(response));
        }
        let body = self.reply.bodies.iter().find(|body| *body.digest.0 == *digest)?;
        let chunked = Chunked::join(&body.pieces, self.old).filter(|new| new.digest == *digest)?;
        let response = self.store.response(question.key.class, chunked);
        versions::put(self.store, question, &response, index);
        self.joined.push((Arc::clone(question), Arc::clone(&response)));
        Some(response)
    }
}
