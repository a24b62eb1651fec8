//! Sidecar proxies: proxies that are registered as part of a service's definition.
//!
//! Invariants: a sidecar's id is its service's id with a suffix, so that registering again replaces it; it is removed
//! with its service.
//! Not here: the proxy itself and its configuration (the mesh).

use std::ops::RangeInclusive;

use state::Error;
use state::catalog::{CONNECT_PROXY, NodeService, faults, faults_text};
use wire::duration::GoDuration;

use crate::Local;
use crate::check::definition::CheckType;
use crate::service::ServiceDefinition;

/// Appended to the id and the name of the service.
const SUFFIX: &str = "-sidecar-proxy";
/// The default address at which a proxy reaches its service.
const LOCAL_ADDRESS: &str = "127.0.0.1";
/// The interval of the check that connects to the proxy.
const LISTENING_INTERVAL: GoDuration = GoDuration(10 * 1_000_000_000);

/// A sidecar that is to be registered.
#[derive(Debug, Clone)]
pub(crate) struct Sidecar {
    /// If the port is zero, one is assigned.
    pub service: NodeService,
    pub checks: Vec<CheckType>,
    /// If empty, the service's token is used.
    pub token: String,
}

/// The id of a service's sidecar.
#[must_use]
pub(crate) fn id_of(service_id: &str) -> String {
    format!("{service_id}{SUFFIX}")
}

impl ServiceDefinition {
    /// The sidecar in this definition, with the values that it inherits from the service.
    pub(crate) fn sidecar(&self) -> Result<Option<Sidecar>, Error> {
        let Some(written) = self.connect.as_ref().and_then(|connect| connect.sidecar_service.as_deref()) else {
            return Ok(None);
        };
        state::catalog::refuse_bad_meta("", Some(&written.meta))
            .map_err(|reason| Error::invalid(format!("Invalid SidecarService: {reason}")))?;
        let parent = self.node_service();
        let mut sidecar = written.node_service();
        sidecar.id = id_of(&parent.id);
        fill(&mut sidecar.kind, CONNECT_PROXY);
        fill(&mut sidecar.service, &format!("{}{SUFFIX}", parent.service));
        fill(&mut sidecar.address, &parent.address);
        if sidecar.meta.is_none() {
            sidecar.meta.clone_from(&parent.meta);
        }
        if sidecar.tags.is_empty() {
            sidecar.tags.clone_from(&parent.tags);
        }
        if sidecar.locality.is_none() {
            sidecar.locality.clone_from(&parent.locality);
        }
        let proxy = &mut sidecar.proxy;
        fill(&mut proxy.destination_service_name, &parent.service);
        fill(&mut proxy.destination_service_id, &parent.id);
        if proxy.local_service_socket_path.is_empty() {
            let is_placed = !proxy.local_service_address.is_empty() && proxy.local_service_port > 0;
            if !is_placed && !parent.socket_path.is_empty() {
                proxy.local_service_socket_path.clone_from(&parent.socket_path);
            } else if !is_placed {
                fill(&mut proxy.local_service_address, LOCAL_ADDRESS);
                if proxy.local_service_port < 1 {
                    proxy.local_service_port = parent.port;
                }
            }
        }
        let faults = faults(&sidecar, true);
        if !faults.is_empty() {
            return Err(Error::invalid(format!("Failed Validation: {}", faults_text(&faults))));
        }
        let checks = written.all_checks().cloned().collect();
        Ok(Some(Sidecar { service: sidecar, checks, token: written.token.clone() }))
    }
}

fn fill(field: &mut String, default: &str) {
    if field.is_empty() {
        default.clone_into(field);
    }
}

impl Sidecar {
    /// Fills in the default port and checks where none were given.
    pub(crate) fn apply_defaults(&mut self, local: &Local, ports: &RangeInclusive<i64>) -> Result<(), Error> {
        if self.service.port < 1 {
            self.service.port = free_port(local, &self.service.id, ports)?;
        }
        self.service.imply_addresses();
        if self.checks.is_empty() {
            self.checks = default_checks(&self.service);
        }
        Ok(())
    }
}

