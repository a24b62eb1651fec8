//! What the leader and an agent tell each other. Instances are named by hashes, so that a question fits into one packet.

use std::collections::BTreeMap;

use answers::digest;
use bytes::Bytes;
use go::Case as _;
use local::Local;
use local::check::Status;
use serde::{Deserialize, Serialize};
use state::catalog::NodeService;
use wire::msgpack;

/// No msgpack value begins with this byte. That tells these packets from those of `outage::exchange`.
const FIRST_BYTE: u8 = 0xc1;
/// The most instances in one question.
pub(super) const INSTANCES_MAX: usize = 40;

#[derive(Debug, Serialize, Deserialize)]
pub enum Message {
    /// This node asks for questions.
    Notice(String),
    /// From this server.
    Question(String, Question),
    Answer(Answer),
    /// This node asks for the current outputs of failing checks in the catalog. The receipt has the same number.
    WriteOutputs(String, u64),
    WroteOutputs(u64),
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Question {
    pub(super) number: u64,
    /// The hashes of each one's ID and endpoint.
    pub(super) instances: Vec<(u64, u64)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Answer {
    pub(super) number: u64,
    /// For how long the agent has not been in sync.
    pub(super) lag_s: u64,
    pub(super) instances: Vec<Standing>,
}

/// What an agent knows about an instance. The best comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Standing {
    Passing,
    Warning,
    /// A check has no result yet, or the agent has not registered the instance.
    Unknown,
    Critical,
    Gone,
}

impl Question {
    /// The answer that removes all added checks.
    #[must_use]
    pub fn withdrawal(&self) -> Answer {
        Answer { number: self.number, lag_s: 0, instances: vec![Standing::Passing; self.instances.len()] }
    }
}

impl Message {
    #[must_use]
    pub fn is_in(packet: &[u8]) -> bool {
        packet.first() == Some(&FIRST_BYTE)
    }

    #[must_use]
    pub fn decode(packet: &[u8]) -> Option<Message> {
        msgpack::from_slice(packet.strip_prefix(&[FIRST_BYTE])?).ok()
    }

    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut packet = vec![FIRST_BYTE];
        msgpack::write_to(&mut packet, self).expect("a message is small");
        packet.into()
    }
}

fn hash(text: &str) -> u64 {
    u64::from_be_bytes(*digest(&[text.lower_case().as_bytes()]).first_chunk().expect("a digest is longer"))
}

pub(super) fn hashes_of(service: &NodeService) -> (u64, u64) {
    // The catalog fills in the port of a service with several.
    let port = if service.ports.is_empty() { service.port } else { 0 };
    let endpoint = format!("{} {} {port} {}", service.service, service.address, service.socket_path);
    (hash(&service.id), hash(&endpoint))
}

/// An agent's instances, by their hashes.
#[derive(Default)]
pub struct OwnInstances {
    /// The endpoint and standing of each ID. `None` if it was deregistered.
    by_id: BTreeMap<u64, Option<(u64, Standing)>>,
    /// The best standing at each endpoint.
    by_endpoint: BTreeMap<u64, Standing>,
}

impl OwnInstances {
    #[must_use]
    pub fn of(local: &Local) -> Self {
        let mut own = OwnInstances::default();
        local.removed_services().for_each(|id| own.add_removed(id));
        local.known_statuses().for_each(|(service, status)| own.add(service, status));
        own
    }

    pub(super) fn add_removed(&mut self, id: &str) {
        self.by_id.insert(hash(id), None);
    }

    pub(super) fn add(&mut self, service: &NodeService, status: Option<Status>) {
        let (id, endpoint) = hashes_of(service);
        let standing = match status {
            Some(Status::Passing) => Standing::Passing,
            Some(Status::Warning) => Standing::Warning,
            Some(Status::Critical) => Standing::Critical,
            None => Standing::Unknown,
        };

        self.by_id.insert(id, Some((endpoint, standing)));
        self.by_endpoint.entry(endpoint).and_modify(|best| *best = standing.min(*best)).or_insert(standing);
    }

    #[must_use]
    pub fn answer(&self, question: &Question, lag_s: u64) -> Answer {
        let instances = question.instances.iter().take(INSTANCES_MAX).map(|(id, endpoint)| self.about(*id, *endpoint));
        Answer { number: question.number, lag_s, instances: instances.collect() }
    }

    fn about(&self, id: u64, endpoint: u64) -> Standing {
        match (self.by_id.get(&id), self.by_endpoint.get(&endpoint)) {
            (Some(Some((own, standing))), _) if *own == endpoint => *standing,
            // A deployment has put another ID at the same endpoint, so the catalog's record leads to that one.
            (_, Some(successor)) => *successor,
            (Some(_), None) => Standing::Gone,
            (None, None) => Standing::Unknown,
        }
    }
}
