//! The queue of events, without a file.

use std::sync::Arc;

use acl::{AllowAll, DefaultPolicy, Grants, Secret, TokenAuthorizer};
use futures_util::FutureExt as _;
use serde_json::Value;

use super::{Audit, Object, Operation, QUEUE_MAX, Settings, report};
use crate::Error;

fn operation(endpoint: &str) -> Operation {
    Operation { endpoint: endpoint.to_owned(), ..Operation::default() }
}

#[tokio::test]
async fn an_abandoned_request_ends_as_canceled_and_long_texts_are_cut() {
    let (audit, mut queue) = Audit::new(Settings { is_enforced: false, has_rpc: true });
    drop(audit.begin(operation(&"\nü".repeat(10_000)), Ok(Arc::new(AllowAll))).await);
    let [start, end] = [(); 2].map(|()| {
        let text = queue.try_recv().unwrap().text;
        assert!(text.len() < 2500 && text.iter().position(|byte| *byte == b'\n') == Some(text.len() - 1));
        serde_json::from_slice::<Value>(&text).unwrap()["payload"].take()
    });
    assert_eq!((&start["request_id"], &end["response"]["status"]), (&end["request_id"], &"canceled".into()));
}

#[tokio::test]
async fn an_event_names_the_person_and_the_objects_also_if_the_client_leaves() {
    let (audit, mut queue) = Audit::new(Settings { is_enforced: false, has_rpc: true });
    let grants = Arc::new(Grants::compile(&[], DefaultPolicy::Deny));
    let caller = TokenAuthorizer::new(Secret::new("secret"), Some("id".into()), grants).held_by(Some("somebody"));
    let recording = audit.begin(operation("a"), Ok(Arc::new(caller))).await.unwrap();
    let request = recording.during(async {
        report(|| (0..1000).map(|number| Object::delete("key", (number / 2).to_string())));
        std::future::pending::<()>().await;
    });
    assert!(request.now_or_never().is_none());
    drop(recording);
    let [_, end] =
        [(); 2].map(|()| serde_json::from_slice::<Value>(&queue.try_recv().unwrap().text).unwrap()["payload"].take());
    assert_eq!((&end["auth"]["subject"], &end["objects"][127]["name"]), (&"somebody".into(), &"127".into()));
    assert!(end["objects"][128].is_null());
}

#[tokio::test]
async fn best_effort_never_waits_for_the_file() {
    let (audit, queue) = Audit::new(Settings { is_enforced: false, has_rpc: true });
    for _ in 0..QUEUE_MAX {
        assert!(audit.begin(operation("a"), Err(Error::NoLeader)).now_or_never().unwrap().is_ok());
    }
    assert_eq!(queue.len(), QUEUE_MAX);
}

#[tokio::test]
async fn an_enforced_request_runs_only_after_its_event_is_written() {
    for is_written in [true, false] {
        let (audit, mut queue) = Audit::new(Settings { is_enforced: true, has_rpc: true });
        let mut beginning = Box::pin(audit.begin(operation("a"), Err(Error::NoLeader)));
        assert!((&mut beginning).now_or_never().is_none());
        let written = queue.try_recv().unwrap().written.filter(|_| is_written);
        written.into_iter().for_each(|written| written.send(()).unwrap());
        assert_eq!(beginning.await.err(), (!is_written).then_some(Error::AuditFailed));
    }
}

#[test]
fn a_gossip_key_is_not_taken_for_a_name() {
    let args = wire::msgpack::to_vec(&serde_json::json!({"Key": "a"})).unwrap();
    let counts =
        [crate::Audited::NamesAndKey, crate::Audited::Names].map(|audited| super::call::names(audited, &args).count());
    assert_eq!(counts, [1, 0]);
}
