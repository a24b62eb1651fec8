//! What an agent tells others about its services. It has no names, so it reveals little and fits into one packet.

use go::Case as _;
use serde::{Deserialize, Serialize};
use state::catalog::NodeService;
use state::health::{CRITICAL, PASSING, WARNING};
use state::kv::Octets;

use crate::digest;

/// With more services, those that pass are left out.
const SERVICES_MAX: usize = 200;
const ID_BYTES: usize = 4;

/// The status of a check, or the worst of several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    Passing,
    Warning,
    Critical,
    /// A check has no result yet. Older releases read it as critical.
    Unknown,
}

impl Health {
    /// The worst of these statuses.
    pub fn of<'a>(statuses: impl IntoIterator<Item = &'a str>) -> Health {
        let health = |status| match status {
            PASSING => Health::Passing,
            CRITICAL => Health::Critical,
            _ => Health::Warning,
        };
        statuses.into_iter().map(health).max().unwrap_or(Health::Passing)
    }

    pub(super) fn status(self) -> &'static str {
        [PASSING, WARNING, CRITICAL, CRITICAL][self as usize]
    }

    fn of_byte(byte: u8) -> Health {
        [Health::Passing, Health::Warning, Health::Critical, Health::Unknown][usize::from(byte.min(3))]
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The worst of the node's own checks.
    #[serde(rename = "N")]
    node: u8,
    /// For each service: the start of its identity's hash, and the worst of its checks. The same for each endpoint follows,
    /// as far as there is room.
    #[serde(rename = "S")]
    services: Octets,
    /// The worst health that a service may have if it is left out. `None` if none is.
    #[serde(rename = "O", skip_serializing_if = "Option::is_none")]
    omitted: Option<u8>,
}

/// What a report says about an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Said {
    Health(Health),
    /// It is deregistered, and an instance with this health may have its endpoint now.
    Replaced(Health),
    Deregistered,
    Nothing,
}

/// An instance that is registered again with another name or address is another one.
fn identity(service: &NodeService) -> String {
    format!("{} {}", service.id, endpoint(service))
}

fn endpoint(service: &NodeService) -> String {
    // The catalog fills in the port of a service with several.
    let port = if service.ports.is_empty() { service.port } else { 0 };
    format!("{} {} {port}", service.service, service.address)
}

fn short_id(id: &str) -> [u8; ID_BYTES] {
    *digest(&[id.lower_case().as_bytes()]).first_chunk().expect("a digest is longer")
}

impl Report {
    /// The health of a service includes the checks of its node. `node` is the worst of those alone.
    pub fn new<'a>(node: Health, services: impl IntoIterator<Item = (&'a NodeService, Health)>) -> Report {
        let name = |(service, health)| ((health, short_id(&identity(service))), (health, short_id(&endpoint(service))));
        let (mut rows, mut endpoints): (Vec<_>, Vec<_>) = services.into_iter().map(name).unzip();
        rows.sort_unstable_by(|one, other| other.cmp(one));
        let omitted = rows.get(SERVICES_MAX).map(|(health, _)| *health as u8);

        // The best instance at an endpoint is found first.
        endpoints.sort_unstable_by_key(|&(health, id)| (health == Health::Critical, health, id));
        endpoints.dedup();

        let rows = rows.into_iter().chain(endpoints).take(SERVICES_MAX);
        let bytes = rows.flat_map(|(health, id)| id.into_iter().chain([health as u8]));
        Report { node: node as u8, services: Octets(bytes.collect()), omitted }
    }

    #[must_use]
    pub fn about(&self, service: &NodeService) -> Said {
        let node = Health::of_byte(self.node);
        let rows = self.services.0.as_chunks::<{ ID_BYTES + 1 }>().0;
        let find = |name: String| {
            let id = short_id(&name);
            rows.iter().find(|row| row.starts_with(&id)).map(|row| Health::of_byte(row[ID_BYTES]).max(node))
        };

        match (find(identity(service)), self.omitted.map(Health::of_byte)) {
            (Some(health), _) => Said::Health(health),
            (None, Some(omitted)) if omitted <= node => Said::Health(node),
            (None, Some(_)) => Said::Nothing,
            (None, None) => {
                let may_lack_it = rows.len() >= SERVICES_MAX;
                find(endpoint(service))
                    .or(may_lack_it.then_some(Health::Unknown))
                    .map_or(Said::Deregistered, Said::Replaced)
            }
        }
    }

    /// Never zero.
    pub(super) fn version(&self) -> u32 {
        let hash = digest(&[&[self.node], self.omitted.as_slice(), &self.services.0]);
        u32::from_be_bytes(*hash.first_chunk().expect("a digest is longer")).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::Health::{Critical, Passing, Unknown, Warning};
    use super::{NodeService, Report, SERVICES_MAX, Said};

    fn web(id: impl ToString, port: i64) -> NodeService {
        NodeService { id: id.to_string(), port, ..NodeService::default() }
    }

    #[test]
    fn only_a_deregistered_instance_gets_the_health_of_its_endpoint() {
        let report = Report::new(Warning, [(&web("Replica", 80), Passing), (&web("primary", 80), Critical)]);

        let said =
            [("replica", 80), ("primary", 80), ("old", 80), ("old", 81)].map(|(id, port)| report.about(&web(id, port)));
        assert_eq!(said, [Said::Health(Warning), Said::Health(Critical), Said::Replaced(Warning), Said::Deregistered]);
    }

    #[test]
    fn a_large_report_fits_into_a_packet_and_keeps_the_failures() {
        let all: Vec<_> = (0..5000).map(|at| web(at, at)).collect();
        let report = |count, failing| {
            Report::new(Passing, (0..count).map(|at: usize| (&all[at], if at < failing { Critical } else { Passing })))
        };
        assert_eq!(
            [7, 4999].map(|at| report(5000, 10).about(&all[at])),
            [Said::Health(Critical), Said::Health(Passing)]
        );
        assert_eq!(report(SERVICES_MAX, 0).about(&web("old", 7)), Said::Replaced(Unknown));

        let overfull = report(5000, SERVICES_MAX + 1);
        assert_eq!(overfull.about(&all[4999]), Said::Nothing);
        assert!(wire::msgpack::to_vec(&overfull).unwrap().len() < 1050);
    }
}
