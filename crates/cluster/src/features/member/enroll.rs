//! Joining and renewing, which are one call: a host with a listed key needs no invitation.
//!
//! Invariants: the key is the one that the host has proved in its handshake. Each grant follows a write, so a leader that
//! was cut off gives none.

use std::sync::Arc;

use acl::{Authorizer, Denied, Secret};
use bytes::Bytes;
use ca::Certificate;
use doctor::facts::RefusedJoin;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use state::State;
use state::member::{Applicant, Duty, Grant, Invitation, Join, MemberCommand, Refusal, Renewal, key_id};
use tokio::time::Instant;

use super::duties::carry_out;
use super::refusals::Refusals;
use super::{change, method, new_token_ids, now};
use crate::route::endpoint::Endpoint;
use crate::route::handle::{Caller, anonymous};
use crate::rpc::audit::Object;
use crate::{Error, LocalServer, MethodSpec};

/// Enough for any IPv6 address with its port.
const ADDRESS_BYTES_MAX: usize = 128;

/// What a host sends on an enrollment connection.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Enroll {
    pub host: Applicant,
    /// The generation of the keys that it uses.
    pub generation: u64,
    pub voucher: Option<Voucher>,
    /// Only asks whether the host is still a member. An older server renews its certificate instead.
    pub is_inquiry: bool,
    /// From a server that knows of its expulsion: [`server::Server::stored_history`]. An older leader ignores it.
    pub history: Bytes,
    /// The server that has the host's connection sets these two.
    pub certificate: Bytes,
    #[serde(with = "acl::secret::exposed")]
    pub server_secret: Secret,
}

/// The secret part of an invitation.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Voucher {
    pub id: Bytes,
    pub secret: Bytes,
    /// Only asks whether the host could join.
    pub is_trial: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Enrolled {
    Granted(Box<Grant>),
    /// The answer to a trial or an inquiry, with the cluster's ID.
    Admissible(String),
    Refused(Refusal),
}

/// A server's part in joins and renewals.
pub struct Joins {
    server: LocalServer,
    refusals: Mutex<Refusals>,
}

impl Joins {
    pub(crate) fn new(server: LocalServer) -> Self {
        Joins { server, refusals: Mutex::default() }
    }

    /// Passes a host's request to the leader. The host must have proved that it has the key of `certificate`.
    #[inline(never)]
    pub fn enroll<'a>(
        self: &'a Arc<Self>,
        request: Enroll,
        certificate: Bytes,
    ) -> BoxFuture<'a, Result<Enrolled, Error>> {
        Box::pin(async move {
            let server_secret = self.server.state().authority().ok_or(Error::NoLeader)?.server_secret();
            let request = Enroll { certificate, server_secret, ..request };

            // The host can ask another server, so one that was expelled gives the call back at once.
            self.server.route_for(Caller::Peer).run_with(Some(self), &request, &anonymous()).await
        })
    }

    /// A group that the operator has ended is not meant to grow.
    pub(crate) fn refused_lately(&self) -> Vec<RefusedJoin> {
        let state = self.server.state();
        let mut refused: Vec<_> = self.refusals.lock().recent(Instant::now()).cloned().collect();

        refused.retain(|join| join.group.is_empty() || !state.has_group_ended(&join.group));
        refused
    }

    /// `invitation` is the one whose secret the host has shown.
    fn refuse(&self, request: &Enroll, invitation: Option<&Invitation>, refusal: Refusal) -> Enrolled {
        let is_named = invitation.is_some() && request.host.check().is_ok();
        let node = if is_named { request.host.name.clone() } else { String::new() };
        let id = invitation.map(|invitation| invitation.id.clone()).unwrap_or_default();
        let group = invitation.map(|invitation| invitation.terms.group.clone()).unwrap_or_default();
        let refused = RefusedJoin { node, invitation: id, group, reason: refusal.to_string() };

        if request.voucher.is_some() && self.refusals.lock().note(refused.clone(), Instant::now()) {
            let RefusedJoin { node, invitation, reason, .. } = refused;
            tracing::warn!(target: "agent.server.cluster", node, invitation, reason, "refused a host");
        }
        Enrolled::Refused(refusal)
    }

    fn note_joined(&self, name: &str, invitation: &Invitation) {
        let is_own = |refused: &RefusedJoin| invitation.terms.uses == 1 && refused.invitation == invitation.id;
        self.refusals.lock().forget(|refused| refused.node.eq_ignore_ascii_case(name) || is_own(refused));
    }
}

impl Endpoint for Enroll {
    const SPEC: MethodSpec = method("Cluster.Enroll").repeatable().without_token();
    type Part = Arc<Joins>;
    type Answer = Enrolled;

    fn object(&self) -> Option<Object> {
        Some(Object::set("member", &self.host.name))
    }

