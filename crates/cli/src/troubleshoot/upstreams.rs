//! `troubleshoot upstreams`: lists the names and addresses that `troubleshoot proxy` takes.

use super::envoy::{self, Configuration};
use crate::client::{CLIENT, SERVER};
use crate::{Command, Exit, Invocation, text};

pub(super) const UPSTREAMS: Command = Command {
    path: "troubleshoot upstreams",
    synopsis: "Lists the upstreams that a local Envoy knows",
    shape: "[options]",
    about: "Lists the IDs of explicit upstreams, and the addresses of a transparent proxy's upstreams.\n\
            `troubleshoot proxy` checks one of them.",
    flags: &[envoy::FLAGS, CLIENT, SERVER],
    run: Some(run),
};

fn run(invocation: &mut Invocation<'_>) -> Exit {
    let configuration = Configuration::read(invocation)?;
    let (io, ids) = (&mut invocation.io, configuration.upstreams().map(|(id, _)| id).collect::<Vec<_>>());
    io.say(format_args!("==> Upstreams (explicit upstreams only) ({})\n", ids.len()));
    ids.iter().for_each(|id| io.say(format_args!("  {id}")));
    let mut rows = vec![["IPs", "Virtual", "Cluster Names"].map(str::to_owned).to_vec()];
    for (ips, chain) in configuration.addressed_chains() {
        let (ips, clusters) =
            (ips.iter().map(ToString::to_string).collect::<Vec<_>>(), configuration.path_of(chain).clusters);
        let is_virtual =
            !clusters.iter().any(|name| name.starts_with("passthrough~") || name.starts_with("destination."));
        rows.push(vec![ips.join(", "), is_virtual.to_string(), Vec::from_iter(clusters).join(", ")]);
    }
    io.say(format_args!("==> Upstream IPs (transparent proxy only) ({})", rows.len() - 1));
    io.say(text::columns(&rows));
    io.say("\n  A transparent proxy knows only the services that intentions allow it to call.");
    io.say("  The application must dial one of these addresses; <name>.virtual.consul resolves to one.");
    Ok(0)
}
