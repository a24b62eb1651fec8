//! `connect grpc-bootstrap`: prints the file that makes gRPC's libraries find services at an agent.

use go::flags::{Flag, Kind};
use serde_json::{Value, json};
use xds::message::TOKEN_KEY;

use super::grpc_port::{self, Scheme, authorities, grpc_address, scheme_of};
use crate::client::CLIENT;
use crate::{Command, Exit, Invocation};

const FLAGS: &[Flag] = &[
    Flag::new("node-id", Kind::Text, "Name of the client in the agent's log. Any name works.").or("grpc-client"),
    Flag::new(
        "include-token",
        Kind::Bool,
        "Put this command's token into the file, instead of using the agent's DNS token.",
    ),
];

pub(super) const GRPC_BOOTSTRAP: Command = Command {
    path: "connect grpc-bootstrap",
    synopsis: "Prints the xDS bootstrap file for gRPC clients",
    shape: "[options]",
    about: "With this file, a gRPC client finds the instances of a service under xds:///<service>.\nIt needs no proxy, \
            and uses no mutual TLS.\n\n    $ {name} connect grpc-bootstrap > xds.json\n    \
            $ GRPC_XDS_BOOTSTRAP=xds.json ./client",
    flags: &[FLAGS, grpc_port::FLAGS, CLIENT],
    run: Some(run),
};

fn run(invocation: &mut Invocation<'_>) -> Exit {
    if !invocation.parsed.arguments.is_empty() {
        return Err("This command takes no arguments".into());
    }
    // Node's library requires a locality.
    let mut node = json!({"id": invocation.parsed.text("node-id"), "locality": {}});
    let token = invocation.connect()?.token();
    match (invocation.parsed.bool("include-token"), token.is_empty()) {
        (true, true) => return Err("-include-token needs a token: set -token or CONSUL_HTTP_TOKEN".into()),
        (true, false) => node["metadata"] = json!({TOKEN_KEY: token.expose()}),
        (false, _) => {}
    }
    let address = grpc_address(invocation, grpc_ca(invocation).is_some())?;
    let (scheme, rest) = scheme_of(&address)?;
    let host =
        || net::dial::split_host_port(rest).map(|_| rest.to_owned()).map_err(|cause| format!("-grpc-addr: {cause}"));
    let (uri, credentials) = match scheme {
        Scheme::Unix | Scheme::Http if !invocation.parsed.text("grpc-ca-file").is_empty() => {
            return Err(format!("-grpc-ca-file needs an address with https://, but it is {address}").into());
        }
        Scheme::Unix => (format!("unix:{rest}"), json!({"type": "insecure"})),
        Scheme::Http => (host()?, json!({"type": "insecure"})),
        Scheme::Https => (host()?, tls(invocation, &address)?),
    };
    let server = json!({"server_uri": uri, "channel_creds": [credentials], "server_features": ["xds_v3"]});
    invocation.io.say(format_args!("{:#}", json!({"xds_servers": [server], "node": node})));
    Ok(0)
}

fn grpc_ca(invocation: &Invocation<'_>) -> Option<String> {
    invocation.setting("grpc-ca-file", "CONSUL_GRPC_CACERT")
}

/// The client reads the files itself, and may run in another directory.
fn tls(invocation: &Invocation<'_>, address: &str) -> Result<Value, String> {
    let absolute = |path: String| std::path::absolute(&path).map_err(|error| format!("{path}: {error}"));
    let ca = grpc_ca(invocation).or_else(|| invocation.setting("ca-file", "CONSUL_CACERT"));
    let ca = ca.ok_or_else(|| format!("{address} uses TLS, but no CA is given: set -grpc-ca-file"))?;
    authorities(&ca)?;
    let mut config = json!({"ca_certificate_file": absolute(ca)?.to_string_lossy()});
    let identity = invocation.setting("client-cert", "CONSUL_CLIENT_CERT");
    if let Some((certificate, key)) = identity.zip(invocation.setting("client-key", "CONSUL_CLIENT_KEY")) {
        config["certificate_file"] = absolute(certificate)?.to_string_lossy().into();
        config["private_key_file"] = absolute(key)?.to_string_lossy().into();
    }
    Ok(json!({"type": "tls", "config": config}))
}
