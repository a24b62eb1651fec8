//! Keeps one service registered at the agent.
//!
//! Invariants: a run that another one has replaced neither changes nor removes the service. The run's check passes only
//! while the registration is complete. Only an operator ends the service's maintenance mode.

use std::time::Duration;

use state::health::{CRITICAL, PASSING, PROGRAM_FAILED};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Complain;
use super::calls::{self, CALL_TIMEOUT, Listing};
use super::ports::PortWarnings;
use super::service::{Circumstances, Service};
use crate::client::{Client, Failure};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How long the program's start waits for an agent that is frozen, or has no leader.
const START_TIMEOUT: Duration = Duration::from_secs(3);
/// The limit for each of the two jobs between heartbeats. They may wait for lost servers, while the TTL runs.
const UPKEEP_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the node's address is read again. It may change when the agent restarts.
const ADDRESS_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Serving,
    /// The program waits for the terminal.
    Suspended,
    Draining,
    /// With the exit code, if the program has failed by itself.
    Ended(Option<i32>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Standing {
    /// This run has not changed anything yet, so it may replace another registration.
    New,
    /// Another run serves the same port under this ID. This one may be a second start by mistake, whose program will fail.
    Waiting,
    /// It has begun the steps of a registration, and must do them again.
    Registering,
    Registered,
    /// The service was missing at the last look. Another run may be about to register it.
    Missing,
    Replaced,
}

pub(super) struct Presence<'a> {
    service: Service,
    client: Client,
    complain: Complain<'a>,
    /// Those of the last registration.
    circumstances: Circumstances,
    address_read_at: Instant,
    port_warnings: PortWarnings,
    standing: Standing,
    is_failing: bool,
}

impl<'a> Presence<'a> {
    pub(super) fn new(service: Service, client: Client, complain: Complain<'a>) -> Self {
        Presence {
            port_warnings: PortWarnings::new(&service),
            service,
            client,
            complain,
            circumstances: Circumstances::default(),
            address_read_at: Instant::now(),
            standing: Standing::New,
            is_failing: false,
        }
    }

    /// Registers the service as critical. Fails only if the agent refuses it for good.
    pub(super) async fn begin(&mut self) -> Result<(), String> {
        let client = self.client.clone();
        let limit = tokio::select! {
            result = self.register_first() => return result,
            limit = start_limit(&client) => limit,
        };

        self.note(Err(Failure::Transport(format!("the agent has not answered within {limit:?}"))));
        Ok(())
    }

