//! Turns a read into a question, and waits for its answer.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use acl::{Authorizer, Denied, Secret};
use answers::{
    Answer, Answers, CacheControl, Caching, Digest, Found, Input, Origin, Question, ReadId, Refresh, Refusal, Rights,
    Shape, Sharing, digest,
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use metrics::{Counter, counter};
use server::ReadMode;
use state::Level;
use state::catalog::ServiceQuery;
use state::health::HealthServiceNodes;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::{ClientAnswers, Held, Offline};
use crate::route::handle::Caller;
use crate::rpc::{AnyRpcQuery, Discovery};
use crate::tokens::lookup;
use crate::{Answered, Cost, Error, Read, Route};

/// Queries with longer arguments get a plain call, so that the size of a shared call is bounded.
const ARGS_BYTES_MAX: usize = 2 << 10;
/// The memory of a question, besides its arguments.
const QUESTION_BYTES: usize = 400;
/// If the permissions of a token are not known by then, a cached discovery read goes on as a stale one.
const RIGHTS_WAIT: Duration = Duration::from_millis(1200);

static LOCAL_ANSWERS: LazyLock<Counter> = LazyLock::new(|| counter!("curule.client.local_answers"));
static OFFLINE_ANSWERS: LazyLock<Counter> = LazyLock::new(|| counter!("curule.offline.answers"));

/// An answer that may come from the cache.
#[derive(Debug)]
pub struct Cached<A> {
    pub answer: A,
    /// The age of an answer from the cache; `None` if the servers were asked.
    pub age: Option<Duration>,
}

/// What a client accepts beyond its read options.
#[derive(Debug, Clone, Copy, Default)]
pub struct Leeway<'a> {
    /// Set for `?cached`.
    pub cache: Option<&'a CacheControl>,
    /// The `?filter=` expression that the rows will go through.
    pub filter: &'a str,
    /// It has not asked for any consistency mode.
    pub has_no_mode: bool,
}

impl<'a> Leeway<'a> {
    #[must_use]
    pub fn with_cache(cache: Option<&'a CacheControl>) -> Self {
        Leeway { cache, ..Leeway::default() }
    }
}

/// What is needed to send a question.
pub(super) struct Context {
    pub query: Box<dyn AnyRpcQuery>,
    pub args: Bytes,
    pub may: Arc<dyn Authorizer>,
    pub caller: Caller,
    pub is_prompt: bool,
    /// `None` for this agent's own.
    pub datacenter: Option<String>,
}

impl Context {
    pub(super) fn of(question: &Question) -> &Context {
        question.context.downcast_ref().expect("all questions are made here")
    }

    fn into_question(self, discovery: Option<&dyn Discovery>, sharing: Sharing) -> Result<Question, Error> {
        let hash = |args: &[u8]| digest(&[self.query.spec().name.as_bytes(), args]);
        let query = self.datacenter.iter().fold(hash(&self.args), |query, name| digest(&[&query, name.as_bytes()]));
        let token = token_digest(self.may.secret());

        // Saved answers have these keys.
        let key = match discovery.map(Discovery::kept_as) {
            Some(Some(other)) => digest(&[&hash(&other.encode().map_err(Error::other)?), &token]),
            Some(None) => digest(&[&query, &token]),
            None => digest(&[&query, &token, b"other"]),
        };

        let shape = discovery.map_or(Shape::Other, Discovery::shape);
        // The arguments are also in the query and in the shape.
        let bytes = QUESTION_BYTES + 3 * self.args.len();
        Ok(Question { query, token, key, shape, sharing, lookup, bytes, context: Box::new(self) })
    }
}

pub(super) fn token_digest(token: Option<&Secret>) -> Digest {
    digest(&[b"token", token.map_or("", Secret::expose).as_bytes()])
}

/// Cancels a read whose caller has left.
struct Waiting<'a>(&'a Arc<ClientAnswers>, Option<ReadId>);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.1.into_iter().for_each(|id| self.0.handle(Input::Cancelled(id)));
    }
}

impl ClientAnswers {
    pub(crate) fn sharing(route: &Route, read: &Read<'_>) -> Sharing {
        // A server confirms its leadership for each consistent read. In one call, they would wait for each other.
        let is_special = read.options.mode == ReadMode::Consistent || route.is_prompt || route.is_urgent;
        let is_offered =
            || route.servers().and_then(crate::Servers::pick).is_none_or(|at| route.versions().offers_reuse(at));

        // Only a plain call checks whether the servers have the method.
        match read.query.reuse().filter(|_| !is_special && read.query.spec().level == Level::FIRST && is_offered()) {
            Some(Cost::Low) => Sharing::Any,
            Some(Cost::High) => Sharing::SameQuery,
            None => Sharing::None,
        }
    }

