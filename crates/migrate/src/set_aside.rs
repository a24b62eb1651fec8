//! Makes an archive of the files that a repair has set aside, or of those of a stopped server.
//!
//! Invariants: the replay runs on a temporary copy. Every entry counts as committed, because the server may not have
//! learned that a write was acknowledged.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;

use replica::Configuration;
use server::{Archive, Extracted};

use crate::export::StoppedServer;

/// `copy` is an empty directory.
pub(crate) fn extract(dir: &Path, copy: &Path, out: &mut dyn Write) -> Result<Extracted, String> {
    let known = disk::copy_set_aside(dir, copy).map_err(|error| error.to_string())?;
    let store = disk::open(copy).map_err(|error| format!("cannot read a copy of {}: {error}", dir.display()))?;

    let last = store.last_index();
    if last == 0 {
        return Err(format!("{} has no entries", dir.display()));
    }
    if let Some(end) = known.as_ref().and_then(|known| known.memory.last_discarded()).filter(|end| last < *end) {
        return Err(format!(
            "{} is incomplete: its log ends at entry {last}, but had reached {end}. To extract what is left, move its \
             file `configuration` away",
            dir.display()
        ));
    }
    let snapshot = store.recovered().snapshot;

    // The servers do not matter for the state, and older releases did not keep them. The index skips their changes.
    let nobody = Configuration::founding(1, [("set-aside".to_owned(), String::new())]);
    let replayed = StoppedServer::replay(dir, store, &Configuration { index: last, ..nobody })?;

    let archive = Archive::new(replayed.state, known.unwrap_or_default(), replayed.term);
    archive.write(out).map_err(|error| error.to_string())?;

    Ok(Extracted {
        index: archive.index().0,
        snapshot: snapshot.map(|_| dir.join("snapshots")),
        entries: last - snapshot.map_or(0, |meta| meta.index),
        passed_over: BTreeMap::new(),
        warning: None,
    })
}
