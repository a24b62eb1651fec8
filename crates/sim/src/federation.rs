//! Simulates ACL replication between two datacenters while links fail, leaders change during a sync, and listings come
//! from lagging servers.
//!
//! The replication rules (`state::acl::replication`) and the states are production code; only the driver is simulated.
//!
//! Invariants: acknowledged writes in the primary are never lost; once the links are back, the secondary converges and
//! then writes nothing more; local tokens are never touched.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use acl::Secret;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use state::acl::replication::{Object, Table, singles};
use state::acl::{
    AclCommand, Link, Policy, PolicyBatchDelete, PolicyBatchSet, Role, RoleBatchSet, Token, TokenBatchDelete,
    TokenBatchSet,
};
use state::{Command, Index, Outcome, State};

/// Steps of one run.
const STEPS: usize = 400;
/// Older states of the primary datacenter that its servers may still answer from.
const LAG: usize = 5;
/// The number of fault-free rounds in which the secondary must converge.
const ROUNDS: usize = 4;

/// The event counts of a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Figures {
    pub acknowledged: usize,
    pub copies: usize,
    pub broken_off: usize,
    pub local_tokens: usize,
}

struct Datacenter {
    state: State,
    index: u64,
}

impl Datacenter {
    fn apply(&mut self, command: Command) -> bool {
        self.index += 1;
        !matches!(self.state.apply(Index(self.index), command).outcome, Outcome::Failed(_))
    }

    /// Applies a command as the replicating leader does: a rejected batch is retried one object at a time.
    fn copy(&mut self, command: Command) {
        let pieces = singles(&command);
        if !self.apply(command) {
            for piece in pieces {
                self.apply(piece);
            }
        }
    }
}

struct World {
    dice: StdRng,
    primary: Datacenter,
    copy: Datacenter,
    /// The states that the primary's servers may respond from, newest first.
    seen: VecDeque<State>,
    /// Names of policies and secrets of tokens that were acknowledged and not deleted since.
    policies: BTreeMap<String, String>,
    tokens: BTreeMap<String, String>,
    local: BTreeMap<String, String>,
    /// In-flight commands of an earlier leader, which may still be applied.
    late: Vec<Command>,
    figures: Figures,
}

/// Runs one seed; the error names the violated invariant.
pub fn run(seed: u64) -> Result<Figures, String> {
    let mut world = World {
        dice: StdRng::seed_from_u64(seed),
        primary: Datacenter { state: State::default(), index: 0 },
        copy: Datacenter { state: State::default(), index: 0 },
        seen: VecDeque::from([State::default()]),
        policies: BTreeMap::new(),
        tokens: BTreeMap::new(),
        local: BTreeMap::new(),
        late: Vec::new(),
        figures: Figures::default(),
    };
    for _ in 0..STEPS {
        world.step();
        world.local_tokens_are_there()?;
    }
    world.settle()?;
    Ok(world.figures)
}

impl World {
    fn id(&mut self) -> String {
        // Few enough that names are used again.
        format!("{:08x}-0000-0000-0000-000000000000", self.dice.random_range(0..40_u32))
    }

    fn step(&mut self) {
        match self.dice.random_range(0..10) {
            0..=2 => self.change_policy(),
            3..=5 => self.change_token(),
            6 => self.change_local_token(),
            7 => {
                // A former leader's command arrives late.
                if let Some(command) = self.late.pop() {
                    self.copy.copy(command);
                }
            }
            _ => self.copy_some(),
        }
        self.seen.push_front(self.primary.state.clone());
        self.seen.truncate(LAG);
    }

    fn change_policy(&mut self) {
        let id = self.id();
        if self.policies.contains_key(&id) && self.dice.random_bool(0.3) {
            let batch = PolicyBatchDelete { policy_ids: vec![id.clone()] };
            if self.primary.apply(Command::Acl(AclCommand::PolicyDelete(batch))) {
                self.policies.remove(&id);
            }
            return;
        }
        let name = format!("p{}", self.dice.random_range(0..30_u32));
        let rules = format!("key \"{}\" {{ policy = \"read\" }}", self.dice.random_range(0..9_u32));
        let mut policy = Policy { id: id.clone(), name: name.clone(), rules, ..Policy::default() };
        policy.set_hash();
        // A duplicate name is rejected, so nothing is acknowledged.
        if self.primary.apply(Command::Acl(AclCommand::PolicySet(PolicyBatchSet { policies: vec![policy] }))) {
            self.policies.insert(id.clone(), name);
            self.figures.acknowledged += 1;
        }
        let mut role = Role { id: id.clone(), name: format!("r{id}"), policies: vec![link(&id)], ..Role::default() };
        role.set_hash();
        let batch = RoleBatchSet { roles: vec![role], allow_missing_links: true };
        self.primary.apply(Command::Acl(AclCommand::RoleSet(batch)));
    }

