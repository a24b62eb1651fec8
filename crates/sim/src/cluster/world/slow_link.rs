//! Runs in which one server catches up over a slow link, while the leader gets a consistent read in every step.

use rand::RngExt as _;
use rand::seq::IndexedRandom;
use replica::{Change, Error, ProposalId, Replica, codec};
use state::Command;
use state::kv::{Entry, KvsRequest, Octets, Op};

use super::{MILLISECOND, QueuedRequest, Request, SECOND, Ticket, Waiting, World, peer};
use crate::cluster::disk::Loss;
use crate::cluster::figures::{Counter, Outcome};
use crate::cluster::invariants::equal_states::bytes_of;
use crate::cluster::invariants::traffic::{self, Transfer};
use crate::cluster::plan::Plan;

/// Bytes per millisecond, and the delay in one direction. The slowest link has 256 kbit/s.
const LINKS: [(u64, u64); 3] = [(625, 50), (32, 100), (125, 0)];
const LAGGARDS: [Laggard; 4] = [Laggard::New, Laggard::Voter, Laggard::NeededVoter, Laggard::EmptiedVoter];
/// This many seeds in a row have each link with each laggard, by log and by snapshot.
pub const CASES: u64 = (2 * LINKS.len() * LAGGARDS.len()) as u64;
/// The link needs this long for the data.
const DATA_MS: u64 = 6000;
/// The leadership moves away and back this often, so that the laggard lacks some epochs too.
const RETURNS: usize = 4;
const HAND_OVER_MS: u64 = 200;
const WRITE_EVERY_MS: u64 = 200;

/// The server that catches up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Laggard {
    New,
    Voter,
    /// The third server stops, so each read needs this one.
    NeededVoter,
    EmptiedVoter,
}

#[derive(Debug, Clone, Copy)]
struct Case {
    laggard: Laggard,
    by_snapshot: bool,
    bytes_per_ms: u64,
    delay_ms: u64,
}

/// Runs the case of a seed.
#[must_use]
pub fn run(seed: u64) -> Outcome {
    let number = (seed % CASES / 2) as usize;
    let (bytes_per_ms, delay_ms) = LINKS[number / LAGGARDS.len()];
    let laggard = LAGGARDS[number % LAGGARDS.len()];
    let case = Case { laggard, by_snapshot: seed.is_multiple_of(2), bytes_per_ms, delay_ms };

    let mut world = World::new(Plan::calm(seed));
    world.quiet = true;
    world.clients_rest = true;
    for (from, to) in (0..3).flat_map(|from| (0..3).map(move |to| (from, to))) {
        world.links.entry((from, to)).or_default().delay_ms = Some(0);
    }
    world.pass(4 * SECOND);

    let transfer = world.catch_up(case).map_err(|error| error.to_string());
    let verdict = transfer.and_then(|transfer| traffic::look(&transfer));
    world.judge(verdict.map_err(|breach| format!("{breach}, in {case:?}")));
    Outcome { breaches: world.breaches, figures: world.figures, trace: world.trace }
}

impl World {
    fn catch_up(&mut self, case: Case) -> Result<Transfer, Error> {
        let leader = self.leader().ok_or(Error::NotLeader)?;
        let laggard = (leader + 1) % 3;
        let data = self.leave_behind(leader, laggard, case)?;

        for ends in [(leader, laggard), (laggard, leader)] {
            let link = self.links.entry(ends).or_default();
            link.bytes_per_ms = Some(case.bytes_per_ms);
            link.delay_ms = Some(case.delay_ms);
            link.sent = 0;
        }
        self.servers[laggard].down_until = 0;
        if case.laggard == Laggard::New {
            let change = Change::Put(peer(&self.servers[laggard].id, false));
            self.running(leader)?.change(ProposalId(0), &change)?;
        }
        if case.laggard == Laggard::NeededVoter {
            self.keep_down((leader + 2) % 3);
        }

        let transfer = Transfer { data, bytes_per_ms: case.bytes_per_ms, ..Transfer::default() };
        self.measure(leader, laggard, transfer)
    }

