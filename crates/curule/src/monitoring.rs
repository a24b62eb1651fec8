//! The tasks that set the gauges of a running agent.

use std::sync::LazyLock;
use std::time::Duration;

use agent::Agent;
use agent::features::telemetry::{CertificateMeter, ExpiryThresholds, ServiceGauges, record_version};
use agent::trust::certificate_files::{self, Section};
use config::runtime::Runtime;
use net::blocking::{CREDENTIALS, Lane};
use net::tls::enrolled::{IssuedIdentity, Part};
use observe::telemetry::{HostMeter, Telemetry};
use tokio::task::JoinSet;

use crate::COMPATIBLE_VERSION;
use crate::identities::Identities;

/// Half an interval of the metrics, so that every interval and every window of quantiles has a value.
const GAUGE_INTERVAL: Duration = Duration::from_secs(5);
/// For the gauges that take more work. Just below an interval of the metrics, so that none is missed.
const USAGE_INTERVAL: Duration = Duration::from_secs(9);
/// The first pause. By then a new agent has usually joined its cluster and freed the memory of its start.
const SETTLED_AFTER: Duration = Duration::from_secs(2);
/// A size that the allocator treats as large. The memory is never touched.
const LARGE: usize = 4 << 20;

/// The tasks for one configuration; a reload replaces them. They end when this is dropped.
pub(crate) struct Monitoring {
    _tasks: JoinSet<()>,
}

impl Monitoring {
    pub(crate) fn start(agent: &Agent, runtime: &Runtime, telemetry: &Telemetry, identities: &Identities) -> Self {
        let mut tasks = JoinSet::new();
        tasks.spawn(report_health(agent.clone()));
        tasks.spawn(agent.clone().examine_regularly());
        if let Some(server) = agent.cluster().server() {
            server.time_all_calls(telemetry.allows(cluster::RPC_CALL_METRIC));
            tasks.spawn(report_usage(agent.clone()));
        }
        if runtime.merged.bool("telemetry.enable_host_metrics") == Some(true) {
            let data_dir = crate::settings::data_dir(runtime).unwrap_or_default();
            tasks.spawn(report_host(HostMeter::new(data_dir.display().to_string())));
        }
        let is_metered = runtime.merged.bool("telemetry.certificate.enabled") == Some(true);
        let issued = match identities.internal_rpc.part() {
            Part::Client { identity, .. } => identity,
            Part::Server(_) | Part::Member(_) | Part::None => identities.shown_to_peers.clone(),
        };
        let meter = is_metered.then(|| certificate_meter(runtime));
        tasks.spawn(report_certificates(agent.clone(), meter, tls_sections(runtime), issued));
        Monitoring { _tasks: tasks }
    }
}

fn certificate_meter(runtime: &Runtime) -> CertificateMeter {
    let days = |level| runtime.merged.integer(&format!("telemetry.certificate.{level}_threshold_days")).unwrap_or(0);
    let thresholds =
        ExpiryThresholds { info_days: days("info"), warning_days: days("warning"), critical_days: days("critical") };
    CertificateMeter::new(thresholds, runtime.merged.bool("telemetry.certificate.exclude_auto_renewable") == Some(true))
}

fn pauses(interval: Duration) -> impl Iterator<Item = Duration> {
    std::iter::once(SETTLED_AFTER).chain(std::iter::repeat(interval))
}

async fn report_health(agent: Agent) {
    for pause in pauses(GAUGE_INTERVAL) {
        record_version(COMPATIBLE_VERSION);
        agent.report_health().await;
        tokio::time::sleep(pause).await;
    }
}

async fn report_usage(agent: Agent) {
    let mut services = ServiceGauges::default();
    for pause in pauses(USAGE_INTERVAL) {
        agent.report_usage().await;
        services = agent.report_services(services).await;
        // The allocator returns freed pages when large blocks come and go, which never happens in an idle agent.
        drop(std::hint::black_box(Vec::<u8>::with_capacity(LARGE)));
        tokio::time::sleep(pause).await;
    }
}

async fn report_host(mut meter: HostMeter) {
    // Each reload starts this task again, also if the last one still waits for a disk.
    static LANE: LazyLock<Lane> = LazyLock::new(|| Lane::new(1));
    for pause in pauses(USAGE_INTERVAL) {
        #[expect(clippy::disallowed_methods, reason = "runs in a lane")]
        let report = move || {
            meter.report();
            meter
        };
        meter = LANE.run(report).await;
        tokio::time::sleep(pause).await;
    }
}

fn tls_sections(runtime: &Runtime) -> [Section; 3] {
    let tls = &runtime.tls;
    [("internal_rpc", &tls.internal_rpc), ("https", &tls.https), ("grpc", &tls.grpc)].map(|(name, section)| Section {
        name,
        cert_file: section.identity.as_ref().map(|(file, _)| file.clone()),
        ca_file: section.ca_file.clone(),
        ca_path: section.ca_path.clone(),
    })
}

/// `issued` has the certificate from the mesh's CA, if this agent gets one.
async fn report_certificates(
    agent: Agent,
    meter: Option<CertificateMeter>,
    sections: [Section; 3],
    issued: IssuedIdentity,
) {
    // Read only now: a file that is replaced later is not in use until the next reload.
    #[expect(clippy::disallowed_methods, reason = "runs in a lane")]
    let read = move || {
        let [internal_rpc, https, _] = &sections;
        let own = internal_rpc.cert_file.as_deref().or(https.cert_file.as_deref());
        (own.and_then(net::tls::first_certificate), certificate_files::read(&sections))
    };
    let (configured, files) = CREDENTIALS.run(read).await;
    agent.set_own_certificates(files.clone(), issued.clone());
    let Some(mut meter) = meter else { return };
    let enrolled = || issued.certificate().filter(|_| agent.cluster().server().is_none());
    let configured = configured.filter(|_| enrolled().is_none());
    meter.watch_files(&files, configured.as_deref());
    for pause in pauses(GAUGE_INTERVAL) {
        if let Some(certificate) = enrolled() {
            meter.report_agent(&agent, &certificate, true);
        } else if let Some(certificate) = &configured {
            meter.report_agent(&agent, certificate, false);
        }
        meter.report_files();
        meter.report_mesh(&agent);
        tokio::time::sleep(pause).await;
    }
}
