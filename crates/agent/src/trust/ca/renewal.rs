//! Keeps one leaf certificate fresh.
//!
//! Invariants: renewal depends on no request, only on the clock and the roots. If it fails, the old certificate is
//! served until it expires and not longer. One that is not valid yet is replaced. Each certificate has a new key.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use acl::Secret;
use ca::{Certificate, Csr, KeyKind, Names, SpiffeId, Subject};
use cluster::features::ca::{Sign, begins_later, generate_key};
use cluster::{Cluster, Error};
use metrics::{Label, counter, gauge};
use server::wall_clock;
use state::Index;
use state::ca::{IssuedCert, Roots};
use wire::time::GoTime;

use super::leaves::{Key, Slot};
use super::{LeafSubject, Watched, current, publish, schedule};
use crate::Agent;

/// A certificate that was not requested for this long is dropped instead of renewed.
const IDLE_MAX: Duration = Duration::from_secs(72 * 3600);
/// How often the wall clock is checked and the gauges are set. Timers stand still while a machine is suspended.
const TICK: Duration = Duration::from_secs(10);
/// The longest pause between two lookups of the token of an idle certificate.
const TOKEN_PAUSE_MAX: Duration = Duration::from_secs(3600);

pub(super) struct Renewal {
    agent: Agent,
    cluster: Cluster,
    key: Key,
    token: Secret,
    slot: Arc<Slot>,
}

impl Renewal {
    pub(super) fn new(agent: Agent, key: Key, token: Secret, slot: Arc<Slot>) -> Self {
        Renewal { cluster: agent.cluster().of_datacenter(&key.datacenter), agent, key, token, slot }
    }

    pub(super) async fn run(self) {
        tokio::select! {
            () = self.keep_fresh() => {}
            () = self.watch_expiry() => {}
            () = self.watch_token() => {}
            () = self.agent.stopped() => {}
        }
    }

    async fn keep_fresh(&self) {
        let mut roots =
            if self.is_local() { self.agent.watch_roots() } else { self.agent.follow_roots(self.cluster.clone()) };
        let (leaves, mut failures) = (&self.agent.shared.certificates.leaves, 0);
        // Without a certificate, the entry is kept only while requests wait for one.
        while !leaves.remove_idle(&self.key, if self.leaf().is_some() { IDLE_MAX } else { Duration::ZERO }) {
            let issued = Box::pin(self.issue()).await;
            self.slot.is_outdated.store(false, Ordering::Relaxed);
            failures = if issued.is_ok() { 0 } else { failures + 1 };
            self.report(issued.as_ref().err(), failures);
            match issued {
                Ok((leaf, certificate, basis)) => {
                    let renew_now = self.slot.renew_now.notified();
                    publish(&self.slot.latest, Ok(Arc::clone(&leaf)));
                    *self.slot.validity.lock() = Some(certificate.not_before..certificate.not_after);
                    self.report_expiry(&leaf);
                    let mark = || self.slot.is_outdated.store(true, Ordering::Relaxed);
                    tokio::select! {
                        () = self.agent.renewal_due(&certificate, wall_clock(), &basis, &mut roots, mark) => {}
                        () = renew_now => {}
                    }
                }
                Err(error) => {
                    if self.leaf().is_none() && error != Error::SigningLimited {
                        publish(&self.slot.latest, Err(error));
                    }
                    tokio::select! {
                        () = tokio::time::sleep(schedule::RETRY.pause(failures, rand::random())) => {}
                        () = self.slot.latest.closed(), if self.leaf().is_none() => {}
                    }
                }
            }
        }
    }

    /// Withdraws the certificate when it expires, even while a renewal is under way.
    async fn watch_expiry(&self) {
        loop {
            let left = self.leaf().map_or(TICK, |leaf| self.report_expiry(&leaf));
            if left.is_zero() {
                publish(&self.slot.latest, Err(expired()));
            }
            tokio::time::sleep(left.min(TICK)).await;
        }
    }

