//! Names the members and invitations that have a policy. The agent warns of them when that policy is deleted.

use cluster::features::member::ClusterStatus;
use server::ReadOptions;
use state::acl::PolicyRead;
use state::member::Permissions;

use crate::Api;
use crate::http::Caller;

/// The warning is sent in a header.
const NAMES_MAX: usize = 10;

/// `None` if no member or invitation has the policy, or if the caller may not see them.
pub(crate) async fn warning_for_deletion(api: &Api, caller: &Caller, policy_id: &str) -> Option<String> {
    if !api.agent.is_managed() {
        return None;
    }

    let cluster = caller.cluster(api);
    let query = PolicyRead { policy_id: policy_id.to_owned(), ..PolicyRead::default() };
    let policy = cluster.read(&query, &ReadOptions::default(), &caller.may).await.ok()?.answer?;
    let status = cluster.run(&ClusterStatus {}, &caller.may).await.ok()?;

    let has_it = |permissions: &Option<Permissions>| permissions.iter().any(|it| it.policies.contains(&policy.name));
    let members = status.members.iter().filter(|member| has_it(&member.permissions));
    let invitations = status.invitations.iter().filter(|invitation| has_it(&invitation.permissions));
    let mut losers: Vec<_> = members.map(|member| go::quote(&member.node)).collect();
    losers.extend(invitations.map(|invitation| format!("the invitation {}", invitation.id)));

    if losers.len() > NAMES_MAX {
        let more = losers.split_off(NAMES_MAX).len();
        losers.push(format!("{more} more"));
    }
    (!losers.is_empty()).then(|| format!("These have lost the policy: {}.", losers.join(", ")))
}
