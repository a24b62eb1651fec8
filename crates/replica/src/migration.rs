//! Applies the log of a cluster that is migrating from Consul.
//!
//! The bridge's changes are entries of Curule's log. Each commits entries of Consul's log, which are then applied with
//! Consul's indexes. While Curule is in charge, its own commands are first appended to that log too.
//!
//! Invariants: a command that is applied while Curule is not in charge changes nothing, and is answered with
//! [`Error::NotLeader`]. So the order of the log alone decides which writes precede a roll-back.
//!
//! Not here: running the bridge (`cluster::features::migration`).

use std::borrow::Cow;

use bridge::{Change, Configuration, Entry, Identity, Phase, Position};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use state::ca::CaCommand;
use state::consul::Version;
use state::migration::ForConsul;
use state::{Command, Index, Level, Outcome, State};
use wire::{archive, msgpack};

use crate::consul_log::{self, Replay};
use crate::{Error, Moment, Replica, Turn, codec};

/// From [`Level::REPAIR`] on, an archive with this ID replaces a state that has passed its index already.
const RELOAD: &str = "curule-reload";

/// An entry of Curule's log that is about the migration itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    Begin {
        version: Version,
        bridge: Identity,
    },
    /// Fails unless the journal still has this revision.
    Change {
        revision: u64,
        changes: Vec<Change>,
    },
    /// Fails unless the phase is [`Phase::Finishing`].
    End,
}

impl Step {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        wire::log_entry::encode(codec::MIGRATION, self).expect("numbers and texts can be encoded")
    }
}

/// Whether a log entry is a [`Step`].
pub(crate) fn is_step(entry: &[u8]) -> bool {
    entry.first() == Some(&codec::MIGRATION.number())
}

/// How far a migration is, as far as that decides what a server does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stage {
    /// `None` while the servers wait for the migration to begin.
    pub phase: Option<Phase>,
    /// Whether this server is the bridge. False until it has caught up.
    pub is_bridge: bool,
    /// Whether the bridge leads Consul's cluster.
    pub bridge_leads: bool,
    pub has_begun_take_over: bool,
}

impl Stage {
    /// Whether requests go to Consul's servers.
    #[must_use]
    pub fn relays(self) -> bool {
        !self.phase.is_some_and(Phase::is_curule_in_charge)
    }

    /// Whether gossip shows this server as a client agent. Consul's leader would add any server to its cluster.
    #[must_use]
    pub fn is_hidden(self) -> bool {
        match self.phase {
            Some(Phase::Finishing) => false,
            Some(Phase::Abandoned) | None => true,
            Some(_) => !self.is_bridge,
        }
    }
}

impl Replica {
    /// `None` unless a migration is awaited or under way.
    #[must_use]
    pub fn stage(&self) -> Option<Stage> {
        let Some(journal) = self.state.migration().map(|migration| &migration.journal) else {
            return (self.task_settings.awaits_migration && self.state.is_blank()).then(Stage::default);
        };
        Some(Stage {
            phase: Some(journal.phase()),
            is_bridge: journal.bridge().id == self.settings.id && self.has_caught_up(),
            bridge_leads: journal.leads(),
            has_begun_take_over: journal.has_begun_take_over(),
        })
    }

    /// Whether this server leads, and its cluster answers requests itself.
    #[must_use]
    pub fn serves(&self) -> bool {
        self.is_leader() && !self.stage().is_some_and(Stage::relays)
    }

    pub(crate) fn apply_step(
        &mut self,
        entry: &raft::eraftpb::Entry,
        now: Moment,
        turn: &mut Turn,
    ) -> Result<Outcome, Error> {
        let step = msgpack::from_slice(&entry.data[1..])
            .map_err(|error| self.fence(format!("log entry {} cannot be applied: {error}", entry.index)))?;
        let refused = |text: &'static str| Ok(Outcome::Failed(state::Error::failed(text)));
        match (step, self.state.migration_mut()) {
            (Step::Begin { version, bridge }, _) => {
                if let Err(error) = self.state.begin_migration(version, bridge) {
                    self.state.advance(Index(entry.index + self.ahead));
                    return Ok(Outcome::Failed(error));
                }
                self.state_replaced(entry, now, turn);
            }
            (Step::Change { revision, changes }, Some(migration)) if revision == migration.revision => {
                migration.revision += 1;
                let committed = changes.into_iter().flat_map(|change| migration.journal.change(change)).collect();
                self.apply_consul_entries(committed, now, turn);
            }
            (Step::End, Some(migration)) if migration.journal.phase() == Phase::Finishing => {
                self.state.end_migration();
                // Watchers wake only for a higher index.
                self.state.advance(Index(entry.index.max(self.state.applied().0 + 1)));
                self.state_replaced(entry, now, turn);
            }
            _ => {
                self.state.advance(Index(entry.index + self.ahead));
                return refused("the migration has moved on");
            }
        }
        Ok(Outcome::Done)
    }

