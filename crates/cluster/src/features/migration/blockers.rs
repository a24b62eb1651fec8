//! The reasons not to follow a Consul cluster, or not to take it over.

use acl::Secret;
use bridge::Journal;
use state::ReadSet;
use state::consul::Version;
use state::federation_state::server_gateways;

use super::{ConsulServer, Migration, refused};
use crate::Error;
use crate::features::replication::{Replication, ReplicationStatus};
use crate::route::endpoint::Endpoint as _;
use crate::tokens::endpoint::{Allowed, AuthorizationRequest, Authorize};

/// Older versions lack some of the commands that Curule writes, and newer ones may have rules that Curule lacks.
const SUPPORTED: std::ops::Range<Version> = Version([1, 16, 0])..Version([2, 2, 0]);
/// A bridge that lacks more entries than this has not caught up.
const LAG_MAX: u64 = 1000;
const SILENCE_MAX: std::time::Duration = std::time::Duration::from_secs(3);
const NAMES_MAX: usize = 10;

impl Migration {
    /// The version whose rules a migration from these servers applies.
    pub(super) fn version_to_follow(&self, allows_untested: bool) -> Result<Version, Error> {
        let pool = self.pool();
        let own = self.server.position().borrow().configuration.clone();
        if let Some((_, name)) = pool.curule.iter().find(|(id, _)| own.peer(id).is_none()) {
            return Err(refused(format!(
                "the Curule server {name} is not in this server's cluster. Wait for it, or stop it"
            )));
        }
        let mut alive = pool.consul.iter().filter(|server| server.is_alive);
        let first =
            alive.clone().next().ok_or_else(|| refused("no Consul server is known. Join their gossip pool first"))?;
        if let Some(obstacle) = alive.find_map(|server| self.obstacle_of(server, first.version)) {
            return Err(refused(obstacle));
        }
        match first.version {
            version if !SUPPORTED.contains(&version) => Err(refused(format!(
                "a live migration from Consul {version} is not supported yet. It needs 1.16 to 2.1; use `import` otherwise"
            ))),
            version if version != Version::ASSUMED && !allows_untested => Err(refused(format!(
                "the migration is tested only with Consul {}, and these servers run {version}. To go on, add -allow-untested-version",
                Version::ASSUMED
            ))),
            version => Ok(version),
        }
    }

    pub(super) fn obstacle_of(&self, server: &ConsulServer, version: Version) -> Option<String> {
        let obstacle = if server.is_enterprise {
            "runs Consul Enterprise. Curule replaces only the community edition".to_owned()
        } else if server.has_acls != self.server.acls_enabled() {
            "differs from this server in acl.enabled".to_owned()
        } else if server.version != version {
            format!("runs Consul {}, but the migration is for {version}", server.version)
        } else {
            return None;
        };
        Some(format!("server {} {obstacle}", server.name))
    }

    /// How many committed entries the bridge lacks. `None` if it does not hear from Consul's leader.
    pub(super) fn lag(&self, journal: &Journal) -> Option<u64> {
        let report = self.report.lock();
        let is_member = journal.configuration().members().any(|(server, _)| server.id == journal.bridge().id);
        let commit = report.contact.as_ref().filter(|_| report.silence() < Some(SILENCE_MAX))?.commit;
        (commit > 0).then(|| commit.saturating_sub(journal.commit().index).max(u64::from(!is_member)))
    }

    pub(super) fn has_caught_up_with_consul(&self, journal: &Journal) -> bool {
        let is_member = journal.committed_configuration().members().any(|(server, _)| server.id == journal.bridge().id);
        is_member && self.lag(journal).is_some_and(|lag| lag <= LAG_MAX)
    }

