//! Matches the members of gossip with the servers that answer. Gossip may lag behind a rename, a move or a rebuild.

use std::collections::BTreeSet;

use crate::Report;
use crate::facts::{Contact, Facts, Gossip};
use crate::kinds::SERVER_REPLACED;

/// Returns the facts with one entry for each server, under its current node ID.
pub(super) fn resolve(gossiped: &Facts, report: &mut Report) -> Facts {
    let mut facts = gossiped.clone();

    for server in &mut facts.servers {
        if let Some(address) = server.moved_to.take() {
            let cause = format!("gossip has the address {}, but it answers at {address}", server.address);
            report.add(&SERVER_REPLACED, &server.name, cause);
            server.address = address;
            server.gossip = Gossip::Alive;
        }

        let answered = server.answer().and_then(|answer| answer.id.clone());
        let Some(id) = answered.filter(|id| !id.eq_ignore_ascii_case(&server.id)) else { continue };

        // A server that is rebuilt under its old name answers the probes of gossip, so its old entry stays alive.
        // A waiting client agent has tried to join it.
        if server.gossip == Gossip::Alive && gossiped.server(&id).is_none() && gossiped.server_refusal().is_none() {
            let cause = format!("gossip has the node ID {}, but {id} answers at {}", server.id, server.address);
            report.add(&SERVER_REPLACED, &server.name, cause);
            server.id = id;
        } else {
            server.contact = Contact::Taken(id);
        }
    }

    // A server that comes back under another name leaves its old entry behind, as failed.
    let mut seen = BTreeSet::new();
    facts.servers.sort_by_key(|server| (server.gossip != Gossip::Alive, server.gossip == Gossip::Failed));
    facts.servers.retain(|server| seen.insert(server.id.to_ascii_lowercase()));
    facts
}
