//! Finds out whether an agent would start on this host, before `cluster init` or `cluster join` reports success.

#![expect(clippy::disallowed_methods, reason = "runs in the command line")]

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::{fs, io};

use config::runtime::Listen;
use config::sources::Source;
use config::{Loaded, Runtime};
use platform::files::Account;

use crate::{definitions, files, watches};

pub(super) fn checked(loaded: Loaded) -> Result<Runtime, String> {
    let runtime = definitions::checked(loaded)?.runtime;
    definitions::require_runnable_checks(&runtime, !runtime.data_dir.join("serf").exists())?;
    watches::compile(&runtime)?;
    require_usable_addresses(&runtime)?;

    // A service manager may create these directories at the start.
    let is_missing = |dir: &&Path| !dir.exists() && !["/run", "/var/run"].iter().any(|top| dir.starts_with(top));
    if let Some(dir) = output_directories(&runtime).find(is_missing) {
        return Err(format!(
            "the directory {} is missing. The agent's log, PID file or socket needs it",
            dir.display()
        ));
    }

    let mut without_log = runtime.clone();
    without_log.logging.file.clear();
    files::faults(&without_log).into_iter().next().map_or(Ok(runtime), Err)
}

/// `user` will run the agent.
pub(super) fn require_access(runtime: &Runtime, sources: &[Source], user: Account) -> Result<(), String> {
    let tls = [&runtime.tls.https, &runtime.tls.grpc].into_iter();
    let keys =
        tls.flat_map(|tls| tls.identity.iter().flat_map(|(certificate, key)| [certificate, key]).chain(&tls.ca_file));
    let inputs = sources.iter().map(|source| Path::new(&source.name)).chain(keys.map(PathBuf::as_path));

    let is_closed = |path: &&Path| fs::metadata(path).is_ok_and(|it| user.is_denied(&it));
    match inputs.chain(output_directories(runtime)).find(is_closed) {
        Some(path) => Err(format!("the service's user could not use {}. Change its owner or its mode", path.display())),
        None => Ok(()),
    }
}

fn listeners(Runtime { addresses, .. }: &Runtime) -> impl Iterator<Item = &Listen> {
    [&addresses.dns, &addresses.http, &addresses.https, &addresses.grpc, &addresses.grpc_tls].into_iter().flatten()
}

/// Where the agent creates files, apart from its data directory.
fn output_directories(runtime: &Runtime) -> impl Iterator<Item = &Path> {
    let sockets = listeners(runtime).filter_map(|it| if let Listen::Unix(path) = it { path.to_str() } else { None });
    let outputs = sockets.chain([runtime.logging.file.as_str(), &runtime.pid_file]);

    let new = outputs.filter(|path| !Path::new(path).is_file());
    let dirs = new.filter_map(|path| Some(Path::new(&path[..=path.rfind(std::path::is_separator)?])));
    dirs.filter(|dir| dir.is_absolute() && *dir != runtime.data_dir)
}

fn require_usable_addresses(runtime: &Runtime) -> Result<(), String> {
    let addresses = &runtime.addresses;
    require_own(addresses.bind, "Behind NAT, give its own address to -bind, and the public one to -advertise")?;

    let internal = [Some(addresses.serf_lan_bind), runtime.server.then_some(addresses.rpc_bind)];
    for listener in listeners(runtime) {
        let Listen::Socket(address) = listener else { continue };
        require_own(address.ip(), "Correct client_addr or addresses")?;

        let overlaps = |other: &SocketAddr| {
            other == address
                || other.port() == address.port() && [other, address].iter().any(|it| it.ip().is_unspecified())
        };
        if internal.iter().flatten().any(overlaps) {
            return Err(format!("two listeners have the port {}", address.port()));
        }
    }
    Ok(())
}

fn require_own(ip: IpAddr, advice: &str) -> Result<(), String> {
    match UdpSocket::bind((ip, 0)) {
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
            Err(format!("this host does not have the address {ip}, so its agent could not start. {advice}"))
        }
        _ => Ok(()),
    }
}
