//! Simulates an operator's work and mistakes from one seed.
//!
//! A cluster begins with one server. It grows and shrinks, and its servers are replaced, renamed and moved. In between, a
//! minority starts from an image of any age, with a wrong `peers.json` or with an empty disk, or a majority is lost.
//!
//! It checks that nothing done to a minority loses an acknowledged write, and that the manual's steps end each mistake.

mod machine;
mod site;

use rand::RngExt as _;
use rand::seq::{IndexedRandom, SliceRandom};

use self::site::{Site, Verdict};
use crate::cluster::disk::Loss;
use crate::cluster::figures::{Counter, Outcome};
use crate::cluster::plan::Planted;
use crate::cluster::world::SECOND;

const EPISODES: usize = 4;

/// Runs one seed and returns its outcome.
#[must_use]
pub fn run(seed: u64, planted: Planted) -> Outcome {
    let mut site = Site::new(seed, planted);
    let verdict = site.live();
    Outcome { breaches: verdict.err().into_iter().collect(), figures: site.figures, trace: site.now }
}

/// A survivor is recovered and takes a write. The lost servers return with one of their own, and the survivor reboots.
pub fn reboot_beside_returned_servers(seed: u64) -> Result<(), String> {
    let mut site = Site::new(seed, Planted::Nothing);
    let lost = [1, 2];
    site.settle()?;
    site.resize(3)?;

    site.machines[0].stop();
    site.pass(5 * SECOND)?;
    site.write_astray(&lost)?;
    lost.iter().for_each(|at| site.machines[*at].stop());

    site.machines[0].file = Some(vec![site.machines[0].peer()]);
    site.start(0)?;
    site.write(&[0])?;
    site.start_and_join(&lost)?;
    site.pass(10 * SECOND)?;
    if site.write_astray(&lost)? {
        return Err(format!("the lost servers serve beside the survivor{}", site.overview()));
    }

    site.machines[0].stop();
    site.pass(60 * SECOND)?;
    if site.write_astray(&lost)? {
        return Err("the lost servers serve their old data".to_owned());
    }

    site.start(0)?;
    site.write(&[0])?;
    site.pass(SECOND)?;
    site.decide_against(&lost, &[0])?;
    site.check_discarded(&lost, true)
}

impl Site {
    fn live(&mut self) -> Verdict {
        self.settle()?;
        for _ in 0..EPISODES {
            self.maintain()?;
            if self.dice.random_bool(0.25) {
                self.lose_majority()?
            } else {
                self.harm_minority()?
            }
            self.settle()?;
        }
        Ok(())
    }

    /// The machines in service, in random order.
    fn shuffled(&mut self) -> Vec<usize> {
        let mut all = self.in_service();
        all.shuffle(&mut self.dice);
        all
    }

    fn maintain(&mut self) -> Verdict {
        if self.dice.random_bool(0.2) {
            self.resize(1)?;
        }
        let size = if self.dice.random_bool(0.4) { 5 } else { 3 };
        self.resize(size)?;

        let at = self.shuffled()[0];
        match self.dice.random_range(0..4) {
            0 => {
                self.resize(size + 1)?;
                self.machines[at].retire();
                self.figures.count(Counter::Replacements);
            }
            1 => {
                self.relocate(at)?;
                self.figures.count(Counter::Moves);
            }
            _ => self.start(at)?,
        }
        self.settle()
    }

    fn resize(&mut self, size: usize) -> Verdict {
        for _ in self.in_service().len()..size {
            self.add_machine();
            self.figures.count(Counter::Growths);
        }
        for at in self.shuffled().into_iter().skip(size) {
            self.leave(at)?;
            self.figures.count(Counter::Leaves);
        }
        self.settle()
    }

    fn harm_minority(&mut self) -> Verdict {
        // The oldest machines have the most dangerous images.
        let all = if self.dice.random_bool(0.5) { self.in_service() } else { self.shuffled() };
        let (victims, healthy) = all.split_at(self.dice.random_range(1..=all.len() / 2));
        victims.iter().for_each(|at| self.machines[*at].stop());
        if self.dice.random_bool(0.8) {
            self.write(healthy)?;
        }

        let is_network_late = self.dice.random_bool(0.6);
        self.spoil(victims, &all);
        self.cut_off = if is_network_late { victims.to_vec() } else { Vec::new() };
        for _ in 0..self.dice.random_range(1..4) {
            victims.iter().try_for_each(|at| self.start(*at))?;
            self.pass(5 * SECOND)?;
        }
        let has_stray_write = is_network_late && self.dice.random_bool(0.5) && self.write_astray(victims)?;
        if self.dice.random_bool(0.2) {
            healthy.iter().try_for_each(|at| self.start(*at))?;
        } else {
            self.cut_off.clear();
            self.pass(6 * SECOND)?;
            self.write(healthy)?;
        }

        self.cut_off.clear();
        self.pass(8 * SECOND)?;
        self.decide_against(victims, healthy)?;
        self.check_discarded(victims, has_stray_write)
    }