    /// Removes an idle certificate once its token is gone, since no request can get it any more. Tokens of workloads
    /// usually end soon after their last request, so the pauses between lookups grow.
    async fn watch_token(&self) {
        let (leaves, mut pause) = (&self.agent.shared.certificates.leaves, TICK);
        loop {
            tokio::time::sleep(pause).await;
            if !leaves.is_idle(&self.key, pause) {
                pause = TICK;
                continue;
            }
            let is_gone = matches!(
                Box::pin(self.agent.cluster().authorizer(&self.token)).await,
                Err(Error::Refused(state::Error::Denied(denied))) if denied.is_unknown_token()
            );
            if is_gone && leaves.remove_idle(&self.key, pause) {
                let subject = &self.key.subject;
                tracing::debug!(target: "agent.leaf-certs", ?subject, "dropped a leaf certificate whose token is gone");
                return;
            }
            pause = TOKEN_PAUSE_MAX.min(pause * 2);
        }
    }

    /// Returns a new certificate, and the roots from before it was requested.
    async fn issue(&self) -> Result<(Arc<IssuedCert>, Certificate, Roots), Error> {
        let Key { datacenter, subject, dns_names, .. } = &self.key;
        let own = self.agent.cluster();
        let may = if self.is_local() {
            own.on_behalf_of(&self.token).await?
        } else {
            own.forward_to(datacenter, &self.token).1
        };
        let roots = self.cluster.roots(Index(0)).await?.answer;
        let id = match subject {
            LeafSubject::Service(name) => SpiffeId::service(&roots.trust_domain, datacenter, name),
            LeafSubject::MeshGateway => {
                SpiffeId::new(&roots.trust_domain, Subject::MeshGateway { datacenter: datacenter.clone() })
            }
        };
        let (request, private_key_pem) = new_request(&Names { dns: dns_names.clone(), ..Names::of(&id) }).await?;
        let leaf = IssuedCert { private_key_pem, ..self.cluster.run(&request, &may).await? };
        if leaf.valid_before <= wall_clock() {
            return Err(state::Error::failed("the new certificate has already expired; check the clocks").into());
        }
        let certificate = Certificate::from_pem(&leaf.cert_pem)?;
        // Without a better one it is used anyway, because the wrong clock may be ours.
        if begins_later(certificate.not_before) && self.leaf().is_some_and(|old| has_time_left(&old)) {
            return Err(state::Error::failed("the new certificate is not valid yet; check the clocks").into());
        }
        Ok((Arc::new(leaf), certificate, roots))
    }

    fn leaf(&self) -> Option<Arc<IssuedCert>> {
        self.slot.latest.borrow().clone()?.ok()
    }

    fn is_local(&self) -> bool {
        self.key.datacenter == self.agent.settings().datacenter
    }

    /// Logs and counts the result of a renewal. The error of a first request goes to the caller instead.
    fn report(&self, error: Option<&Error>, failures: u32) {
        let Some(old) = self.leaf() else { return };
        let is_limited = error == Some(&Error::SigningLimited);
        let outcome = match error {
            None => "consul.leaf-certs.renewal.success",
            Some(_) if is_limited => "consul.leaf-certs.renewal.failed_rate_limited",
            Some(_) => "consul.leaf-certs.renewal.failed",
        };
        counter!(outcome, self.labels()).increment(1);
        gauge!("consul.leaf-certs.consecutive_rate_limit_errors", self.labels()).set(if is_limited {
            failures
        } else {
            0
        });
        for (reason, is_failing) in [("rate_limited", is_limited), ("error", error.is_some() && !is_limited)] {
            let labels = [self.labels(), vec![Label::new("reason", reason)]].concat();
            gauge!("consul.leaf-certs.cert_renewal_failure", labels).set(u8::from(is_failing));
        }
        if let Some(error) = error.filter(|_| failures.is_power_of_two()) {
            let (service, expires) = (old.service.as_str(), old.valid_before);
            tracing::warn!(target: "agent.leaf-certs", service, %expires, %error, "failed to renew a leaf certificate");
        }
    }

