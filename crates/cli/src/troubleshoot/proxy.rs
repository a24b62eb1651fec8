//! `troubleshoot proxy`: checks a local Envoy's certificates, and its way to one upstream.

use std::net::IpAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use go::Case as _;
use go::flags::{Flag, Kind};
use serde_json::Value;
use wire::time::GoTime;

use super::envoy::{self, Configuration, ask, items};
use crate::client::{CLIENT, Request, SERVER};
use crate::{Command, Exit, Invocation, Io};

const FLAGS: &[Flag] = &[
    Flag::new("upstream-envoy-id", Kind::Text, "ID of an explicit upstream. Also UPSTREAM_ENVOY_ID."),
    Flag::new("upstream-ip", Kind::Text, "Address that the application dials in transparent mode. Also UPSTREAM_IP."),
];

pub(super) const PROXY: Command = Command {
    path: "troubleshoot proxy",
    synopsis: "Checks whether a local Envoy can reach an upstream",
    shape: "[options]",
    about: "Checks Envoy's certificates, and the listener, routes, clusters and endpoints of one upstream.\n\
            `troubleshoot upstreams` lists the upstreams.\n\n    $ {name} troubleshoot proxy -upstream-envoy-id api\n    \
            $ {name} troubleshoot proxy -upstream-ip 240.0.0.1",
    flags: &[FLAGS, envoy::FLAGS, CLIENT, SERVER],
    run: Some(run),
};

const READ_LOG: &str = "Read the agent's log under agent.envoy";
const FIND_UPSTREAM: &str =
    "Compare with `troubleshoot upstreams`. In transparent mode, an intention must allow the upstream";
const CHECK_INSTANCES: &str =
    "Check that the upstream and its proxy are registered and healthy, and that the token may read them";

/// Prints the result of each check.
struct Report<'a> {
    io: &'a mut Io,
    failures: usize,
}

impl Report<'_> {
    fn pass(&mut self, text: &str) {
        self.io.say(format_args!(" ✓ {text}"));
    }

    fn fail(&mut self, text: &str, advice: &str) {
        self.failures += 1;
        self.io.say(format_args!(" ! {text}\n  -> {advice}"));
    }

    /// Reports that something exists or not. `thing` starts with a capital letter.
    fn expect(&mut self, is_found: bool, thing: &str, advice: &str) -> bool {
        if is_found {
            self.pass(&format!("{thing} found"));
        } else {
            self.fail(&format!("No {}{}", thing[..1].lower_case(), &thing[1..]), advice);
        }
        is_found
    }
}

/// Compat: the exit code is 0 also if a check fails.
fn run(invocation: &mut Invocation<'_>) -> Exit {
    let id = invocation.setting("upstream-envoy-id", "UPSTREAM_ENVOY_ID");
    let Some(upstream) = id.clone().or_else(|| invocation.setting("upstream-ip", "UPSTREAM_IP")) else {
        return Err(
            "-upstream-envoy-id OR -upstream-ip is required.\n`troubleshoot upstreams` lists the upstreams.".into()
        );
    };
    let ip = id.is_none().then(|| upstream.parse::<IpAddr>()).transpose();
    let ip = ip.map_err(|_| format!("-upstream-ip: {upstream:?} is not an IP address"))?;
    let configuration = Configuration::read(invocation)?;
    let certificates = ask(invocation, Request::get("/certs"))?;
    let health = ask(invocation, Request::get("/clusters").with("format", "json"))?;
    let filter = "update_rejected|upstream_cx_connect_fail";
    let stats = ask(invocation, Request::get("/stats").with("format", "json").with("filter", filter))?;

    invocation.io.say("==> Validation");
    let mut report = Report { io: invocation.io, failures: 0 };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    check_certificates(&mut report, &certificates, now.as_nanos());
    check_counters(&mut report, &stats);
    let chain = match ip {
        Some(ip) => configuration.addressed_chains().find(|(ips, _)| ips.contains(&ip)).map(|(_, chain)| chain),
        None => configuration.upstreams().find(|(own, _)| *own == upstream).map(|(_, own)| &own["filter_chains"][0]),
    };
    check_upstream(&mut report, &configuration, &health, chain, &format!("for upstream {upstream:?}"));
    if report.failures == 0 {
        invocation.io.say("  If requests still fail, the upstream's proxy may deny them: try `intention check`.");
    }
    Ok(0)
}

fn check_certificates(report: &mut Report<'_>, certificates: &Value, now_nanos: u128) {
    let of = |field: &'static str| items(&certificates["certificates"]).flat_map(move |context| items(&context[field]));
    let is_expired = |certificate: &Value| {
        let end = certificate["expiration_time"].as_str().and_then(|text| GoTime::parse(text).ok());
        end.is_some_and(|end| u128::try_from(end.unix_nanos()).is_ok_and(|end| end < now_nanos))
    };
    if of("cert_chain").next().is_none() {
        report.fail("No certificates found", READ_LOG);
    } else if of("ca_cert").any(is_expired) {
        report.fail("CA certificate is expired", READ_LOG);
    } else if of("cert_chain").any(is_expired) {
        report.fail("Certificate chain is expired", READ_LOG);
    } else {
        report.pass("Certificates are valid");
    }
}

fn check_counters(report: &mut Report<'_>, stats: &Value) {
    let sum = |suffix: &str| -> u64 {
        let named =
            items(&stats["stats"]).filter(|stat| stat["name"].as_str().is_some_and(|name| name.ends_with(suffix)));
        named.filter_map(|stat| stat["value"].as_u64()).sum()
    };
    match sum("update_rejected") {
        0 => report.pass("Envoy has 0 rejected configurations"),
        count => report.fail(&format!("Envoy has {count} rejected configurations"), READ_LOG),
    }
    report.pass(&format!("Envoy has detected {} connection failure(s)", sum("upstream_cx_connect_fail")));
}

fn check_upstream(
    report: &mut Report<'_>,
    configuration: &Configuration,
    health: &Value,
    chain: Option<&Value>,
    of: &str,
) {
    let failures = report.failures;
    report.expect(chain.is_some(), &format!("Listener {of}"), FIND_UPSTREAM);
    let Some(path) = chain.map(|chain| configuration.path_of(chain)) else { return };
    if path.is_http && !report.expect(path.has_routes, &format!("Route {of}"), READ_LOG) {
        return;
    }
    if path.clusters.is_empty() {
        report.fail("No clusters found on route or listener", READ_LOG);
    }
    for name in path.clusters {
        let cluster = configuration.cluster(name);
        report.expect(cluster.is_some(), &format!("Cluster {name:?} {of}"), READ_LOG);
        // Such a cluster connects to the address that was dialed.
        let Some(cluster) = cluster.filter(|cluster| cluster["type"] != "ORIGINAL_DST") else { continue };
        let members = items(&cluster["cluster_type"]["typed_config"]["clusters"]).filter_map(Value::as_str);
        let is_healthy = members.chain([name]).any(|member| has_healthy_endpoint(health, member));
        report.expect(is_healthy, &format!("Healthy endpoints for cluster {name:?} {of}"), CHECK_INSTANCES);
    }
    if report.failures == failures {
        report.pass("Upstream resources are valid");
    }
}

fn has_healthy_endpoint(health: &Value, cluster: &str) -> bool {
    let own = items(&health["cluster_statuses"]).filter(|status| status["name"] == cluster);
    own.flat_map(|status| items(&status["host_statuses"])).map(|host| &host["health_status"]).any(|status| {
        status["eds_health_status"] != "UNHEALTHY"
            && status["failed_outlier_check"] != true
            && status["failed_active_health_check"] != true
    })
}
