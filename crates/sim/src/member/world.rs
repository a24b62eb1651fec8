//! The hosts, the leader's state, and what happens to them.

use std::time::Duration;

use acl::Secret;
use ca::Certificate;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use state::acl::admit::FreshIds;
use state::catalog::{RegisterRequest, SERF_HEALTH};
use state::health::{CRITICAL, HealthCheck, PASSING};
use state::member::{
    Applicant, Authority, Duties, Duty, Expulsion, Founding, Grant, Invitation, Join, Member, MemberCommand, NewKeys,
    Renewal, Terms, found, is_due, key_id, self_signed,
};
use state::{Command, Index, Limits, Outcome, State};

use super::host::{Host, new_key};
use super::{DAY, Figures, Planted, YEAR};

const START: i64 = 1_800_000_000;
/// The first hosts are the servers.
const SERVERS: usize = 3;
/// A rotation has three steps, and each takes two rounds of calls.
const ROUNDS_MAX: usize = 16;

pub(super) struct World {
    pub dice: StdRng,
    pub figures: Figures,
    planted: Planted,
    now: i64,
    state: State,
    hosts: Vec<Host>,
    leader: usize,
    duties: Duties,
    /// The certificates that expelled hosts can show, and their gossip keys.
    outcasts: Vec<(Vec<Certificate>, Secret)>,
}

impl World {
    pub(super) fn new(seed: u64, members: usize, planted: Planted) -> Self {
        let mut world = World {
            dice: StdRng::seed_from_u64(seed),
            figures: Figures::default(),
            planted,
            now: START,
            state: State::new(Limits::default()),
            hosts: Vec::new(),
            leader: 0,
            duties: Duties::default(),
            outcasts: Vec::new(),
        };
        let root = new_key(&mut world.dice);
        let authority = Authority::new("id".into(), "dc1".into(), root, world.secret(), 30 * DAY, START);

        let (shown, key, host) = world.applicant();
        let founding = Founding { key, host, tokens: [world.ids(), world.ids()], management: world.ids(), now: START };
        world.state =
            found(State::new(Limits::default()), authority.expect("it can sign"), founding).expect("it is empty");

        let first = world.enrolled(shown, START);
        world.hosts.push(first);
        for number in 1..members.max(SERVERS + 1) {
            let host = world.join(number < SERVERS);
            world.hosts.push(host);
        }
        world
    }

    pub(super) fn day(&self) -> i64 {
        (self.now - START) / DAY
    }

    pub(super) fn pass(&mut self, seconds: i64) {
        self.now += seconds;
    }

    pub(super) fn black_out(&mut self, seconds: i64) {
        self.figures.blackouts += 1;
        self.hosts.iter_mut().for_each(|host| host.off_until = host.off_until.max(self.now + seconds));
    }

    /// Switches hosts off, and sets their clocks. At most one server is off by itself.
    pub(super) fn disturb(&mut self) {
        for at in 0..self.hosts.len() {
            let may_stop = at >= SERVERS || self.hosts[..SERVERS].iter().all(|server| server.off_until <= self.now);
            let host = &mut self.hosts[at];

            if may_stop && self.dice.random_ratio(1, 200) {
                host.off_until = self.now + self.dice.random_range(DAY..3 * YEAR);
            }
            if self.dice.random_ratio(1, 150) {
                host.clock_offset = self.dice.random_range(-20 * YEAR..20 * YEAR) >> self.dice.random_range(0..12);
                host.wrong_until = self.now + self.dice.random_range(DAY..20 * DAY);
                self.figures.clock_jumps += 1;
            }
            if host.wrong_until <= self.now {
                host.clock_offset = 0;
            }
        }
    }

