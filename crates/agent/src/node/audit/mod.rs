//! Writes the audit log to its file, and records gRPC calls. The events are in `cluster::rpc::audit`.

mod recent;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use acl::Secret;
use cluster::rpc::audit::{Audit, Line, Object, Operation, Protocol, Settings, either};
use futures_util::future::BoxFuture;
use http::HeaderMap;
use local::change::Change;
use metrics::counter;
use net::grpc::{Observer, Report};
use observe::logbook::FileConfig;
use observe::logbook::file::LogFile;
use tokio::sync::mpsc;
use tonic::Status;

pub use self::recent::recent;
use crate::Agent;

/// The events that one write takes.
const BATCH_MAX: usize = 1024;
/// If no request waits for the file, the writer lets events collect for this long. Otherwise each event would wake it.
const PAUSE: Duration = Duration::from_millis(2);

/// Opens the file, and starts the thread that writes it.
pub fn start(file: FileConfig, settings: Settings) -> io::Result<Audit> {
    let (file, (audit, queue)) = (LogFile::open(file)?, Audit::new(settings));
    let is_failing = audit.failure_flag();
    std::thread::Builder::new().name("audit".to_owned()).spawn(move || write(file, queue, settings, &is_failing))?;
    Ok(audit)
}

#[expect(clippy::disallowed_methods, reason = "runs on its own thread")]
fn write(mut file: LogFile, mut queue: mpsc::Receiver<Line>, settings: Settings, is_failing: &AtomicBool) {
    let mut has_failed_to_rotate = false;
    let (mut lines, mut text, mut has_failed) = (Vec::new(), Vec::new(), false);
    while queue.blocking_recv_many(&mut lines, BATCH_MAX) > 0 {
        text.clear();
        // A write that has failed may have left a part of a line.
        text.extend(has_failed.then_some(b'\n'));
        lines.iter().for_each(|line| text.extend_from_slice(&line.text));
        rotate(&mut file, &mut has_failed_to_rotate);
        let result = file.append(&text);
        match &result {
            Err(error) if !has_failed => {
                tracing::error!(target: "agent.audit", %error, "failed to write the audit log")
            }
            Ok(()) if has_failed => tracing::info!(target: "agent.audit", "the audit log is written again"),
            _ => {}
        }
        has_failed = result.is_err();
        is_failing.store(has_failed, Ordering::Relaxed);
        counter!(if has_failed { "curule.audit.dropped" } else { "curule.audit.written" })
            .increment(lines.len() as u64);
        for written in lines.drain(..).filter_map(|line| line.written).filter(|_| !has_failed) {
            // The request may have given up.
            let _ = written.send(());
        }
        if !settings.is_enforced && queue.len() < BATCH_MAX {
            std::thread::sleep(PAUSE);
        }
    }
}

/// A failure here loses no event, so it fails no request.
fn rotate(file: &mut LogFile, has_failed: &mut bool) {
    match file.rotate_if_due(SystemTime::now()) {
        Ok(has_rotated) => *has_failed &= !has_rotated,
        Err(error) => {
            counter!("curule.audit.rotation_failed").increment(1);
            if !std::mem::replace(has_failed, true) {
                tracing::error!(target: "agent.audit", %error, "failed to rotate the audit log or to remove old files");
            }
        }
    }
}

/// What a change of this agent's services and checks is about.
pub(crate) fn object_of(change: &Change, node: &str) -> Option<Object> {
    let on_node = |action, kind, id: &str| Object::new(action, kind, format!("{node}/{id}"));
    let maintenance = |action, service: &Option<String>| match service {
        Some(id) => on_node(action, "service", id),
        None => Object::new(action, "node", node),
    };
    Some(match change {
        Change::RegisterService { definition, .. } => {
            on_node("set", "service", either(&definition.id, &definition.name))
        }
        Change::DeregisterService { id, .. } => on_node("delete", "service", id),
        Change::RegisterCheck { definition, .. } => {
            on_node("set", "check", either(&definition.id, &definition.check.name))
        }
        Change::DeregisterCheck { id } => on_node("delete", "check", id),
        Change::Heartbeat { id, .. } => on_node("update", "check", id),
        Change::EnterMaintenance { service_id, .. } => maintenance("enter-maintenance", service_id),
        Change::LeaveMaintenance { service_id } => maintenance("leave-maintenance", service_id),
        Change::Reload { .. } | Change::Reconfigure { .. } => return None,
    })
}

struct GrpcAudit {
    agent: Agent,
    audit: Audit,
}

impl Agent {
    /// Records gRPC calls, if the audit log is to have them.
    #[must_use]
    pub fn grpc_audit(&self) -> Option<Arc<dyn Observer>> {
        let audit = self.cluster().audit(Protocol::Grpc)?.clone();
        Some(Arc::new(GrpcAudit { agent: self.clone(), audit }))
    }
}

impl Observer for GrpcAudit {
    fn begin(
        &self,
        path: &str,
        headers: &HeaderMap,
        client: Option<IpAddr>,
    ) -> BoxFuture<'static, Result<Report, Status>> {
        let header = |name| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        let operation = Operation {
            protocol: Protocol::Grpc,
            operation: "call".to_owned(),
            endpoint: path.to_owned(),
            remote_addr: client.map_or_else(|| "@".to_owned(), |client| client.to_string()),
            user_agent: header("user-agent").unwrap_or_default(),
            ..Operation::default()
        };
        let token = Secret::new(header("x-consul-token").unwrap_or_default());
        let (agent, audit) = (self.agent.clone(), self.audit.clone());
        Box::pin(async move {
            let recording = audit.begin(operation, agent.authorizer(&token).await).await?;
            Ok(Box::new(move |code| recording.end(&format!("{code:?}"))) as Report)
        })
    }
}
