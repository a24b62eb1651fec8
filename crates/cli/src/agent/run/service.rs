//! A service of `services run`, and the bodies that register it.
//!
//! It gets a TTL check whose ID is unique to this run. If the run is killed, that check fails, and the agent removes the
//! service. The check also shows whether the registration is still this run's.

use std::collections::BTreeSet;

use local::change::{default_check_id, renamed_id};
use serde_json::{Value, json};
use state::health::PROGRAM_RUNS;

use crate::agent::definition::{Definition, text_of, with_checks};

const TTL: &str = "10s";
/// The shortest time that agents accept.
const REMOVAL: &str = "1m";

#[derive(Clone)]
pub(super) struct Service {
    pub definition: Definition,
    pub run_check_id: String,
    flag_check: Option<FlagCheck>,
}

/// The check of `-check`.
#[derive(Clone)]
pub(super) struct FlagCheck {
    pub target: Target,
    pub interval: String,
}

#[derive(Clone, Debug)]
pub(super) enum Target {
    Url(String),
    Path(u16, String),
    Tcp(u16),
}

/// What a registration depends on besides the definition.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Circumstances {
    /// `None` while it is unknown, or not needed.
    pub node_address: Option<String>,
    /// The reason of the service's maintenance mode.
    pub maintenance: Option<String>,
}

impl Service {
    pub(super) fn new(definition: Definition, flag_check: Option<FlagCheck>) -> Self {
        let run_check_id = format!("{PROGRAM_RUNS}{}:{:08x}", definition.id(), rand::random::<u32>());
        Service { definition, run_check_id, flag_check }
    }

    pub(super) fn id(&self) -> &str {
        self.definition.id()
    }

    pub(super) fn name(&self) -> &str {
        self.definition.name()
    }

    pub(super) fn ports(&self) -> Vec<u16> {
        let body = self.definition.body();
        let named = body["Ports"].as_array().into_iter().flatten();
        let numbers = named.chain([&body]).filter_map(|holder| holder["Port"].as_u64());
        numbers.filter_map(|number| u16::try_from(number).ok()).filter(|port| *port != 0).collect()
    }

    pub(super) fn has_sidecar(&self) -> bool {
        !self.definition.body()["Connect"]["SidecarService"].is_null()
    }

    /// The address that clients get: its own, or else the node's.
    pub(super) fn address(&self, circumstances: &Circumstances) -> Option<String> {
        self.own_address().or_else(|| circumstances.node_address.clone())
    }

    /// Whether clients connect to the node's address.
    pub(super) fn uses_node_address(&self) -> bool {
        self.own_address().is_none() && !self.ports().is_empty()
    }

    pub(super) fn checks_node_address(&self) -> bool {
        let has_target = |check: &FlagCheck| matches!(check.target, Target::Path(..) | Target::Tcp(_));
        self.uses_node_address() && self.flag_check.as_ref().is_some_and(has_target)
    }

    pub(super) fn body(&self, circumstances: &Circumstances) -> Value {
        let mut body = self.definition.body();
        if let Some(FlagCheck { target, interval }) = &self.flag_check {
            let address = self.address(circumstances);
            let (kind, target) = target.at(address.as_deref().unwrap_or("localhost"));
            body["Checks"] = json!([{ kind: target, "Interval": interval }]);
        }
        with_checks(body, vec![self.run_check(circumstances)])
    }

    /// The body with only this run's check.
    pub(super) fn bare_body(&self, circumstances: &Circumstances) -> Value {
        let mut body = self.definition.body();
        body["Checks"] = json!([self.run_check(circumstances)]);
        body
    }

    /// The IDs that an agent may give to the checks of the body. It renames one whose ID another service takes.
    pub(super) fn check_ids(&self) -> BTreeSet<String> {
        let body = self.body(&Circumstances::default());
        let numbered = body["Checks"].as_array().into_iter().flatten().zip(1..);
        let ids = numbered.map(|(check, number)| match text_of(check, "CheckID") {
            "" => default_check_id(self.id(), Some(number)),
            id => id.to_owned(),
        });

        ids.flat_map(|id| [renamed_id(&id, self.id()), id]).collect()
    }

    fn own_address(&self) -> Option<String> {
        Some(text_of(&self.definition.body(), "Address").to_owned()).filter(|address| !address.is_empty())
    }

    fn run_check(&self, circumstances: &Circumstances) -> Value {
        let mut check = json!({ "CheckID": self.run_check_id, "Name": "The program runs", "TTL": TTL });
        // The removal of the service would end its maintenance mode.
        if circumstances.maintenance.is_none() {
            check["DeregisterCriticalServiceAfter"] = json!(REMOVAL);
        }
        check
    }
}

impl Target {
    pub(super) fn parse(given: &str, port: u16) -> Result<Target, String> {
        let lower = given.to_ascii_lowercase();

        if lower.starts_with("http://") || lower.starts_with("https://") {
            Ok(Target::Url(given.to_owned()))
        } else if lower != "tcp" && !given.starts_with('/') {
            Err(format!("-check must be a path such as /health, a URL, or tcp, not {}", go::quote(given)))
        } else if port == 0 {
            Err(format!("-check={given} needs -port"))
        } else if lower == "tcp" {
            Ok(Target::Tcp(port))
        } else {
            Ok(Target::Path(port, given.to_owned()))
        }
    }

    /// The field of the check's definition, and its value.
    fn at(&self, address: &str) -> (&'static str, String) {
        match self {
            Target::Url(url) => ("HTTP", url.clone()),
            Target::Path(port, path) => ("HTTP", format!("http://{}{path}", join_host_port(address, *port))),
            Target::Tcp(port) => ("TCP", join_host_port(address, *port)),
        }
    }
}

pub(super) fn join_host_port(host: &str, port: u16) -> String {
    if host.contains(':') && !host.starts_with('[') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Circumstances, Definition, FlagCheck, Service, Target};

    fn check(given: &str, own_address: &str, node_address: Option<&str>) -> String {
        let definition = Definition::new(json!({ "Name": "web", "Address": own_address, "Port": 80 }));
        let check = FlagCheck { target: Target::parse(given, 80).unwrap(), interval: "2s".to_owned() };
        let circumstances = Circumstances { node_address: node_address.map(str::to_owned), maintenance: None };

        let body = Service::new(definition, Some(check)).body(&circumstances);
        let target = |kind| Some(format!("{kind} {}", body["Checks"][0][kind].as_str()?));
        target("HTTP").or_else(|| target("TCP")).unwrap()
    }

    #[test]
    fn a_check_goes_to_the_address_that_clients_get() {
        assert_eq!(check("/health?a=1", "", Some("10.0.0.1")), "HTTP http://10.0.0.1:80/health?a=1");
        assert_eq!(check("/", "", Some("fd00::1")), "HTTP http://[fd00::1]:80/");
        assert_eq!(check("/", "", None), "HTTP http://localhost:80/");
        assert_eq!(check("TCP", "::1", Some("10.0.0.1")), "TCP [::1]:80");
        assert_eq!(check("https://web/up", "10.0.0.1", None), "HTTP https://web/up");
    }

    #[test]
    fn a_check_needs_a_known_form_and_a_port() {
        assert_eq!(Target::parse("/health", 0).unwrap_err(), "-check=/health needs -port");
        assert!(Target::parse("health", 80).unwrap_err().starts_with("-check must be a path"));
        assert!(Target::parse("https://web/up", 0).is_ok());
    }
}
