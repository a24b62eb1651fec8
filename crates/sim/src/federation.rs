//! Simulates replication between two datacenters while the primary changes, and leaders fail during a sync.
//!
//! The replication rules (`state::acl::replication`) and the states are production code; only the driver is simulated.
//!
//! Invariants: acknowledged writes in the primary are never lost; a deleted token never returns; local tokens, auth
//! methods and binding rules are never touched; once the links are back, the secondary converges and then writes
//! nothing more.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use acl::Secret;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use state::acl::replication::{Object, Table, singles};
use state::acl::{
    AclCommand, AuthMethod, AuthMethodBatchDelete, AuthMethodBatchSet, BindingRule, BindingRuleBatchSet,
    BindingRuleList, Link, Policy, PolicyBatchDelete, PolicyBatchSet, Role, RoleBatchSet, Token, TokenBatchDelete,
    TokenBatchSet,
};
use state::config_entry::{ConfigEntryGet, ConfigEntryRequest, Entry, Op};
use state::{Command, Index, Outcome, Query, ReadSet, State};
use wire::time::GoTime;

/// Steps of one run.
const STEPS: usize = 400;
/// Older states of the primary datacenter that an answer may come from.
const LAG: usize = 40;
/// The number of fault-free rounds in which the secondary must converge.
const ROUNDS: usize = 4;

/// Which servers of the primary datacenter answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reads {
    /// An answer may be late, but is never older than an earlier one.
    Leader,
    /// Breaks the invariants, which shows that they are checked.
    AnyServer,
}

/// The event counts of a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Figures {
    pub acknowledged: usize,
    pub copies: usize,
    pub broken_off: usize,
    pub local_tokens: usize,
    /// Rounds in which a local auth method was in the way.
    pub conflicts: usize,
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
    reads: Reads,
    primary: Datacenter,
    copy: Datacenter,
    /// The states that the primary's servers may respond from, newest first.
    seen: VecDeque<State>,
    /// Names of policies and secrets of tokens that were acknowledged and not deleted since.
    policies: BTreeMap<String, String>,
    tokens: BTreeMap<String, String>,
    local: BTreeMap<String, String>,
    /// The secondary's own auth methods, each with its binding rule.
    local_methods: BTreeMap<String, String>,
    /// The accessors and secrets of deleted tokens.
    revoked: Vec<(String, String)>,
    /// The secrets that have reached the secondary, and whether it still has each.
    arrived: BTreeMap<String, bool>,
    /// In-flight commands of an earlier leader, which may be applied until the next one begins.
    late: VecDeque<Command>,
    figures: Figures,
}

/// Runs one seed; the error names the violated invariant.
pub fn run(seed: u64, reads: Reads) -> Result<Figures, String> {
    let mut world = after_steps(seed, reads)?;
    world.settle()?;
    Ok(world.figures)
}

fn after_steps(seed: u64, reads: Reads) -> Result<World, String> {
    let mut world = World {
        dice: StdRng::seed_from_u64(seed),
        reads,
        primary: Datacenter { state: State::default(), index: 0 },
        copy: Datacenter { state: State::default(), index: 0 },
        seen: VecDeque::from([State::default()]),
        policies: BTreeMap::new(),
        tokens: BTreeMap::new(),
        local: BTreeMap::new(),
        local_methods: BTreeMap::new(),
        revoked: Vec::new(),
        arrived: BTreeMap::new(),
        late: VecDeque::new(),
        figures: Figures::default(),
    };
    let mut checked = 0;
    for _ in 0..STEPS {
        world.step();
        if std::mem::replace(&mut checked, world.copy.index) != world.copy.index {
            world.local_objects_are_there()?;
            world.revoked_tokens_stay_away()?;
        }
    }
    Ok(world)
}

impl World {
    fn id(&mut self) -> String {
        // Few enough that names are used again.
        format!("{:08x}-0000-0000-0000-000000000000", self.dice.random_range(0..40_u32))
    }

    fn step(&mut self) {
        match self.dice.random_range(0..18) {
            0..=2 => self.change_policy(),
            3..=5 => self.change_token(),
            6 => self.change_local_token(),
            7 => {
                // A former leader's command arrives late.
                if let Some(command) = self.late.pop_front() {
                    self.copy.copy(command);
                }
            }
            8 => self.change_method(),
            9..=12 => self.change_config_entry(),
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
                self.revoked.extend(self.tokens.remove_entry(&accessor));
            }
            return;
        }
        let known = self.tokens.get(&accessor).cloned();
        let secret = known.unwrap_or_else(|| format!("s{}", self.dice.random::<u64>()));
        let policy = self.policies.keys().collect::<Vec<_>>().choose(&mut self.dice).map(|id| link(id));
        let mut token = token(&accessor, &secret, policy, false, self.dice.random_range(0..2));
        let now = GoTime::from_unix_nanos(self.primary.index.cast_signed());
        token.create_time = self.primary.state.acl_token(&accessor).map_or(now, |stored| stored.create_time);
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