    /// Stops the laggard, and writes the data without it. Returns the size of the data.
    fn leave_behind(&mut self, leader: usize, laggard: usize, case: Case) -> Result<u64, Error> {
        self.keep_down(laggard);
        if matches!(case.laggard, Laggard::New | Laggard::EmptiedVoter) {
            self.servers[laggard].is_replaced = true;
            self.servers[laggard].disk.lose(Loss::Replaced);
        }
        if case.laggard == Laggard::New {
            let change = Change::Remove(self.servers[laggard].id.clone());
            self.running(leader)?.change(ProposalId(0), &change)?;
        }

        let total = case.bytes_per_ms * DATA_MS;
        let values = [2, 20, 100].choose(&mut self.dice).copied().unwrap_or(1);
        let mut data = 0;
        for _ in 0..values {
            data += self.write_value(leader, total / values)?;
        }
        let pause = self.dice.random_range(SECOND..2 * SECOND);
        self.pass(pause);
        for _ in 0..RETURNS {
            self.pass_leadership(leader, (leader + 2) % 3)?;
            self.pass_leadership((leader + 2) % 3, leader)?;
        }

        if case.by_snapshot {
            let meta = self.running(leader)?.snapshot_meta();
            let bytes = bytes_of(self.running(leader)?.state());
            data = bytes.len() as u64;
            self.servers[leader].disk.write_snapshot(meta, bytes);
            self.running(leader)?.snapshot_taken(meta, 0)?;
        }
        Ok(data)
    }

    /// Reads and writes until the laggard has the data. The small writes count as traffic, but not as data.
    fn measure(&mut self, leader: usize, laggard: usize, mut transfer: Transfer) -> Result<Transfer, Error> {
        let goal = self.chronicle.state.applied();
        let elections = self.figures.of(Counter::Elections);

        while self.servers[laggard].published.applied() < goal && !transfer.is_overdue() {
            // No client waits for this ticket. Its number is the time of the read.
            let ticket = Ticket { client: 0, number: self.now };
            self.servers[leader].asked.push_back(QueuedRequest { ticket, request: Request::Read { consistent: true } });
            if transfer.took_ms.is_multiple_of(WRITE_EVERY_MS) {
                self.write_value(leader, 1)?;
            }
            self.step();

            transfer.took_ms += 1;
            if let Some(Waiting::Read(oldest)) = self.servers[leader].waiting.values().next() {
                transfer.read_ms_max = transfer.read_ms_max.max((self.now - oldest.number) / MILLISECOND);
            }
        }

        transfer.sent = self.links[&(leader, laggard)].sent;
        transfer.elections = self.figures.of(Counter::Elections) - elections;
        self.figures.count(Counter::TransfersJudged);
        self.figures.count_many(Counter::BytesLacked, transfer.data);
        self.figures.count_many(Counter::BytesSent, transfer.sent);
        Ok(transfer)
    }

    /// Proposes a new key. Returns the size of the command.
    fn write_value(&mut self, leader: usize, bytes: u64) -> Result<u64, Error> {
        self.next_value += 1;
        let key = format!("data-{}", self.next_value).as_str().into();
        let dir_ent = Entry { key, value: Octets::copied(&vec![1; bytes as usize]), ..Entry::default() };
        let command = Command::Kvs(KvsRequest { op: Op::Set, dir_ent, ..KvsRequest::default() });

        let data = codec::encode(&command).map_err(|error| Error::Unfit(error.to_string()))?;
        let size = data.len() as u64;
        self.running(leader)?.propose(ProposalId(0), data)?;
        Ok(size)
    }

    fn pass_leadership(&mut self, leader: usize, heir: usize) -> Result<(), Error> {
        let heir = self.servers[heir].id.clone();
        self.running(leader)?.hand_over(&heir)?;
        for _ in 0..HAND_OVER_MS {
            self.step();
        }
        Ok(())
    }

    fn keep_down(&mut self, at: usize) {
        self.crash(at);
        self.servers[at].down_until = u64::MAX;
    }

    fn running(&mut self, leader: usize) -> Result<&mut Replica, Error> {
        self.servers[leader].replica.as_mut().ok_or(Error::NotLeader)
    }
}
