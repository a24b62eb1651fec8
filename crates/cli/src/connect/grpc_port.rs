//! Finds the agent's gRPC port, for the programs whose configuration names it.

use std::io;
use std::path::Path;

use go::flags::{Flag, Kind};
use serde_json::Value;

use crate::client::{Failure, Request};
use crate::{CommandError, Invocation};

pub(super) const FLAGS: &[Flag] = &[
    Flag::new(
        "grpc-addr",
        Kind::Text,
        "The agent's gRPC address: [https://]host:port or unix://path. Also CONSUL_GRPC_ADDR.",
    ),
    Flag::new("grpc-ca-file", Kind::Text, "CA file to verify the agent's gRPC port. Also CONSUL_GRPC_CACERT."),
];

pub(super) enum Scheme {
    Unix,
    Http,
    Https,
}

/// Also returns the rest of the address.
pub(super) fn scheme_of(address: &str) -> Result<(Scheme, &str), String> {
    let (scheme, rest) = address.split_once("://").unwrap_or(("http", address));
    match scheme.to_ascii_lowercase().as_str() {
        "unix" => Ok((Scheme::Unix, rest)),
        "http" => Ok((Scheme::Http, rest)),
        "https" => Ok((Scheme::Https, rest)),
        _ => Err(format!("-grpc-addr: unknown scheme {scheme:?}")),
    }
}

/// The address that was given, or else the port that the agent prefers. A CA that is meant for gRPC selects the TLS port.
pub(super) fn grpc_address(invocation: &mut Invocation<'_>, has_grpc_ca: bool) -> Result<String, CommandError> {
    if let Some(address) = invocation.setting("grpc-addr", "CONSUL_GRPC_ADDR") {
        return Ok(address);
    }
    let agent: Value = match invocation.attempt(Request::get("/v1/agent/self"))?.and_then(|answer| answer.json()) {
        Ok(agent) => agent,
        // The token of a service usually lacks agent:read.
        Err(Failure::Status { code: 403, .. }) => {
            let warning = "-grpc-addr not provided and unable to discover a gRPC address for xDS";
            invocation.io.complain(format_args!("{warning}. Defaulting to localhost:8502"));
            return Ok("localhost:8502".to_owned());
        }
        Err(failure) => return Err(format!("Error looking up xDS port: {failure}").into()),
    };

    let port = |name: &str| agent["xDS"]["Ports"][name].as_u64().filter(|port| *port > 0);
    match (port("TLS"), port("Plaintext")) {
        (_, Some(port)) if agent["xDS"]["Port"] == port && !has_grpc_ca => Ok(format!("localhost:{port}")),
        (Some(port), _) => Ok(format!("https://localhost:{port}")),
        (_, Some(port)) => Ok(format!("localhost:{port}")),
        _ => Err("Error looking up xDS port: agent has grpc disabled; set ports.grpc or ports.grpc_tls".into()),
    }
}

/// The certificates in a PEM file or below a directory. Keys in the same files are left out.
pub(super) fn authorities(path: &str) -> Result<String, String> {
    const END: &str = "-----END CERTIFICATE-----";
    let failure = |file: &Path, error: io::Error| format!("open {}: {}", file.display(), go::reason(&error));
    let top = Path::new(path);
    // A pipe is neither a file nor a directory.
    let files =
        if top.is_dir() { net::tls::ca_files(top).map_err(|error| failure(top, error))? } else { vec![top.into()] };

    let mut pem = String::new();
    for file in files {
        let bytes = match std::fs::read(&file) {
            Ok(bytes) => bytes,
            Err(error) if file == top || file.parent() == Some(top) => return Err(failure(&file, error)),
            // A subdirectory may also hold other files, such as keys.
            Err(_) => continue,
        };
        for part in net::tls::pem_text(&bytes).split_inclusive(END).filter(|part| part.ends_with(END)) {
            pem.extend(part.rfind("-----BEGIN").map(|start| format!("{}\n", &part[start..])));
        }
    }
    if pem.is_empty() { Err(format!("no CA certificates found in {path}")) } else { Ok(pem) }
}
