//! Reports the time that is left on the agent's certificates and authorities, and on those of the mesh's CA.

use std::collections::BTreeMap;
use std::ops::Range;

use ca::Certificate;
use metrics::{Gauge, gauge};

use super::expiry::{ExpiryLog, ExpiryThresholds};
use crate::Agent;
use crate::trust::certificate_files::CertificateFiles;

/// Sets the expiry gauges and logs warnings.
#[derive(Debug)]
pub struct CertificateMeter {
    /// Whether to leave out certificates that are renewed automatically.
    excludes_renewed: bool,
    agent: ExpiryLog,
    root: ExpiryLog,
    signer: ExpiryLog,
    thresholds: ExpiryThresholds,
    /// The other certificates in the files of `tls`, with their roles.
    files: Vec<(&'static str, Range<i64>, ExpiryLog)>,
}

impl CertificateMeter {
    #[must_use]
    pub fn new(thresholds: ExpiryThresholds, excludes_renewed: bool) -> Self {
        let [agent, root, signer] =
            ["agent TLS", "mesh root CA", "mesh signing CA"].map(|name| ExpiryLog::new(name, thresholds));
        CertificateMeter { excludes_renewed, agent, root, signer, thresholds, files: Vec::new() }
    }

    /// Sets the certificates for [`CertificateMeter::report_files`]. `own` is left to [`CertificateMeter::report_agent`].
    pub fn watch_files(&mut self, files: &CertificateFiles, own: Option<&[u8]>) {
        let others = files.certificates.iter().filter(|it| Some(it.der.as_slice()) != own);
        self.files =
            others.map(|it| (it.role, it.validity.clone(), ExpiryLog::new(&it.name, self.thresholds))).collect();
    }

    /// The gauge of each role shows the certificate that expires first.
    pub fn report_files(&mut self) {
        let (now, mut ends) = (server::wall_clock().unix_seconds(), BTreeMap::new());
        for (role, validity, log) in &mut self.files {
            log.check(validity, false, now);
            let end = ends.entry(*role).or_insert(validity.end);
            *end = validity.end.min(*end);
        }
        for (role, end) in ends {
            gauge!("curule.tls.expiry", "role" => role).set((end - now) as f64);
        }
    }

    /// Reports the certificate that the agent uses, given in DER.
    pub fn report_agent(&mut self, agent: &Agent, certificate: &[u8], is_renewed: bool) {
        if let Ok(certificate) = Certificate::from_der(certificate)
            && !(is_renewed && self.excludes_renewed)
        {
            let (datacenter, node) = (agent.settings().datacenter.clone(), agent.settings().node_name.clone());
            let left = gauge!("consul.agent.tls.cert.expiry", "datacenter" => datacenter, "partition" => "default", "node" => node);
            report(&left, &mut self.agent, &certificate, is_renewed);
        }
    }

    /// Reports the CA, if this is a server. Followers do so too, so that a former leader keeps no outdated value.
    pub fn report_mesh(&mut self, agent: &Agent) {
        let Some(state) = agent.cluster().state() else { return };
        let Some(active) = state.ca().active_root() else { return };
        let labels = [("datacenter", agent.settings().datacenter.clone())];
        if let Ok(root) = Certificate::from_pem(&active.root_cert) {
            report(&gauge!("consul.mesh.active-root-ca.expiry", &labels), &mut self.root, &root, false);
        }
        if !self.excludes_renewed
            && let Ok(signer) = active.signer()
        {
            report(&gauge!("consul.mesh.active-signing-ca.expiry", &labels), &mut self.signer, &signer, true);
        }
    }
}

fn report(left: &Gauge, log: &mut ExpiryLog, certificate: &Certificate, is_renewed: bool) {
    let now = server::wall_clock().unix_seconds();
    left.set((certificate.not_after - now) as f64);
    log.check(&(certificate.not_before..certificate.not_after), is_renewed, now);
}
