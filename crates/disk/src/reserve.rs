//! `raft/reserve`: disk space that is set apart for the day when the disk is full.
//!
//! A write that finds no space takes what it needs from the file, and no more. So another program that fills the disk
//! does not get the rest.
//!
//! Invariants: the file holds no data. Without it everything works, until the disk is full.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use platform::files::Space;
use replica::Room;

use crate::{files, private, raft_dir};

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
/// The reserve gives this much to the agent's small files, and a write takes this much more than it needs.
pub(crate) const STEP: u64 = 128 * KIB;
/// Only writes as small as those of an election may use the last bytes.
pub(crate) const FOR_ELECTIONS: u64 = 128 * KIB;

/// The log and a snapshot may both take from the file.
static RESIZING: Mutex<()> = Mutex::new(());

/// `None` if the file system does not tell.
pub(crate) fn space(data_dir: &Path) -> Option<Space> {
    platform::files::space(data_dir).ok().filter(|space| space.total > 0)
}

/// The part of the reserve that is kept for the log. The rest is for one snapshot.
pub(crate) fn for_log(space: Space) -> u64 {
    (space.total / 16).clamp(512 * KIB, 8 * MIB)
}

/// How the space of a disk is divided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Budget {
    pub room: Room,
    /// The size that the reserve should have now.
    pub reserve: u64,
    /// What can be written before the room is low.
    pub slack: u64,
    /// A log of this size needs a snapshot.
    pub log_max: u64,
    pub fits_snapshot: bool,
}

impl Budget {
    /// `held` is the size of the reserve, and `state` that of a snapshot.
    pub(crate) fn of(space: Space, held: u64, state: u64, log: u64) -> Self {
        let (usable, for_log) = (space.free.saturating_add(held), for_log(space));
        // Writes that are under way when the room becomes low must not use the reserve up.
        let headroom = (space.total / 16).clamp(2 * STEP, 32 * MIB);
        let wanted = for_log.saturating_add(state);
        let slack = usable.checked_sub(wanted.saturating_add(headroom));
        let room = match slack {
            Some(_) => Room::Ample,
            None if usable >= for_log / 4 + FOR_ELECTIONS + STEP => Room::Low,
            None => Room::Exhausted,
        };
        let slack = slack.unwrap_or(0);
        Budget {
            room,
            // The step is given only once. Otherwise a program that keeps writing would get the whole reserve.
            reserve: wanted.min(usable.saturating_sub(STEP)).max(held.min(wanted - STEP)),
            slack,
            // Each snapshot writes the whole state, so the log may be as large as that if there is room.
            log_max: (slack.saturating_add(log) / 3).clamp(MIB, state.max(256 * MIB)),
            fits_snapshot: usable >= state + FOR_ELECTIONS + 2 * STEP,
        }
    }
}

fn path(data_dir: &Path) -> PathBuf {
    raft_dir(data_dir).join("reserve")
}

pub(crate) fn held(data_dir: &Path) -> u64 {
    std::fs::metadata(path(data_dir)).map_or(0, |file| file.len())
}

/// Some file systems cannot allocate space in advance. They get no reserve.
pub(crate) fn resize(data_dir: &Path, bytes: u64) -> io::Result<()> {
    let _one = RESIZING.lock().unwrap_or_else(PoisonError::into_inner);
    let file = files::open(&path(data_dir), private().create(true).truncate(false).write(true))?;
    if bytes <= file.metadata()?.len() {
        return file.set_len(bytes);
    }
    platform::files::allocate(&file, bytes)
}

/// Frees space for a write of this size, but keeps `floor` bytes. Returns whether it freed any.
pub(crate) fn release(data_dir: &Path, bytes: u64, floor: u64) -> bool {
    let _one = RESIZING.lock().unwrap_or_else(PoisonError::into_inner);
    let held = held(data_dir);
    let left = held.saturating_sub(bytes.saturating_add(STEP)).max(floor);
    left < held && files::open(&path(data_dir), private().write(true)).and_then(|file| file.set_len(left)).is_ok()
}

#[cfg(test)]
mod tests {
    use replica::Room;

    use super::{Budget, MIB, STEP, Space, held, release, resize};

    #[test]
    fn room_depends_on_free_space_and_the_reserve_together() {
        let budget = |free, held| Budget::of(Space { total: 1024 * MIB, free }, held, 100 * MIB, 0);
        assert_eq!((budget(500 * MIB, 0).room, budget(500 * MIB, 0).reserve), (Room::Ample, 108 * MIB));
        assert_eq!(budget(32 * MIB, 108 * MIB).room, Room::Ample);
        let low = budget(0, 108 * MIB);
        assert_eq!((low.room, low.reserve, low.fits_snapshot), (Room::Low, 108 * MIB - STEP, true));
        assert!(!budget(0, 50 * MIB).fits_snapshot);
        assert_eq!(budget(0, MIB).room, Room::Exhausted);
    }

    #[test]
    fn program_that_takes_all_free_space_does_not_get_the_reserve() {
        let reserve = |held| Budget::of(Space { total: 1024 * MIB, free: 0 }, held, 100 * MIB, 0).reserve;
        assert_eq!(reserve(reserve(108 * MIB)), 108 * MIB - STEP);
        assert_eq!(reserve(5 * MIB), 5 * MIB);
    }

    #[test]
    fn log_is_limited_before_the_room_is_low() {
        for total in [12 * MIB, 40 * MIB, 1 << 40] {
            let space = |log| Space { total, free: total / 2 - log };
            let log_max = Budget::of(space(0), 0, MIB, 0).log_max;
            let later = Budget::of(space(log_max), 0, MIB, log_max);
            assert_eq!((later.room, later.log_max), (Room::Ample, log_max), "{total}");
        }
    }

    #[test]
    fn write_takes_what_it_needs_down_to_the_floor() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("raft")).unwrap();
        assert!(!release(dir.path(), 1, 0));
        resize(dir.path(), 4 * MIB).unwrap();
        assert!(release(dir.path(), MIB, MIB));
        assert_eq!(held(dir.path()), 3 * MIB - STEP);
        assert!(release(dir.path(), 9 * MIB, MIB) && !release(dir.path(), 1, MIB));
        assert_eq!(held(dir.path()), MIB);
    }
}