    /// Lets the hosts and the leader do all that is due, and checks the result.
    pub(super) fn settle(&mut self, has_operator: bool) -> Result<(), String> {
        self.switch();
        let has_right_clocks = self.hosts[..SERVERS].iter().all(|server| server.clock_offset == 0);
        let running = self.hosts[..SERVERS].iter().filter(|server| server.is_on).count();

        if !self.elect() {
            return if 2 * running > SERVERS && has_right_clocks { Err("there is no leader".into()) } else { Ok(()) };
        }
        self.run_rounds()?;

        if has_operator && has_right_clocks {
            self.operate(running == SERVERS);
            self.run_rounds()?;
        }
        if has_right_clocks { self.check() } else { Ok(()) }
    }

    fn switch(&mut self) {
        for at in 0..self.hosts.len() {
            let is_on = self.hosts[at].off_until <= self.now;
            if std::mem::replace(&mut self.hosts[at].is_on, is_on) == is_on {
                continue;
            }

            let node = self.hosts[at].grant.name.clone();
            let status = if is_on { PASSING } else { CRITICAL };
            let check = HealthCheck {
                node: node.clone(),
                check_id: SERF_HEALTH.into(),
                status: status.into(),
                ..Default::default()
            };
            let request =
                RegisterRequest { node, address: "10.0.0.1".into(), check: Some(check), ..Default::default() };
            self.apply(Command::Register(request));
        }
    }

    /// The server with the newest state leads if it can connect to another one.
    fn elect(&mut self) -> bool {
        let running: Vec<_> = (0..SERVERS).filter(|at| self.hosts[*at].is_on).collect();
        running.iter().for_each(|at| self.certify_itself(*at));

        let applied = |at: &usize| (self.hosts[*at].state.as_ref().map(State::applied), *at == self.leader);
        let Some(leader) = running.iter().copied().max_by_key(applied) else { return false };
        if std::mem::replace(&mut self.leader, leader) != leader {
            self.duties = Duties::default();
        }
        running.iter().any(|at| *at != leader && self.connects(*at, leader))
    }

    fn certify_itself(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        let Some(state) = &host.state else { return };
        let authority = state.authority().filter(|authority| authority.generation >= host.grant.generation);
        let now = self.now + host.clock_offset;

        if let Some((authority, member)) =
            authority.zip(state.member(&host.key)).filter(|_| is_due(host.grant.dates, now))
        {
            let certificate = authority.certify(member, host.chain[0].clone(), 1, now).expect("it can sign");
            host.chain = chain(&authority.chain_of(member, &certificate));
        }
    }

    /// A host of the list and a server.
    fn connects(&self, from: usize, to: usize) -> bool {
        let [one, other] = [&self.hosts[from], &self.hosts[to]];
        one.accepts(&other.chain, true, self.now, self.planted)
            && other.accepts(&one.chain, false, self.now, self.planted)
    }

    fn run_rounds(&mut self) -> Result<(), String> {
        for round in 0..ROUNDS_MAX {
            self.replicate();
            let asks: Vec<_> = (0..self.hosts.len()).filter(|at| self.has_reason(*at, round)).collect();
            let mut has_progress = false;

            for at in asks {
                // A name in its invitation leads to any server.
                let finds =
                    |server: usize| self.hosts[at].accepts(&self.hosts[server].chain, true, self.now, self.planted);
                if (0..SERVERS).any(|server| self.hosts[server].is_on && finds(server)) {
                    self.renew(at);
                    has_progress = true;
                }
            }
            if !self.do_duty()? && !has_progress {
                break;
            }
        }
        Ok(())
    }

    fn replicate(&mut self) {
        for at in 0..SERVERS {
            if self.hosts[at].is_on && (at == self.leader || self.connects(at, self.leader)) {
                self.hosts[at].state = Some(self.state.clone());
            }
        }
    }

    /// A member with a wrong clock asks only once in a while.
    fn has_reason(&self, at: usize, round: usize) -> bool {
        let host = &self.hosts[at];
        let is_due = round == 0 && is_due(host.grant.dates, self.now + host.clock_offset);
        host.is_on && (is_due || host.confirmed != self.authority().generation)
    }

