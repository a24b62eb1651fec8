//! Gauges about an agent: the health of its pools and its cluster, and the size of the state.

use gossip::serf::member::{Member, MemberStatus};
use metrics::gauge;
use state::State;

use super::services::ServiceGauges;
use crate::Agent;

/// Sets `consul.version`.
pub fn record_version(version: &'static str) {
    gauge!("consul.version", "version" => version, "pre_release" => "").set(1);
}

impl Agent {
    /// Sets the gauges of the gossip pools and the caches and, on a server, those of raft and autopilot.
    pub async fn report_health(&self) {
        self.report_pools().await;
        for (part, bytes) in self.cluster().memory_by_part() {
            gauge!("curule.memory.bytes", "part" => part).set(bytes as f64);
        }

        if let Some(features) = self.cluster().features() {
            let members = self.lan_view().unwrap_or_default();
            let alive: Vec<String> =
                alive(&members, "consul").filter_map(|server| server.tags.get("id").cloned()).collect();
            features.server.report(&alive).await;
            features.backups.report_backups();
        }
    }

    /// Sets the gauges of services on the leader, and ends them on other servers. Pass the result to the next call.
    pub async fn report_services(&self, mut gauges: ServiceGauges) -> ServiceGauges {
        let state = self.cluster().server().filter(|server| server.is_leader()).map(|server| server.state());
        let recording = tokio::task::spawn_blocking(move || {
            gauges.record(state.as_deref());
            gauges
        });
        // It fails only when the runtime shuts down.
        recording.await.unwrap_or_default()
    }

    /// Sets `consul.members.*` and `consul.state.*`, if this agent is a server.
    pub async fn report_usage(&self) {
        let Some(state) = self.cluster().state() else { return };
        let datacenter = self.settings().datacenter.clone();
        let members = self.lan_view().unwrap_or_default();
        for (name, role) in [("consul.members.servers", "consul"), ("consul.members.clients", "node")] {
            gauge!(name, "datacenter" => datacenter.clone()).set(alive(&members, role).count() as f64);
        }
        // This walks all instances. It fails only when the runtime shuts down.
        let _ = tokio::task::spawn_blocking(move || record_state(&datacenter, &state)).await;
    }
}

fn alive<'a>(members: &'a [Member], role: &'a str) -> impl Iterator<Item = &'a Member> {
    let has_role = move |member: &&Member| member.tags.get("role").is_some_and(|own| own == role);
    members.iter().filter(|member| member.status == MemberStatus::Alive).filter(has_role)
}

fn record_state(datacenter: &str, state: &State) {
    let services = state::usage::services(state);
    let counts = [
        ("consul.state.nodes", services.nodes),
        ("consul.state.services", services.services),
        ("consul.state.service_instances", services.service_instances),
        ("consul.state.billable_service_instances", services.billable_service_instances),
        ("consul.state.kv_entries", state::usage::keys(state)),
        ("consul.state.peerings", state.peerings(&mut state::ReadSet::default()).count() as _),
        ("curule.kv.expiring", state.expiring_key_count() as _),
        ("curule.kv.history.bytes", state.retentions().map(|retention| retention.bytes).sum::<u64>() as _),
    ];
    for (name, count) in counts {
        gauge!(name, "datacenter" => datacenter.to_owned()).set(count as f64);
    }
    for (kind, count) in services.connect_service_instances {
        gauge!("consul.state.connect_instances", "datacenter" => datacenter.to_owned(), "kind" => kind)
            .set(count as f64);
    }
    for (kind, count) in state::usage::config_entries(state) {
        gauge!("consul.state.config_entries", "datacenter" => datacenter.to_owned(), "kind" => kind).set(count as f64);
    }
}
