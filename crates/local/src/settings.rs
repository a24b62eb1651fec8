//! The part of the configuration that the rules need.

use std::ops::RangeInclusive;
use std::time::Duration;

use state::Error;
use state::catalog::Node;

use crate::Source;
use crate::check::definition::{CheckType, Kind};

#[derive(Debug, Clone)]
pub struct Settings {
    /// This node as it is registered.
    pub node: Node,
    /// With ACLs, the agent may not see all of its node's records in the catalog.
    pub has_acls: bool,
    /// Whether there is a data directory.
    pub is_durable: bool,
    pub sync_interval: Duration,
    /// How long a change of only a check's output may wait.
    pub check_update_interval: Duration,
    /// How long an answer waits for the catalog.
    pub catalog_patience: Duration,
    pub check_output_max: usize,
    pub discard_check_output: bool,
    pub check_deregister_interval_min: Duration,
    pub check_reap_interval: Duration,
    pub enable_local_script_checks: bool,
    pub enable_remote_script_checks: bool,
    /// The kinds of checks that cannot run on this machine, and why.
    pub unavailable: Vec<(Kind, String)>,
    pub sidecar_ports: RangeInclusive<i64>,
    pub expose_ports: RangeInclusive<i64>,
}

impl Default for Settings {
    /// Consul's defaults, for an agent with a data directory.
    fn default() -> Self {
        Settings {
            node: Node::default(),
            has_acls: false,
            is_durable: true,
            sync_interval: Duration::from_secs(60),
            check_update_interval: Duration::from_secs(300),
            catalog_patience: Duration::from_secs(7),
            check_output_max: crate::check::output::DEFAULT_BYTES_MAX,
            discard_check_output: false,
            check_deregister_interval_min: Duration::from_secs(60),
            check_reap_interval: Duration::from_secs(30),
            enable_local_script_checks: false,
            enable_remote_script_checks: false,
            unavailable: Vec::new(),
            sidecar_ports: 21000..=21255,
            expose_ports: 21500..=21755,
        }
    }
}

impl Settings {
    /// Fails if this agent may not or cannot run the check.
    pub(crate) fn admit(&self, check: &CheckType, source: Source) -> Result<(), Error> {
        match source {
            _ if !check.is_script() => {}
            Source::Config if !self.enable_local_script_checks => {
                return Err(Error::failed(
                    "Scripts are disabled on this agent; to enable, configure 'enable_script_checks' or 'enable_local_script_checks' to true",
                ));
            }
            Source::Api if !self.enable_remote_script_checks => {
                return Err(Error::failed(
                    "Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' to true",
                ));
            }
            Source::Config | Source::Api => {}
        }
        let kind = check.kind().ok_or_else(|| Error::failed("Check type is not valid"))?;
        let fault = self.unavailable.iter().find(|(unavailable, _)| *unavailable == kind);
        fault.map_or(Ok(()), |(_, fault)| Err(Error::failed(fault.clone())))
    }
}

#[cfg(test)]
mod tests {
    use wire::duration::GoDuration;

    use super::{CheckType, Kind, Settings, Source};

    #[test]
    fn scripts_need_the_setting_for_their_source() {
        let script =
            CheckType { script_args: vec!["true".into()], interval: GoDuration::from_secs(1), ..CheckType::default() };
        let refusal = |source, enable_local_script_checks, enable_remote_script_checks| {
            let settings = Settings { enable_local_script_checks, enable_remote_script_checks, ..Settings::default() };
            settings.admit(&script, source).err().map(|error| error.to_string()).unwrap_or_default()
        };
        assert_eq!(refusal(Source::Config, true, false), "");
        assert_eq!(refusal(Source::Api, true, true), "");
        assert!(refusal(Source::Api, true, false).starts_with("Scripts are disabled on this agent from remote calls;"));
        assert!(refusal(Source::Config, false, true).starts_with("Scripts are disabled on this agent;"));
    }

    #[test]
    fn a_kind_that_the_machine_lacks_is_refused() {
        let settings = Settings { unavailable: vec![(Kind::OsService, "not here".into())], ..Settings::default() };
        let every_second = CheckType { interval: GoDuration::from_secs(1), ..CheckType::default() };
        let service = CheckType { os_service: "cron".into(), ..every_second.clone() };
        assert_eq!(settings.admit(&service, Source::Api).unwrap_err().to_string(), "not here");
        settings.admit(&CheckType { tcp: "db:1".into(), ..every_second }, Source::Api).unwrap();
    }
}
