//! The gossip tags that change while the agent runs.

use gossip::serf::consul::Migrating;
use gossip::serf::identity::{Identity, Side};
use gossip::serf::member::Tags;
use server::ClusterView;

/// Adds the stage of a migration and the identity to the configured tags.
pub(super) fn adjusted(tags: &Tags, migrating: Option<Migrating>, identity: Identity) -> Tags {
    let mut tags = tags.clone();
    migrating.into_iter().for_each(|migrating| migrating.adjust(&mut tags));

    // A hidden server poses as a client agent of Consul's cluster, which has no ID.
    if !migrating.is_some_and(|migrating| migrating.is_hidden) {
        set_identity(&mut tags, identity);
    }
    tags
}

pub(super) fn set_identity(tags: &mut Tags, identity: Identity) {
    if !identity.write(tags) {
        tracing::warn!(target: "agent", "the gossip tags have no room for the cluster's ID: the datacenter's name is too long");
    }
}

/// For the WAN pool. With their IDs, the clusters would refuse to join it.
pub(super) fn set_side(tags: &mut Tags, identity: Identity) {
    set_identity(tags, Identity { cluster: None, ..identity });
}

pub(super) fn identity_of(view: &ClusterView) -> Identity {
    let side = match view.identity.side {
        server::Side::Unknown => Side::Unknown,
        server::Side::Out => Side::Out,
        server::Side::Of(side) => Side::Of(side),
    };
    Identity { cluster: view.identity.cluster, side }
}
