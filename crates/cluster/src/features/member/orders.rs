//! The operator's requests: status, invitations, permissions and rotation.

use std::sync::Arc;
use std::time::Duration;

use acl::{Authorizer, Need, Resource, Secret};
use serde::{Deserialize, Serialize};
use state::member::{
    Invitation, InvitationStatus, MemberCommand, PermissionChange, Permissions, Status, Terms, Ticket, key_digest,
};
use state::{Level, State};
use tokio::time::{Instant, sleep};
use wire::rpc::Empty;

use super::{change, left_out, method, new_keys, now};
use crate::route::endpoint::Endpoint;
use crate::rpc::audit::{Object, either};
use crate::{Error, LocalServer, MethodSpec, RateClass};

/// An invitation names at most this many servers, to stay short.
const ADDRESSES_MAX: usize = 5;
/// An answer names at most this many uses of a permission.
const IN_USE_NAMED_MAX: usize = 10;
const RENEWAL_WAIT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct ClusterStatus {}

impl Endpoint for ClusterStatus {
    const SPEC: MethodSpec = method("Cluster.Status").repeatable().counted_as(RateClass::Read);
    type Part = LocalServer;
    type Answer = Status;

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<Status, Error> {
        may.require(Need::read(Resource::Operator)).map_err(state::Error::from)?;
        let state = server.state();
        let mut status = state.member_status(&**may, now());

        let left_out = left_out(server, &state);
        let peers = server.raft_configuration();
        for member in status.members.iter_mut().filter(|member| member.server) {
            member.outside_raft = !peers.iter().any(|peer| peer.id.eq_ignore_ascii_case(&member.id));
            member.left_out = left_out.iter().any(|other| other.node_id == member.id);
        }
        Ok(status)
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Invite {
    pub terms: Terms,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Invited {
    /// The word for `cluster join`. It is shown only here.
    #[serde(with = "acl::secret::exposed")]
    pub invitation: Secret,
    pub status: InvitationStatus,
    /// What the member that it replaces or its group has, and the invitation lacks.
    pub loses: Permissions,
}

impl Endpoint for Invite {
    const SPEC: MethodSpec = method("Cluster.Invite");
    type Part = LocalServer;
    type Answer = Invited;

    fn made(answer: &Invited) -> Option<Object> {
        Some(Object::set("invitation", &answer.status.id))
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<Invited, Error> {
        MemberCommand::authorize(&**may)?;
        await_current_server(server).await;

        let state = server.state();
        let authority = state.require_authority()?;

        let mut addresses = self.terms.addresses.clone();
        if addresses.is_empty() {
            let mut servers: Vec<_> = state.members().filter(|member| member.is_server).collect();
            servers.sort_by_key(|member| !state.is_running(member));
            addresses.extend(servers.into_iter().take(ADDRESSES_MAX).map(|member| member.addresses.rpc.clone()));
        }
        let ticket = Ticket {
            id: rand::random(),
            secret: rand::random(),
            root: key_digest(&authority.root),
            is_server: self.terms.server,
            datacenter: authority.datacenter.clone(),
            node: self.terms.node.clone(),
            addresses,
        };

        let loses = state.permissions_lost_by(&self.terms);
        let follows_servers = self.terms.addresses.is_empty() && !self.terms.group.is_empty();

        let mut invitation = Invitation::new(&state, self.terms, &ticket.id, &ticket.secret, now())?;
        if follows_servers && state.level() >= Level::TIMELINE {
            invitation.servers.clone_from(&ticket.addresses);
        }
        let status = invitation.status(&state);
        change(server, MemberCommand::Invite(Box::new(invitation))).await?;
        Ok(Invited { invitation: Secret::new(ticket.encode()), status, loses })
    }
}

/// Just after a rotation, no server has a certificate of the root that an invitation would pin.
async fn await_current_server(server: &LocalServer) {
    let deadline = Instant::now() + RENEWAL_WAIT;
    let is_behind = |state: &State| {
        let generation = state.authority().map(|authority| authority.generation);
        generation.is_some() && !state.members().any(|it| it.is_server && Some(it.generation) == generation)
    };

    while is_behind(&server.state()) && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Revoke {
    #[serde(rename = "ID")]
    pub id: String,
}

impl Endpoint for Revoke {
    const SPEC: MethodSpec = method("Cluster.Revoke").repeatable();
    type Part = LocalServer;
    type Answer = Empty;

    fn object(&self) -> Option<Object> {
        Some(Object::delete("invitation", &self.id))
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<Empty, Error> {
        MemberCommand::authorize(&**may)?;
        change(server, MemberCommand::Revoke(self.id)).await.map(|()| Empty {})
    }
}

/// Changes what the programs of a member or of a group may do.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Permit {
    pub node: String,
    pub group: String,
    pub add: Permissions,
    pub remove: Permissions,
    /// Also removes what is in use.
    pub force: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Permitted {
    /// Describes the uses that have lost their permission.
    pub in_use: Vec<String>,
}

impl Endpoint for Permit {
    const SPEC: MethodSpec = MethodSpec { level: Level::TIMELINE, has_receipt: true, ..method("Cluster.Permit") };
    type Part = LocalServer;
    type Answer = Permitted;

    fn object(&self) -> Option<Object> {
        Some(Object::set("member permissions", either(&self.node, &self.group)))
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<Permitted, Error> {
        MemberCommand::authorize(&**may)?;
        server.require_level(Level::TIMELINE).await?;

        let state = server.state();
        let wanted = PermissionChange::new(&state, &self.node, &self.group, self.add, self.remove)?;
        let mut in_use = wanted.harm(&state)?;
        if in_use.len() > IN_USE_NAMED_MAX {
            let others = in_use.drain(IN_USE_NAMED_MAX..).count();
            in_use.push(format!("and {others} more"));
        }
        if !in_use.is_empty() && !self.force {
            let uses = in_use.join(", ");
            let text = format!("the permission is in use: {uses}. Stop that first, or use -force. Nothing was changed");
            return Err(state::Error::invalid(text).into());
        }

        let permitted = Permitted { in_use };
        let command = state::Command::Member(MemberCommand::Permit(Box::new(wanted)));
        server.commit(command, &permitted, &**may).await.map(|_| permitted)
    }
}

/// Replaces the root, and begins to replace the gossip key.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Rotate {}

impl Endpoint for Rotate {
    const SPEC: MethodSpec = MethodSpec { has_receipt: true, ..method("Cluster.Rotate") };
    type Part = LocalServer;
    type Answer = Empty;

    fn object(&self) -> Option<Object> {
        Some(Object::new("rotate", "setting", "cluster keys"))
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<Empty, Error> {
        MemberCommand::authorize(&**may)?;
        let keys = new_keys(server.state().require_authority()?).await?;
        let command = state::Command::Member(MemberCommand::Rotate(Box::new(keys)));
        server.commit(command, &Empty {}, &**may).await.map(|_| Empty {})
    }
}
