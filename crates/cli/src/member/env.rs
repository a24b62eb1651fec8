//! `cluster env`: the address and the CA file with which another machine reaches a server over HTTPS.
//!
//! Invariants: a shell runs the output, so all that the agent has sent is parsed and written anew.

use std::net::SocketAddr;
use std::path::Path;

use ca::Certificate;
use go::flags::{Flag, Kind};
use state::member::HttpsOffer;

use super::{ask, say_json};
use crate::client::{CLIENT, Request};
use crate::{Command, Environment, Exit, FORMAT, Invocation, file};

/// Where Linux and macOS keep the public authorities.
const SYSTEM_BUNDLES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];
/// Keeps the `REQUESTS_CA_BUNDLE` from before the first run, such as a company's. A later run must not copy an old root.
const BASE_BUNDLE: &str = "CURULE_BASE_CA_BUNDLE";

const FLAGS: &[Flag] = &[
    Flag::new("ca-out", Kind::Text, "Writes the CA file to this path now, and prints only the variables."),
    Flag::new(
        "host",
        Kind::Text,
        "A name or an address from cluster.https_names, in place of the server's own address.",
    ),
];

pub(super) const ENV: Command = Command {
    path: "cluster env",
    synopsis: "Prints what a laptop needs for HTTPS",
    shape: "[options]",
    about: "Prints shell commands that store the cluster's CA file in ~/.config/curule, and set the\nvariables of Consul's \
            clients for HTTPS to this server. It needs no token, and prints none.\n\n    $ eval \"$(ssh s1 {name} cluster \
            env)\"",
    flags: &[FLAGS, FORMAT, CLIENT],
    run: Some(run),
};

fn run(invocation: &mut Invocation<'_>) -> Exit {
    const WORDS: &str = "Error asking for HTTPS";
    invocation.at_most(0)?;
    let is_json = invocation.wants_json()?;
    let request = Request::get("/v1/operator/cluster/https").with_some("host", invocation.parsed.text("host"));
    let offer: HttpsOffer = ask(invocation, request, WORDS)?;

    let root = Certificate::from_pem(&offer.ca_certificate).map_err(|error| format!("{WORDS}: {error}"))?;
    let own: SocketAddr = offer.address.parse().map_err(|error| format!("{WORDS}: {error}"))?;
    let address = match invocation.parsed.text("host") {
        "" => own.to_string(),
        host if host.parse::<std::net::Ipv6Addr>().is_ok() => format!("[{host}]:{}", own.port()),
        host => format!("{host}:{}", own.port()),
    };

    let files = match invocation.parsed.text("ca-out") {
        "" => storing_commands(&root),
        path => store(path, &root, &invocation.io.environment)
            .map_err(|error| format!("Error writing the CA file: {error}"))?,
    };
    if is_json {
        return say_json(invocation, &HttpsOffer { address, ca_certificate: root.pem() });
    }

    // python-consul cannot read an address with a scheme.
    invocation
        .io
        .say(format_args!("{files}\nexport CONSUL_HTTP_ADDR={}\nexport CONSUL_HTTP_SSL=true", quoted(&address)));
    Ok(0)
}

/// python-consul ignores `CONSUL_CACERT`. Its library takes one file for all hosts, so that has the other authorities too.
/// They are those of the first readable file among the base bundle and the system's.
/// Programs of other shells may be reading the files, so they are replaced whole.
fn storing_commands(root: &Certificate) -> String {
    let name = state::member::key_id(&root.key_digest());
    format!(
        r#"export CONSUL_CACERT="$HOME/.config/curule/{name:.12}.pem"
export {BASE_BUNDLE}="${{{BASE_BUNDLE}-${{REQUESTS_CA_BUNDLE-}}}}"
mkdir -p "$HOME/.config/curule"
printf '%s' '{}' >"$CONSUL_CACERT.$$"
{{ cat "$CONSUL_CACERT.$$"; cat "${BASE_BUNDLE}" || cat {} || true; }} >"$CONSUL_CACERT.bundle.$$" 2>/dev/null
mv -f "$CONSUL_CACERT.$$" "$CONSUL_CACERT"
mv -f "$CONSUL_CACERT.bundle.$$" "$CONSUL_CACERT.bundle"
export REQUESTS_CA_BUNDLE="$CONSUL_CACERT.bundle""#,
        root.pem(),
        SYSTEM_BUNDLES.join(" || cat ")
    )
}

/// Does the same on this machine. Returns the commands that set the variables.
fn store(path: &str, root: &Certificate, environment: &Environment) -> Result<String, String> {
    let path = std::path::absolute(path).map_err(|error| go::reason(&error))?.display().to_string();
    let bundle = format!("{path}.bundle");
    let base = environment.get(BASE_BUNDLE).or(environment.get("REQUESTS_CA_BUNDLE")).map_or("", String::as_str);
    let others = [base].iter().chain(&SYSTEM_BUNDLES).find_map(|path| std::fs::read(path).ok()).unwrap_or_default();

    file::replace(Path::new(&path), root.pem().as_bytes(), 0o644)?;
    file::replace(Path::new(&bundle), &[root.pem().as_bytes(), &others].concat(), 0o644)?;

    let variables = [("CONSUL_CACERT", path.as_str()), (BASE_BUNDLE, base), ("REQUESTS_CA_BUNDLE", &bundle)];
    Ok(variables.map(|(name, value)| format!("export {name}={}", quoted(value))).join("\n"))
}

/// One word for a POSIX shell.
fn quoted(text: &str) -> String {
    if text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"./:_-".contains(&byte)) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
