//! The shared read path of all query routes: options, blocking, headers and the response cache.

use std::time::Duration;

use cluster::rpc::RpcQuery;
use cluster::{Answered, Cached, Cluster, Held, Leeway, Read};
use http::HeaderMap;
use http::header::{HeaderName, HeaderValue};
use serde::Serialize;
use server::{AnyAnswer, CacheableResult, Encoded, QueryMeta, QueryResult, ReadMode, SharedBody};
use state::catalog::WanAddress;

use super::{Caller, Failure, Options, Reply, Request};
use crate::Api;

/// A rendered query result.
pub enum Rendered {
    Json(SharedBody),
    /// 404 without a body, with the index headers.
    Missing,
    /// 404 without a body, and without the index headers.
    Unknown,
    /// A custom reply; the index headers are added.
    Reply(Box<Reply>),
}

impl Rendered {
    /// A value as Go would encode it.
    pub fn json<T: Serialize + ?Sized>(value: &T) -> Self {
        Rendered::Json(SharedBody::new(wire::json::to_vec(value).expect("responses are serializable")))
    }
}

/// Runs a query and renders the result. `key` identifies the response in the encode-once cache and must include
/// the query and everything else that `render` depends on. Pass `None` if the response differs between callers
/// (shuffled, or sorted by distance).
pub fn serve_query<'a, Q: RpcQuery>(
    api: &'a Api,
    req: &'a Request,
    caller: &'a Caller,
    options: &'a Options,
    query: &'a Q,
    key: Option<&'a str>,
    render: impl Fn(Q::Answer) -> Result<Rendered, Failure> + Send + Sync + 'a,
) -> impl Future<Output = Result<Reply, Failure>> + Send {
    let translates = caller.elsewhere.is_some() && api.settings.translate_wan_addrs;
    let render = Box::new(move |answer: AnyAnswer| {
        let mut answer = answer.of::<Q>();
        if translates {
            query.translate(&mut answer, WanAddress::Shown);
        }
        render(answer)
    });
    let read = Read { query, options: &options.read, may: &caller.may, key };
    let leeway = Leeway { cache: options.cached.as_deref().filter(|_| req.facts.is_cached), ..options.leeway(req) };
    Served { cluster: caller.cluster(api), req, read, leeway, render }.run()
}

/// A query of any type, with the request that asks for it.
struct Served<'a> {
    cluster: &'a Cluster,
    req: &'a Request,
    read: Read<'a>,
    leeway: Leeway<'a>,
    render: Box<dyn Fn(AnyAnswer) -> Result<Rendered, Failure> + Send + Sync + 'a>,
}

impl Served<'_> {
    /// Each parked query holds this future. An `async fn` would store `self` twice.
    #[allow(clippy::manual_async_fn, reason = "see above")]
    fn run(self) -> impl Future<Output = Result<Reply, Failure>> + Send {
        async move {
            let result = self.cluster.read_for_client(&self.read, self.leeway).await;
            self.reply(result.map_err(|error| failed(self.req, error.into()))?)
        }
    }

    /// Renders a response that this client agent holds, unless an earlier request has done that.
    fn render_held(&self, held: &Held) -> Result<Rendered, Failure> {
        let render =
            || (self.render)(held.result(self.read.query).map_err(|error| failed(self.req, error.into()))?.answer);
        let Some(rendering) = self.read.key.map(|key| held.rendering(key)) else { return render() };
        if let Some(body) = rendering.kept() {
            return Ok(Rendered::Json(body));
        }
        let rendered = render()?;
        let Rendered::Json(body) = &rendered else { return Ok(rendered) };
        // The copy has no spare capacity, which would not be counted.
        let body = SharedBody::new(body.bytes().to_vec());
        rendering.keep(body.clone(), body.bytes().len());
        Ok(Rendered::Json(body))
    }

    fn reply(&self, Cached { answer, age }: Cached<Answered>) -> Result<Reply, Failure> {
        let server = || self.cluster.server().expect("only a server has a response cache");
        let (rendered, mut meta, age) = match answer {
            Answered::Held(held) => match self.render_held(&held)? {
                Rendered::Json(body) if held.is_from_memory && matches!(&body.bytes()[..], b"[]" | b"{}" | b"null") => {
                    return Err(failed(self.req, cluster::Error::cannot_know().into()));
                }
                rendered => (rendered, held.meta, age),
            },
            Answered::Result(CacheableResult::Kept(encoded)) => {
                let meta = server().meta_of(&encoded, self.read.options.mode);
                (Rendered::Json(encoded.body), meta, Some(meta.last_contact))
            }
            Answered::Result(CacheableResult::Fresh { answer: QueryResult { answer, meta }, basis }) => {
                let rendered = (self.render)(answer)?;
                if let (Rendered::Json(body), Some(key)) = (&rendered, self.read.key) {
                    server().answers().put(key, basis, Encoded::new(body.clone(), &meta));
                }
                (rendered, meta, age)
            }
            Answered::Result(CacheableResult::Uncacheable(QueryResult { answer, meta })) => {
                ((self.render)(answer)?, meta, age)
            }
        };
        let mut reply = match rendered {
            Rendered::Json(body) => Reply::shared(body),
            Rendered::Missing => Reply::status(http::StatusCode::NOT_FOUND),
            Rendered::Unknown => return Ok(Reply::status(http::StatusCode::NOT_FOUND)),
            Rendered::Reply(reply) => *reply,
        };
        if self.leeway.cache.is_some() {
            meta.mode = self.read.options.mode;
            set_cache(&mut reply.headers, age);
        }
        set_meta(&mut reply.headers, &meta, self.req.facts.shows_mode);
        Ok(reply)
    }
}