    /// Applies one of Curule's commands during a migration. `None` unless Curule is in charge.
    pub(crate) fn apply_for_consul(
        &mut self,
        data: &[u8],
        command: &Command,
        now: Moment,
        turn: &mut Turn,
    ) -> Option<Outcome> {
        if let Command::FeatureLevel(level) = command {
            self.state.raise_level(*level);
            return Some(Outcome::Done);
        }
        if !self.state.migration()?.journal.phase().is_curule_in_charge() {
            return None;
        }
        let entries: Vec<Cow<'_, [u8]>> = match command.for_consul(&self.state) {
            Ok(ForConsul::AsItIs) if matches!(command, Command::Ca(CaCommand::Leaf(_))) => {
                vec![codec::consul_leaf().into()]
            }
            Ok(ForConsul::AsItIs) => vec![data.into()],
            Ok(ForConsul::Replaced(commands)) => commands.iter().flat_map(codec::encode).map(Cow::from).collect(),
            Ok(ForConsul::Dropped(outcome)) => return Some(outcome),
            Err(error) => return Some(Outcome::Failed(error)),
        };
        let journal = &mut self.state.migration_mut()?.journal;
        let committed = entries.iter().flat_map(|data| journal.write_command(Bytes::copy_from_slice(data))).collect();
        Some(self.apply_consul_entries(committed, now, turn))
    }

    /// Takes a snapshot of Consul's leader, which has come through the log as an archive.
    pub(crate) fn install_consul_archive(
        &mut self,
        archive: &[u8],
        entry: &raft::eraftpb::Entry,
        now: Moment,
        turn: &mut Turn,
    ) -> Result<(), String> {
        let (meta, replay) = read_archive(archive, self.state.level())?;
        if meta.id == RELOAD && self.state.level() >= Level::REPAIR {
            reload(&mut self.state, &meta, replay)?;
            self.state_replaced(entry, now, turn);
            return Ok(());
        }
        let migration = self.state.migration_mut().ok_or("the migration has ended")?;
        migration.revision += 1;
        let configuration = Configuration { index: meta.configuration_index, servers: meta.configuration.servers };
        match migration.journal.install(Position { term: meta.term, index: meta.index }, configuration) {
            Some(committed) => drop(self.apply_consul_entries(committed, now, turn)),
            None => {
                let state;
                (state, migration.parts) = replay.into_unconverted();
                migration.term = meta.term;
                self.state.install_consul_snapshot(state, Index(meta.index));
                self.state_replaced(entry, now, turn);
            }
        }
        Ok(())
    }

    /// Returns the outcome of the last one.
    fn apply_consul_entries(&mut self, entries: Vec<Entry>, now: Moment, turn: &mut Turn) -> Outcome {
        let mut outcome = Outcome::Done;
        for entry in entries {
            let index = Index(entry.index);
            outcome = match command_of(&mut self.state, entry) {
                Some(command) => self.apply_command(index, command, true, now, turn),
                None => Outcome::Done,
            };
        }
        outcome
    }
}

/// Replaces the data with that of a snapshot, and applies the later entries again. The journal stays as it is.
fn reload(state: &mut State, meta: &archive::SnapshotMeta, snapshot: Replay) -> Result<(), String> {
    let migration = state.migration_mut().ok_or("the migration has ended")?;
    let (journal, commit) = (&migration.journal, migration.journal.commit().index);
    if journal.phase() != Phase::Following || journal.leads() {
        return Err("Consul no longer leads".to_owned());
    }
    if meta.index > commit || journal.term_at(meta.index) != Some(meta.term) {
        return Err(
            "Consul's log has grown too much since its snapshot. Try again when there are fewer writes".to_owned()
        );
    }
    let later: Vec<Entry> =
        journal.entries_after(meta.index).take_while(|entry| entry.index <= commit).cloned().collect();
    let loaded;
    (loaded, migration.parts) = snapshot.into_unconverted();
    (migration.term, migration.unreadable) = (meta.term, Index(0));
    state.install_consul_snapshot(loaded, Index(meta.index));
    later.into_iter().for_each(|entry| replay(state, entry));
    Ok(())
}

/// The archive of Consul that `migrate reload` writes to the log.
pub fn marked_for_reload(archive: &[u8]) -> Result<Vec<u8>, String> {
    let (mut body, mut marked) = (Vec::new(), Vec::new());
    let meta = archive::read(archive, &mut body, crate::restore::STATE_MAX).map_err(|error| error.to_string())?;
    let meta = archive::SnapshotMeta { id: RELOAD.to_owned(), ..meta };
    archive::write(&mut marked, &meta, &body[..], 0).map_err(|error| error.to_string())?;
    Ok(marked)
}

/// Decodes an archive of Consul, for a cluster at this level.
pub fn read_archive(archive: &[u8], level: Level) -> Result<(archive::SnapshotMeta, Replay), String> {
    let mut body = Vec::new();
    let meta = archive::read(archive, &mut body, crate::restore::STATE_MAX).map_err(|error| error.to_string())?;
    let replay =
        Replay::after_snapshot_at(level, &body[..], meta.index, meta.term).map_err(|error| error.to_string())?;
    Ok((meta, replay))
}

/// Applies the next committed entry of the journal to a copy of the state.
pub fn replay(state: &mut State, entry: Entry) {
    let index = Index(entry.index);
    if let Some(command) = command_of(state, entry) {
        state.apply(index, command);
    }
}

/// The command that an entry holds or completes. Without one, this advances the state past the entry.
fn command_of(state: &mut State, entry: Entry) -> Option<Command> {
    let (index, migration) = (Index(entry.index), state.migration_mut()?);
    if std::mem::replace(&mut migration.term, entry.term) != entry.term {
        // Consul drops the parts of an incomplete command when the term changes.
        migration.parts.clear();
    }
    let command = consul_log::live_command(&mut migration.parts, entry);
    if command.is_err() && migration.unreadable.is_zero() {
        migration.unreadable = index;
    }
    let command = command.ok().flatten().filter(|command| state.has_peering() || command.level() < Level::PEERING);
    if command.is_none() {
        state.advance_with_consul(index);
    }
    command
}
