//! Joins a pool: resolves addresses, and retries the configured ones until a member responds.

use std::net::SocketAddr;
use std::time::Duration;

use gossip::io::Peer;
use gossip::serf::consul::PoolKind;
use tokio::time::Instant;

use super::JoinSettings;
use super::member::{Pool, name_of};
use crate::Agent;

/// Timeout for resolving a host name.
const LOOKUP_MAX: Duration = Duration::from_secs(10);

/// How often to check for other members in the LAN pool.
const MEMBER_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The retry interval varies randomly by up to this fraction.
const JITTER: f64 = 0.2;

/// Why no member was reached.
#[derive(Debug)]
pub(crate) struct JoinFailure {
    pub text: String,
    /// A member has answered, and belongs to another cluster.
    pub is_other_cluster: bool,
}

impl From<String> for JoinFailure {
    fn from(text: String) -> Self {
        JoinFailure { text, is_other_cluster: false }
    }
}

impl Pool {
    /// Returns the number of members reached; fails if none was reached.
    pub(super) async fn join(&self, addresses: &[String]) -> Result<usize, String> {
        self.join_any(addresses, Vec::new()).await.map_err(|failure| failure.text)
    }

    /// The same for the addresses of the configuration, which may name cloud providers. Those of the API may not: a
    /// provider's arguments decide which files are read and where this machine's credentials are sent.
    pub(super) async fn join_configured(&self, addresses: &[String]) -> Result<usize, String> {
        let mut errors = Vec::new();
        let addresses = discovered(addresses, &mut errors).await;
        let peers = self.resolve_peers(&addresses, &mut errors).await;

        self.prefer_seeds(&peers).await;
        self.join_resolved(peers, errors).await.map_err(|failure| failure.text)
    }

    pub(super) async fn join_any(&self, addresses: &[String], mut errors: Vec<String>) -> Result<usize, JoinFailure> {
        let peers = self.resolve_peers(addresses, &mut errors).await;
        self.join_resolved(peers, errors).await
    }

    async fn resolve_peers(&self, addresses: &[String], errors: &mut Vec<String>) -> Vec<Peer> {
        let mut peers = Vec::new();
        for written in addresses {
            match resolve(written, self.port()).await {
                Ok(found) => peers.extend(found),
                Err(error) => errors.push(format!("Failed to resolve {written}: {error}")),
            }
        }
        peers
    }

    async fn join_resolved(&self, peers: Vec<Peer>, mut errors: Vec<String>) -> Result<usize, JoinFailure> {
        let mut reached = 0;
        let mut is_other_cluster = false;
        if !peers.is_empty() {
            let joined = self.join_peers(peers).await?;
            reached = joined.reached;
            is_other_cluster = joined.has_met_other_pool;
            errors.extend(joined.errors.into_iter().map(|(_, line)| line));
        }
        if reached > 0 {
            return Ok(reached);
        }
        let (count, word) = (errors.len(), if errors.len() == 1 { "error" } else { "errors" });
        let lines: String = errors.iter().map(|error| format!("\t* {error}\n")).collect();
        Err(JoinFailure { text: format!("{count} {word} occurred:\n{lines}\n"), is_other_cluster })
    }

    /// Retries until a member is reached or the attempts are exhausted.
    pub(super) async fn keep_joining(self, settings: JoinSettings, agent: Agent) {
        let cluster = name_of(self.kind());
        tracing::info!(target: "agent", cluster, "Joining cluster...");
        let mut told = None;
        for attempt in 1_u64.. {
            let error = match self.join_configured(&settings.addresses).await {
                Ok(reached) => {
                    tracing::info!(
                        target: "agent",
                        cluster,
                        num_agents = reached,
                        "Join cluster completed. Synced with initial agents"
                    );
                    if self.kind() == PoolKind::Lan {
                        agent.note_retry_join();
                        agent.shared.joined.notify_one();
                    }
                    return;
                }
                Err(error) => error,
            };
            if settings.max_attempts > 0 && attempt > settings.max_attempts {
                tracing::error!(target: "agent", error = %"agent: max join retry exhausted, exiting", "Retry join failed");
                agent.shared.exhausted.notify_one();
                return;
            }
            // Log an error only if it differs from the previous one.
            if told.as_ref() != Some(&error) {
                let retry = wire::duration::GoDuration::from(settings.interval);
                tracing::warn!(target: "agent", cluster, retry_interval = %retry, error, "Join cluster failed, will retry");
                told = Some(error);
            }
            // Add jitter, so that agents started together do not retry together.
            let pause = settings.interval.mul_f64(rand::random_range(1.0 - JITTER..1.0 + JITTER));
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = agent.wait_for_lan_members(), if self.kind() == PoolKind::Wan => {}
                () = self.stop_token().cancelled() => return,
            }
        }
    }
}

