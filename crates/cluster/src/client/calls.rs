//! Sends one call along the route, and decodes its reply.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use answers::chunks::Chunked;
use answers::outage::Heard;
use answers::{Call, Cause, Digest, Failure, Found, Input, Method, Outcome, Part, Question, Response};
use bytes::Bytes;
use server::{QueryMeta, ReadMode, ReadOptions};
use state::Index;
use state::kv::Octets;
use tokio::time::Instant;
use wire::msgpack;

use super::read::Context;
use crate::route::call::{Attempt, Request};
use crate::route::router::blames_server;
use crate::rpc::reuse::{self, ReadResult, Reply, SPEC};
use crate::rpc::{Fields, Remote, unfit};
use crate::{Error, Route};

/// A larger response is not decoded to find out whether it is empty.
const EMPTY_BYTES_MAX: usize = 1 << 10;

/// The server, if it can keep answers current, and one outcome for each part.
type Replied = Result<(Option<SocketAddr>, Vec<Outcome>), Error>;

pub(super) async fn make(mut route: Route, mut call: Call) -> Input {
    let mut limited = Vec::with_capacity(call.parts.len());
    call.parts.retain(|part| {
        let context = Context::of(&part.question);
        route.caller = context.caller;
        route.is_prompt = context.is_prompt;

        let error = part.is_counted.then(|| route.admit(context.query.spec()).err()).flatten();
        limited.push_mut(error.map(failed)).is_none()
    });

    // A read for another datacenter has a call of its own.
    let datacenter = call.parts.first().and_then(|part| Context::of(&part.question).datacenter.as_deref());
    if let Some(datacenter) = datacenter {
        route = route.of_datacenter(datacenter);
    }

    let replied = if call.parts.is_empty() { Ok((None, Vec::new())) } else { send(&route, &call).await };
    let fail = if datacenter.is_some() { failed_elsewhere } else { failed };
    let (server, sent) = replied.unwrap_or_else(|error| (None, vec![fail(error); call.parts.len()]));

    let mut sent = sent.into_iter();
    let outcomes = limited.into_iter().filter_map(|limited| limited.or_else(|| sent.next())).collect();
    Input::Replied { call: call.serial, server, outcomes }
}

async fn send(route: &Route, call: &Call) -> Replied {
    let began = Instant::now();
    let options = ReadOptions { min_index: call.min_index, wait: call.wait, mode: call.mode, max_stale: None };
    let Context { query, may, .. } = Context::of(&call.parts[0].question);

    if let Method::Follow(address, _) = call.method {
        return shared(&Remote::new(route.client.clone(), address, Arc::clone(may)), call, &options).await;
    }

    let attempt = |attempt: Attempt<'_>| {
        let remote = attempt.remote();
        let options = options.after(began.elapsed());
        async move {
            match call.method {
                Method::Plain => plain(&*remote?, &call.parts[0].question, &options).await,
                _ => shared(&*remote?, call, &options).await,
            }
        }
    };
    let request = Request { mode: call.mode, blocks: options.blocks(), ..Request::new(query.spec(), may) };
    route.call_admitted(request, attempt).await
}

async fn plain(remote: &Remote, question: &Question, options: &ReadOptions) -> Replied {
    let query = &*Context::of(question).query;
    let body = remote.read(query, options).await?;
    let meta = query.decode_meta(&body, options.mode).map_err(|error| unfit(&error))?;

    // The copy does not keep the connection's buffer.
    let response = response_to(question, Chunked::whole(Bytes::copy_from_slice(&body)));
    Ok((None, vec![Outcome::Found(Found { response, meta })]))
}

async fn shared(Remote { client, address, .. }: &Remote, call: &Call, options: &ReadOptions) -> Replied {
    let declined = || Ok((None, vec![Outcome::Declined; call.parts.len()]));
    if !client.versions.offers_reuse(*address) {
        return declined();
    }

    let old = call.parts[0]
        .held
        .first()
        .map(|old| &*old.body)
        .filter(|old| call.method == Method::Transfer && old.is_large());
    let args = request(&client.datacenter, call, options, old).map_err(Error::other)?;
    let reply: Reply =
        match client.pool.call(*address, SPEC.name, args, client.read_timeout(options)).await.map_err(Error::from) {
            // A server may have been downgraded before gossip says so.
            Err(Error::UnknownMethod(_)) => return declined(),
            body => msgpack::from_slice(&body?).map_err(|error| unfit(&error))?,
        };
    if reply.results.len() != call.parts.len() {
        return Err(Error::other("the server has not answered each read"));
    }

    let mut received = Received { reply: &reply, old, mode: call.mode, joined: Vec::new() };
    let outcome = |(part, result)| match received.outcome(part, result) {
        Ok(outcome) => Ok(outcome),
        Err(error) if call.parts.len() == 1 => Err(error),
        // A call of its own can move to another server.
        Err(error) if blames_server(&error) => Ok(Outcome::Declined),
        Err(error) => Ok(failed(error)),
    };
    let outcomes = call.parts.iter().zip(&reply.results).map(outcome).collect::<Result<_, _>>()?;
    Ok((client.versions.follows_responses(*address).then_some(*address), outcomes))
}

