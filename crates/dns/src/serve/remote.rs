//! Answers a request with data from other servers. Each attempt at a reply reveals which queries are still needed.
//!
//! A client agent asks a server for every request, but keeps what it has made of a service's instances for as long as
//! the server says that they are unchanged: a template of the reply if that is possible, and the instances otherwise.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::Authorizer;
use cluster::{Answered, CacheControl, Cluster, Held, Leeway, Read};
use futures_util::future::join_all;
use parking_lot::Mutex;
use server::{QueryResult, ReadMode, ReadOptions};
use state::catalog::CheckServiceNode;
use state::health::HealthServiceNodes;

use super::{Sources, count_if_stale, now_s};
use crate::answer::{
    Aliases, Context, Fetched, Freshness, Handled, Key, Known, Outcome, ReplyTemplate, Subject, Transport, Wanted,
    answer_once, known, shared, trim,
};
use crate::settings::Settings;

/// Maximum number of fetch rounds per request.
const FETCHES_MAX: usize = 8;

#[derive(Clone, Copy)]
pub(super) struct Asked<'a> {
    pub request: &'a [u8],
    pub transport: Transport,
    pub source: IpAddr,
    pub aliases: &'a Aliases,
}

/// What a client agent keeps of a response.
#[derive(Clone)]
enum Kept {
    /// The template's key contains the address of the settings. Holding them keeps new settings from reusing it.
    Template(Arc<(Mutex<ReplyTemplate>, Arc<Settings>)>),
    Instances(Arc<Vec<CheckServiceNode>>),
}

/// The result of one attempt at a reply.
struct Attempt {
    handled: Handled,
    /// If there are any, the reply is not complete.
    wanted: Vec<Wanted>,
    template: Option<ReplyTemplate>,
}

/// One request, with the answers that were fetched for it.
pub(super) struct Remote<'a> {
    sources: &'a Sources,
    cluster: &'a Cluster,
    asked: Asked<'a>,
    settings: Arc<Settings>,
    may: Arc<dyn Authorizer>,
    known: HashMap<Key, Known>,
    is_token_unknown: bool,
    is_cut_off: bool,
}

impl<'a> Remote<'a> {
    pub(super) fn new(sources: &'a Sources, cluster: &'a Cluster, asked: Asked<'a>) -> Self {
        let (settings, may) = (sources.settings.load_full(), (sources.authorizer)());
        Remote {
            sources,
            cluster,
            asked,
            settings,
            may,
            known: HashMap::new(),
            is_token_unknown: false,
            is_cut_off: false,
        }
    }

    /// Repeats the request once if the token is unknown, and the agent gets a new one.
    pub(super) async fn answer(mut self, reply: &mut Vec<u8>) -> Handled {
        let handled = self.answer_in_time(reply).await;
        let Some(token) = self.may.secret().filter(|_| self.is_token_unknown) else { return handled };
        if !(self.sources.await_new_token)(token.clone()).await {
            return handled;
        }

        self = Remote::new(self.sources, self.cluster, self.asked);
        self.answer_in_time(reply).await
    }

    /// In a lasting outage, the resolver gets an error before it gives up. It then asks its next name server.
    async fn answer_in_time(&mut self, reply: &mut Vec<u8>) -> Handled {
        let cluster = self.cluster;
        tokio::select! {
            biased;
            handled = self.fetch_and_answer(reply) => return handled,
            () = cluster.until_cut_off() => {}
        }

        self.is_cut_off = true;
        self.attempt(reply).handled
    }

    async fn fetch_and_answer(&mut self, reply: &mut Vec<u8>) -> Handled {
        let (mut attempt, freshness) = (self.attempt(reply), freshness(&self.settings));
        if let ([Wanted::Instances(key, query)], Some(_)) = (&attempt.wanted[..], self.cluster.servers()) {
            attempt = self.attempt_with_instances(key, query, &freshness, reply).await;
        }
        for _ in 1..FETCHES_MAX {
            if attempt.wanted.is_empty() {
                return attempt.handled;
            }
            let fetch = |wanted: Wanted| wanted.fetch(self.cluster.clone(), freshness.clone(), Arc::clone(&self.may));
            let fetched = join_all(attempt.wanted.into_iter().map(fetch)).await;
            self.known.extend(fetched);
            attempt = self.attempt(reply);
        }
        if attempt.wanted.is_empty() { attempt.handled } else { Handled::new(Outcome::Ignore, Subject::Elsewhere) }
    }