    /// Creates or deletes a global auth method in the primary, or a local one in the secondary. They share names.
    fn change_method(&mut self) {
        let (name, is_global) = (format!("m{}", self.dice.random_range(0..4_u32)), self.dice.random_bool(0.5));
        let id = format!("{:08x}-0000-0000-0000-000000000001", self.dice.random::<u32>());
        // The leader that takes a write has applied the commands of earlier ones.
        self.late.retain(|_| is_global);
        let owner = if is_global { &mut self.primary } else { &mut self.copy };
        match owner.state.acl_auth_method(&name) {
            Some(known) if known.makes_global_tokens() != is_global => {}
            Some(_) => {
                self.local_methods.retain(|own, _| is_global || *own != name);
                let batch = AuthMethodBatchDelete { auth_method_names: vec![name] };
                owner.apply(Command::Acl(AclCommand::AuthMethodDelete(batch)));
            }
            None => {
                let token_locality = if is_global { "global" } else { "local" }.to_owned();
                let method =
                    AuthMethod { name: name.clone(), r#type: "jwt".into(), token_locality, ..AuthMethod::default() };
                let rule = BindingRule { id: id.clone(), auth_method: name.clone(), ..BindingRule::default() };
                owner.apply(Command::Acl(AclCommand::AuthMethodSet(AuthMethodBatchSet { auth_methods: vec![method] })));
                owner
                    .apply(Command::Acl(AclCommand::BindingRuleSet(BindingRuleBatchSet { binding_rules: vec![rule] })));
                self.local_methods.extend((!is_global).then_some((name, id)));
            }
        }
    }

    /// Most writes are refused, since these entries must agree on a protocol.
    fn change_config_entry(&mut self) {
        let protocol = ["http", "grpc"][self.dice.random_range(0..2)];
        let listener = format!(r#"{{"Port": 80, "Protocol": "{protocol}", "Services": [{{"Name": "web"}}]}}"#);
        let (kind, fields) = match self.dice.random_range(0..4) {
            0 => ("ingress-gateway", format!(r#""Listeners": [{listener}]"#)),
            1 => ("service-splitter", r#""Splits": [{"Weight": 100}]"#.to_owned()),
            _ => ("service-defaults", format!(r#""Protocol": "{protocol}""#)),
        };
        let text = format!(r#"{{"Kind": "{kind}", "Name": "web", {fields}}}"#);
        let tree = wire::json::from_slice(text.as_bytes(), wire::json::Options::STRICT).expect("it is JSON");
        let op = if self.dice.random_bool(0.4) { Op::Delete } else { Op::Upsert };
        let entry = Entry::from_tree(&tree).expect("its fields are known");
        self.primary.apply(Command::ConfigEntry(ConfigEntryRequest::new(op, entry)));
    }

    /// Syncs one table. The primary changes meanwhile, and the leader may fail partway through.
    fn copy_some(&mut self) {
        let tables = Table::copied(true, true);
        let table = *tables.choose(&mut self.dice).expect("the list of tables is not empty");
        let listed = self.dice.random_range(0..self.seen.len());
        let fetched = self.dice.random_range(0..=listed);
        let (commands, problems) = changes(table, &self.copy.state, &self.seen[listed], &self.seen[fetched]);
        if self.reads == Reads::Leader {
            self.seen.truncate(fetched + 1);
        }
        let end = if self.dice.random_bool(0.3) { self.dice.random_range(0..=commands.len()) } else { commands.len() };
        self.figures.copies += 1;
        self.figures.conflicts += usize::from(!problems.is_empty());
        self.late.clear();
        for (at, command) in commands.into_iter().enumerate() {
            if at < end {
                self.copy.copy(command);
            } else {
                self.figures.broken_off += 1;
                self.late.push_back(command);
            }
        }
    }

    fn local_objects_are_there(&self) -> Result<(), String> {
        for (accessor, secret) in &self.local {
            let found = self.copy.state.acl_token_by_secret(secret);
            if found.is_none_or(|found| found.accessor_id != *accessor || !found.local) {
                return Err(format!("the local token {accessor} is gone"));
            }
        }
        for (name, rule) in &self.local_methods {
            let rules = answer(&BindingRuleList { auth_method: name.clone() }, &self.copy.state);
            let is_local = self.copy.state.acl_auth_method(name).is_some_and(|method| !method.makes_global_tokens());
            if !is_local || !rules.iter().map(|rule| &rule.id).eq([rule]) {
                return Err(format!("the local auth method {name} or its rules have changed"));
            }
        }
        Ok(())
    }

    /// A token may still arrive after its deletion, but only once.
    fn revoked_tokens_stay_away(&mut self) -> Result<(), String> {
        for (accessor, secret) in
            self.tokens.iter().chain(self.revoked.iter().map(|(accessor, secret)| (accessor, secret)))
        {
            let is_there = self.copy.state.acl_token(accessor).is_some_and(|token| token.secret_id.expose() == secret);
            match self.arrived.get(secret) {
                Some(false) if is_there => return Err(format!("the deleted token with the secret {secret} is back")),
                None if !is_there => {}
                _ => drop(self.arrived.insert(secret.clone(), is_there)),
            }
        }
        Ok(())
    }

    /// Restores the links and checks that the tables converge and stay in sync.
    fn settle(&mut self) -> Result<(), String> {
        self.local_objects_are_there()?;
        // The operator ends the conflicts.
        let auth_method_names = std::mem::take(&mut self.local_methods).into_keys().collect();
        self.copy.apply(Command::Acl(AclCommand::AuthMethodDelete(AuthMethodBatchDelete { auth_method_names })));
        for _ in 0..ROUNDS {
            for table in Table::copied(true, true) {
                for command in changes(table, &self.copy.state, &self.primary.state, &self.primary.state).0 {
                    self.copy.copy(command);
                }
            }
        }
        self.has_converged()
    }

    fn has_converged(&self) -> Result<(), String> {
        for table in Table::copied(true, true) {
            let (here, there) = (table.rows(&self.copy.state), table.rows(&self.primary.state));
            if here.digest() != there.digest() {
                return Err(format!("{} differ: {:?}", table.plural(), here.difference(&there)));
            }
            if !changes(table, &self.copy.state, &self.primary.state, &self.primary.state).0.is_empty() {
                return Err(format!("{} are the same, and are written again", table.plural()));
            }
        }
        self.local_objects_are_there()?;
        if let Some((_, secret)) =
            self.revoked.iter().find(|(_, secret)| self.copy.state.acl_token_by_secret(secret).is_some())
        {
            return Err(format!("the deleted token with the secret {secret} is still valid"));
        }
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

fn answer<Q: Query>(query: &Q, state: &State) -> Q::Answer {
    query.run(state, &mut ReadSet::default()).expect("the query is valid").answer
}

/// The commands that the secondary's leader issues after listing from one state and fetching from another, and what it
/// reports.
fn changes(table: Table, here: &State, listed: &State, fetched: &State) -> (Vec<Command>, Vec<String>) {
    let difference = table.rows(here).difference(&table.rows(listed));
    let entry = |id: &str| -> Option<Arc<Entry>> {
        let (kind, name) = id.split_once('/')?;
        answer(&ConfigEntryGet { kind: kind.into(), name: name.into() }, listed)
    };
    let objects = difference.wanted.iter().filter_map(|id| match table {
        Table::Policies => fetched.acl_policy(id).map(Object::Policy),
        Table::Roles => fetched.acl_role(id).map(Object::Role),
        // The primary does not return its local tokens.
        Table::Tokens => fetched.acl_token(id).filter(|token| !token.local).map(Object::Token),
        Table::AuthMethods => listed.acl_auth_method(id).map(Object::AuthMethod),
        Table::BindingRules => listed.acl_binding_rule(id).map(Object::BindingRule),
        Table::ConfigEntries => entry(id).map(Object::ConfigEntry),
    });
    let plan = table.plan(here, difference.surplus.clone(), objects.collect(), true);
    (plan.commands, plan.problems)
}

#[cfg(test)]
mod tests {
    use super::{Reads, State, World, after_steps};

    #[track_caller]
    fn check(breach: &str, plant: impl FnOnce(&mut World)) {
        let mut world = after_steps(1, Reads::Leader).unwrap();
        world.settle().unwrap();

        plant(&mut world);
        let found = world.has_converged().unwrap_err();
        assert!(found.contains(breach), "{found}");
    }

    #[test]
    fn each_breach_is_noticed() {
        let missing = || [("x".to_owned(), "y".to_owned())];

        check("differ", |world| world.copy.state = State::default());
        check("the local token x is gone", |world| world.local.extend(missing()));
        check("the local auth method x", |world| world.local_methods.extend(missing()));
        check("is still valid", |world| world.revoked.extend(world.tokens.pop_first()));
        check("the acknowledged token x", |world| world.tokens.extend(missing()));
        check("the acknowledged policy x", |world| world.policies.extend(missing()));
    }
}