    /// Sends heartbeats, and never returns. It drops `phases` after its first attempt to report the draining.
    pub(super) async fn keep(&mut self, mut phases: watch::Receiver<Phase>) {
        loop {
            let phase = *phases.borrow_and_update();
            if phase == Phase::Draining {
                break;
            }

            let result = self.renew(phase).await;
            self.note(result);
            tokio::select! {
                () = self.between_heartbeats() => {}
                _ = phases.changed() => {}
            }
        }

        let mut phases = Some(phases);
        loop {
            let result = self.beat(Phase::Draining).await;
            self.note(result.map(drop));
            phases.take();
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Takes the service out of discovery, if it is still this run's.
    pub(super) async fn end(&mut self, code: Option<i32>) {
        let was_registered = !matches!(self.standing, Standing::New | Standing::Waiting | Standing::Registering);

        if let Err(failure) = self.withdraw(code).await
            && was_registered
        {
            let id = go::quote(self.service.id());
            (self.complain)(format!("Error deregistering service {id}: {failure}. The agent will remove it by itself"));
        }
    }

    async fn register_first(&mut self) -> Result<(), String> {
        let Err(mut failure) = self.register().await else { return Ok(()) };

        // Compat: 500 may mean a refused definition. Without a leader, both codes may mean that the token cannot be
        // looked up. The second try rules out that the leader has only just come.
        let is_unclear = matches!(failure, Failure::Status { code: 403 | 500, .. });
        let has_leader = is_unclear && calls::has_leader(&self.client).await;
        if has_leader {
            let Err(again) = self.register().await else { return Ok(()) };
            failure = again;
        }

        let is_final = match &failure {
            Failure::Status { code: 403 | 500, .. } => has_leader,
            Failure::Status { code, .. } => (400..429).contains(code),
            Failure::Transport(_) | Failure::Untrusted(_) | Failure::Answer(_) => false,
        };
        if is_final {
            return Err(format!("Error registering service {}: {failure}", go::quote(self.service.name())));
        }
        self.note(Err(failure));
        Ok(())
    }

    async fn renew(&mut self, phase: Phase) -> Result<(), Failure> {
        if matches!(self.standing, Standing::New | Standing::Waiting | Standing::Registering) {
            self.adopt_token().await;
            self.register().await?;
        }
        if self.standing == Standing::Waiting {
            return Ok(());
        }
        if self.beat(phase).await? {
            self.standing = Standing::Registered;
            return Ok(());
        }

        match (self.standing, self.listing().await?) {
            (Standing::Replaced, Some(_)) => {}
            (_, Some(_)) => {
                let id = go::quote(self.service.id());
                (self.complain)(format!("Another registration has replaced service {id}; leaving it alone"));
                self.standing = Standing::Replaced;
            }
            (Standing::Missing, None) => {
                self.register().await?;
                self.beat(phase).await?;
            }
            (_, None) => self.standing = Standing::Missing,
        }
        Ok(())
    }

    async fn between_heartbeats(&mut self) {
        let is_settled = !self.is_failing && !matches!(self.standing, Standing::Missing | Standing::Waiting);
        let pause = sleep(if is_settled { HEARTBEAT_INTERVAL } else { RETRY_INTERVAL });

        if is_settled && self.standing == Standing::Registered {
            // The next round tries again. If the agent is away, the heartbeat reports it.
            let _ = timeout(UPKEEP_TIMEOUT, self.follow_circumstances()).await;

            let address = self.service.address(&self.circumstances);
            self.port_warnings.look(address.as_deref(), self.complain).await;
        }
        pause.await;
    }

    /// Registers the service with checks that have no result yet.
    async fn register(&mut self) -> Result<(), Failure> {
        let before = self.listing().await?;
        if before.as_ref().is_some_and(|listing| self.waits_for_other_run(listing)) {
            return Ok(());
        }

        let maintenance = before.as_ref().and_then(Listing::maintenance);
        // An attempt that has failed may have ended it at an agent of Consul.
        if maintenance.is_some() || self.standing != Standing::Registering {
            self.circumstances.maintenance = maintenance;
        }
        self.circumstances.node_address = self.node_address(before.as_ref()).await?;

        self.standing = Standing::Registering;
        // Some tokens learn the node's address only from a registered service. Until then, its check has no target.
        let lacks_target = self.service.checks_node_address() && self.circumstances.node_address.is_none();
        if before.is_none() && lacks_target {
            calls::replace(&self.client, &self.service.bare_body(&self.circumstances)).await?;
        } else {
            self.replace().await?;
        }
        if let Some(before) = &before {
            self.report_lost_checks(before);
        }

        let lacks_address = self.service.uses_node_address() && self.circumstances.node_address.is_none();
        if lacks_address {
            let listing = self.listing().await?;
            self.circumstances.node_address = self.node_address(listing.as_ref()).await?;
        }

        // Checks with the same ID have kept their status, although the program is not ready. Removing them first would
        // lose them if the agent refused the new definition.
        if before.is_some() {
            calls::replace(&self.client, &self.service.bare_body(&self.circumstances)).await?;
        }
        if before.is_some() || lacks_target {
            self.replace().await?;
        }

        // Compat: Consul ends maintenance mode when it replaces the checks.
        if let Some(reason) = &self.circumstances.maintenance {
            calls::enter_maintenance(&self.client, self.service.id(), reason).await?;
        }

        self.standing = Standing::Registered;
        self.explain_registration();
        Ok(())
    }

    fn waits_for_other_run(&mut self, listing: &Listing) -> bool {
        let has_begun = !matches!(self.standing, Standing::New | Standing::Waiting);
        if has_begun || !listing.has_run_at(&self.service.definition.body()) {
            return false;
        }

        if std::mem::replace(&mut self.standing, Standing::Waiting) == Standing::New {
            let id = go::quote(self.service.id());
            (self.complain)(format!("Another run has service {id} on the same port; registering once it stops"));
        }
        true
    }

    async fn replace(&mut self) -> Result<(), Failure> {
        let Err(failure) = calls::replace(&self.client, &self.service.body(&self.circumstances)).await else {
            return Ok(());
        };
        let (definition, warning) = self.service.definition.without_refused_scripts(&failure).ok_or(failure)?;

        let mut reduced = self.service.clone();
        reduced.definition = definition;
        calls::replace(&self.client, &reduced.body(&self.circumstances)).await?;

        self.service = reduced;
        (self.complain)(warning);
        Ok(())
    }

    fn explain_registration(&self) {
        let id = go::quote(self.service.id());

        if self.circumstances.maintenance.is_some() {
            (self.complain)(format!("Service {id} is in maintenance mode, so clients do not find it"));
        }
        if self.service.checks_node_address() && self.circumstances.node_address.is_none() {
            (self.complain)(format!(
                "Warning: the check of service {id} goes to localhost, because the token may not read the node's \
                 address. Give -address, or a token with node:read"
            ));
        }
    }

    /// Names the removed checks that are not in this run's definition. A later run will not register them.
    fn report_lost_checks(&self, before: &Listing) {
        let own = self.service.check_ids();
        let lost: Vec<_> = before.ordinary_check_ids().filter(|id| !own.contains(*id)).map(go::quote).collect();

        if !lost.is_empty() {
            (self.complain)(format!(
                "Service {} has lost the checks {}, which this run does not define. To keep them, put them into its \
                 definition file",
                go::quote(self.service.id()),
                lost.join(", ")
            ));
        }
    }

    /// Changes the registration when maintenance mode begins or ends, and when the node has a new address.
    async fn follow_circumstances(&mut self) -> Result<(), Failure> {
        let Some(listing) = self.own_listing(&self.client).await? else { return Ok(()) };
        self.follow_maintenance(&listing).await?;

        let is_due = self.address_read_at.elapsed() >= ADDRESS_INTERVAL;
        if is_due && self.service.checks_node_address() && self.circumstances.node_address.is_some() {
            let node_address = self.node_address(Some(&listing)).await?;
            if node_address.is_some() {
                self.update(Circumstances { node_address, ..self.circumstances.clone() }).await?;
            }
        }
        Ok(())
    }

    async fn follow_maintenance(&mut self, listing: &Listing) -> Result<(), Failure> {
        self.update(Circumstances { maintenance: listing.maintenance(), ..self.circumstances.clone() }).await
    }

    async fn update(&mut self, current: Circumstances) -> Result<(), Failure> {
        if current != self.circumstances {
            calls::update(&self.client, &self.service.body(&current)).await?;
            self.circumstances = current;
        }
        Ok(())
    }

    async fn withdraw(&mut self, code: Option<i32>) -> Result<(), Failure> {
        if !self.beat(Phase::Ended(code)).await? {
            return Ok(());
        }
        let Some(listing) = self.own_listing(&self.client).await? else { return Ok(()) };
        if listing.maintenance().is_none() {
            calls::deregister(&self.client, self.service.id()).await?;
            self.report_lost_checks(&listing);
            return Ok(());
        }

        self.follow_maintenance(&listing).await?;
        let id = go::quote(self.service.id());
        (self.complain)(format!(
            "Service {id} stays registered as critical, because it is in maintenance mode. `services deregister` \
             removes it"
        ));
        Ok(())
    }

    /// Returns whether the agent has this run's check.
    async fn beat(&mut self, phase: Phase) -> Result<bool, Failure> {
        let (status, output) = match phase {
            Phase::Serving => (PASSING, ""),
            Phase::Suspended => (CRITICAL, "The program waits for a terminal"),
            Phase::Draining => (CRITICAL, "The program is being stopped"),
            Phase::Ended(None) => (CRITICAL, "The program has ended"),
            Phase::Ended(Some(code)) => (CRITICAL, &*format!("{PROGRAM_FAILED} with exit code {code}")),
        };

        self.adopt_token().await;
        calls::heartbeat(&self.client, &self.service.run_check_id, status, output).await
    }

    /// Changes to a new token in the token file, once the agent accepts it.
    async fn adopt_token(&mut self) {
        let Some(renewed) = self.client.with_renewed_token() else { return };

        // The agent writes to the catalog with the token of the registration.
        let handing_over = async {
            match self.own_listing(&renewed).await? {
                Some(_) => calls::update(&renewed, &self.service.body(&self.circumstances)).await,
                None => Ok(()),
            }
        };
        if let Ok(Ok(())) = timeout(UPKEEP_TIMEOUT, handing_over).await {
            self.client = renewed;
        }
    }

    async fn listing(&self) -> Result<Option<Listing>, Failure> {
        calls::listing(&self.client, self.service.id()).await
    }

    /// `None` unless the registration is this run's.
    async fn own_listing(&self, client: &Client) -> Result<Option<Listing>, Failure> {
        let listing = calls::listing(client, self.service.id()).await?;
        Ok(listing.filter(|listing| listing.has(&self.service.run_check_id)))
    }

    async fn node_address(&mut self, listing: Option<&Listing>) -> Result<Option<String>, Failure> {
        if !self.service.uses_node_address() {
            return Ok(None);
        }
        self.address_read_at = Instant::now();
        calls::node_address(&self.client, listing).await
    }

    /// Reports the start and the end of a series of failures.
    fn note(&mut self, result: Result<(), Failure>) {
        // The connection may have failed because of a certificate that has been renewed since.
        if matches!(result, Err(Failure::Transport(_) | Failure::Untrusted(_)))
            && let Some(renewed) = self.client.with_renewed_certificates()
        {
            self.client = renewed;
        }

        let id = go::quote(self.service.id());
        match (std::mem::replace(&mut self.is_failing, result.is_err()), result) {
            (false, Err(failure)) => (self.complain)(format!("Cannot update service {id}, will retry: {failure}")),
            (true, Ok(())) => (self.complain)(format!("Service {id} is up to date again")),
            _ => {}
        }
    }
}

/// Returns when the program should start unregistered, with the time that has passed. A working agent gets longer,
/// because it may still refuse the service.
async fn start_limit(client: &Client) -> Duration {
    let begin = Instant::now();
    let is_working = timeout(START_TIMEOUT, calls::has_leader(client)).await.unwrap_or(false);

    let limit = if is_working { CALL_TIMEOUT } else { START_TIMEOUT };
    sleep_until(begin + limit).await;
    limit
}