/// The sidecar's existing port, or the lowest one that no local service uses.
fn free_port(local: &Local, id: &str, ports: &RangeInclusive<i64>) -> Result<i64, Error> {
    let in_range = |port: &i64| *port > 0 && ports.contains(port);
    if let Some(own) = local.service(id).map(|local| local.service.port).filter(in_range) {
        return Ok(own);
    }
    let taken: std::collections::BTreeSet<i64> = local.services().map(|local| local.service.port).collect();
    let is_enabled = *ports.start() > 0 && *ports.end() > 0;
    let free = ports.clone().find(|port| !taken.contains(port));
    free.filter(|_| is_enabled).ok_or_else(|| {
        Error::failed(if is_enabled {
            format!(
                "no port provided for sidecar_service and none left in the configured range [{}, {}]",
                ports.start(),
                ports.end()
            )
        } else {
            "no port provided for sidecar_service and auto-assignment disabled in config".to_owned()
        })
    })
}

/// A check that the proxy listens, and an alias of the service's health.
pub(crate) fn default_checks(sidecar: &NodeService) -> Vec<CheckType> {
    let host = match sidecar.address.as_str() {
        "" => &sidecar.proxy.local_service_address,
        address => address,
    };
    let tcp =
        if host.contains(':') { format!("[{host}]:{}", sidecar.port) } else { format!("{host}:{}", sidecar.port) };
    let service_id = sidecar.id.strip_suffix(SUFFIX).unwrap_or(&sidecar.id);
    vec![
        CheckType {
            name: "Connect Sidecar Listening".to_owned(),
            tcp,
            interval: LISTENING_INTERVAL,
            ..CheckType::default()
        },
        CheckType {
            name: format!("Connect Sidecar Aliasing {service_id}"),
            alias_service: service_id.to_owned(),
            ..CheckType::default()
        },
    ]
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use state::catalog::NodeService;

    use super::{Sidecar, free_port};
    use crate::service::{Connect, ServiceDefinition};
    use crate::{Local, LocalService, Settings, Source};

    fn parent(sidecar: ServiceDefinition) -> ServiceDefinition {
        ServiceDefinition {
            id: "w1".into(),
            name: "web".into(),
            port: 80,
            tags: vec!["a".into()],
            connect: Some(Connect { native: false, sidecar_service: Some(Box::new(sidecar)) }),
            ..ServiceDefinition::default()
        }
    }

    fn settled(sidecar: ServiceDefinition, local: &Local) -> Sidecar {
        let mut sidecar = parent(sidecar).sidecar().unwrap().unwrap();
        sidecar.apply_defaults(local, &(21000..=21001)).unwrap();
        sidecar
    }

    #[test]
    fn a_sidecar_inherits_unset_fields() {
        let sidecar = settled(ServiceDefinition::default(), &Local::new(Settings::default()));
        let (service, proxy) = (&sidecar.service, &sidecar.service.proxy);
        assert_eq!((service.id.as_str(), service.service.as_str()), ("w1-sidecar-proxy", "web-sidecar-proxy"));
        assert_eq!((service.kind.as_str(), service.port), ("connect-proxy", 21000));
        assert_eq!(service.tags, ["a"]);
        assert_eq!((proxy.destination_service_name.as_str(), proxy.destination_service_id.as_str()), ("web", "w1"));
        assert_eq!((proxy.local_service_address.as_str(), proxy.local_service_port), ("127.0.0.1", 80));
        assert_eq!(sidecar.checks[0].tcp, "127.0.0.1:21000");
        assert_eq!(sidecar.checks[1].alias_service, "w1");
        let own = ServiceDefinition { name: "other".into(), tags: vec!["z".into()], port: 9, ..Default::default() };
        let sidecar = settled(own, &Local::new(Settings::default()));
        assert_eq!((sidecar.service.service.as_str(), sidecar.service.port), ("other", 9));
        assert_eq!(sidecar.service.tags, ["z"]);
    }

    #[test]
    fn ports_are_kept_and_run_out() {
        let mut local = Local::new(Settings::default());
        let ports = 21000..=21001;
        let service = |port| {
            let service = Arc::new(NodeService { port, ..NodeService::default() });
            let (written, token) = (Arc::clone(&service), String::new());
            Some(LocalService { service, written, token, source: Source::Api, is_sidecar: false, serial: 0 })
        };
        local.set_service("a", service(21000));
        assert_eq!(free_port(&local, "b", &ports).unwrap(), 21001);
        assert_eq!(free_port(&local, "a", &ports).unwrap(), 21000);
        local.set_service("c", service(21001));
        assert_eq!(
            free_port(&local, "b", &ports).unwrap_err().to_string(),
            "no port provided for sidecar_service and none left in the configured range [21000, 21001]"
        );
        assert_eq!(
            free_port(&local, "b", &(-1..=-1)).unwrap_err().to_string(),
            "no port provided for sidecar_service and auto-assignment disabled in config"
        );
    }
}
