//! The requests of clients.
//!
//! Each registration has its own version, which is the port of the service. It comes with a check whose notes name that
//! version, and that no client removes by itself. So an instance without its check can be recognized anywhere.

use local::change::Change;
use local::check::Status;
use local::check::definition::{CheckDefinition, CheckType};
use local::service::{Connect, ServiceDefinition};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use wire::duration::GoDuration;

pub(super) const SERVICES: [&str; 3] = ["a", "b", "c"];
/// The ID of a check that different services use.
pub(super) const SHARED: &str = "shared";
pub(super) const TTL_SECONDS: i64 = 40;
/// The service of the configuration file.
pub(super) const CONFIGURED: &str = "file";

/// What a request should bring about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Intent {
    /// The service has this version, or is gone.
    Version(Option<i64>),
    /// The TTL check of the service has this status.
    Status(Status),
    Other,
}

pub(super) fn ttl_id(service: &str) -> String {
    format!("{service}:ttl")
}

fn ttl_check(check_id: String) -> CheckType {
    CheckType { check_id, name: "ttl".into(), ttl: GoDuration::from_secs(TTL_SECONDS), ..CheckType::default() }
}

fn guard(check_id: String, version: i64) -> CheckType {
    let (tcp, interval) = (format!("127.0.0.1:{version}"), GoDuration::from_secs(5));
    CheckType { check_id, name: "guard".into(), notes: version.to_string(), tcp, interval, ..CheckType::default() }
}

pub(super) fn configured(version: i64) -> ServiceDefinition {
    let checks = vec![guard(format!("{CONFIGURED}:{}", version % 2), version)];
    ServiceDefinition { name: CONFIGURED.into(), port: version, checks, ..ServiceDefinition::default() }
}

pub(super) struct Clients {
    pub last_version: i64,
    /// The service that may have the shared check.
    pub holder: Option<&'static str>,
    /// Other services use its ID at the same time.
    pub has_twins: bool,
    /// The agent's token may read services. Otherwise it cannot find moved checks or overridden tags after a restart.
    pub agent_reads_services: bool,
}

impl Clients {
    pub(super) fn request(&mut self, service: &'static str, rng: &mut StdRng) -> (Change, Intent) {
        let (id, token) = (service.to_owned(), String::new());
        let change = match rng.random_range(0..20) {
            0..6 => return self.registration(service, rng),
            6..9 => {
                self.holder = self.holder.filter(|holder| *holder != service);
                return (Change::DeregisterService { id, order: None }, Intent::Version(None));
            }
            9..16 => {
                let status = *[Status::Passing, Status::Passing, Status::Warning, Status::Critical]
                    .choose(rng)
                    .expect("a choice");
                let output = rng.random_range(0..3).to_string();
                let heartbeat = Change::Heartbeat { id: ttl_id(service), status, output, uses_default_token: false };
                return (heartbeat, Intent::Status(status));
            }
            16 => {
                let mut check = ttl_check(format!("{service}:extra"));
                check.deregister_critical_service_after = GoDuration::from_secs(1);
                let definition = Box::new(CheckDefinition { service_id: id, check, ..CheckDefinition::default() });
                // This token may not write the service under its other name.
                Change::RegisterCheck { definition, token: service.to_owned() }
            }
            17 => Change::DeregisterCheck { id: format!("{service}:extra") },
            18 => Change::EnterMaintenance {
                service_id: rng.random::<bool>().then_some(id),
                reason: String::new(),
                token,
            },
            _ => Change::LeaveMaintenance { service_id: rng.random::<bool>().then_some(id) },
        };
        (change, Intent::Other)
    }

    fn registration(&mut self, service: &'static str, rng: &mut StdRng) -> (Change, Intent) {
        self.last_version += 1;
        let version = self.last_version;
        let may_share = self.has_twins || self.holder.is_none_or(|holder| holder == service);
        let shares = self.agent_reads_services && may_share && rng.random_ratio(1, 3);
        let guard_id = if shares { SHARED.to_owned() } else { format!("{service}:{}", rng.random_range(0..3)) };
        self.holder = if shares { Some(service) } else { self.holder };
        let other_name = format!("{service}-new");
        let name = if rng.random_ratio(1, 6) { other_name.clone() } else { service.to_owned() };
        // A token for one name cannot rename the service in place. The agent has to find that out after a restart.
        let token =
            if self.agent_reads_services && rng.random() { name.clone() } else { format!("{service} {other_name}") };
        let sidecar =
            ServiceDefinition { token: format!("{token} {name}-sidecar-proxy"), ..ServiceDefinition::default() };
        let has_sidecar = self.agent_reads_services && rng.random_ratio(1, 6);
        let definition = Box::new(ServiceDefinition {
            id: service.to_owned(),
            name,
            port: version,
            tags: vec![rng.random_ratio(1, 5).to_string()],
            enable_tag_override: self.agent_reads_services && service == SERVICES[0],
            checks: vec![guard(guard_id, version), ttl_check(ttl_id(service))],
            connect: has_sidecar.then(|| Connect { native: false, sidecar_service: Some(Box::new(sidecar)) }),
            ..ServiceDefinition::default()
        });
        (Change::RegisterService { definition, token, replace_checks: rng.random() }, Intent::Version(Some(version)))
    }
}