    /// Everything that stands against a take-over now.
    pub(super) async fn blockers(&self, accepts_answers: bool) -> Result<Vec<String>, Error> {
        let (report, state, pool) = (self.server.servers_report().await?, self.server.state(), self.pool());
        let Some(migration) = state.migration() else { return Ok(Vec::new()) };
        let (journal, mut blockers) = (&migration.journal, Vec::new());
        if !self.has_caught_up_with_consul(journal) {
            blockers.push("Curule has not caught up with Consul's log".to_owned());
        }
        if !migration.unreadable.is_zero() {
            blockers.push(format!("Curule could not read entry {} of Consul's log", migration.unreadable));
        }
        let weak = report.servers.iter().filter(|server| !server.healthy || !server.voter);
        blockers.extend(weak.map(|server| format!("Curule's server {} is not a healthy voter", server.name)));
        for (peer, votes) in journal.configuration().members().filter(|(peer, _)| peer.id != journal.bridge().id) {
            blockers.extend(match pool.consul.iter().find(|server| server.id == peer.id) {
                Some(server) if server.is_alive && votes => self.obstacle_of(server, migration.version),
                Some(server) => Some(format!("Consul's server {} is not a live voter", server.name)),
                None => Some(format!("Consul's configuration has {}, which is not one of its servers", peer.address)),
            });
        }
        if journal.peers().count() == 2 {
            // One failure during a switch could leave both without a leader.
            blockers.push("Consul has two servers. Add a third one".to_owned());
        }
        let records = self.records.lock();
        if records.is_empty() {
            blockers.push("the records have not been compared yet".to_owned());
        }
        for (name, compared) in records.iter() {
            let differing = compared.comparison.differing;
            let hint = "To take Consul's, run `migrate reload`";
            blockers
                .extend((differing > 0).then(|| format!("records differ from those of {name}: {differing}. {hint}")));
            blockers.extend(compared.unsupported.iter().map(|what| format!("{what}: not supported yet")));
            blockers.extend(compared.obstacles.iter().cloned());
        }
        if !accepts_answers {
            let (answers, hint) = (&self.answers, "To go on, add -accept-differing-answers");
            let differing = answers.counts().differing;
            blockers.extend((differing > 0).then(|| format!("answers differ from Consul's: {differing}. {hint}")));
            let missed = answers.unknown_methods().into_iter();
            blockers.extend(missed.map(|method| format!("agents call {method}, which is not supported yet. {hint}")));
        }
        Ok(blockers)
    }

    /// The blockers in the catalog, and the settings in which this server differs from Consul's.
    pub(super) async fn find_obstacles(&self, consul: &ConsulServer, token: &Secret) -> Result<Vec<String>, Error> {
        let (state, pool, mut obstacles) = (self.server.state(), self.pool(), Vec::new());
        let mut list =
            |text: &str, names: Vec<&str>| obstacles.extend((!names.is_empty()).then(|| format!("{text}: {names:?}")));
        list(
            "these nodes have proxies but no agent, and a live migration with Consul Dataplane is not supported yet",
            state.nodes_with_agentless_proxies().take(NAMES_MAX).collect(),
        );
        let exposing = server_gateways(&state.mesh_gateways(&mut ReadSet::default()), false);
        list(
            "this server lacks connect.enable_mesh_gateway_wan_federation, but these mesh gateways expose the servers",
            exposing.iter().filter(|_| self.server.gateways().is_none()).map(String::as_str).take(NAMES_MAX).collect(),
        );
        list(
            "these live nodes are missing in this server's gossip pool",
            state.live_members().filter(|name| !pool.alive.contains(*name)).take(NAMES_MAX).collect(),
        );
        let mut differs = |setting: &str| obstacles.push(format!("this server differs from Consul's in {setting}"));
        if state.ca().config.is_some() != self.server.connect_enabled() {
            differs("connect.enabled");
        }
        if !self.server.acls_enabled() {
            return Ok(obstacles);
        }
        let segment = uuid::Uuid::new_v4().to_string();
        let wish = |resource: &str| AuthorizationRequest {
            resource: resource.into(),
            segment: segment.clone(),
            access: "write".into(),
        };
        let (probe, anonymous) =
            (Authorize { requests: ["key", "service", "event"].map(wish).into() }, Secret::default());
        let theirs: Vec<Allowed> = self.remote(consul.address, &anonymous).ask(&Authorize::SPEC, &probe).await?;
        if probe.decide(&*self.server.resolve(&anonymous).await?)? != theirs {
            differs("acl.default_policy");
        }
        let theirs: Replication =
            self.remote(consul.address, token).ask(&ReplicationStatus::SPEC, &ReplicationStatus {}).await?;
        if theirs.enabled && self.server.remote_primary() != Some(&theirs.source_datacenter)
            || !theirs.enabled && self.server.remote_primary().is_some()
        {
            differs("primary_datacenter");
        } else if theirs.enabled && (theirs.replication_type == "tokens") != self.server.keeps_tokens() {
            differs("acl.enable_token_replication");
        } else if theirs.running && self.server.replication_token().expose().is_empty() {
            differs("acl.tokens.replication");
        }
        Ok(obstacles)
    }
}
