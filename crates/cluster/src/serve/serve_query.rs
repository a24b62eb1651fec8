//! Answers a query that arrives over RPC. Agents that watch the same data share one evaluation.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use server::{CacheableResult, Encoded, SharedBody};
use tokio::sync::Semaphore;

use super::method::{Call, Method};
use crate::rpc::envelope::{Fields, RpcQuery};
use crate::rpc::{Decode, Served, decoder, unreadable};
use crate::{Error, MethodSpec};

/// How many blocking queries may be in the runtime's queue at a time.
const QUEUED_MAX: usize = 32;

/// The RPC method of a query.
pub(super) fn query<Q: RpcQuery>() -> Method {
    method(&Q::SPEC, decoder::<Q>).pure()
}

fn method(spec: &'static MethodSpec, decode: Decode) -> Method {
    Method::packed(spec, move |call| async move {
        let query = decode(&call.args)?;
        let answering = pin!(answer(&*query, &call));
        if call.options.min_query_index == 0 { answering.await } else { in_turns(answering).await }
    })
}

/// Runs a blocking query, but lets it wait outside the runtime's queue whenever it is woken.
///
/// The runtime runs tasks in order. Without this, a write would wait until thousands of large responses are encoded.
pub(crate) async fn in_turns<F: Future>(mut query: Pin<&mut F>) -> F::Output {
    static TURNS: Semaphore = Semaphore::const_new(QUEUED_MAX);
    loop {
        let turn = TURNS.acquire().await;
        tokio::task::yield_now().await;
        let mut turn = Some(turn);
        // Polls the query once. If it is pending, gives up the turn and returns `None` when this task is woken.
        let polled = poll_fn(|cx| turn.take().map_or(Poll::Ready(None), |_turn| query.as_mut().poll(cx).map(Some)));
        if let Some(output) = polled.await {
            return output;
        }
    }
}

async fn answer(query: &dyn Served, call: &Call) -> Result<Vec<u8>, Error> {
    let (server, may, options) = (call.server(), &call.may, call.options.read_options());
    let key = cache_key(query, call);
    let (fields, meta) = match server.read_shared(query, &options, may, key.as_deref()).await? {
        CacheableResult::Kept(encoded) => (
            Fields::decode(encoded.body.bytes()).map_err(|error| unreadable(&error))?,
            server.meta_of(&encoded, options.mode),
        ),
        CacheableResult::Fresh { answer, basis } => {
            let (fields, meta) = (query.answer_fields(answer.answer, &call.recipient())?, answer.meta);
            if let Some(key) = key
                && let Ok(body) = fields.encode()
            {
                server.answers().put(&key, basis, Encoded::new(SharedBody::new(body), &meta));
            }
            (fields, meta)
        }
        CacheableResult::Uncacheable(answer) => (query.answer_fields(answer.answer, &call.recipient())?, answer.meta),
    };
    fields.with_meta(meta).and_then(|fields| query.body(fields)).map_err(|error| unreadable(&error))
}

/// Only blocking queries are cached.
fn cache_key(query: &dyn Served, call: &Call) -> Option<String> {
    if !query.spec().caching.is_shared || query.reuse().is_none() || call.options.min_query_index == 0 {
        return None;
    }
    Some(format!("rpc {} {} {}", call.method, STANDARD.encode(query.encode().ok()?), call.options.filter))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::task::JoinSet;

    use super::{Semaphore, in_turns, pin};

    #[tokio::test]
    async fn a_later_task_overtakes_woken_queries() {
        static PARKED: Semaphore = Semaphore::const_new(0);
        static CHANGED: Semaphore = Semaphore::const_new(0);
        static ANSWERED: AtomicUsize = AtomicUsize::new(0);
        let query = || async {
            PARKED.add_permits(1);
            drop(CHANGED.acquire().await);
            ANSWERED.fetch_add(1, Ordering::Relaxed);
        };
        let queries: JoinSet<()> = (0..1000).map(|_| async move { in_turns(pin!(query())).await }).collect();
        drop(PARKED.acquire_many(1000).await);
        CHANGED.add_permits(1000);
        assert!(tokio::spawn(async { ANSWERED.load(Ordering::Relaxed) }).await.unwrap() < 100);
        queries.join_all().await;
        assert_eq!(ANSWERED.load(Ordering::Relaxed), 1000);
    }
}