    async fn run(self, joins: &Arc<Joins>, _may: &Arc<dyn Authorizer>) -> Result<Enrolled, Error> {
        let server = &joins.server;
        let state = server.state();
        let authority = state.require_authority()?;
        if self.server_secret != authority.server_secret() {
            return Err(Error::Refused(Denied::because("only current servers may call this method").into()));
        }
        if self.host.addresses.rpc.len().max(self.host.addresses.gossip.len()) > ADDRESS_BYTES_MAX {
            return Err(state::Error::failed("the host's address is too long").into());
        }
        let shown = Certificate::from_der(&self.certificate)?;
        let key = key_id(&shown.key_digest());

        let expelled = state.expelled_members().find(|gone| gone.is_server && gone.key == key);
        if expelled.is_some_and(|gone| server.note_expelled_history(&gone.name, &self.history)) {
            return Ok(Enrolled::Refused(Refusal::ExpelledWithWrites));
        }

        let listed = state.member(&key);
        let shown_invitation =
            self.voucher.as_ref().and_then(|voucher| state.invitation(&voucher.id, &voucher.secret).ok());
        if listed.is_none_or(|member| shown_invitation.is_some_and(|invitation| invitation.changes(member))) {
            let invitation = match self.invitation(&state, &key) {
                Ok(invitation) => invitation,
                Err(refusal) => return Ok(joins.refuse(&self, shown_invitation, refusal)),
            };
            if listed.is_none() && self.voucher.as_ref().is_some_and(|voucher| voucher.is_trial) {
                return Ok(Enrolled::Admissible(authority.cluster.clone()));
            }

            for namesake in state.namesakes(&key, &self.host, invitation, now()).unwrap_or_default() {
                change(server, MemberCommand::Forget(namesake.key.clone())).await?;
            }

            let tokens = state.member_token_ids(&key, new_token_ids);
            let join = Join::new(&authority.datacenter, invitation, key.clone(), self.host.clone(), tokens, now());
            if let Err(error) = change(server, MemberCommand::Join(Box::new(join))).await {
                // Another host may have used the invitation first.
                let refusal = self.invitation(&server.state(), &key).err();
                let refusal = refusal.filter(|_| matches!(error, Error::Refused(_))).ok_or(error)?;
                return Ok(joins.refuse(&self, shown_invitation, refusal));
            }
            joins.note_joined(&self.host.name, invitation);
            tracing::info!(target: "agent.server.cluster", node = self.host.name, invitation = invitation.id, "a host has joined");
            if let Some(former) = state.members().find(|member| member.is_called(&self.host.name)) {
                let lost = state.permissions_of(former).without(&invitation.permissions(&state));
                if !lost.is_empty() {
                    tracing::warn!(target: "agent.server.cluster", node = self.host.name, %lost, "the host lacks permissions that its name had");
                }
            }
            for policy in invitation.deleted_policies(&state) {
                tracing::warn!(target: "agent.server.cluster", node = self.host.name, policy, "the invitation names a deleted policy");
            }
        }

        if self.is_inquiry {
            return Ok(Enrolled::Admissible(authority.cluster.clone()));
        }
        self.renew(server, key, shown).await
    }
}

impl Enroll {
    /// The invitation that lets this host join now.
    fn invitation<'a>(&self, state: &'a State, key: &str) -> Result<&'a Invitation, Refusal> {
        let voucher = self.voucher.as_ref().ok_or_else(|| state.refusal_of(key))?;
        let invitation = state.invitation(&voucher.id, &voucher.secret)?;

        state.namesakes(key, &self.host, invitation, now()).map(|_| invitation)
    }

    async fn renew(self, server: &LocalServer, key: String, shown: Certificate) -> Result<Enrolled, Error> {
        let state = server.state();
        let Some(member) = state.member(&key) else { return Ok(Enrolled::Refused(state.refusal_of(&key))) };
        if server.position().borrow().configuration.has_left_out(member) {
            return Err(state::Error::from(Refusal::LeftOut(member.name.clone())).into());
        }
        let certificate = state.require_authority()?.certify(member, shown, rand::random(), now())?;

        // The host's requests wait for it.
        if state.lacks_token(member) {
            carry_out(server, Duty::Reissue { keys: vec![key.clone()] }).await?;
        }

        // `cluster join` may be repeated beside a running agent.
        let (generation, addresses) = match self.voucher {
            Some(_) => (member.generation, member.addresses.clone()),
            None => (self.generation, self.host.addresses),
        };
        let renewal = Renewal { key: key.clone(), expires: certificate.not_after, generation, addresses };
        change(server, MemberCommand::Renew(renewal)).await?;

        let state = server.state();
        let Some(member) = state.member(&key) else { return Ok(Enrolled::Refused(state.refusal_of(&key))) };
        Ok(Enrolled::Granted(Box::new(Grant::new(&state, state.require_authority()?, member, &certificate))))
    }
}
