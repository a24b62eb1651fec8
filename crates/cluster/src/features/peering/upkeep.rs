//! The leader's task for peerings: it starts the dialers, removes what deleted peerings have left, and sets the gauges.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use metrics::gauge;
use state::system_metadata::SystemMetadataRequest;
use state::{Command, ReadSet, State};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use super::certificate::{SERVER_SECRET, accepts_peers};
use super::dial::Terms;
use super::import::BATCH_MAX;
use super::{Peerings, random_id};

const GAUGE_INTERVAL: Duration = Duration::from_secs(9);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl Peerings {
    pub(crate) async fn maintain_peerings(self: Arc<Self>) {
        if self.require_peering().is_err() {
            return;
        }
        let (mut tasks, mut dialers) = (JoinSet::new(), HashMap::<String, AbortHandle>::new());
        loop {
            dialers.retain(|_, task| !task.is_finished());
            let (commands, changes) = self.server.look(|state, seen| {
                for peering in state.peerings(seen) {
                    if let Some(terms) = Terms::of(state, &peering.id).filter(|_| !dialers.contains_key(&peering.id)) {
                        dialers.insert(
                            peering.id.clone(),
                            tasks.spawn(self.clone().keep_dialing(peering.id.clone(), terms)),
                        );
                    }
                }
                self.report_peerings(state);
                due_commands(state, seen)
            });
            if commands.is_empty() {
                tokio::select! {
                    () = changes.touched() => {}
                    Some(_) = tasks.join_next() => {}
                    () = sleep(GAUGE_INTERVAL) => {}
                }
            } else if let Err(error) = self.write_in_order(commands).await {
                tracing::warn!(target: "agent.server.peering", %error, "failed to update the records of peerings");
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Also forgets the streams of peerings that are gone.
    fn report_peerings(&self, state: &State) {
        let mut links = self.links.lock();
        let mut known = std::mem::take(&mut *links);
        for peering in state.peerings(&mut ReadSet::default()) {
            let link = known.remove_entry(&peering.id).filter(|_| peering.is_active());
            let is_healthy = link.as_ref().is_some_and(|(_, link)| link.stream.is_some() && link.refusals.is_empty());
            let exported = link.as_ref().map_or(0, |(_, link)| link.status.exported_services.len());
            let labels = [("peer_name", peering.name.clone()), ("peer_id", peering.id.clone())];
            gauge!("consul.peering.healthy", &labels).set(u8::from(is_healthy));
            gauge!("consul.peering.exported_services", &labels).set(exported as f64);
            links.extend(link);
        }
        // A stream may be newer than this state.
        links.extend(known.into_iter().filter(|(_, link)| link.stream.is_some()));
    }
}

fn due_commands(state: &State, seen: &mut ReadSet) -> Vec<Command> {
    let lacks_secret = accepts_peers(state, seen) && state.system_metadata(SERVER_SECRET).is_none();
    let secret = lacks_secret.then(|| Command::SystemMetadata(SystemMetadataRequest::set(SERVER_SECRET, random_id())));
    secret.into_iter().chain(state.peering_cleanup().take(BATCH_MAX)).collect()
}