const INDEX: HeaderName = HeaderName::from_static("x-consul-index");
const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-consul-knownleader");
const LAST_CONTACT: HeaderName = HeaderName::from_static("x-consul-lastcontact");
const CONSISTENCY: HeaderName = HeaderName::from_static("x-consul-effective-consistency");
const BACKEND: HeaderName = HeaderName::from_static("x-consul-query-backend");
/// Whether a cached read was answered from memory.
pub const X_CACHE: HeaderName = HeaderName::from_static("x-cache");
/// Set if ACLs removed rows from the response.
pub const FILTERED: HeaderName = HeaderName::from_static("x-consul-results-filtered-by-acls");

/// Sets the index headers of a read. With `effective`, also sets the effective consistency mode.
pub fn set_meta(headers: &mut HeaderMap, meta: &QueryMeta, effective: bool) {
    // Index zero would make a client spin: it is never sent.
    headers.insert(INDEX, HeaderValue::from(meta.index.0.max(1)));
    headers.insert(KNOWN_LEADER, HeaderValue::from_static(if meta.known_leader { "true" } else { "false" }));
    let contact = u64::try_from(meta.last_contact.as_millis()).unwrap_or(u64::MAX);
    headers.insert(LAST_CONTACT, if contact == 0 { HeaderValue::from_static("0") } else { contact.into() });
    headers.insert(BACKEND, HeaderValue::from_static("blocking-query"));
    if meta.filtered {
        headers.insert(FILTERED, HeaderValue::from_static("true"));
    }
    if effective {
        headers.insert(CONSISTENCY, HeaderValue::from_static(level(meta.mode)));
    }
}

/// Builds the error response for a valid read that failed.
///
/// Compat: most routes still set the index headers, with the values of an empty response. Clients parse them without
/// checking that they are present.
#[must_use]
pub fn failed(req: &Request, failure: Failure) -> Failure {
    if !req.facts.has_error_meta {
        return failure;
    }
    let headers = [(INDEX, "1"), (KNOWN_LEADER, "false"), (LAST_CONTACT, "0"), (BACKEND, "blocking-query")];
    headers.into_iter().fold(failure, |failure, (name, value)| failure.with_header(name, value))
}

/// `X-Cache` and `Age` of a cached read. `age` is `None` if the response did not come from a cache.
pub fn set_cache(headers: &mut HeaderMap, age: Option<Duration>) {
    headers.insert(X_CACHE, HeaderValue::from_static(if age.is_some() { "HIT" } else { "MISS" }));
    if let Some(age) = age {
        headers.insert(http::header::AGE, HeaderValue::from(age.as_secs()));
    }
}

/// Query metadata that some responses include in their body (`structs.QueryMeta`).
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct BodyMeta {
    pub index: u64,
    /// Nanoseconds.
    pub last_contact: u64,
    pub known_leader: bool,
    pub consistency_level: &'static str,
    pub not_modified: bool,
    pub backend: u8,
    #[serde(rename = "ResultsFilteredByACLs")]
    pub results_filtered_by_acls: bool,
}

impl BodyMeta {
    #[must_use]
    pub fn new(meta: &QueryMeta) -> Self {
        BodyMeta {
            index: meta.index.0.max(1),
            last_contact: u64::try_from(meta.last_contact.as_nanos()).unwrap_or(u64::MAX),
            known_leader: meta.known_leader,
            consistency_level: level(meta.mode),
            results_filtered_by_acls: meta.filtered,
            ..BodyMeta::default()
        }
    }
}

/// Sets the headers of a read-only transaction, which omit the index, backend and ACL filter headers.
pub fn set_txn_meta(headers: &mut HeaderMap, meta: &QueryMeta) {
    set_meta(headers, meta, false);
    headers.remove(INDEX);
    headers.remove(BACKEND);
    headers.remove(FILTERED);
}

fn level(mode: ReadMode) -> &'static str {
    match mode {
        ReadMode::Default => "leader",
        ReadMode::Consistent => "consistent",
        ReadMode::Stale => "stale",
    }
}
