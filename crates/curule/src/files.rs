//! Files that the configuration refers to. They are read at startup and checked by `validate`.
//!
//! Invariants: an error names the setting, the file and the reason.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use config::runtime::{Runtime, Tls};
use go::reason;
use net::tls::enrolled::{IssuedIdentity, Part};
use net::tls::rpc::Policy;
use net::tls::server::{Acceptor, Settings};
use net::tls::{SettingsError, check_authorities};
use platform::Feature;

use crate::settings;

/// The certificates for HTTPS, if there are any. `managed` is the one for `cluster.https`.
pub(crate) fn https(runtime: &Runtime, part: &Part, managed: &IssuedIdentity) -> Result<Option<Acceptor>, String> {
    let issued = Part::Client { identity: managed.clone(), authorities: String::new() };
    let part = if runtime.has_managed_https() { &issued } else { part };
    acceptor("https", &runtime.tls.https, settings::https(runtime), part)
}

/// The certificates for gRPC, if there are any and `ports.grpc_tls` is on.
pub(crate) fn grpc(runtime: &Runtime, part: &Part) -> Result<Option<Acceptor>, String> {
    if runtime.ports.grpc_tls.is_none() {
        return Ok(None);
    }
    acceptor("grpc", &runtime.tls.grpc, settings::grpc_tls(runtime), part)
}

/// How `ports.grpc_tls` accepts the servers of peers. They show a secret instead of a certificate.
pub(crate) fn for_peers(runtime: &Runtime, identity: &IssuedIdentity) -> Result<Option<Acceptor>, String> {
    let settings = Settings { verify_incoming: false, ..settings::grpc_tls(runtime) };
    let acceptor = runtime.accepts_peers().then(|| settings.load_issued(identity.clone()));
    acceptor.transpose().map_err(|error| tls_fault("grpc", error))
}

fn acceptor(section: &str, tls: &Tls, settings: Settings, part: &Part) -> Result<Option<Acceptor>, String> {
    let acceptor = match (&tls.identity, part) {
        (Some(_), _) => Some(settings.load()),
        (None, Part::Client { identity, .. }) => Some(settings.load_issued(identity.clone())),
        (None, _) => None,
    };
    let acceptor = acceptor.transpose().map_err(|error| tls_fault(section, error))?;
    authorities(section, tls)?;
    Ok(acceptor)
}

/// The TLS policy for the RPC port.
pub(crate) fn internal_rpc(runtime: &Runtime, part: &Part) -> Result<Policy, String> {
    let policy = settings::internal_rpc(runtime).load_as(part).map_err(|error| tls_fault("internal_rpc", error))?;
    authorities("internal_rpc", &runtime.tls.internal_rpc)?;
    Ok(policy)
}

/// Reads the CA files even if they are not used yet, so that a wrong path is reported at once.
fn authorities(section: &str, tls: &Tls) -> Result<(), String> {
    check_authorities(tls.ca_file.as_deref(), tls.ca_path.as_deref()).map_err(|error| tls_fault(section, error))
}

/// The message for an error in the files of a section of `tls`.
fn tls_fault(section: &str, error: SettingsError) -> String {
    match error {
        SettingsError::Identity(reason) => format!("tls.{section}: Failed to load cert/key pair: {reason}"),
        other => format!("tls.{section}: {other}"),
    }
}

/// Missing or invalid files that would prevent startup on this machine. The configuration may be meant for another
/// machine.
pub(crate) fn faults(runtime: &Runtime) -> Vec<String> {
    let log = log_file(&runtime.logging.file);
    let faults = [
        require_features(runtime),
        https(runtime, &Part::None, &IssuedIdentity::default()).map(drop),
        internal_rpc(runtime, &if runtime.is_managed() { Part::Member(Default::default()) } else { Part::None })
            .map(drop),
        grpc(runtime, &Part::None).map(drop),
        log,
    ];
    let faults = faults.into_iter().filter_map(Result::err);
    faults.map(|fault| format!("an agent would not start on this machine: {fault}")).collect()
}

/// In `"C:\temp"`, `\t` is a tab.
pub(crate) fn lost_backslashes(runtime: &Runtime) -> Vec<String> {
    let tls = [&runtime.tls.grpc, &runtime.tls.https, &runtime.tls.internal_rpc];
    let certificates = tls.into_iter().flat_map(|tls| {
        tls.identity.iter().flat_map(|(certificate, key)| [certificate, key]).chain(&tls.ca_file).chain(&tls.ca_path)
    });
    let paths = [&runtime.logging.file, &runtime.pid_file].map(Path::new);
    let paths = paths.into_iter().chain(certificates.chain([&runtime.data_dir]).map(PathBuf::as_path));
    let odd: BTreeSet<_> = paths.map(Path::to_string_lossy).filter(|path| path.contains(char::is_control)).collect();
    odd.iter()
        .map(|path| format!("the path {} has a control character. Double each backslash, or use /", go::quote(path)))
        .collect()
}

/// Refuses settings that this system does not support.
pub(crate) fn require_features(runtime: &Runtime) -> Result<(), String> {
    let used =
        [(runtime.server && !runtime.dev_mode, Feature::Servers), (runtime.logging.enable_syslog, Feature::Syslog)];
    let mut used = used.into_iter().filter(|(is_used, _)| *is_used);
    used.try_for_each(|(_, feature)| feature.require()).map_err(|error| error.to_string())
}

/// Checks that the directory of the log file exists. It is not created.
#[expect(clippy::disallowed_methods, reason = "runs at start-up, or in the lane of a reload")]
pub(crate) fn log_file(path: &str) -> Result<(), String> {
    let Some(last) = path.rfind(std::path::is_separator) else { return Ok(()) };
    fs::metadata(&path[..=last]).map(drop).map_err(|error| format!("log_file: open {path}: {}", reason(&error)))
}
