//! The server's side: runs the reads of one call, and sends the responses that the agent lacks.

use std::pin::pin;
use std::sync::Arc;

use acl::{Authorizer, Secret};
use answers::chunks::{Chunked, Piece, Positions, SMALL_BYTES_MAX};
use answers::{Digest, READS_MAX};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use server::{CacheableResult, Encoded, QueryMeta, ReadMode, ReadOptions, Registration, Server, SharedBody};
use state::Index;
use state::health::HealthServiceNodes;
use state::kv::Octets;
use tokio::time::Instant;
use wire::rpc::Fault;

use super::Call;
use super::audit::audits_calls;
use super::serve_query::in_turns;
use super::views::{View, Viewed};
use crate::rpc::reuse::{Body, Read, ReadResult, Reply, Request};
use crate::rpc::{DeclaredQuery as _, unreadable};
use crate::{Error, Features};

/// Smaller responses are empty. Their index may move without a change that would invalidate them, so they are not cached.
const CACHED_BYTES_MIN: usize = 32;
/// Responses up to this size are cheap to encode, so they are cached only if they are asked for again.
const ONE_OFF_BYTES_MAX: usize = 1 << 10;
/// Once a call has encoded or sent this much, its other reads are left to plain calls.
const WORK_BYTES_MAX: usize = 8 << 20;
/// A patch is looked for from this many of the responses that an agent holds.
const BASES_MAX: usize = 16;
/// Each watcher's call gets a patch up to this size. An agent fetches a larger one once for all its watchers.
const SMALL_PATCH_BYTES_MAX: usize = 6 << 10;

/// Whether the reads of a call have been counted against the rate limit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Admission {
    Needed,
    Done,
}

pub(crate) async fn answer(call: Call) -> Result<Reply, Error> {
    run_reads(&call, &call.read()?, &call.options.read_options(), Admission::Needed).await
}

pub(super) async fn run_reads(
    call: &Call,
    request: &Request,
    options: &ReadOptions,
    admission: Admission,
) -> Result<Reply, Error> {
    let blocks = !options.min_index.is_zero();
    let reads_max = if blocks { 1 } else { READS_MAX };
    if request.reads.len() > reads_max {
        return Err(Error::Other(format!("this call may have at most {reads_max} reads")));
    }
    let mut batch = Batch { call, request, admission, reply: Reply::default(), work_bytes: 0, last_token: None };
    for read in &request.reads {
        let work_before = batch.work_bytes;
        let result = if let Some(known) = read.follows.as_ref().filter(|_| blocks) {
            in_turns(Box::pin(batch.follow(read, known, options)).as_mut()).await
        } else if let Some(cached) = read.cached.as_ref().filter(|_| blocks && call.server().acls_enabled()) {
            in_turns(Box::pin(batch.refresh(read, cached, options)).as_mut()).await
        } else {
            let running = pin!(batch.run(read, options));
            if blocks { in_turns(running).await } else { running.await }
        };
        batch.reply.results.push(match result {
            Ok(result) => result,
            // The route finds the next leader for the whole call.
            Err(Error::NoLeader) => return Err(Error::NoLeader),
            Err(error) => {
                let Fault { text, kind } = error.into();
                ReadResult { error: text, error_kind: kind, ..ReadResult::default() }
            }
        });
        if !blocks && batch.work_bytes - work_before > SMALL_BYTES_MAX {
            tokio::task::yield_now().await;
        }
    }
    Ok(batch.reply)
}

struct Batch<'a> {
    call: &'a Call,
    request: &'a Request,
    admission: Admission,
    reply: Reply,
    work_bytes: usize,
    /// The token of the last read, which is mostly that of the next one.
    last_token: Option<(&'a Secret, Arc<dyn Authorizer>)>,
}

impl<'a> Batch<'a> {
    /// See [`Read::follows`].
    async fn follow(&mut self, read: &'a Read, known: &Octets, options: &ReadOptions) -> Result<ReadResult, Error> {
        // A server that has not caught up would refuse a token that it does not have yet.
        self.call.server().prove(options.mode).await?;
        let Some(permissions) = self.call.server().watch_token(read.token.expose())? else {
            return Ok(ReadResult::default());
        };
        let current = self.run_at_once(read, options).await?;
        if current.digest != *known {
            return Ok(current);
        }
        let blocking = ReadOptions { min_index: Index(current.index), ..options.clone() };
        self.run_until(&permissions, read, &blocking).await
    }

