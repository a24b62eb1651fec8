//! The troubles that wait for the operator's decision: another history, and entries that were discarded.
//!
//! Their causes name the commands, because the log shows no remedy.

use disk::{Activity, Discarded};
use replica::Replica;

use crate::{Shared, TroubleKind, now};

const DISCARD: &str = "curule operator raft discard-history";
/// An expelled server repeats its report more often than this, until it is stopped.
const STRANDED_NS: i64 = 60_000_000_000;

pub(super) fn report_rivals(replica: &mut Replica, shared: &Shared) {
    let histories = replica.histories(now());
    let causes = replica.rivals().into_iter().map(|(peer, both)| {
        let other = histories.iter().skip(1).find(|other| other.server == peer.address);
        let advice = match histories.first().zip(other) {
            Some((kept, lost) | (lost, kept)) if kept.has_leader && !lost.has_leader => {
                format!(
                    "To keep the one that serves, run `{DISCARD} -follow={}` on the server at {}",
                    kept.server, lost.server
                )
            }
            _ => "`curule doctor` recommends a command".to_owned(),
        };
        (peer.address, format!("{both}. {advice}"))
    });
    let twins = replica.serving_twins().map(|[one, other]| (other.clone(), describe_twins(one, other)));

    shared.troubles.set_all(TroubleKind::HistoriesDiffer, twins.into_iter().chain(causes).collect());
    *shared.histories.lock() = histories;
}

fn describe_twins(one: &str, other: &str) -> String {
    format!(
        "the servers at {one} and {other} have the same node ID, so one runs on a copied disk. Each has a leader, and may \
         have writes that the other lacks. Stop either all copies or all originals, and save their data with \
         `curule snapshot extract DATA_DIR discarded.snap`. If a client agent has no servers after a minute, run \
         `curule join` on it"
    )
}

pub(super) fn report_discarded(activity: &Activity, shared: &Shared) {
    let Some(data_dir) = &shared.config.data_dir else { return };
    // If the directory cannot be listed, the last answer stands.
    let Ok(found) = disk::list_discarded(data_dir, activity) else { return };

    let describe = |Discarded { path, description }: Discarded| {
        let path = path.display();
        format!("{path}: {description}. Save its data with `curule snapshot extract {path} discarded.snap`")
    };
    let causes: Vec<String> = found.into_iter().map(describe).chain(stranded_writes(shared)).collect();
    shared.troubles.set(TroubleKind::EntriesDiscarded, (!causes.is_empty()).then(|| causes.join(". ")));
}

fn stranded_writes(shared: &Shared) -> Vec<String> {
    let mut stranded = shared.stranded.lock();
    stranded.retain(|_, told_at| now().since_ns(*told_at) < STRANDED_NS);

    let describe = |name| {
        format!(
            "the expelled server {name} has writes that this cluster lacks. Stop it, and save them there with \
             `curule snapshot extract DATA_DIR discarded.snap`"
        )
    };
    stranded.keys().map(describe).collect()
}
