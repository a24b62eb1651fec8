//! Gives a server's RPC port the roots by which it verifies enrolled agents.
//!
//! A restarted server answers no read until it has caught up. Meanwhile it trusts the roots in its own state, so that
//! agents learn that there is no leader. The log has no commit index, so that needs a snapshot.

use net::tls::enrolled::MeshRoots;
use server::Server;
use state::ca::{CaRoots, Roots};
use state::{Query as _, ReadSet};

use crate::Watched;
use crate::trust::ca::current;

/// Runs until the agent stops.
pub(super) async fn keep_trusted(server: Server, mut roots: Watched<Roots>, trusted: MeshRoots) {
    tokio::select! {
        () = follow_own_state(server, &trusted) => {}
        _ = roots.wait_for(|latest| matches!(latest, Some(Ok(_)))) => {}
    }

    roots.mark_changed();
    while roots.changed().await.is_ok() {
        if let Some(roots) = current(&mut roots) {
            trust(&roots, &trusted);
        }
    }
}

async fn follow_own_state(server: Server, trusted: &MeshRoots) {
    loop {
        let state = server.state();
        let mut seen = ReadSet::default();
        if let Ok(found) = (CaRoots {}).run(&state, &mut seen) {
            trust(&found.answer, trusted);
        }

        let changes = server.watch(&seen, &state);
        drop(state);
        changes.touched().await;
    }
}

fn trust(roots: &Roots, trusted: &MeshRoots) {
    if let Err(error) = trusted.set(&roots.trust_bundle()) {
        tracing::error!(target: "agent.auto_config", %error, "cannot use the CA roots for TLS");
    }
}