    /// See [`Read::cached`].
    async fn refresh(&mut self, read: &'a Read, cached: &Octets, options: &ReadOptions) -> Result<ReadResult, Error> {
        // If the token is unknown, the read itself decides whether this server may only lack it.
        let Ok(Some(permissions)) = self.call.server().watch_token(read.token.expose()) else {
            return Box::pin(self.run(read, options)).await;
        };

        // The permissions may have changed between two calls. This mostly finds the last call's response in the cache.
        let current = self.run_at_once(read, options).await?;
        if current.digest != *cached && current.index >= options.min_index.0 {
            return Ok(current);
        }
        self.run_until(&permissions, read, options).await
    }

    /// Runs a blocking read. If the permissions change first, it returns what the token may see now.
    async fn run_until(
        &mut self,
        permissions: &Registration,
        read: &'a Read,
        options: &ReadOptions,
    ) -> Result<ReadResult, Error> {
        tokio::select! {
            biased;
            () = permissions.touched() => {}
            changed = self.run(read, options) => return changed,
        }

        self.last_token = None;
        self.run_at_once(read, options).await
    }

    async fn run_at_once(&mut self, read: &'a Read, options: &ReadOptions) -> Result<ReadResult, Error> {
        Box::pin(self.run(read, &options.at_once())).await
    }

    async fn run(&mut self, read: &'a Read, options: &ReadOptions) -> Result<ReadResult, Error> {
        let server = self.call.server();
        let query = crate::rpc::decoder_of_reused(&read.method).map(|decode| decode(&read.args.0)).transpose()?;
        // Other reads must not wait while the primary datacenter is asked for a token.
        let is_accepted = self.work_bytes <= WORK_BYTES_MAX && !server.must_fetch(&read.token);
        // The audit log needs each read as a call of its own.
        let is_accepted = is_accepted && !audits_calls(server);
        let Some(query) = query.filter(|query| is_accepted && query.reuse().is_some()) else {
            return Ok(ReadResult::default());
        };
        if self.admission == Admission::Needed {
            server.admit(query.spec())?;
        }

        // The token of a followed response is not new: this server has accepted it before.
        let may_lack_token = read.follows.is_none() && !(server.is_leader() && server.has_caught_up());
        let mut may = match &self.last_token {
            Some((token, may)) if **token == read.token => Arc::clone(may),
            _ => match server.resolve(&read.token).await {
                // In a call of its own, the read can wait for a new token without holding up the others.
                Err(error) if error.is_unknown_token() && may_lack_token => return Ok(ReadResult::default()),
                resolved => Arc::clone(&self.last_token.insert((&read.token, resolved?)).1),
            },
        };

        let mut options = options.clone();
        if self.request.takes_patches
            && let Some(viewed) = Viewed::of(&*query, server, &*may)
        {
            let began = Instant::now();
            if let Some(result) = Box::pin(self.read_view(read, viewed, &options, &mut may)).await? {
                return Ok(result);
            }
            options = options.after(began.elapsed());
        }

        let key = cache_key(read);
        let (answer, basis) = match server.read_shared(&*query, &options, &may, Some(&key)).await? {
            CacheableResult::Kept(encoded) => return Ok(self.name(read, &encoded, options.mode)),
            CacheableResult::Fresh { answer, basis } => (answer, Some(basis)),
            CacheableResult::Uncacheable(answer) => (answer, None),
        };
        let body = query
            .body(query.answer_fields(answer.answer, &self.call.recipient())?)
            .map_err(|error| unreadable(&error))?;
        self.work_bytes += body.len();
        let is_wanted =
            || body.len() > ONE_OFF_BYTES_MAX || !options.min_index.is_zero() || server.answers().was_requested(&key);
        let basis = basis.filter(|_| body.len() >= CACHED_BYTES_MIN && is_wanted());
        let encoded = Encoded::new(SharedBody::new(body), &answer.meta);
        if let Some(basis) = basis {
            server.answers().put(&key, basis, encoded.clone());
        }
        Ok(self.name(read, &encoded, options.mode))
    }

