//! One state-of-the-world stream of a gRPC client: what it has asked for, and what to send it next.
//!
//! Invariants:
//! - At most one response of each kind is unacknowledged. Changes in the meantime are merged into the next one.
//! - A response with listeners or clusters deletes those that it lacks. So a resource that has left the plan is repeated
//!   until the client drops it, and no such response is sent while the client may hold one that is not known yet.
//! - What the client has rejected is not sent again until it changes.
//! - A placeholder does not replace what the client has from an earlier stream. It does replace what this stream has sent:
//!   the agent still knows those instances, and has left them out for a reason.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost::bytes::Bytes;
use serde_json::{Value, json};

use crate::delta::{Fault, REASON_MAX};
use crate::message::{DiscoveryRequest, DiscoveryResponse, SharedAny};
use crate::{Kind, Resources, proto};

/// In the order of their responses.
const KINDS: [Kind; 3] = [Kind::Listener, Kind::Cluster, Kind::Endpoints];
/// The most names of each of them. A listener causes three blocking queries.
const NAMES_MAX: [usize; 3] = [500, 5000, 5000];
const NAME_BYTES_MAX: usize = 1024;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Encoded {
    version: u64,
    bytes: Bytes,
    is_placeholder: bool,
}

/// The resources of one listener. They are encoded once for all streams.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Offer([BTreeMap<String, Encoded>; KINDS.len()]);

impl Offer {
    pub fn of(resources: &Resources) -> Result<Self, Fault> {
        let mut offer = Offer::default();
        for (kind, encoded) in KINDS.into_iter().zip(&mut offer.0) {
            for (name, resource) in resources.of(kind) {
                let bytes = proto::encode(kind.message(), &resource.json);
                let bytes = bytes.map_err(|cause| Fault::Encoding { name: name.clone(), cause })?;
                encoded.insert(
                    name.clone(),
                    Encoded { version: resource.version, bytes: bytes.into(), is_placeholder: resource.is_placeholder },
                );
            }
        }
        Ok(offer)
    }
}

/// The step between two plans, if the new one has new clusters: the old routes, and one that no call takes for each of them.
///
/// grpc-go uses new routes before it knows their clusters, and fails the calls of that moment.
#[must_use]
pub fn announcing(old: &Resources, new: &Resources) -> Option<Resources> {
    let added = new.of(Kind::Cluster).keys().filter(|name| !old.of(Kind::Cluster).contains_key(*name));
    let unused: Vec<_> =
        added.map(|name| json!({"match": {"path": "/curule/unused"}, "route": {"cluster": name}})).collect();
    if unused.is_empty() {
        return None;
    }
    let mut listener: Value = serde_json::from_str(&old.of(Kind::Listener).values().next()?.json).ok()?;
    listener
        .pointer_mut("/api_listener/api_listener/route_config/virtual_hosts/0/routes")?
        .as_array_mut()?
        .extend(unused);
    let mut both = Resources::default();
    both.add(Kind::Listener, &listener);
    for kind in [Kind::Cluster, Kind::Endpoints] {
        let dropped = old.of(kind).iter().filter(|(name, _)| !new.of(kind).contains_key(*name));
        for (_, resource) in new.of(kind).iter().chain(dropped) {
            both.add(kind, &serde_json::from_str(&resource.json).ok()?).is_placeholder = resource.is_placeholder;
        }
    }
    Some(both)
}

/// What the client has of one resource.
enum Held {
    Nothing,
    /// It may have got it on an earlier stream.
    Unknown,
    Sent(Encoded),
}

#[derive(Default)]
struct Subscription {
    /// Sorted by name. Most streams have one, and a map would reserve room for more.
    names: Vec<(String, Held)>,
    is_open: bool,
    /// The nonce of the response that is not acknowledged yet.
    awaited: Option<u64>,
}

/// The server's side of a stream.
#[derive(Default)]
pub struct Stream {
    subscriptions: [Subscription; KINDS.len()],
    responses: u64,
}

