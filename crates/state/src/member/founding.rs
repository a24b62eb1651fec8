//! The state with which `cluster init` starts the first server.

use std::sync::Arc;

use acl::Secret;
use ca::PrivateKey;

use super::command::{bar, list};
use super::{Applicant, Authority, GossipKeys, Invitation, Join, NewRoot, Terms, key_id, self_signed};
use crate::acl::admit::FreshIds;
use crate::acl::duty::next_acl_task;
use crate::{Apply, Command, Error, Index, Level, Outcome, State};

/// The built-in policies, the management token and the anonymous token take fewer steps.
const ACL_STEPS_MAX: usize = 8;

/// The first server, and all that is random.
pub struct Founding {
    pub key: String,
    pub host: Applicant,
    pub tokens: [FreshIds; 2],
    /// Its secret is empty if a restored cluster gets no new one.
    pub management: FreshIds,
    pub now: i64,
}

impl Authority {
    pub fn new(
        cluster: String,
        datacenter: String,
        root_key: PrivateKey,
        gossip_key: Secret,
        certificate_ttl: i64,
        now: i64,
    ) -> Result<Self, ca::Error> {
        let id = key_id(&root_key.public_digest());
        let key = root_key.pem().clone();
        let certificate = self_signed(root_key)?.certificate().pem();

        let gossip = GossipKeys { primary: gossip_key, ..GossipKeys::default() };
        let mut authority = Authority { cluster, datacenter, certificate_ttl, gossip, ..Authority::default() };
        authority.set_root(NewRoot { follows: String::new(), id, certificate, key, created: now });
        Ok(authority)
    }
}

/// Makes a host the only server of a state, which is empty or comes from a backup. The servers and invitations of a
/// backup are dropped.
pub fn found(mut state: State, mut authority: Authority, founding: Founding) -> Result<State, Error> {
    let Founding { key, host, tokens, management, now } = founding;
    host.check()?;
    state.raise_level(Level::MEMBERS);

    for _ in 0..ACL_STEPS_MAX {
        let time = wire::time::GoTime::from_unix(now, 0);
        let Some(step) = next_acl_task(&state, &management.secret_id, &management.accessor_id, time) else { break };
        if let Outcome::Failed(error) = state.apply(Index(state.applied.0 + 1), Command::Acl(step)).outcome {
            return Err(error);
        }
    }

    // Client agents may have seen later generations than a backup has.
    authority.generation = authority.generation.max(now.unsigned_abs());
    let datacenter = authority.datacenter.clone();
    state.member.authority = Some(Arc::new(authority));
    state.member.invitations.clear();

    let apply = &mut Apply::new(Index(state.applied.0 + 1));
    for old in state.members().filter(|member| member.is_server).cloned().collect::<Vec<_>>() {
        bar(&mut state, apply, old, now)?;
    }
    if let Some(other) = state
        .members()
        .chain(state.expelled_members())
        .find(|other| other.is_called(&host.node_id) || other.expelled_at.is_none() && other.is_called(&host.name))
    {
        return Err(Error::failed(format!("the backup's member {:?} has this host's name or node ID", other.name)));
    }

    let invitation = Invitation { terms: Terms { server: true, ..Terms::default() }, ..Invitation::default() };
    list(&mut state, apply, &invitation, Join::new(&datacenter, &invitation, key, host, tokens, now))?;
    state.applied = apply.index;
    Ok(state)
}
