//! The leader's tasks that need I/O. The pure ones are in `replica::leader`.
//!
//! Invariants: tasks run only while this server leads, and start again in each term. They have all ended before their
//! progress is cleared.

use std::collections::BTreeMap;
use std::sync::Arc;

use server::ClusterView;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::Features;
use crate::features::digest::compare_states;
use crate::features::federation_state::maintain_federation_states;
use crate::features::member::maintain_members;
use crate::features::replication::forget_import;

impl Features {
    /// Runs the leader's tasks whenever this server leads. Run it in a task that can be stopped.
    pub async fn run_leader_tasks(&self) {
        let server = &self.server;
        if server.remote_primary().is_none() {
            forget_import(server).await;
        }

        let start = |tasks: &mut JoinSet<()>| {
            tasks.spawn(Arc::clone(&self.ca).maintain_ca());
            tasks.spawn(Arc::clone(&self.replicator).replicate());
            tasks.spawn(Arc::clone(&self.mirrors).mirror_keys());
            tasks.spawn(compare_states(server.clone()));
            tasks.spawn(Arc::clone(&self.backups).take_backups());
            tasks.spawn(maintain_members(server.clone(), Arc::clone(&self.backups)));
            tasks.spawn(Arc::clone(&self.peerings).maintain_peerings());
            tasks.spawn(maintain_federation_states(server.clone()));
            tasks.spawn(Arc::clone(&self.external).direct_external_checks());
        };
        let clear = || {
            self.ca.forget_session();
            self.replicator.status.stop();
            self.mirrors.forget_progress();
            self.peerings.forget_streams();
            self.external.forget();
            server.report_comparison(BTreeMap::new());
        };
        while_leader(server.position(), start, clear).await;
    }
}

async fn while_leader(
    mut views: watch::Receiver<Arc<ClusterView>>,
    start: impl Fn(&mut JoinSet<()>),
    clear: impl Fn(),
) {
    while let Ok(term) = views.wait_for(|view| view.leads).await.map(|view| view.led_term) {
        let mut tasks = JoinSet::new();
        start(&mut tasks);
        // The term tells if leadership was lost and won again between two looks.
        let _ = views.wait_for(|view| !view.leads || view.led_term != term).await.is_ok();
        tasks.shutdown().await;
        clear();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use server::ClusterView;
    use tokio::sync::{mpsc, watch};

    use super::while_leader;

    #[tokio::test]
    async fn tasks_end_with_their_term() {
        let views = watch::Sender::new(Arc::new(ClusterView::default()));
        let (log, mut logged) = mpsc::unbounded_channel();
        let (running, receiver) = (Arc::new(()), views.subscribe());
        let start = |tasks: &mut tokio::task::JoinSet<()>| {
            let running = Arc::clone(&running);
            tasks.spawn(async move {
                let _running = running;
                std::future::pending().await
            });
            log.send("start").unwrap();
        };
        let clear = || log.send(if Arc::strong_count(&running) == 1 { "clear" } else { "too early" }).unwrap();
        let elections = async {
            for (led_term, expected) in [(2, &["start"][..]), (4, &["clear", "start"]), (0, &["clear"])] {
                views.send_replace(Arc::new(ClusterView { leads: led_term > 0, led_term, ..ClusterView::default() }));
                for expected in expected {
                    assert_eq!(logged.recv().await, Some(*expected));
                }
            }
        };
        tokio::select! {
            () = while_leader(receiver, start, clear) => panic!("it has ended"),
            ended = tokio::time::timeout(std::time::Duration::from_secs(20), elections) => ended.unwrap(),
        }
    }
}