    fn change_token(&mut self) {
        let accessor = self.id();
        if self.tokens.contains_key(&accessor) && self.dice.random_bool(0.4) {
            let batch = TokenBatchDelete { token_ids: vec![accessor.clone()] };
            if self.primary.apply(Command::Acl(AclCommand::TokenDelete(batch))) {
                self.tokens.remove(&accessor);
            }
            return;
        }
        let known = self.tokens.get(&accessor).cloned();
        let secret = known.unwrap_or_else(|| format!("s{}", self.dice.random::<u64>()));
        let policy = self.policies.keys().collect::<Vec<_>>().choose(&mut self.dice).map(|id| link(id));
        let token = token(&accessor, &secret, policy, false, self.dice.random_range(0..9));
        let batch = TokenBatchSet { tokens: vec![token], allow_missing_links: true, ..TokenBatchSet::default() };
        if self.primary.apply(Command::Acl(AclCommand::TokenSet(batch))) {
            self.tokens.insert(accessor, secret);
            self.figures.acknowledged += 1;
        }
    }

    fn change_local_token(&mut self) {
        let accessor = format!("10ca1000-0000-0000-0000-{:012}", self.dice.random_range(0..20_u32));
        if self.local.remove(&accessor).is_some() {
            let batch = TokenBatchDelete { token_ids: vec![accessor] };
            self.copy.apply(Command::Acl(AclCommand::TokenDelete(batch)));
            return;
        }
        let secret = format!("l{}", self.dice.random::<u64>());
        let batch =
            TokenBatchSet { tokens: vec![token(&accessor, &secret, None, true, 0)], ..TokenBatchSet::default() };
        if self.copy.apply(Command::Acl(AclCommand::TokenSet(batch))) {
            self.local.insert(accessor, secret);
            self.figures.local_tokens += 1;
        }
    }

    /// Syncs one table. The source may be stale, and the leader may fail partway through.
    fn copy_some(&mut self) {
        let tables = Table::copied(true, true);
        let table = *tables.choose(&mut self.dice).expect("the list of tables is not empty");
        let (listed, fetched) =
            (self.dice.random_range(0..self.seen.len()), self.dice.random_range(0..self.seen.len()));
        let commands = changes(table, &self.copy.state, &self.seen[listed], &self.seen[fetched]);
        let end = if self.dice.random_bool(0.3) { self.dice.random_range(0..=commands.len()) } else { commands.len() };
        self.figures.copies += 1;
        for (at, command) in commands.into_iter().enumerate() {
            if at < end {
                self.copy.copy(command);
            } else {
                self.figures.broken_off += 1;
                self.late.push(command);
            }
        }
    }

    fn local_tokens_are_there(&self) -> Result<(), String> {
        for (accessor, secret) in &self.local {
            let found = self.copy.state.acl_token_by_secret(secret);
            if found.is_none_or(|found| found.accessor_id != *accessor || !found.local) {
                return Err(format!("the local token {accessor} is gone"));
            }
        }
        Ok(())
    }

    /// Restores the links and checks that the tables converge and stay in sync.
    fn settle(&mut self) -> Result<(), String> {
        for _ in 0..ROUNDS {
            for table in Table::copied(true, true) {
                for command in changes(table, &self.copy.state, &self.primary.state, &self.primary.state) {
                    self.copy.copy(command);
                }
            }
        }
        for table in Table::copied(true, true) {
            let (here, there) = (table.rows(&self.copy.state), table.rows(&self.primary.state));
            if here.digest() != there.digest() {
                return Err(format!("{} differ: {:?}", table.plural(), here.difference(&there)));
            }
            if !changes(table, &self.copy.state, &self.primary.state, &self.primary.state).is_empty() {
                return Err(format!("{} are the same, and are written again", table.plural()));
            }
        }
        self.local_tokens_are_there()?;
        for (accessor, secret) in &self.tokens {
            for (which, state) in [("primary", &self.primary.state), ("copy", &self.copy.state)] {
                if state.acl_token_by_secret(secret).is_none_or(|token| token.accessor_id != *accessor) {
                    return Err(format!("the acknowledged token {accessor} is not in the {which}"));
                }
            }
        }
        let ids: BTreeSet<&String> = self.policies.keys().collect();
        match ids.into_iter().find(|id| self.copy.state.acl_policy(id).is_none()) {
            Some(lost) => Err(format!("the acknowledged policy {lost} was lost")),
            None => Ok(()),
        }
    }
}

fn link(id: &str) -> Link {
    Link { id: id.to_owned(), name: String::new() }
}

fn token(accessor: &str, secret: &str, policy: Option<Link>, local: bool, about: u32) -> Token {
    let mut token = Token {
        accessor_id: accessor.to_owned(),
        secret_id: Secret::new(secret),
        description: about.to_string(),
        policies: policy.into_iter().collect(),
        local,
        ..Token::default()
    };
    token.set_hash();
    token
}

/// The commands that the secondary's leader issues after listing from one state and fetching from another.
fn changes(table: Table, here: &State, listed: &State, fetched: &State) -> Vec<Command> {
    let difference = table.rows(here).difference(&table.rows(listed));
    let objects = difference.wanted.iter().filter_map(|id| match table {
        Table::Policies => fetched.acl_policy(id).map(Object::Policy),
        Table::Roles => fetched.acl_role(id).map(Object::Role),
        // The primary does not return its local tokens.
        Table::Tokens => fetched.acl_token(id).filter(|token| !token.local).map(Object::Token),
        Table::AuthMethods | Table::BindingRules | Table::ConfigEntries => None,
    });
    table.changes(here, difference.surplus.clone(), objects.collect())
}
