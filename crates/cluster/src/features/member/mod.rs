//! The servers' side of a managed cluster: it enrolls hosts, runs the operator's commands, and does the leader's duties.
//!
//! Not here: the rules (`state::member`), and the hosts' side (`agent::trust::member`).

mod duties;
mod enroll;
mod expel;
mod orders;
mod refusals;

use std::sync::Arc;

use acl::{AllowAll, Secret};
use ca::{KeyKind, PrivateKey};
use server::wall_clock;
use state::member::{Authority, Member, MemberCommand, NewKeys};
use state::{Command, Level, State};

pub(crate) use self::duties::maintain_members;
pub use self::enroll::{Enroll, Enrolled, Joins, Voucher};
pub use self::expel::{Expel, Expelled, Removals, Retire};
pub use self::orders::{ClusterStatus, Invite, Invited, Permit, Permitted, Revoke, Rotate};
use super::ca::generate_key;
pub use crate::tokens::endpoint::new_token_ids;
use crate::{Error, LocalServer, MethodSpec};

/// Operators must be able to repair an overloaded cluster, and hosts to stay in it.
const fn method(name: &'static str) -> MethodSpec {
    MethodSpec::write(name, Level::MEMBERS).only_in_curule("a managed cluster").exempt().never_relayed()
}

/// A key for a host or for the authority.
pub async fn new_key() -> Result<PrivateKey, ca::Error> {
    generate_key(KeyKind::Ec(256)).await
}

#[must_use]
pub fn new_gossip_key() -> Secret {
    Secret::new(wire::base64::encode(&rand::random::<[u8; 32]>()))
}

/// A new gossip key, and a new root.
async fn new_keys(authority: &Authority) -> Result<NewKeys, Error> {
    Ok(NewKeys { gossip: new_gossip_key(), root: Some(authority.next_root(new_key().await?, now())?) })
}

/// The servers that need an invitation, because a recovery has left them out.
pub(crate) fn left_out<'a>(server: &LocalServer, state: &'a State) -> Vec<&'a Member> {
    let view = Arc::clone(&server.position().borrow());
    state.members().filter(|member| member.is_server && view.configuration.has_left_out(member)).collect()
}

/// The caller has checked the permissions.
async fn change(server: &LocalServer, command: MemberCommand) -> Result<(), Error> {
    server.write(Command::Member(command), &AllowAll).await.map(drop)
}

fn now() -> i64 {
    wall_clock().unix_seconds()
}
