//! The service manager of Windows. `unix.rs` describes the functions.
//!
//! Its requests become signals. The service counts as running as soon as the process does: one that still starts cannot
//! be stopped, and an agent may wait for its servers without limit.

use std::ffi::OsStr;
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use windows_service::service::{
    ServiceAccess, ServiceControl, ServiceControlAccept, ServiceExitCode, ServiceState, ServiceStatus, ServiceType,
};
use windows_service::service_control_handler::{self, ServiceControlHandlerResult, ServiceStatusHandle};
use windows_service::service_dispatcher;
use windows_service::service_manager::{ServiceManager, ServiceManagerAccess};

use super::Query;
use crate::Feature;
use crate::signals::{Signal, system::raise};

/// Windows ignores the name of a service that has its own process.
const NAME: &str = "curule";
/// The control that stops the agent without leaving the cluster. Programs may define those from 128 on.
const REPLACE: u32 = 128;
/// How long leaving the cluster may take.
const STOP_WAIT: Duration = Duration::from_secs(30);
const ERROR_SERVICE_DOES_NOT_EXIST: i32 = 1060;

pub const QUERY: Option<Query> = Some(query);

/// The manager calls [`serve`] without a way to pass these.
static AGENT: OnceLock<fn() -> u8> = OnceLock::new();
static HANDLE: OnceLock<ServiceStatusHandle> = OnceLock::new();
static EXIT_CODE: OnceLock<u8> = OnceLock::new();
static WAS_TOLD_TO_STOP: AtomicBool = AtomicBool::new(false);

/// Whether the manager has started this process.
pub(crate) fn is_service() -> bool {
    HANDLE.get().is_some()
}

pub fn run(agent: fn() -> u8) -> u8 {
    AGENT.get_or_init(|| agent);
    // This fails at once unless the manager has started the process.
    match service_dispatcher::start(NAME, serve) {
        Ok(()) => EXIT_CODE.get().copied().unwrap_or(1),
        Err(_) => agent(),
    }
}

/// The agent's arguments are those of the process, so it needs none of the service.
extern "system" fn serve(_: u32, _: *mut *mut u16) {
    // Without a handle, the manager cannot learn that the service has ended.
    let Ok(handle) = service_control_handler::register(NAME, control) else { std::process::exit(1) };
    HANDLE.get_or_init(|| handle);
    report(ServiceState::Running, 0);
    let code = *EXIT_CODE.get_or_init(|| AGENT.get().map_or(1, |agent| crate::programs::run_main(*agent)));

    // The manager runs the recovery actions only for a process that ends without this report.
    if code != 0 && !WAS_TOLD_TO_STOP.load(Ordering::Relaxed) {
        std::process::exit(code.into());
    }
    report(ServiceState::Stopped, code);
}

fn control(request: ServiceControl) -> ServiceControlHandlerResult {
    let signal = match request {
        ServiceControl::Interrogate => return ServiceControlHandlerResult::NoError,
        ServiceControl::ParamChange => Signal::Hangup,
        // Compat: Consul treats a stop like Ctrl-C.
        ServiceControl::Stop | ServiceControl::Shutdown => Signal::Interrupt,
        ServiceControl::UserEvent(code) if code.to_raw() == REPLACE => Signal::Replace,
        _ => return ServiceControlHandlerResult::NotImplemented,
    };
    if signal != Signal::Hangup {
        WAS_TOLD_TO_STOP.store(true, Ordering::Relaxed);
        report(ServiceState::StopPending, 0);
    }
    raise(signal);
    ServiceControlHandlerResult::NoError
}

fn report(state: ServiceState, code: u8) {
    let while_running =
        ServiceControlAccept::STOP | ServiceControlAccept::SHUTDOWN | ServiceControlAccept::PARAM_CHANGE;
    let status = ServiceStatus {
        service_type: ServiceType::OWN_PROCESS,
        current_state: state,
        controls_accepted: if state == ServiceState::Running { while_running } else { ServiceControlAccept::empty() },
        exit_code: if code == 0 { ServiceExitCode::NO_ERROR } else { ServiceExitCode::ServiceSpecific(code.into()) },
        checkpoint: 0,
        wait_hint: if state == ServiceState::StopPending { STOP_WAIT } else { Duration::ZERO },
        process_id: None,
    };
    // The agent goes on even if the service manager does not take the report.
    let _ = HANDLE.get().map(|handle| handle.set_service_status(status));
}

fn query(name: &str) -> io::Result<&'static str> {
    let status = ServiceManager::local_computer(None::<&str>, ServiceManagerAccess::CONNECT)
        .and_then(|manager| manager.open_service(name, ServiceAccess::QUERY_STATUS)?.query_status());
    match status {
        Ok(status) => Ok(match status.current_state {
            ServiceState::Running => "active",
            ServiceState::StartPending | ServiceState::ContinuePending => "activating",
            ServiceState::StopPending | ServiceState::PausePending => "deactivating",
            ServiceState::Stopped => "inactive",
            ServiceState::Paused => "paused",
        }),
        Err(windows_service::Error::Winapi(error)) if error.raw_os_error() == Some(ERROR_SERVICE_DOES_NOT_EXIST) => {
            Ok("not installed")
        }
        Err(windows_service::Error::Winapi(error)) => Err(error),
        Err(error) => Err(io::Error::other(error)),
    }
}

pub fn notify(_: &OsStr, _: &str) -> io::Result<()> {
    Err(Feature::UnixSockets.refusal())
}