    /// Sets the gauge to the time that the certificate has left, and returns that time.
    fn report_expiry(&self, leaf: &IssuedCert) -> Duration {
        let left = leaf.valid_before.since(&wall_clock()).to_std();
        gauge!("consul.leaf-certs.cert_expiry", self.labels()).set(left.as_secs_f64().floor());
        left
    }

    fn labels(&self) -> Vec<Label> {
        let (service, kind) = match &self.key.subject {
            LeafSubject::Service(name) => (name.as_str(), ""),
            LeafSubject::MeshGateway => ("", "mesh-gateway"),
        };
        let names = ["datacenter", "partition", "namespace", "service", "kind"];
        let values = [&self.key.datacenter, "default", "default", service, kind];
        names.into_iter().zip(values).map(|(name, value)| Label::new(name, value.to_owned())).collect()
    }
}

impl Agent {
    /// Returns when a certificate should be renewed. `basis` has the roots from before it was requested. `outdated` is
    /// called if the signing key changes.
    pub(crate) async fn renewal_due(
        &self,
        leaf: &Certificate,
        received: GoTime,
        basis: &Roots,
        roots: &mut Watched<Roots>,
        outdated: impl FnOnce(),
    ) {
        let rotated = async {
            // Roots equal to `basis` may be older than the certificate.
            while current(roots).is_none_or(|roots| *roots == *basis || is_signed_by(leaf, &roots)) {
                if roots.changed().await.is_err() {
                    return std::future::pending().await;
                }
            }
            outdated();
            let agents = self.members(false).map_or(1, |members| members.len());
            let certificates = agents * (self.shared.certificates.leaves.len() + 1);
            tokio::time::sleep(schedule::after_rotation(certificates, rand::random())).await;
        };
        let expiry = GoTime::from_unix(leaf.not_after, 0);
        tokio::select! {
            () = sleep_until(schedule::renewal(received, expiry, rand::random())) => {}
            () = rotated => {}
            () = found_early(leaf) => {}
        }
    }
}

/// A signing request for a new key, and that key.
pub(crate) async fn new_request(names: &Names) -> Result<(Sign, Secret), Error> {
    let key = generate_key(KeyKind::Ec(256)).await?;
    Ok((Sign { csr: Csr::for_leaf(&key, names)? }, key.pem().clone()))
}

pub(super) fn expired() -> Error {
    state::Error::failed("the certificate has expired, and no server has renewed it").into()
}

fn is_signed_by(leaf: &Certificate, roots: &Roots) -> bool {
    let signer = roots.active().and_then(|root| root.signer().ok());
    signer.is_some_and(|signer| leaf.is_issued_by(&signer))
}

/// Whether a certificate is valid, and not in the last tenth of its lifetime.
fn has_time_left(leaf: &IssuedCert) -> bool {
    let (start, end) = (leaf.valid_after.unix_seconds(), leaf.valid_before.unix_seconds());
    !begins_later(start) && end - wall_clock().unix_seconds() > (end - start) / 10
}

/// Returns when a certificate turns out not to be valid yet, as after a clock was set back.
async fn found_early(leaf: &Certificate) {
    // If it has just been issued, a clock is still wrong, and the next one would be no better.
    let mut pause = if begins_later(leaf.not_before) { schedule::after_early(rand::random()) } else { TICK };
    loop {
        tokio::time::sleep(pause).await;
        if begins_later(leaf.not_before) {
            return;
        }
        pause = TICK;
    }
}

async fn sleep_until(time: GoTime) {
    while time > wall_clock() {
        tokio::time::sleep(time.since(&wall_clock()).to_std().min(TICK)).await;
    }
}
