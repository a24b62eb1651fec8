//! A server's gossip during a live migration: the tags that it shows, and what it tells the migration about the pool.

use std::sync::Arc;
use std::time::Duration;

use cluster::Features;
use cluster::features::migration::{ConsulServer, Pool};
use futures_util::future::join_all;
use go::Case as _;
use gossip::serf::consul::{self, Migrating};
use gossip::serf::member::{Member, MemberStatus};
use server::Stage;
use state::consul::Version;
use tokio::time::{sleep, timeout};

use crate::Agent;
use crate::pool::server_versions::runs_consul;

const EXCHANGE_MAX: Duration = Duration::from_secs(3);
/// Lets both sides take in what they were told.
const EXCHANGE_PAUSE: Duration = Duration::from_millis(200);

/// How a server appears in the LAN pool at this stage.
pub(crate) fn appearance(stage: Option<Stage>, reminders: u32) -> Option<Migrating> {
    stage.map(|stage| Migrating { is_hidden: stage.is_hidden(), joins_wan: stage.has_begun_take_over, reminders })
}

impl Agent {
    /// `told` holds the members that the migration knows already.
    pub(crate) async fn follow_migration(
        &self,
        features: &Features,
        members: &Arc<Vec<Member>>,
        told: &mut Arc<Vec<Member>>,
    ) {
        let stage = features.server.stage();
        let reminders = *features.migration.migration_reminders().borrow();
        self.appear_as(appearance(stage, reminders)).await;
        if stage.is_some() && !Arc::ptr_eq(members, told) {
            features.migration.set_migration_pool(pool(members));
            *told = Arc::clone(members);
        }
    }

    /// Exchanges the member list with each Consul server. The first exchange makes a restarted one correct its entry.
    /// Also returns how many have answered.
    pub(crate) async fn exchange_with_consul(&self) -> (Pool, usize) {
        let mut answered = 0;
        for _ in 0..2 {
            let members = self.lan_view().unwrap_or_default();
            let is_wanted = |member: &&Member| {
                member.status != MemberStatus::Left && runs_consul(member) && consul::any_server(member).is_some()
            };
            let join = async |member: &Member| {
                matches!(timeout(EXCHANGE_MAX, self.join(&[member.address.to_string()], false)).await, Ok(Ok(1..)))
            };
            answered = join_all(members.iter().filter(is_wanted).map(join)).await.into_iter().map(usize::from).sum();
            sleep(EXCHANGE_PAUSE).await;
        }
        (pool(&self.lan_view().unwrap_or_default()), answered)
    }
}

fn pool(members: &[Member]) -> Pool {
    let mut pool = Pool::default();
    for member in members.iter().filter(|member| member.status != MemberStatus::Left) {
        let is_alive = member.status != MemberStatus::Failed;
        pool.alive.extend(is_alive.then(|| member.name.lower_case()));
        match consul::any_server(member) {
            Some(server) if runs_consul(member) => pool.consul.push(ConsulServer {
                id: server.id,
                name: server.name,
                address: server.address,
                version: Version(server.build.0.map(i64::unsigned_abs)),
                is_alive,
                has_acls: member.tag("acls") != "0",
                is_enterprise: server.features.contains_key("ns") || member.tag("build").contains("ent"),
            }),
            Some(server) if is_alive => drop(pool.curule.insert(server.id, server.name)),
            _ => {}
        }
    }
    pool
}