impl Stream {
    /// Takes a request in. Returns the reason if the client has rejected a response. Other kinds are ignored.
    pub fn handle(&mut self, request: DiscoveryRequest) -> Result<Option<String>, Fault> {
        if request.type_url.is_empty() {
            return Err(Fault::NoType);
        }
        let Some(at) = KINDS.iter().position(|kind| Kind::of(&request.type_url) == Some(*kind)) else {
            return Ok(None);
        };
        let mut names = request.resource_names;
        if names.len() > NAMES_MAX[at] || names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
            return Err(Fault::TooManyNames);
        }
        names.sort_unstable();
        names.dedup();
        let subscription = &mut self.subscriptions[at];
        let is_resumed = !std::mem::replace(&mut subscription.is_open, true) && !request.version_info.is_empty();
        if !names.iter().eq(subscription.names.iter().map(|(name, _)| name)) {
            let mut old: BTreeMap<_, _> = std::mem::take(&mut subscription.names).into_iter().collect();
            let held = |name: String| {
                let held = old.remove(&name).unwrap_or(if is_resumed { Held::Unknown } else { Held::Nothing });
                (name, held)
            };
            subscription.names = names.into_iter().map(held).collect();
        }
        let is_answer = subscription.awaited.take_if(|nonce| request.response_nonce.parse() == Ok(*nonce)).is_some();
        Ok(request.error_detail.filter(|_| is_answer).map(|error| error.message.chars().take(REASON_MAX).collect()))
    }

    /// The names of the listeners that the client wants, in order.
    pub fn listeners(&self) -> impl Iterator<Item = &String> {
        self.subscriptions[0].names.iter().map(|(name, _)| name)
    }

    /// The next response. `offers` has one item for each listener: `None` if its resources are not known yet.
    pub fn poll(&mut self, offers: &[Option<Arc<Offer>>]) -> Option<DiscoveryResponse> {
        let is_complete = !offers.is_empty() && offers.iter().all(Option::is_some);
        let nonce = self.responses + 1;
        let (kind, resources) = KINDS.into_iter().enumerate().find_map(|(at, kind)| {
            let offered: BTreeMap<_, _> = offers.iter().flatten().flat_map(|offer| &offer.0[at]).collect();
            Some((kind, self.subscriptions[at].update(kind, &offered, is_complete, nonce)?))
        })?;
        self.responses = nonce;
        Some(DiscoveryResponse {
            version_info: nonce.to_string(),
            resources: resources.into_iter().map(|value| SharedAny { type_url: kind.type_url(), value }).collect(),
            type_url: kind.type_url(),
            nonce: nonce.to_string(),
        })
    }
}

impl Subscription {
    /// The resources of the next response, if one is due.
    fn update(
        &mut self,
        kind: Kind,
        offered: &BTreeMap<&String, &Encoded>,
        is_complete: bool,
        nonce: u64,
    ) -> Option<Vec<Bytes>> {
        let news = |name: &String, held: &Held| {
            offered.get(name).filter(|new| match held {
                Held::Nothing => true,
                Held::Unknown => !new.is_placeholder,
                Held::Sent(old) => old.version != new.version,
            })
        };
        let would_delete = |(name, held): &(String, Held)| matches!(held, Held::Unknown) && !offered.contains_key(name);
        let must_wait = kind.is_listed() && !is_complete && self.names.iter().any(would_delete);
        if self.awaited.is_some() || must_wait || self.names.iter().all(|(name, held)| news(name, held).is_none()) {
            return None;
        }
        self.awaited = Some(nonce);
        let mut resources = Vec::new();
        for (name, held) in &mut self.names {
            let new = news(name, held);
            if let Some(new) = new {
                *held = Held::Sent(Encoded::clone(new));
            } else if kind == Kind::Cluster && matches!(held, Held::Unknown) && !offered.contains_key(name) {
                *held = former_cluster(name).map_or(Held::Nothing, Held::Sent);
            }

            match held {
                Held::Sent(sent) if kind.is_listed() || new.is_some() => resources.push(sent.bytes.clone()),
                Held::Unknown if kind.is_listed() => *held = Held::Nothing,
                _ => {}
            }
        }
        Some(resources)
    }
}

