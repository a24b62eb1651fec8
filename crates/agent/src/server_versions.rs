//! Reads the versions of servers from their gossip tags.

use cluster::versions::{Advertised, Version};
use gossip::serf::consul;
use gossip::serf::member::{Member, MemberStatus};

/// The `build` tag of Curule's first release. Releases of Consul have a commit after the colon.
const FIRST_CURULE_BUILD: &str = "1.22.0:";

/// `None` unless the member is a server that has not left.
pub(crate) fn advertised(member: &Member) -> Option<Advertised> {
    let server = consul::server(member).filter(|server| server.status != MemberStatus::Left)?;
    Some(Advertised {
        name: server.name,
        datacenter: server.datacenter,
        address: server.address,
        version: if member.tag("build") == FIRST_CURULE_BUILD {
            Version::FIRST_CURULE
        } else {
            Version(server.build.0)
        },
        is_alive: matches!(server.status, MemberStatus::Alive | MemberStatus::Leaving),
        has_acls: member.tag("acls") != "0",
    })
}