    fn renew(&mut self, at: usize) {
        let now = self.leaders_time();
        let host = &self.hosts[at];
        let confirmed = host.grant.generation;
        self.figures.renewals += 1;
        self.figures.late_renewals += usize::from(host.grant.dates[1] < self.now);

        let renewed = self.enrolled(host.chain[0].clone(), now);
        let renewal =
            Renewal { key: renewed.key, expires: renewed.grant.dates[1], generation: confirmed, ..Default::default() };
        self.apply(Command::Member(MemberCommand::Renew(renewal)));

        let host = &mut self.hosts[at];
        host.grant = renewed.grant;
        host.chain = renewed.chain;
        host.confirmed = confirmed;
    }

    /// Returns whether the leader had something to do.
    fn do_duty(&mut self) -> Result<bool, String> {
        let uptime = Duration::from_secs((self.now - START).unsigned_abs());
        let now = self.leaders_time();

        match self.duties.next(&self.state, uptime, now) {
            Some(Duty::Rotate) => self.rotate(),
            Some(Duty::Advance { generation }) => self.advance(generation)?,
            Some(duty @ (Duty::Forget { .. } | Duty::Reissue { .. })) => return Err(format!("no reason for {duty:?}")),
            None if self.planted == Planted::HastyRotation && self.authority().gossip.is_rotating() => {
                self.advance(self.authority().generation)?;
            }
            None => return Ok(false),
        }
        Ok(true)
    }

    /// The leader uses the next keys first.
    fn advance(&mut self, generation: u64) -> Result<(), String> {
        let hears = |world: &World, host: &Host| {
            host.is_on && host.clock_offset == 0 && host.gossips_with(&world.hosts[world.leader])
        };
        let has_right_clocks = self.hosts[..SERVERS].iter().all(|server| server.clock_offset == 0);
        let before: Vec<_> = self.hosts.iter().map(|host| has_right_clocks && hears(self, host)).collect();

        let steps = if self.planted == Planted::HastyRotation { 2 } else { 1 };
        for step in 0..steps {
            self.apply(Command::Member(MemberCommand::Advance(generation + step)));
        }
        self.renew(self.leader);

        let lost = self.hosts.iter().zip(before).find(|(host, heard)| *heard && !hears(self, host));
        lost.map_or(Ok(()), |(host, _)| Err(format!("a rotation has cut {} off", host.grant.name)))
    }

    fn operate(&mut self, has_all_servers: bool) {
        if self.dice.random_ratio(1, 150) {
            self.rotate();
        }
        if self.dice.random_ratio(1, 150) {
            let at = self.dice.random_range(SERVERS..self.hosts.len());
            self.replace(at);
        }

        // A server that is off may have to meet only new ones when it returns.
        let running = (0..SERVERS).find(|at| *at != self.leader && self.hosts[*at].is_on);
        if let Some(at) = running.filter(|_| self.dice.random_ratio(1, if has_all_servers { 100 } else { 60 })) {
            self.replace(at);
        }
    }

    fn rotate(&mut self) {
        let keys = self.new_keys(true);
        self.apply(Command::Member(MemberCommand::Rotate(Box::new(keys))));
    }

    fn new_keys(&mut self, has_root: bool) -> NewKeys {
        let key = new_key(&mut self.dice);
        let root = has_root.then(|| self.authority().next_root(key, self.leaders_time()).expect("it can sign"));

        self.figures.roots += usize::from(has_root);
        NewKeys { gossip: self.secret(), root }
    }

    /// A new host joins, and the old one is expelled.
    fn replace(&mut self, at: usize) {
        let is_server = at < SERVERS;
        let new = self.join(is_server);
        let old = std::mem::replace(&mut self.hosts[at], new);
        self.switch();

        if let Some(stolen) = old.state.as_ref().and_then(State::authority) {
            let member = Member { is_server, ..Member::default() };
            let (shown, ..) = self.applicant();
            let forged = stolen.certify(&member, shown, 1, self.now).expect("it can sign");
            self.outcasts.push((chain(&stolen.chain_of(&member, &forged)), Secret::default()));
        }

        let members = Vec::from_iter(self.state.member(&old.key).cloned());
        let keys = Some(self.new_keys(is_server && self.planted != Planted::RootIsKept));
        let expulsion = Expulsion { members, keys, now: self.now, ..Expulsion::default() };
        self.apply(Command::Member(MemberCommand::Expel(Box::new(expulsion))));

        self.outcasts.push((old.chain, old.grant.gossip.primary));
        self.figures.expulsions += 1;
    }