/// A cluster that has left the plan while the client was not connected. Calls on the old routes still use it.
fn former_cluster(name: &str) -> Option<Encoded> {
    let bytes = proto::encode(Kind::Cluster.message(), &crate::plan::plain_cluster(name).to_string()).ok()?;
    Some(Encoded { version: 0, bytes: bytes.into(), is_placeholder: true })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::ErrorDetail;

    /// Each word is a resource of all kinds: its name, and a digit for its version. Version 0 is a placeholder.
    fn offer(words: &str) -> Option<Arc<Offer>> {
        let resource = |word: &str| {
            let version = word[1..].parse().unwrap();
            (word[..1].to_owned(), Encoded { version, bytes: word.to_owned().into(), is_placeholder: version == 0 })
        };
        (!words.is_empty()).then(|| Arc::new(Offer(KINDS.map(|_| words.split(' ').map(resource).collect()))))
    }

    fn request(kind: Kind, names: &str, nonce: &str) -> DiscoveryRequest {
        let resource_names = names.chars().map(String::from).collect();
        DiscoveryRequest {
            type_url: kind.type_url(),
            resource_names,
            response_nonce: nonce.into(),
            ..Default::default()
        }
    }

    fn sent(stream: &mut Stream, offers: &[&str]) -> Option<String> {
        let response = stream.poll(&offers.iter().map(|words| offer(words)).collect::<Vec<_>>())?;
        Some(response.resources.iter().map(|resource| str::from_utf8(&resource.value).unwrap()).collect())
    }

    #[test]
    fn changes_wait_for_the_acknowledgement_and_only_new_endpoints_are_sent() {
        let mut stream = Stream::default();
        stream.handle(request(Kind::Endpoints, "ab", "")).unwrap();
        assert_eq!(sent(&mut stream, &["a1 b1 c1"]).unwrap(), "a1b1");
        stream.handle(request(Kind::Endpoints, "ab", "0")).unwrap();
        assert_eq!(sent(&mut stream, &["a2 b1"]), None);
        stream.handle(request(Kind::Endpoints, "ab", "1")).unwrap();
        assert_eq!(sent(&mut stream, &["a3 b1"]).unwrap(), "a3");
    }

    #[test]
    fn a_cluster_stays_until_the_client_drops_it() {
        let mut stream = Stream::default();
        stream.handle(request(Kind::Cluster, "a", "")).unwrap();
        assert_eq!(sent(&mut stream, &["a1"]).unwrap(), "a1");
        stream.handle(request(Kind::Cluster, "ab", "1")).unwrap();
        assert_eq!(sent(&mut stream, &["b1"]).unwrap(), "a1b1");
        stream.handle(request(Kind::Cluster, "b", "2")).unwrap();
        assert_eq!(sent(&mut stream, &["b2"]).unwrap(), "b2");
    }

    #[test]
    fn a_resumed_stream_deletes_nothing_that_is_still_being_read() {
        for (version, expected) in [("7", None), ("", Some("a1".to_owned()))] {
            let mut stream = Stream::default();
            stream
                .handle(DiscoveryRequest { version_info: version.into(), ..request(Kind::Listener, "ab", "") })
                .unwrap();
            assert_eq!(sent(&mut stream, &["a1", ""]), expected);
            stream.handle(request(Kind::Listener, "ab", "1")).unwrap();
            assert_eq!(sent(&mut stream, &["a1", "b1"]).unwrap(), "a1b1");
        }
    }

    #[test]
    fn a_resumed_stream_keeps_a_cluster_that_has_left_the_plan() {
        let mut stream = Stream::default();
        stream.handle(DiscoveryRequest { version_info: "7".into(), ..request(Kind::Cluster, "ab", "") }).unwrap();

        let response = stream.poll(&[offer("b1")]).unwrap();
        let clusters: Vec<_> = response.resources.into_iter().map(|resource| resource.value).collect();
        assert_eq!(clusters, [former_cluster("a").unwrap().bytes, "b1".into()]);
    }

    #[test]
    fn a_placeholder_spares_only_what_an_earlier_stream_has_sent() {
        for (version, expected) in [("7", "a1"), ("", "a1b0")] {
            let mut stream = Stream::default();
            let first = DiscoveryRequest { version_info: version.into(), ..request(Kind::Endpoints, "ab", "") };
            stream.handle(first).unwrap();
            assert_eq!(sent(&mut stream, &["a1 b0"]).unwrap(), expected);

            stream.handle(request(Kind::Endpoints, "ab", "1")).unwrap();
            assert_eq!(sent(&mut stream, &["a0 b1"]).unwrap(), "a0b1");
        }
    }

    #[test]
    fn a_rejected_resource_is_sent_again_only_after_a_change() {
        let mut stream = Stream::default();
        stream.handle(request(Kind::Listener, "a", "")).unwrap();
        sent(&mut stream, &["a1"]).unwrap();
        let error_detail = Some(ErrorDetail { message: "no".into() });
        assert_eq!(
            stream.handle(DiscoveryRequest { error_detail, ..request(Kind::Listener, "a", "1") }),
            Ok(Some("no".into()))
        );
        assert_eq!([sent(&mut stream, &["a1"]), sent(&mut stream, &["a2"])], [None, Some("a2".into())]);
    }

    #[test]
    fn the_names_of_a_stream_are_limited() {
        let many = request(Kind::Listener, &"a".repeat(NAMES_MAX[0] + 1), "");
        assert_eq!(Stream::default().handle(many), Err(Fault::TooManyNames));
    }
}
