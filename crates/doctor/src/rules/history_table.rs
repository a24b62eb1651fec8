//! One finding for all histories: a table, and the command that leaves one of them.
//!
//! Invariants: the command keeps the history that serves the most client agents, and else one that has a leader.

use std::collections::{BTreeMap, BTreeSet};

use crate::facts::{Facts, History, Server};

/// All that the servers have said about one history.
#[derive(Debug, Default)]
struct Row<'a> {
    id: &'a str,
    voters: usize,
    /// The RPC addresses of the servers that were met.
    servers: BTreeSet<&'a str>,
    has_leader: bool,
    has_own_writes: bool,
    agents: usize,
}

impl Row<'_> {
    /// A history may be in an election.
    fn can_serve(&self) -> bool {
        self.has_leader || 2 * self.servers.len() > self.voters
    }

    fn rank(&self) -> impl Ord + use<> {
        (if self.can_serve() { self.agents } else { 0 }, self.has_leader, self.has_own_writes, self.voters)
    }
}

/// The cause and the remedy. `None` if the servers are too old to describe their histories, or if those have one ID.
pub(super) fn describe(facts: &Facts) -> Option<(String, String)> {
    let mut rows = rows(facts);
    rows.sort_by_key(|row| std::cmp::Reverse(row.rank()));
    let (kept, others) = rows.split_first().filter(|(_, others)| !others.is_empty())?;

    let lines = rows.iter().map(|row| {
        let [leader, own_writes] = [row.has_leader, row.has_own_writes].map(|is_so| if is_so { "yes" } else { "no" });
        line([row.id, leader, &row.agents.to_string(), own_writes, &row.voters.to_string(), &names(facts, row)])
    });
    let head = line(["History", "Leader", "Agents", "Own writes", "Voters", "Servers"]);
    let table: Vec<_> = [head].into_iter().chain(lines).collect();

    let cause = format!("there are {} histories:\n{}", rows.len(), table.join("\n"));
    Some((cause, remedy(facts, kept, others)))
}

/// An old image has the ID of the cluster that has outgrown it, but other voters.
fn rows(facts: &Facts) -> Vec<Row<'_>> {
    let mut rows: BTreeMap<_, Row<'_>> = BTreeMap::new();

    for History { id, server, voters, has_leader, has_own_writes } in
        facts.servers.iter().filter_map(Server::facts).flat_map(|server| &server.histories)
    {
        let agents = facts.agents_by_history.get(id).copied().unwrap_or(0);
        let row = rows.entry((id, voters)).or_insert_with(|| Row { id, voters: *voters, agents, ..Row::default() });

        row.servers.insert(server);
        row.has_leader |= has_leader;
        row.has_own_writes |= has_own_writes;
    }
    rows.into_values().collect()
}

/// The leading spaces keep a line from being wrapped.
fn line([id, leader, agents, own_writes, voters, servers]: [&str; 6]) -> String {
    format!("  {id:16}  {leader:6}  {agents:6}  {own_writes:10}  {voters:6}  {servers}")
}

fn names(facts: &Facts, row: &Row<'_>) -> String {
    let name = |address: &&str| {
        let known = facts.servers.iter().find(|server| server.address == *address);
        known.map_or(*address, |server| &server.name).to_owned()
    };
    row.servers.iter().map(name).collect::<Vec<_>>().join(", ")
}

fn remedy(facts: &Facts, kept: &Row<'_>, others: &[Row<'_>]) -> String {
    let id = kept.id;
    if !kept.can_serve() {
        return format!(
            "No history has a majority. Start the missing servers of {id}. If they are gone for good, give all remaining \
             servers the same peers.json. Delete no data directory."
        );
    }

    let losers: Vec<_> = others.iter().map(|row| names(facts, row)).collect();
    let follow = kept.servers.first().copied().unwrap_or_default();
    let loss = if others.iter().any(|row| row.has_own_writes) {
        "Their own writes leave the cluster, and are kept as files."
    } else {
        "No write is lost."
    };
    format!(
        "To keep {id}, run this on {}:\n  curule operator raft discard-history -follow={follow}\n{loss} Delete no data directory.",
        losers.join(", ")
    )
}
