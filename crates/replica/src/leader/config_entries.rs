//! Writes settings of the agent's configuration to the replicated state (`config_entries.bootstrap`, `autopilot`),
//! unless they exist there already. It also starts the assignment of virtual IPs.

use state::autopilot::AutopilotSetConfigRequest;
use state::config_entry::{ConfigEntryRequest, Op};
use state::{Command, Index};

use super::TaskContext;

/// The commands that create the missing settings, each with a prefix for its error message.
pub(super) fn missing(look: &TaskContext<'_>) -> Vec<(Command, String)> {
    let datacenter = &look.settings.datacenter;
    let autopilot = look.settings.autopilot.as_ref().filter(|_| look.state.autopilot_config().is_none());
    let autopilot = autopilot.map(|config| {
        // A check-and-set with index zero writes only if there is none yet.
        let request = AutopilotSetConfigRequest { datacenter: datacenter.clone(), config: config.clone(), cas: true };
        (Command::Autopilot(request), "failed to initialize config".to_owned())
    });
    let entries = look.settings.config_entries.iter().filter(|entry| !look.state.has_config_entry(entry));
    let entries = entries.map(|entry| {
        let mut entry = entry.clone();
        entry.modify_index = Index(0);
        let what = format!("Failed to apply configuration entry {:?} / {:?}", entry.kind(), entry.name());
        let request = ConfigEntryRequest { op: Op::UpsertCas, datacenter: datacenter.clone(), entry: Box::new(entry) };
        (Command::ConfigEntry(request), what)
    });
    let virtual_ips = state::virtual_ip::enabling(look.state).filter(|_| look.settings.node.is_some());
    let virtual_ips = virtual_ips.map(|command| (command, "failed to enable virtual IPs".to_owned()));
    autopilot.into_iter().chain(virtual_ips).chain(entries).collect()
}

#[cfg(test)]
mod tests {
    use state::config_entry::Entry;
    use state::{Index, autopilot};

    use super::missing;
    use crate::leader::tests::Scene;

    #[test]
    fn missing_settings_are_created_once() {
        let mut scene = Scene::default();
        assert!(missing(&scene.look()).is_empty(), "nothing is configured");
        scene.settings.autopilot = Some(autopilot::Config { min_quorum: 3, ..Default::default() });
        let tree = serde_json::json!({ "Kind": "service-defaults", "Name": "web", "Protocol": "http" });
        scene.settings.config_entries = vec![Entry::from_tree(&tree).unwrap()];
        let commands = missing(&scene.look());
        assert_eq!(commands.len(), 2);
        for (at, (mut command, _)) in commands.into_iter().enumerate() {
            command.prepare(&scene.state).unwrap();
            scene.state.apply(Index(at as u64 + 1), command);
        }
        assert_eq!(scene.state.autopilot_config().unwrap().min_quorum, 3);
        assert!(missing(&scene.look()).is_empty());
    }
}
