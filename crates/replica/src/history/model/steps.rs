//! The states of the model, its steps, and its invariants.
//!
//! A process is named by its place: the originals come first, and then their copies in the same order.

use super::rules::Rules;
use crate::history::rule::{Decision, Reliance};

pub(super) const ORIGINALS: usize = 3;
const PLACES: usize = 2 * ORIGINALS;

pub(super) fn id_of(at: usize) -> usize {
    at % ORIGINALS
}

/// How often each kind of step may still happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Bounds {
    pub files: u8,
    pub disks: u8,
    pub elections: u8,
    pub writes: u8,
    pub stops: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Breach {
    /// A majority has gone on without a write that a majority has acknowledged, although at most one server was harmed.
    WriteLost,
    /// One history has two leaders in one term.
    TwoLeaders,
    /// The same, and neither is a copy.
    TwoOriginalsLead,
    /// A copy has voted or acknowledged in the place of its original.
    CopyCounts,
    /// The servers are still apart after the operator has chosen a history that has a leader.
    SplitStays,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    /// A server and the one that votes for it. A sole voter names itself.
    Elect(usize, usize),
    Write(usize, usize),
    /// A leader brings a server up to date. If necessary, it adds or repairs it.
    CatchUp(usize, usize),
    /// A server applies the rule to the hello of another history.
    Meet(usize, usize),
    /// The copies among the `named` processes start, and the `readers` get a file with them all. Both are sets of bits.
    File {
        named: u8,
        readers: u8,
    },
    /// A server returns to an image with this many entries. Without any, it has an empty disk.
    Revert(usize, usize),
    Stop(usize),
    Start(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    pub epoch: u8,
    pub term: u8,
    pub is_write: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Process {
    runs: bool,
    pub configuration: usize,
    /// Empty while it waits for a repair.
    pub log: Vec<Entry>,
    term: u8,
    pub leads: bool,
    has_read_file: bool,
    reliance: Reliance,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct World {
    processes: [Process; PLACES],
    left: Bounds,
    /// The originals that have got a file or lost data, as bits.
    harmed: u8,
    /// The writes that two originals have acknowledged, with their indexes.
    acknowledged: Vec<(usize, Entry)>,
    /// The history, the term and the place of each leader so far.
    leaders: Vec<(u64, u8, usize)>,
}

fn places(bits: u8) -> impl Iterator<Item = usize> + Clone {
    (0..PLACES).filter(move |at| bits & (1 << at) != 0)
}

impl World {
    /// The first server leads, and all have one entry.
    pub(super) fn new(bounds: Bounds) -> Self {
        let original = |at| {
            let log = vec![Entry { epoch: 100, term: 1, is_write: false }];
            Process { runs: true, log, term: 1, leads: at == 0, ..Process::default() }
        };

        let processes = std::array::from_fn(|at| if at < ORIGINALS { original(at) } else { Process::default() });
        World { processes, left: bounds, harmed: 0, acknowledged: Vec::new(), leaders: Vec::new() }
    }

    pub(super) fn process(&self, at: usize) -> &Process {
        &self.processes[at]
    }

    pub(super) fn runs(&self, at: usize) -> bool {
        self.processes[at].runs
    }

    /// The steps to try. [`World::after`] says which are possible.
    pub(super) fn steps(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        let running = || (0..PLACES).filter(|at| self.runs(*at));

        for one in running() {
            for other in running().filter(|other| *other == one || id_of(*other) != id_of(one)) {
                let leads = self.processes[one].leads;
                steps.extend((!leads && self.left.elections > 0).then_some(Step::Elect(one, other)));
                steps.extend((leads && self.left.writes > 0).then_some(Step::Write(one, other)));
                steps.extend(leads.then_some(Step::CatchUp(one, other)));
                steps.extend((one != other).then_some(Step::Meet(one, other)));
            }
        }
        for at in 0..ORIGINALS {
            let images = (0..self.processes[at].log.len()).filter(|_| self.left.disks > 0);
            steps.extend(images.map(|entries| Step::Revert(at, entries)));
            steps.push(if self.runs(at) { Step::Stop(at) } else { Step::Start(at) });
        }

        let files = (1..1_u8 << PLACES).filter(|named| self.left.files > 0 && named & (named >> ORIGINALS) == 0);
        for named in files {
            steps.extend(
                (0..=named).filter(|readers| readers & !named == 0).map(|readers| Step::File { named, readers }),
            );
        }
        steps
    }

    /// `None` if the step is not possible, or not covered.
    pub(super) fn after(&self, step: Step, rules: &mut Rules, found: &mut Vec<Breach>) -> Option<World> {
        let spend = |left: &mut u8| left.checked_sub(1).map(|rest| *left = rest);
        let mut next = self.clone();

        match step {
            Step::Elect(at, voter) => {
                spend(&mut next.left.elections).and_then(|()| next.elect(at, voter, rules, found))?
            }
            Step::Write(at, other) => {
                spend(&mut next.left.writes).and_then(|()| next.write(at, other, rules, found))?
            }
            Step::CatchUp(at, other) => next.catch_up(at, other, rules, found)?,
            Step::Meet(at, other) => next.meet(at, other, false, rules)?,
            Step::File { named, readers } => {
                spend(&mut next.left.files).and_then(|()| next.give_file(named, readers, rules))?
            }
            Step::Revert(at, entries) => spend(&mut next.left.disks).and_then(|()| next.revert(at, entries))?,
            // Otherwise a stopped server is like one whose messages are lost.
            Step::Stop(at) if !self.runs(at + ORIGINALS) => return None,
            Step::Stop(at) => {
                spend(&mut next.left.stops)?;
                next.processes[at] = Process { runs: false, leads: false, ..self.processes[at].clone() };
            }
            Step::Start(at) => next.processes[at].runs = true,
        }
        Some(next)
    }

    fn are_connected(&self, one: usize, other: usize, rules: &mut Rules) -> bool {
        rules.reaches(self, &self.processes[one], other) && rules.reaches(self, &self.processes[other], one)
    }

    /// Whether Raft's messages pass from that leader or candidate to the other.
    fn may_follow(&self, at: usize, other: usize, rules: &mut Rules) -> bool {
        self.runs(other)
            && rules.have_one_history(&self.processes[at], &self.processes[other])
            && self.are_connected(at, other, rules)
    }

    /// Whether the two are a majority in the configuration of the first.
    fn are_majority(&self, at: usize, other: usize, rules: &mut Rules) -> bool {
        let own = &self.processes[at];
        let do_vote = [at, other].iter().all(|voter| rules.configured(own, *voter).is_some());

        do_vote && if rules.voters(own) == 1 { other == at } else { other != at && self.may_follow(at, other, rules) }
    }

    /// Checks a step in which these two count. `None` if a copy without a file stands in for a stopped original.
    fn count(&self, at: usize, other: usize, rules: &Rules, found: &mut Vec<Breach>) -> Option<()> {
        for [viewer, copy] in [[at, other], [other, at]] {
            if copy < ORIGINALS || rules.configured(&self.processes[viewer], copy) != Some(id_of(copy)) {
                continue;
            }

            let is_excepted = !self.processes[copy].has_read_file && (!self.runs(id_of(copy)) || at == other);
            let is_named = rules.history(&self.processes[viewer]) != rules.history(&self.processes[id_of(copy)]);
            if is_excepted || is_named {
                return None;
            }
            found.push(Breach::CopyCounts);
        }
        Some(())
    }

    /// The leader commits an entry with that follower.
    fn commit(&mut self, at: usize, other: usize, entry: Entry, found: &mut Vec<Breach>) {
        let log = &mut self.processes[at].log;
        log.push(entry);

        if at != other && at.max(other) < ORIGINALS && self.harmed.count_ones() <= 1 {
            let is_lost = self.acknowledged.iter().any(|(index, write)| log.get(*index) != Some(write));
            found.extend(is_lost.then_some(Breach::WriteLost));
            self.acknowledged.extend(entry.is_write.then_some((log.len() - 1, entry)));
        }
        self.copy(at, other);
    }

    fn copy(&mut self, at: usize, other: usize) {
        let has_read_file = self.processes[other].has_read_file;
        self.processes[other] = Process { leads: at == other, has_read_file, ..self.processes[at].clone() };
    }

    fn elect(&mut self, at: usize, voter: usize, rules: &mut Rules, found: &mut Vec<Breach>) -> Option<()> {
        let [own, other] = [at, voter].map(|at| &self.processes[at]);
        let position = |process: &Process| Some((process.log.last()?.term, process.log.len()));
        let vouches = rules.voters(own) == 2 || rules.is_just_recovered(own);
        let is_admitted = position(own).is_some_and(|(term, index)| other.reliance.admits(index as u64, term.into()));
        let is_granted = position(other).map_or(vouches && is_admitted, |theirs| Some(theirs) <= position(own));
        if own.leads || own.log.is_empty() || !is_granted || !self.are_majority(at, voter, rules) {
            return None;
        }
        self.count(at, voter, rules, found)?;

        let term = own.term.max(other.term) + 1;
        let history = rules.history(own);
        for &(_, _, earlier) in self.leaders.iter().filter(|it| (it.0, it.1) == (history, term) && it.2 != at) {
            found.push(if earlier.max(at) < ORIGINALS { Breach::TwoOriginalsLead } else { Breach::TwoLeaders });
        }
        self.leaders.push((history, term, at));
        self.leaders.sort_unstable();

        self.processes[at].term = term;
        self.processes[at].leads = true;
        self.commit(at, voter, Entry { epoch: self.left.elections + 1, term, is_write: false }, found);
        Some(())
    }

    fn write(&mut self, at: usize, other: usize, rules: &mut Rules, found: &mut Vec<Breach>) -> Option<()> {
        let [own, follower] = [at, other].map(|at| &self.processes[at]);
        if !own.leads || follower.log.is_empty() || follower.term > own.term || !self.are_majority(at, other, rules) {
            return None;
        }
        self.count(at, other, rules, found)?;

        self.commit(at, other, Entry { is_write: true, ..*own.log.last()? }, found);
        Some(())
    }

    fn catch_up(&mut self, at: usize, other: usize, rules: &mut Rules, found: &mut Vec<Breach>) -> Option<()> {
        let [own, follower] = [at, other].map(|at| &self.processes[at]);
        if at == other || !own.leads || follower.term > own.term || !self.may_follow(at, other, rules) {
            return None;
        }
        self.count(at, other, rules, found)?;

        // A repair and a change of the configuration need a majority without that server.
        let is_new = rules.configured(own, other).is_none();
        if is_new || follower.log.is_empty() && rules.voters(own) > 2 {
            let is_current =
                |third: &usize| !self.processes[*third].log.is_empty() && self.processes[*third].term <= own.term;
            let mut others =
                (0..PLACES).filter(|third| id_of(*third) != id_of(other) && self.runs(*third)).filter(is_current);
            let third = others
                .find(|third| (*third == at || id_of(*third) != id_of(at)) && self.are_majority(at, *third, rules))?;
            self.count(at, third, rules, found)?;

            if is_new {
                self.processes[at].configuration = rules.with_voter(own, other);
            }
            self.copy(at, third);
        }
        self.copy(at, other);
        Some(())
    }

    fn meet(&mut self, at: usize, other: usize, is_ordered: bool, rules: &mut Rules) -> Option<()> {
        let [own, rival] = [at, other].map(|at| &self.processes[at]);
        if own.log.is_empty()
            || rival.log.is_empty()
            || rules.have_one_history(own, rival)
            || !self.are_connected(at, other, rules)
        {
            return None;
        }

        let follows = |third: &usize| {
            *third == other || self.processes[*third].term == rival.term && self.may_follow(other, *third, rules)
        };
        let followers: Vec<_> = (0..PLACES).filter(|_| rival.leads).filter(follows).collect();
        let adopted = Process { configuration: rival.configuration, leads: false, ..own.clone() };

        self.processes[at] = match rules.decide(self, [at, other], &followers, is_ordered) {
            Decision::StayApart => return None,
            Decision::JoinRecovery => adopted,
            Decision::GiveUp(reason) => {
                let reliance = rules.reliance(self, at, reason);
                Process { log: Vec::new(), term: 0, has_read_file: false, reliance, ..adopted }
            }
        };
        Some(())
    }

    fn give_file(&mut self, named: u8, readers: u8, rules: &mut Rules) -> Option<()> {
        for copy in places(named).filter(|at| *at >= ORIGINALS) {
            if !self.runs(copy) {
                self.processes[copy] =
                    Process { runs: true, leads: false, has_read_file: false, ..self.processes[id_of(copy)].clone() };
            }
        }

        for at in places(readers) {
            let reader = Some(&self.processes[at]).filter(|reader| !reader.log.is_empty())?;
            let configuration = rules.recovered(reader, places(named));

            self.processes[at] =
                Process { configuration, runs: true, leads: false, has_read_file: true, ..reader.clone() };
            self.harmed |= u8::from(at < ORIGINALS) << at;
        }
        Some(())
    }

    /// `None` if the image lacks an entry that only one other server has. It would have to meet the leader first.
    fn revert(&mut self, at: usize, entries: usize) -> Option<()> {
        let own = &self.processes[at];
        let is_spare = self.processes[..ORIGINALS].iter().all(|other| other.log.starts_with(&own.log));
        if entries > 0 && !is_spare {
            return None;
        }

        let log = own.log[..entries].to_vec();
        let term = log.last().map_or(0, |entry| entry.term);
        self.processes[at] = Process { runs: true, log, term, ..Process::default() };
        self.harmed |= 1 << at;
        Some(())
    }

    /// The operator switches the copies off, and orders all other servers to follow a leader that has a majority.
    pub(super) fn outlasts_an_order(&self, rules: &mut Rules) -> bool {
        (0..ORIGINALS).filter(|at| self.processes[*at].leads).any(|at| {
            let mut world = self.clone();
            world.processes.iter_mut().enumerate().for_each(|(place, process)| process.runs = place < ORIGINALS);

            let own = &self.processes[at];
            let is_with = |other: &usize, rules: &Rules| rules.have_one_history(own, &self.processes[*other]);
            let is_deposed =
                (0..ORIGINALS).any(|other| is_with(&other, rules) && self.processes[other].term > own.term);
            let has_majority = (0..ORIGINALS)
                .any(|other| !self.processes[other].log.is_empty() && world.are_majority(at, other, rules));
            if is_deposed || !has_majority {
                return false;
            }

            let apart: Vec<_> = (0..ORIGINALS)
                .filter(|other| !is_with(other, rules) && !self.processes[*other].log.is_empty())
                .collect();
            !apart.into_iter().all(|other| {
                world
                    .meet(other, at, true, rules)
                    .and_then(|()| world.catch_up(at, other, rules, &mut Vec::new()))
                    .is_some()
            })
        })
    }
}
