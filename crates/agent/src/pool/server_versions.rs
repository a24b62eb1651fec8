//! Reads the versions of agents from their gossip tags.

use std::collections::BTreeSet;

use cluster::rpc::versions::{Advertised, Version};
use gossip::serf::consul;
use gossip::serf::member::{Member, MemberStatus};
use state::Level;

use crate::Agent;

/// The `build` tag of Curule's first release. Releases of Consul have a commit after the colon.
const FIRST_CURULE_BUILD: &str = "1.22.0:";
/// The `build` tag of the release of level 2. That release has no tag for its level.
const SECOND_CURULE_BUILD: &str = "2.1.0:";

impl Agent {
    /// The nodes of this datacenter whose agents are Consul, or a release below this level.
    #[must_use]
    pub fn nodes_below(&self, level: Level) -> BTreeSet<String> {
        let members = self.lan_view().unwrap_or_default();
        members.iter().filter(|member| tagged_level(member) < level).map(|member| member.name.clone()).collect()
    }
}

/// The level in a member's tag. Consul and the first two releases have no such tag, and count as the first level.
pub(crate) fn tagged_level(member: &Member) -> Level {
    member.tag(consul::CURULE_LEVEL_TAG).parse().map_or(Level::FIRST, Level)
}

/// Whether a member is Consul itself.
pub(crate) fn runs_consul(member: &Member) -> bool {
    member.tag(consul::CURULE_LEVEL_TAG).is_empty()
        && ![FIRST_CURULE_BUILD, SECOND_CURULE_BUILD].contains(&member.tag("build"))
}

/// `None` unless the member is a server that has not left.
pub(crate) fn advertised(member: &Member) -> Option<Advertised> {
    let server = consul::any_server(member).filter(|server| server.status != MemberStatus::Left)?;
    let is_later_curule =
        !member.tag(consul::CURULE_LEVEL_TAG).is_empty() || member.tag("build") == SECOND_CURULE_BUILD;
    let level = is_later_curule.then(|| supported_level(member, &server));
    Some(Advertised {
        name: server.name,
        datacenter: server.datacenter,
        address: server.address,
        version: if member.tag("build") == FIRST_CURULE_BUILD {
            Version::FIRST_CURULE
        } else {
            Version(server.build.0)
        },
        level,
        is_alive: matches!(server.status, MemberStatus::Alive | MemberStatus::Leaving),
        has_acls: member.tag("acls") != "0",
        offers_reuse: member.tag(consul::CURULE_REUSE_TAG) == "1",
    })
}

/// The releases of levels 1 and 2 have no tag for it. They claim different versions of Consul.
pub(crate) fn supported_level(member: &Member, server: &consul::Server) -> Level {
    let untagged = if server.build >= consul::Version([2, 1, 0]) { Level::MESH } else { Level::FIRST };
    member.tag(consul::CURULE_LEVEL_TAG).parse().map_or(untagged, Level)
}
