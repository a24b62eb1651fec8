//! Chooses the next write.
//!
//! Invariants:
//! - A record is part of at most one write at a time.
//! - A service is written with all of its checks, in one command and with the service's token.
//! - A service loses a check only after the catalog has its new checks. If the service goes, they go together.

use std::ops::Bound::{Excluded, Included, Unbounded};

use state::Folded;
use state::health::HealthCheck;
use state::timeline::Cause;

use super::call::{Call, Item, Token};
use super::marks::{Mark, Marks, Sent, Stage};
use crate::{Local, LocalService};

/// Whether a write can start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    Now,
    /// After the writes of the service from which it takes a check. Two services can wait for each other.
    AfterOldHome,
    Later,
    /// Not before the next comparison: the catalog has refused it, or something that it depends on.
    Stuck,
}

impl Marks {
    /// Whether the catalog has the record as of `version`, or will not take it for now.
    pub(super) fn is_settled(&self, local: &Local, item: &Item, version: u64) -> bool {
        let Some(mark) = self.all.get(item).filter(|mark| mark.since.is_some_and(|since| since <= version)) else {
            return true;
        };
        self.turn(local, item, mark) == Turn::Stuck
    }

    /// Starts the next write. `is_idle` says that no other one is under way.
    pub(super) fn next_call(&mut self, local: &Local, is_idle: bool) -> Option<(Sent, Call)> {
        let cursor = self.cursor.as_ref().unwrap_or(&Item::Node);
        let find = |wanted: Turn| {
            let marks =
                self.all.range((Excluded(cursor), Unbounded)).chain(self.all.range((Unbounded, Included(cursor))));
            let mut ready = marks.filter(|(_, mark)| mark.stage == Stage::Ready);
            ready.find(|(item, mark)| self.turn(local, item, mark) == wanted).map(|(item, _)| item.clone())
        };
        // If nothing else can go on, two services wait for each other.
        let break_cycle = || (is_idle && !self.awaits_comparison()).then(|| find(Turn::AfterOldHome)).flatten();
        let item = find(Turn::Now).or_else(break_cycle)?;
        let (call, riders, home) = self.call_for(local, &item);
        for id in &riders {
            if let Some(own) = local.catalog_check(id) {
                self.entry_of_check(id.clone(), own);
            }
        }
        let sent = Sent { item: item.clone(), riders, version: self.version(), home };
        for item in sent.items() {
            self.all.entry(item).and_modify(|mark| mark.stage = Stage::Sent);
        }
        self.cursor = Some(item);
        Some((sent, call))
    }

    fn turn(&self, local: &Local, item: &Item, mark: &Mark) -> Turn {
        let is_behind_node = *item != Item::Node && self.turn_after(&Item::Node) == Turn::Later;
        match item {
            _ if mark.stage == Stage::Blocked || self.is_node_rejected => Turn::Stuck,
            _ if mark.stage != Stage::Ready || is_behind_node => Turn::Later,
            Item::Node => Turn::Now,
            Item::Service(id) if mark.removes_first || local.catalog_service(id).is_none() => Turn::Now,
            Item::Service(id) => {
                let checks = local.catalog_checks_of(id).filter_map(|(id, _)| self.all.get(&Item::Check(id.clone())));
                let turns = checks.map(|check| {
                    if check.stage == Stage::Sent || check.removes_first {
                        Turn::Later
                    } else {
                        self.turn_to_move(local, check, id)
                    }
                });
                turns.max().unwrap_or(Turn::Now)
            }
            Item::Check(id) => match local.catalog_check(id).map(|own| Folded::from(&*own.check.service_id)) {
                None => self.turn_to_leave(local, mark.homes.iter()),
                Some(home) if !mark.removes_first && self.turn_after(&Item::Service(home.clone())) == Turn::Later => {
                    Turn::Later
                }
                Some(home) => self.turn_to_move(local, mark, &home),
            },
        }
    }

    /// The turn of a write that depends on this record.
    fn turn_after(&self, item: &Item) -> Turn {
        match self.all.get(item).map(|mark| mark.stage) {
            None => Turn::Now,
            Some(Stage::Blocked) => Turn::Stuck,
            Some(_) => Turn::Later,
        }
    }

    /// The turn of a write that takes a check from these services.
    fn turn_to_leave<'a>(&self, local: &Local, homes: impl Iterator<Item = &'a Folded>) -> Turn {
        let turns = homes.map(|home| match self.turn_after(&Item::Service(home.clone())) {
            Turn::Now => {
                let checks = local.catalog_checks_of(home).map(|(id, _)| Item::Check(id.clone()));
                let new = checks.filter(|check| self.all.get(check).is_some_and(|mark| mark.is_new));
                new.map(|check| self.turn_after(&check)).max().unwrap_or(Turn::Now)
            }
            turn => turn,
        });
        turns.max().unwrap_or(Turn::Now)
    }

    /// The turn of a write that puts a check under `home`. A refused service does not hold up another one.
    fn turn_to_move(&self, local: &Local, check: &Mark, home: &Folded) -> Turn {
        let waits =
            check.homes.iter().any(|old| old != home && self.turn_to_leave(local, [old].into_iter()) == Turn::Later);
        if waits { Turn::AfterOldHome } else { Turn::Now }
    }

    /// The call, the checks that it includes, and the service under which it writes checks.
    fn call_for(&self, local: &Local, item: &Item) -> (Call, Vec<Folded>, Option<Folded>) {
        let (node, mark) = (&local.settings.node, &self.all[item]);
        let token_of = |own: &LocalService| Token::of(&own.token, own.source);
        let removal = || Call::removal(node, item, &mark.id, local.removed.get(item).map(AsRef::as_ref));
        match item {
            Item::Node => (Call::node(node), Vec::new(), Some(Folded::default())),
            _ if mark.removes_first => (removal(), Vec::new(), None),
            Item::Service(id) => {
                let Some(own) = local.catalog_service(id) else {
                    let riders = mark.lost_checks.iter().filter(|check| self.goes_with(local, check, id));
                    return (removal(), riders.cloned().collect(), None);
                };
                let checks = local.catalog_checks_of(id).map(|(id, own)| (id.clone(), HealthCheck::clone(&own.check)));
                let (riders, checks) = checks.unzip();
                let if_index = self.is_overridden(own).then(|| mark.index.unwrap_or_default());
                let cause = mark.is_lost.then_some(Cause::AntiEntropy);
                (Call::service(node, &own.service, checks, if_index, cause, token_of(own)), riders, Some(id.clone()))
            }
            Item::Check(id) => {
                let Some(own) = local.catalog_check(id) else { return (removal(), Vec::new(), None) };
                let home = Folded::from(&*own.check.service_id);
                // The service may have a new name, which the check's token may not write.
                let second_token = local.catalog_service(&home).map(token_of);
                (Call::check(node, &own.check, Token::of(&own.token, own.source), second_token), Vec::new(), Some(home))
            }
        }
    }

    /// Whether removing the service also completes the removal of this check.
    fn goes_with(&self, local: &Local, check: &Folded, service: &Folded) -> bool {
        let mark = self.all.get(&Item::Check(check.clone())).filter(|_| local.catalog_check(check).is_none());
        mark.is_some_and(|mark| mark.stage != Stage::Sent && mark.homes.iter().all(|home| home == service))
    }
}
