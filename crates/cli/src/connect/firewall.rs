//! The iptables rules that send the TCP traffic of a network namespace through a transparent proxy.
//!
//! Invariants: if a rule fails, the earlier ones are removed again. The chains have Consul's names, because scripts and
//! network plugins refer to them.

use std::net::Ipv4Addr;
use std::process::Command;

const INBOUND: &str = "CONSUL_PROXY_INBOUND";
const INBOUND_REDIRECT: &str = "CONSUL_PROXY_IN_REDIRECT";
const OUTPUT: &str = "CONSUL_PROXY_OUTPUT";
const OUTPUT_REDIRECT: &str = "CONSUL_PROXY_REDIRECT";
const DNS: &str = "CONSUL_DNS_REDIRECT";

/// What to redirect. The texts go to iptables as they are, each as one argument.
#[derive(Default)]
pub(super) struct Redirection {
    pub proxy_user: String,
    pub inbound_port: u16,
    pub outbound_port: u16,
    pub dns_address: Option<Ipv4Addr>,
    pub dns_port: Option<u16>,
    pub excluded_inbound_ports: Vec<String>,
    pub excluded_outbound_ports: Vec<String>,
    pub excluded_networks: Vec<String>,
    pub excluded_users: Vec<String>,
}

/// The arguments of one call of iptables, after the table.
type Rule = Vec<String>;

fn rule(words: &[&str]) -> Rule {
    words.iter().map(|word| (*word).to_owned()).collect()
}

impl Redirection {
    pub(super) fn rules(&self) -> Vec<Rule> {
        let redirect =
            |chain, port: u16| rule(&["-A", chain, "-p", "tcp", "-j", "REDIRECT", "--to-port", &port.to_string()]);
        let jump = |from, to| rule(&["-A", from, "-p", "tcp", "-j", to]);
        let skip_port = |chain, port: &str| rule(&["-I", chain, "-p", "tcp", "--dport", port, "-j", "RETURN"]);
        let skip_user = |verb, user: &str| rule(&[verb, OUTPUT, "-m", "owner", "--uid-owner", user, "-j", "RETURN"]);
        let skip_network = |verb, network: &str| rule(&[verb, OUTPUT, "-d", network, "-j", "RETURN"]);

        let mut rules =
            Vec::from([INBOUND, INBOUND_REDIRECT, OUTPUT, OUTPUT_REDIRECT, DNS].map(|chain| rule(&["-N", chain])));
        rules.push(redirect(OUTPUT_REDIRECT, self.outbound_port));
        rules.extend(self.dns_rules());
        rules.extend([
            jump("OUTPUT", OUTPUT),
            skip_user("-A", &self.proxy_user),
            skip_network("-A", "127.0.0.1/32"),
            rule(&["-A", OUTPUT, "-j", OUTPUT_REDIRECT]),
        ]);
        rules.extend(self.excluded_outbound_ports.iter().map(|port| skip_port(OUTPUT, port)));
        rules.extend(self.excluded_networks.iter().map(|network| skip_network("-I", network)));
        rules.extend(self.excluded_users.iter().map(|user| skip_user("-I", user)));
        rules.extend([
            redirect(INBOUND_REDIRECT, self.inbound_port),
            jump("PREROUTING", INBOUND),
            jump(INBOUND, INBOUND_REDIRECT),
        ]);
        rules.extend(self.excluded_inbound_ports.iter().map(|port| skip_port(INBOUND, port)));
        rules
    }

    /// With only an address, all queries go to it. With a port, the queries for that address go to the port.
    fn dns_rules(&self) -> Vec<Rule> {
        let address = self.dns_address.unwrap_or(Ipv4Addr::LOCALHOST).to_string();
        let (condition, target) = match (self.dns_address, self.dns_port) {
            (None, None) => return Vec::new(),
            (_, None) => (rule(&["--dport", "53"]), address),
            (_, Some(port)) => (rule(&["-d", &address, "--dport", "53"]), format!("{address}:{port}")),
        };
        let steps = [(DNS, rule(&["-j", "DNAT", "--to-destination", &target])), ("OUTPUT", rule(&["-j", DNS]))];
        let for_both = |(chain, action): (&str, Rule)| {
            ["udp", "tcp"].map(|protocol| [&rule(&["-A", chain, "-p", protocol])[..], &condition, &action].concat())
        };
        steps.into_iter().flat_map(for_both).collect()
    }
}

/// Installs the rules in this network namespace, or in the one at that path.
pub(super) fn install(rules: &[Rule], namespace: Option<&str>) -> Result<(), String> {
    for (done, rule) in rules.iter().enumerate() {
        let Err(mut error) = iptables(rule, namespace) else { continue };
        if let Err(cause) = rules[..done].iter().rev().try_for_each(|rule| iptables(&opposite(rule), namespace)) {
            error = format!("{error}; the earlier rules could not be removed: {cause}");
        }
        return Err(error);
    }
    Ok(())
}

fn opposite(rule: &Rule) -> Rule {
    let mut opposite = rule.clone();
    opposite[0] = if rule[0] == "-N" { "-X" } else { "-D" }.to_owned();
    opposite
}

fn iptables(rule: &Rule, namespace: Option<&str>) -> Result<(), String> {
    platform::Feature::Iptables.require().map_err(|error| error.to_string())?;
    let program = if namespace.is_some() { "nsenter" } else { "iptables" };
    let mut command = Command::new(program);
    if let Some(path) = namespace {
        command.args([&format!("--net={path}"), "--", "iptables"]);
    }
    let output = command.args(["-t", "nat"]).args(rule).output();
    let output = output.map_err(|error| format!("cannot run {program}: {}", go::reason(&error)))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("`iptables -t nat {}` failed: {}", rule.join(" "), String::from_utf8_lossy(&output.stderr).trim()))
}