    fn attempt(&mut self, reply: &mut Vec<u8>) -> Attempt {
        let Asked { request, transport, source, aliases } = self.asked;
        let state = (self.sources.state)();
        let fetched = Fetched::with(std::mem::take(&mut self.known), self.is_cut_off);
        let context = Context {
            state: &state,
            is_loaded: false,
            fetched: Some(&fetched),
            settings: &self.settings,
            may: &*self.may,
            transport,
            source: Some(source),
            now_s: now_s(),
            aliases,
        };
        reply.clear();
        let mut template = None;
        let handled = answer_once(&context, request, &mut rand::rng(), reply, &mut template);
        self.is_token_unknown |= fetched.is_token_unknown();

        let wanted;
        (self.known, wanted) = fetched.split();
        Attempt { handled, wanted, template }
    }

    async fn attempt_with_instances(
        &mut self,
        key: &Key,
        query: &HealthServiceNodes,
        freshness: &Freshness,
        reply: &mut Vec<u8>,
    ) -> Attempt {
        let read = Read { query, options: &freshness.options, may: &self.may, key: None };
        let answered = self.cluster.read_for_client(&read, Leeway::with_cache(freshness.cache.as_ref())).await;
        let result = match answered.map(|cached| cached.answer) {
            Ok(Answered::Held(held)) => match self.attempt_with_held(key, query, &held, reply) {
                Ok(attempt) => return attempt,
                Err(error) => Err(error),
            },
            other => other
                .and_then(|answered| answered.decoded(query))
                .map(|result| shared(result.of::<HealthServiceNodes>())),
        };
        self.known.insert(key.clone(), known(result));
        self.attempt(reply)
    }

    fn attempt_with_held(
        &mut self,
        key: &Key,
        query: &HealthServiceNodes,
        held: &Held,
        reply: &mut Vec<u8>,
    ) -> Result<Attempt, cluster::Error> {
        let Asked { request, transport, .. } = self.asked;
        // A template depends on the request, the settings and the mark of a stale answer. All other requests share the instances.
        let parts = (transport == Transport::Udp).then(|| ReplyTemplate::split_if_repeated(request)).flatten();
        let form =
            parts.map(|(_, rest)| format!("dns {:p} {} {}", self.settings, held.meta.known_leader, hex::encode(rest)));
        let id = parts.map(|(id, _)| id);
        let mut attempt_with = |instances| {
            self.known.insert(key.clone(), known(Ok(QueryResult { answer: instances, meta: held.meta })));
            self.attempt(reply)
        };
        let rendering = held.rendering(form.as_deref().unwrap_or("dns"));
        let Some(kept) = rendering.kept() else {
            let mut instances = held.result(query)?.answer.of::<HealthServiceNodes>();
            let (bytes, instances) = (trim(&mut instances), Arc::new(instances));
            let mut attempt = attempt_with(Arc::clone(&instances));
            let is_complete = attempt.wanted.is_empty() && attempt.handled.outcome == Outcome::Reply;
            match attempt.template.take().filter(|_| is_complete && id.is_some()) {
                Some(template) => {
                    let bytes = template.bytes();
                    rendering.keep(Kept::Template(Arc::new((Mutex::new(template), Arc::clone(&self.settings)))), bytes);
                }
                None => rendering.keep(Kept::Instances(instances), bytes),
            }
            return Ok(attempt);
        };
        drop(rendering);
        Ok(match kept {
            Kept::Instances(instances) => attempt_with(instances),
            Kept::Template(template) => {
                count_if_stale(held.meta.last_contact);
                let subject = template.0.lock().write(id.unwrap_or_default(), &mut rand::rng(), reply);
                Attempt { handled: Handled::new(Outcome::Reply, subject), wanted: Vec::new(), template: None }
            }
        })
    }
}

/// How fresh answers must be (`dns_config.allow_stale`, `max_stale`, `use_cache` and `cache_max_age`).
fn freshness(settings: &Settings) -> Freshness {
    let mode = if settings.allow_stale { ReadMode::Stale } else { ReadMode::Default };
    let options = ReadOptions { mode, max_stale: Some(settings.max_stale), ..ReadOptions::default() };
    let cache = settings.use_cache.then(|| CacheControl {
        max_age: Some(settings.cache_max_age).filter(|max_age| !max_age.is_zero()),
        must_revalidate: false,
        // An old answer is better than none.
        stale_if_error: Some(Duration::MAX),
    });
    let translates_from = settings.translate_wan_addrs.then(|| settings.datacenter.clone());
    Freshness { options, cache, translates_from }
}