impl Agent {
    /// Returns when the LAN pool has other members. The WAN pool may reject a server that knows no other member of its
    /// datacenter.
    async fn wait_for_lan_members(&self) {
        let count = || self.pool(false).map_or(0, |lan| lan.view().len());
        let before = count();
        while count() <= before {
            tokio::time::sleep(MEMBER_POLL_INTERVAL).await;
        }
    }
}

/// Expands cloud auto-join entries to addresses. Plain addresses are returned unchanged.
async fn discovered(addresses: &[String], errors: &mut Vec<String>) -> Vec<String> {
    let mut found = Vec::new();
    for written in addresses {
        if !discover::is_provider_spec(written) {
            found.push(written.clone());
            continue;
        }
        // The text itself may hold credentials.
        match discover::addresses(written, &discover::process_variables().await).await {
            Ok(addresses) if addresses.is_empty() => errors.push("Cloud auto-join found no addresses".to_owned()),
            Ok(addresses) => found.extend(addresses),
            Err(error) => errors.push(format!("Cannot discover addresses: {error}")),
        }
    }
    found
}

async fn resolve(written: &str, own_port: u16) -> Result<Vec<Peer>, String> {
    // Compat: the default port is this agent's own gossip port.
    let (name, address) = parts(written, own_port)?;
    let (host, port) = net::dial::split_host_port(&address).map_err(|error| error.to_string())?;
    let port = port_number(port)?;
    let found = net::dial::lookup(host, Some(Instant::now() + LOOKUP_MAX)).await.map_err(|error| error.to_string())?;
    let peer = |ip| Peer { name: name.to_owned(), address: SocketAddr::new(ip, port) };
    Ok(found.into_iter().map(peer).collect())
}

/// The addresses of servers that the configuration names, in the forms of `retry_join`.
pub(crate) async fn resolve_servers(addresses: &[String], port: u16, errors: &mut Vec<String>) -> Vec<SocketAddr> {
    let mut servers = Vec::new();
    for written in discovered(addresses, errors).await {
        match resolve(&written, port).await {
            Ok(found) => servers.extend(found.iter().map(|peer| peer.address)),
            Err(error) => errors.push(format!("Failed to resolve {written}: {error}")),
        }
    }
    servers
}

/// The member's name, if it is given as `name/address`, and the address with a port.
fn parts(written: &str, own_port: u16) -> Result<(&str, String), String> {
    let (name, address) = match written.split_once('/') {
        Some(("", _)) => return Err("empty node name provided".to_owned()),
        Some(parts) => parts,
        None => ("", written),
    };
    let has_port = match address.strip_prefix('[') {
        Some(_) => address.rfind(':') > address.rfind(']'),
        None => address.matches(':').count() == 1,
    };
    if has_port {
        return Ok((name, address.to_owned()));
    }
    let host = address.trim_matches(['[', ']']);
    Ok((name, if host.contains(':') { format!("[{host}]:{own_port}") } else { format!("{host}:{own_port}") }))
}

/// Go's `strconv.ParseUint(text, 10, 16)`.
fn port_number(text: &str) -> Result<u16, String> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let reason = if is_number { "value out of range" } else { "invalid syntax" };
    let fault = || format!("strconv.ParseUint: parsing {}: {reason}", go::quote(text));
    if is_number { text.parse().map_err(|_| fault()) } else { Err(fault()) }
}

#[cfg(test)]
mod tests {
    use super::{parts, port_number};

    #[test]
    fn a_port_and_a_name_may_be_left_out() {
        for (written, name, address) in [
            ("10.0.0.1", "", "10.0.0.1:7"),
            ("10.0.0.1:8", "", "10.0.0.1:8"),
            ("[::1]", "", "[::1]:7"),
            ("::1", "", "[::1]:7"),
            ("[::1]:8", "", "[::1]:8"),
            ("n/host", "n", "host:7"),
            ("n/", "n", ":7"),
            ("a:b:c", "", "[a:b:c]:7"),
            ("", "", ":7"),
        ] {
            assert_eq!(parts(written, 7), Ok((name, address.to_owned())), "{written}");
        }
        assert_eq!(parts("/x", 7), Err("empty node name provided".to_owned()));
    }

    #[test]
    fn ports_are_refused_as_in_go() {
        assert_eq!(port_number("65535"), Ok(65535));
        for (text, reason) in [
            ("70000", "value out of range"),
            ("", "invalid syntax"),
            ("-1", "invalid syntax"),
            ("http", "invalid syntax"),
        ] {
            assert_eq!(port_number(text), Err(format!("strconv.ParseUint: parsing {text:?}: {reason}")));
        }
    }
}