    /// Waits like the query, updates `may`, and answers from the view. `None` if the query must be run after all.
    async fn read_view(
        &mut self,
        read: &Read,
        query: Viewed,
        options: &ReadOptions,
        may: &mut Arc<dyn Authorizer>,
    ) -> Result<Option<ReadResult>, Error> {
        let Features { server, views, .. } = &*self.call.features;
        let timer = server.time_call(Some(&HealthServiceNodes::SPEC), Some(options));
        let earlier = (!options.min_index.is_zero()).then(|| server.before_wait(may, options));
        let index = Server::read_shared(server, &query, options, may, None).await?.index();
        timer.succeeded();

        if let Some(earlier) = &earlier {
            *may = server.permissions_after_wait(earlier, index).await?;
        }

        Ok(views.read(server, &query, &read.args.0, &**may, |View { versions, index, work_bytes, .. }| {
            self.work_bytes += work_bytes;

            let digest = versions.digest();
            if self.lacks(read, &digest) {
                let held = read.held.0.as_chunks().0;
                let patch = versions.patch(&held[..held.len().min(BASES_MAX)]);
                let sends_large = self.sends_large(read, *index);
                match patch.filter(|patch| sends_large || patch.bytes() <= SMALL_PATCH_BYTES_MAX) {
                    None => self.add_pieces(&digest, versions.bytes(), sends_large, |known| versions.pieces(known)),
                    Some(patch) => {
                        self.work_bytes += patch.bytes();
                        self.reply.bodies.push(Body {
                            digest: Octets::copied(&digest),
                            pieces: Vec::new(),
                            patch: Some(patch),
                        });
                    }
                }
            }
            self.result(&digest, server.meta(*index, options.mode))
        }))
    }

    /// Names the response to a read, and adds it to the reply if the agent needs it.
    fn name(&mut self, read: &Read, encoded: &Encoded, mode: ReadMode) -> ReadResult {
        let chunked = encoded.body.derived(Chunked::split);
        if self.lacks(read, &chunked.digest) {
            let sends_large = self.sends_large(read, encoded.index);
            self.add_pieces(&chunked.digest, chunked.bytes.len(), sends_large, |known| chunked.pieces(known));
        }
        self.result(&chunked.digest, self.call.server().meta_of(encoded, mode))
    }

    /// Whether neither the agent nor the reply has this response.
    fn lacks(&self, read: &Read, digest: &Digest) -> bool {
        !read.held.0.as_chunks().0.contains(digest) && !self.reply.bodies.iter().any(|body| *body.digest.0 == *digest)
    }

    /// Whether a large response goes into this reply. Otherwise the agent fetches it with a new read.
    ///
    /// That read may need the primary datacenter for its token. After a timeout, `acl.down_policy` would then give the
    /// caller other data under the same index.
    fn sends_large(&self, read: &Read, index: Index) -> bool {
        self.request.wants_large
            || index.0 == self.request.min_query_index && self.call.server().is_remote_token(&read.token)
    }

    fn add_pieces(
        &mut self,
        digest: &Digest,
        bytes: usize,
        sends_large: bool,
        pieces: impl FnOnce(&Positions<'_>) -> Vec<Piece>,
    ) {
        if sends_large || bytes <= SMALL_BYTES_MAX {
            self.work_bytes += bytes + self.request.chunks.0.len();
            let pieces = pieces(&Positions::of(&self.request.chunks.0));
            self.reply.bodies.push(Body { digest: Octets::copied(digest), pieces, patch: None });
        }
    }

    fn result(&mut self, digest: &Digest, meta: QueryMeta) -> ReadResult {
        let digest = Octets::copied(digest);
        self.reply.known_leader = meta.known_leader;
        self.reply.last_contact =
            self.reply.last_contact.max(meta.last_contact.as_nanos().try_into().unwrap_or(u64::MAX));
        ReadResult { digest, index: meta.index.0, filtered: meta.filtered, ..ReadResult::default() }
    }
}

fn cache_key(read: &Read) -> String {
    let mut key = ["reuse ", &read.method, " "].concat();
    STANDARD.encode_string(&read.args.0, &mut key);
    key
}