    fn check(&self) -> Result<(), String> {
        let running = || self.hosts.iter().enumerate().filter(|(_, host)| host.is_on && host.clock_offset == 0);

        for (at, host) in running() {
            let is_current = host.grant.generation == self.authority().generation && host.grant.dates[1] > self.now;
            if !is_current || !self.connects(at, self.leader) || !host.gossips_with(&self.hosts[self.leader]) {
                return Err(format!("{} is locked out", host.grant.name));
            }
        }
        for (chain, gossip_key) in &self.outcasts {
            let is_rotating = self.authority().gossip.is_rotating();
            let accepts = |host: &Host| {
                let reads_gossip = !is_rotating && host.grant.gossip.all().any(|key| key == gossip_key);
                reads_gossip || host.accepts(chain, false, self.now, self.planted)
            };
            if let Some((_, host)) = running().take(2 * SERVERS).find(|(_, host)| accepts(host)) {
                return Err(format!("{} accepts an expelled host", host.grant.name));
            }
        }
        Ok(())
    }

    fn join(&mut self, server: bool) -> Host {
        let now = self.leaders_time();
        let id: [u8; 6] = self.dice.random();
        let invitation = Invitation::new(&self.state, Terms { server, ..Terms::default() }, &id, &id, now);
        let invitation = invitation.expect("the terms are valid");
        self.apply(Command::Member(MemberCommand::Invite(Box::new(invitation.clone()))));

        let (shown, key, host) = self.applicant();
        let join = Join::new("dc1", &invitation, key, host, [self.ids(), self.ids()], now);
        self.apply(Command::Member(MemberCommand::Join(Box::new(join))));
        self.enrolled(shown, now)
    }

    /// A listed host with a new grant. It is off until the next [`World::switch`].
    fn enrolled(&self, shown: Certificate, now: i64) -> Host {
        let key = key_id(&shown.key_digest());
        let member = self.state.member(&key).expect("the host is listed");
        let certificate = self.authority().certify(member, shown, 1, now).expect("it can sign");
        let grant = Grant::new(&self.state, self.authority(), member, &certificate);

        let chain = if member.is_server { chain(&grant.chain) } else { vec![certificate] };
        Host {
            key,
            grant,
            chain,
            state: None,
            is_on: false,
            off_until: 0,
            clock_offset: 0,
            wrong_until: 0,
            confirmed: 0,
        }
    }

    fn applicant(&mut self) -> (Certificate, String, Applicant) {
        let shown = self_signed(new_key(&mut self.dice)).expect("it can sign").certificate().clone();
        let key = key_id(&shown.key_digest());
        let host = Applicant { node_id: self.uuid(), name: format!("host-{key:.8}"), ..Applicant::default() };
        (shown, key, host)
    }

    fn apply(&mut self, command: Command) {
        let outcome = self.state.apply(Index(self.state.applied().0 + 1), command).outcome;
        assert!(!matches!(outcome, Outcome::Failed(_)), "{outcome:?}");
    }

    fn authority(&self) -> &Authority {
        self.state.authority().expect("the cluster is managed")
    }

    fn leaders_time(&self) -> i64 {
        self.now + self.hosts[self.leader].clock_offset
    }

    fn uuid(&mut self) -> String {
        format!("{:08x}-0000-4000-8000-{:012x}", self.dice.random::<u32>(), self.dice.random::<u32>())
    }

    fn secret(&mut self) -> Secret {
        Secret::new(self.uuid())
    }

    fn ids(&mut self) -> FreshIds {
        FreshIds { accessor_id: self.uuid(), secret_id: self.secret() }
    }
}

fn chain(pem: &str) -> Vec<Certificate> {
    Certificate::chain_from_pem(pem).expect("we have made it")
}