    /// With `discovery`, the answer may be from memory or corrected.
    pub(crate) fn read<'a>(
        self: &'a Arc<Self>,
        route: &'a Route,
        read: &'a Read<'a>,
        discovery: Option<&'a dyn Discovery>,
        leeway: Leeway<'a>,
    ) -> BoxFuture<'a, Result<Cached<Answered>, Error>> {
        Box::pin(async move {
            let question = Arc::new(question_of(route, read, discovery)?);
            let caching = match leeway.cache {
                Some(control) => Some(Box::pin(self.caching(route, &question, leeway.filter, control)).await?),
                None => None,
            };

            let server::ReadOptions { min_index, wait, mode, max_stale } = *read.options;
            let falls_back = leeway.has_no_mode && self.offline == Offline::DefaultReads;
            let (id, result) =
                self.begin(answers::Read { question, mode, min_index, wait, max_stale, caching, falls_back });

            let mut waiting = Waiting(self, Some(id));
            let result = result.await.map_err(|_| Error::Stopping)?;
            waiting.1.take();
            result.map(|answer| self.held(answer)).map_err(error_of)
        })
    }

    /// Call it after loading the answers. It lets the agent reread this token before a lookup uses it.
    pub fn note_own_token(self: &Arc<Self>, may: &Arc<dyn Authorizer>) {
        if let Some(question) = instances_question(ServiceQuery::default(), may, Caller::Agent, false, Sharing::None) {
            self.handle(Input::OwnToken(Arc::new(question)));
        }
    }

    fn begin(self: &Arc<Self>, read: answers::Read) -> (ReadId, oneshot::Receiver<Result<Answer, Refusal>>) {
        let (sender, result) = oneshot::channel();
        let mut locked = self.locked.lock();
        let id = locked.next_read;

        locked.next_read += 1;
        locked.readers.insert(id, sender);
        self.handle_locked(&mut locked, Input::Read(id, read));
        (id, result)
    }

    async fn caching(
        &self,
        route: &Route,
        question: &Question,
        filter: &str,
        control: &CacheControl,
    ) -> Result<Box<Caching>, Error> {
        let Context { query, may, datacenter, .. } = Context::of(question);

        let home = route.of_datacenter(self.route.datacenter());
        let rights = self.tokens.rights(&home, may.secret());
        let rights = match question.shape {
            // Only the other datacenter may know the token.
            _ if datacenter.is_some() => rights.await.unwrap_or(None),
            Shape::Other => rights.await?,
            _ if self.look(Answers::is_down) => None,
            _ => timeout(RIGHTS_WAIT, rights).await.unwrap_or(Ok(None))?,
        };
        let rights = rights.map(|all| Rights { discovery: query.discovery().and(all.discovery), ..all });

        let refresh = match query.spec().caching {
            caching if caching.decides_access => Refresh::Forward,
            caching if caching.is_followed => Refresh::Followed,
            _ => Refresh::OnRequest(control.clone()),
        };
        Ok(Box::new(Caching { key: digest(&[&question.query, &question.key, filter.as_bytes()]), rights, refresh }))
    }

    fn held(self: &Arc<Self>, Answer { found: Found { response, meta }, origin }: Answer) -> Cached<Answered> {
        let is_from_memory = matches!(origin, Origin::Memory(_));
        if is_from_memory {
            OFFLINE_ANSWERS.increment(1);
        } else if origin == Origin::Busy {
            LOCAL_ANSWERS.increment(1);
        }

        let age = if let Origin::Cache(age) | Origin::Memory(age) = origin { Some(age) } else { None };
        Cached { answer: Answered::Held(Held { meta, is_from_memory, response, owner: Arc::clone(self) }), age }
    }
}

fn question_of(route: &Route, read: &Read<'_>, discovery: Option<&dyn Discovery>) -> Result<Question, Error> {
    // The answers of other datacenters are only cached.
    let is_local = route.is_client_at_home();
    let args = Bytes::from(read.query.encode().map_err(Error::other)?);
    let is_shared = is_local && args.len() <= ARGS_BYTES_MAX;
    let sharing = if is_shared { ClientAnswers::sharing(route, read) } else { Sharing::None };

    let datacenter = (!is_local).then(|| route.datacenter().to_owned());
    let Route { caller, is_prompt, .. } = *route;
    let context = Context { query: read.query.boxed(), args, may: Arc::clone(read.may), caller, is_prompt, datacenter };
    context.into_question(discovery, sharing)
}

/// `None` for a question of another datacenter: the agent never corrects or saves its answers.
fn lookup(question: &Question, query: ServiceQuery) -> Option<Question> {
    let Context { may, caller, is_prompt, datacenter: None, .. } = Context::of(question) else { return None };
    instances_question(query, may, *caller, *is_prompt, question.sharing)
}

fn instances_question(
    query: ServiceQuery,
    may: &Arc<dyn Authorizer>,
    caller: Caller,
    is_prompt: bool,
    sharing: Sharing,
) -> Option<Question> {
    let instances = HealthServiceNodes(query);
    let query = instances.boxed();
    let args = query.encode().ok()?.into();

    let context = Context { query, args, may: Arc::clone(may), caller, is_prompt, datacenter: None };
    context.into_question(Some(&instances), sharing).ok()
}

fn error_of(refusal: Refusal) -> Error {
    match refusal {
        Refusal::Failed(failure) => failure.error.downcast_ref::<Error>().expect("all failures are made here").clone(),
        Refusal::CannotKnow => Error::cannot_know(),
        Refusal::TokenExpired => state::Error::from(Denied::unknown_token()).into(),
        Refusal::DownPolicy => lookup::denied_while_down(),
    }
}