fn request(
    datacenter: &str,
    call: &Call,
    options: &ReadOptions,
    old: Option<&Chunked>,
) -> Result<Vec<u8>, msgpack::Error> {
    let read = |Part { question, held, cached, .. }: &Part| {
        let Context { query, args, may, .. } = Context::of(question);
        reuse::Read {
            method: query.spec().name.to_owned(),
            args: Octets(args.clone()),
            token: may.secret().cloned().unwrap_or_default(),
            held: Octets(held.iter().flat_map(|response| response.body.digest).collect()),
            follows: if let Method::Follow(_, digest) = &call.method { Some(Octets::copied(digest)) } else { None },
            cached: cached.map(|digest| Octets::copied(&digest)),
        }
    };

    msgpack::to_vec(&reuse::Request {
        datacenter: datacenter.to_owned(),
        allow_stale: options.mode == ReadMode::Stale,
        min_query_index: options.min_index.0,
        max_query_time: options.wait.as_nanos().try_into().unwrap_or(i64::MAX),
        reads: call.parts.iter().map(read).collect(),
        wants_large: call.method == Method::Transfer,
        chunks: old.map(|old| Octets::copied(old.list())).unwrap_or_default(),
        takes_patches: true,
    })
}

struct Received<'a> {
    reply: &'a Reply,
    /// The response whose chunks the request has listed.
    old: Option<&'a Chunked>,
    mode: ReadMode,
    /// The responses of this reply. Its reads must share them.
    joined: Vec<Arc<Response>>,
}

impl Received<'_> {
    fn outcome(&mut self, part: &Part, result: &ReadResult) -> Result<Outcome, Error> {
        if !result.error.is_empty() {
            return Err(Error::from_remote(&result.error_kind, &result.error));
        }
        let Ok(digest) = Digest::try_from(&*result.digest.0) else { return Ok(Outcome::Declined) };

        let meta = QueryMeta {
            index: Index(result.index.max(1)),
            known_leader: self.reply.known_leader,
            last_contact: Duration::from_nanos(self.reply.last_contact),
            mode: self.mode,
            filtered: result.filtered,
        };
        let is_named =
            |response: &&Arc<Response>| response.body.digest == digest && response.query == part.question.query;
        let known = part.held.iter().chain(&self.joined).find(is_named).cloned();

        let response = known.or_else(|| self.join(part, &digest));
        Ok(response.map_or(Outcome::Named(digest, meta), |response| Outcome::Found(Found { response, meta })))
    }

    fn join(&mut self, Part { question, held, .. }: &Part, digest: &Digest) -> Option<Arc<Response>> {
        let body = self.reply.bodies.iter().find(|body| *body.digest.0 == *digest)?;
        let checked = |new: Chunked| (new.digest == *digest).then(|| response_to(question, new));

        let response = match &body.patch {
            Some(patch) => {
                let base = held.iter().find(|old| old.body.digest == *patch.base.0)?;
                base.successor(digest, || checked(base.body.edited(&patch.edits)?))?
            }
            None => checked(Chunked::join(&body.pieces, self.old)?)?,
        };
        Some(Arc::clone(self.joined.push_mut(response)))
    }
}

fn response_to(question: &Question, body: Chunked) -> Arc<Response> {
    let discovery = Context::of(question).query.discovery().filter(|_| body.bytes.len() <= EMPTY_BYTES_MAX);
    let is_empty =
        discovery.is_some_and(|query| Fields::decode(&body.bytes).and_then(|all| query.is_empty(&all)).unwrap_or(true));
    Response::new(question.query, body, is_empty)
}

fn failed(error: Error) -> Outcome {
    let cause = match &error {
        Error::Unreachable(_) | Error::Interrupted(_) | Error::TimedOut | Error::Stopping => {
            Cause::Down(Heard::Nothing)
        }
        Error::NoLeader => Cause::Down(Heard::NoLeader),
        Error::Refused(_) if error.is_unknown_token() => Cause::UnknownToken,
        Error::Refused(_) => Cause::Refused,
        _ => Cause::Other,
    };
    Outcome::Failed(Failure { cause, error: Arc::new(error) })
}

/// A token that another datacenter does not know may be valid in this one.
fn failed_elsewhere(error: Error) -> Outcome {
    let cause = if matches!(error, Error::Refused(_)) { Cause::Refused } else { Cause::Other };
    Outcome::Failed(Failure { cause, error: Arc::new(error) })
}