    fn spoil(&mut self, victims: &[usize], all: &[usize]) {
        let kind = self.dice.random_range(0..8);
        let age = self.dice.random_range(0.0..1.0_f64).powi(3);
        let file = self.wrong_file(victims, all);

        for at in victims {
            let machine = &mut self.machines[*at];
            if kind == 0 {
                machine.disk.lose(Loss::Replaced);
                machine.bootstraps = true;
                self.figures.count(Counter::LostDisks);
            }
            if (1..=4).contains(&kind) {
                let image = machine.images[(age * machine.images.len() as f64) as usize].clone();
                machine.disk.lose(Loss::RolledBack(image));
                self.figures.count(Counter::OldDisks);
            }
            if kind >= 4 {
                machine.file = Some(file.clone());
                self.figures.count(Counter::WrongFiles);
            }
        }
    }

    /// It names its readers, and sometimes other servers: with a vote, without one, or with a typo.
    fn wrong_file(&mut self, readers: &[usize], all: &[usize]) -> Vec<replica::Peer> {
        let mut file: Vec<_> = readers.iter().map(|at| self.machines[*at].peer()).collect();
        let others = self.dice.random_range(0..2 * all.len()).saturating_sub(all.len());
        for at in all.iter().filter(|at| !readers.contains(at)).take(others) {
            let mut peer = self.machines[*at].peer();
            match self.dice.random_range(0..4) {
                0 => peer.voter = false,
                1 => peer.id.push('0'),
                _ => {}
            }
            file.push(peer);
        }
        file
    }

    /// The survivors get wrong files, and then the right one. The lost servers return after all.
    fn lose_majority(&mut self) -> Verdict {
        let all = self.shuffled();
        let (survivors, lost) = all.split_at(all.len() / 2);
        // Only one survivor has the last write.
        survivors[1..].iter().for_each(|at| self.machines[*at].stop());
        self.write(&[&survivors[..1], lost].concat())?;
        self.pass(SECOND)?;
        all.iter().for_each(|at| self.machines[*at].stop());

        for _ in 0..*[0, 1, 2, 6].choose(&mut self.dice).unwrap_or(&0) {
            let at = survivors[self.dice.random_range(0..survivors.len())];
            self.machines[at].file = Some(self.wrong_file(&[at], &all));
            self.start(at)?;
            self.pass(5 * SECOND)?;
            self.figures.count(Counter::WrongFiles);
        }
        for at in survivors {
            self.machines[*at].file = Some(survivors.iter().map(|at| self.machines[*at].peer()).collect());
            self.start(*at)?;
        }
        self.write(survivors)?;
        self.figures.count(Counter::Recoveries);

        self.cut_off = if self.dice.random_bool(0.6) { lost.to_vec() } else { Vec::new() };
        lost.iter().try_for_each(|at| self.start(*at))?;
        self.pass(4 * SECOND)?;
        let has_stray_write = !self.cut_off.is_empty() && self.dice.random_bool(0.5) && self.write_astray(lost)?;
        self.cut_off.clear();
        self.pass(10 * SECOND)?;

        if has_stray_write {
            if lost.iter().any(|at| !self.has_stray_write(*at)) {
                return Err("a majority has given up a write without an order".to_owned());
            }
            self.decide_against(lost, survivors)?;
        }
        self.check_discarded(lost, has_stray_write)
    }

    /// Does what `doctor` says: orders each server that is still apart from the chosen side to follow it.
    fn decide_against(&mut self, losers: &[usize], chosen: &[usize]) -> Verdict {
        let is_mixed_up = self.planted == Planted::OrdersGoAstray;
        let [losers, chosen] = if is_mixed_up { [chosen, losers] } else { [losers, chosen] };
        let address = self.machines[chosen[0]].peer().address;
        for at in losers {
            if self.machines[*at].follow(&address, self.now) {
                self.figures.count(Counter::Orders);
            }
        }
        self.pass(SECOND)
    }

    /// A write that the losing side has acknowledged is in the cluster, or in files that are kept. No others are.
    fn check_discarded(&mut self, losers: &[usize], has_stray_write: bool) -> Verdict {
        self.await_unity()?;
        let keepers: Vec<_> = self.in_service().into_iter().filter(|at| self.machines[*at].disk.take_kept()).collect();
        if let Some(at) = keepers.iter().find(|at| !losers.contains(at)) {
            return Err(format!("the healthy server {at} has discarded writes"));
        }
        if has_stray_write && keepers.is_empty() && !self.has_stray_write(losers[0]) {
            return Err("a write was discarded, and its files were not kept".to_owned());
        }
        Ok(())
    }
}
