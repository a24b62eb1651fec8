//! The kinds of checks that run at intervals, behind one type.
//!
//! Invariants: making a probe touches neither the network nor files; certificates are read at the first handshake.

use std::ffi::OsString;
use std::time::Duration;

use futures_util::FutureExt as _;
use net::http_client::{Proxies, Url};
use net::networks::Networks;

use super::Verdict;
use super::definition::{CheckType, Kind};
use super::docker::{self, Docker, Engine};
use super::grpc::{self, Grpc};
use super::h2ping::{self, H2Ping};
use super::http::{self, Http};
use super::os_service::{self, OsService};
use super::output;
use super::ping::Ping;
use super::script::{self, Lingering, Script};
use super::tcp::{self, Tcp};
use super::udp::{self, Udp};

/// The agent's settings that checks depend on.
#[derive(Debug)]
pub struct ProbeContext {
    /// The agent's `check_output_max_size`.
    pub output_bytes_max: usize,
    /// The agent's `disable_check_redirects`.
    pub disable_redirects: bool,
    pub trust: Trust,
    pub proxies: Proxies,
    /// Where checks may connect.
    pub networks: Networks,
    /// `DOCKER_HOST`, empty when not set.
    pub docker_host: String,
    /// The program that speaks to the service manager.
    pub service_manager: Vec<OsString>,
}

impl ProbeContext {
    /// `docker_host` is the environment variable `DOCKER_HOST`.
    pub fn new(
        output_bytes_max: usize,
        disable_redirects: bool,
        trust: Trust,
        proxies: Proxies,
        docker_host: Option<String>,
    ) -> ProbeContext {
        ProbeContext {
            output_bytes_max,
            disable_redirects,
            trust,
            proxies,
            networks: Networks::default(),
            docker_host: docker_host.unwrap_or_default(),
            service_manager: vec![OsString::from("systemctl")],
        }
    }
}

/// TLS settings for checks: the agent's if `enable_agent_tls_for_checks` is set, otherwise the system's.
#[derive(Debug)]
pub struct Trust {
    verifying: net::tls::ClientConfig,
    /// For checks with `tls_server_name`. It accepts no other name.
    named: net::tls::ClientConfig,
    /// For checks with `tls_skip_verify`.
    skipping: net::tls::ClientConfig,
}

impl Trust {
    pub fn new(settings: net::tls::Settings) -> Trust {
        let settings = net::tls::Settings { offers_cbc: true, ..settings };
        let skipping = net::tls::Settings { skip_verify: true, ..settings.clone() };
        let verifying = settings.when_needed();
        let named = match settings.other_name {
            Some(_) => net::tls::Settings { other_name: None, ..settings }.when_needed(),
            None => verifying.clone(),
        };
        Trust { verifying, named, skipping: skipping.when_needed() }
    }

    /// Reloads the certificates for future runs.
    pub fn reload(&self) {
        self.verifying.reload();
        self.named.reload();
        self.skipping.reload();
    }

    fn config(&self, check: &CheckType) -> net::tls::ClientConfig {
        let shared = match check.tls_server_name.as_str() {
            _ if check.tls_skip_verify => &self.skipping,
            "" => &self.verifying,
            _ => &self.named,
        };
        shared.with_server_name(Some(check.tls_server_name.clone()))
    }
}

/// The protocols offered by checks that need HTTP/2.
const HTTP2: &[&[u8]] = &[b"h2"];

/// A check that runs at intervals.
#[derive(Clone, Debug)]
pub enum Probe {
    Http(Http),
    Tcp(Tcp),
    Udp(Udp),
    Grpc(Grpc),
    H2Ping(H2Ping),
    Ping(Ping),
    Docker(Docker),
    OsService(OsService),
    Script(Script),
}

impl Probe {
    /// `None` for TTL and alias checks, which do not run at intervals. On an error the registration is refused.
    pub fn new(check: &CheckType, context: &ProbeContext) -> Result<Option<Probe>, String> {
        let kind = check.kind().ok_or_else(|| "Check type is not valid".to_owned())?;
        let output_bytes_max = output::bytes_max(context.output_bytes_max, check.output_max_size);
        let trust = &context.trust;
        let either = |proxy: &String, direct: &String| if proxy.is_empty() { direct } else { proxy }.clone();
        let probe = match kind {
            Kind::Ttl | Kind::Alias => return Ok(None),
            Kind::Http => Probe::Http(Http {
                url: either(&check.proxy_http, &check.http),
                method: check.method.clone(),
                header: check.header.clone(),
                body: check.body.clone(),
                disable_redirects: check.disable_redirects || context.disable_redirects,
                timeout: check.timeout_or(http::TIMEOUT_DEFAULT),
                output_bytes_max,
                tls: trust.config(check),
                proxies: context.proxies.clone(),
                networks: context.networks.clone(),
            }),
            Kind::Tcp => Probe::Tcp(Tcp {
                address: check.tcp.clone(),
                tls: check.tcp_use_tls.then(|| trust.config(check)),
                timeout: check.timeout_or(tcp::TIMEOUT_DEFAULT),
                networks: context.networks.clone(),
            }),
            Kind::Udp => Probe::Udp(Udp {
                address: check.udp.clone(),
                timeout: check.timeout_or(udp::TIMEOUT_DEFAULT),
                networks: context.networks.clone(),
            }),
            Kind::Grpc => Probe::Grpc(Grpc {
                target: check.grpc.clone(),
                proxy_target: Some(check.proxy_grpc.clone()).filter(|proxy| !proxy.is_empty()),
                tls: check.grpc_use_tls.then(|| trust.config(check).with_protocols(HTTP2)),
                authority: Some(check.tls_server_name.clone()).filter(|name| check.grpc_use_tls && !name.is_empty()),
                timeout: check.timeout_or(grpc::TIMEOUT_DEFAULT),
                networks: context.networks.clone(),
            }),
            Kind::H2Ping => Probe::H2Ping(H2Ping {
                target: check.h2ping.clone(),
                tls: check.h2ping_use_tls.then(|| trust.config(check).with_protocols(HTTP2)),
                timeout: check.timeout_or(h2ping::TIMEOUT_DEFAULT),
                networks: context.networks.clone(),
            }),
            Kind::Docker => Probe::Docker(Docker {
                engine: Engine::parse(&context.docker_host)?,
                container: check.docker_container_id.clone(),
                args: check.script_args.clone(),
                timeout: check.timeout_or(docker::TIMEOUT_DEFAULT),
                output_bytes_max,
            }),
            Kind::OsService => Probe::OsService(OsService {
                unit: check.os_service.clone(),
                timeout: check.timeout_or(os_service::TIMEOUT_DEFAULT),
                manager: context.service_manager.clone(),
            }),
            Kind::Script => Probe::Script(Script {
                args: check.script_args.clone(),
                timeout: check.timeout_or(script::TIMEOUT_DEFAULT),
                output_bytes_max,
            }),
        };
        Ok(Some(probe))
    }

    pub(super) fn timeout(&self) -> Duration {
        match self {
            Probe::Http(Http { timeout, .. })
            | Probe::Tcp(Tcp { timeout, .. })
            | Probe::Udp(Udp { timeout, .. })
            | Probe::Grpc(Grpc { timeout, .. })
            | Probe::H2Ping(H2Ping { timeout, .. })
            | Probe::Ping(Ping { timeout, .. })
            | Probe::Docker(Docker { timeout, .. })
            | Probe::OsService(OsService { timeout, .. })
            | Probe::Script(Script { timeout, .. }) => *timeout,
        }
    }

    /// The `host:port` that it connects to.
    pub(super) fn tcp_address(&self) -> Option<String> {
        match self {
            Probe::Http(http) => Url::parse(&http.url).ok().map(|url| url.dial_address()),
            Probe::Tcp(Tcp { address, .. }) | Probe::H2Ping(H2Ping { target: address, .. }) => Some(address.clone()),
            Probe::Grpc(grpc) => grpc.target.split('/').next().map(str::to_owned),
            Probe::Udp(_) | Probe::Ping(_) | Probe::Docker(_) | Probe::OsService(_) | Probe::Script(_) => None,
        }
    }

    /// How many files a run usually keeps open. A program takes one for the process, and one for each pipe.
    pub(super) fn files(&self) -> u32 {
        match self {
            Probe::Script(_) => 2,
            Probe::OsService(_) => 3,
            _ => 1,
        }
    }

    /// Each kind is boxed, so that a check has the memory of a run only while it runs.
    pub async fn run(&self) -> (Verdict, Option<Lingering>) {
        let run = match self {
            Probe::Http(http) => http.run().boxed(),
            Probe::Tcp(tcp) => tcp.run().boxed(),
            Probe::Udp(udp) => udp.run().boxed(),
            Probe::Grpc(grpc) => grpc.run().boxed(),
            Probe::H2Ping(h2ping) => h2ping.run().boxed(),
            Probe::Ping(ping) => ping.run().boxed(),
            Probe::Docker(docker) => docker.run().boxed(),
            Probe::OsService(os_service) => os_service.run().boxed(),
            Probe::Script(script) => return script.run().boxed().await,
        };
        (run.await, None)
    }
}

#[cfg(test)]
mod tests {
    use super::{Probe, ProbeContext, Trust};
    use crate::registrations::check::definition::CheckType;
    use std::time::Duration;

    fn probe(body: &str) -> Result<Option<Probe>, String> {
        probe_of(body, false)
    }

    fn probe_of(body: &str, disable_redirects: bool) -> Result<Option<Probe>, String> {
        let check: CheckType = wire::json::from_slice(body.as_bytes(), wire::json::Options::STRICT_ALIASES).unwrap();
        let trust = Trust::new(net::tls::Settings::default());
        let docker_host = Some("nonsense".to_owned());
        let context = ProbeContext::new(4096, disable_redirects, trust, Default::default(), docker_host);
        Probe::new(&check, &context)
    }

    #[test]
    fn redirects_are_followed_only_if_the_check_and_the_agent_allow_it() {
        for (own, agents) in [(false, false), (false, true), (true, false), (true, true)] {
            let body = format!(r#"{{"Interval":"1s","HTTP":"http://a/","DisableRedirects":{own}}}"#);
            let Ok(Some(Probe::Http(http))) = probe_of(&body, agents) else { panic!("no HTTP check") };
            assert_eq!(http.disable_redirects, own || agents);
        }
    }

    #[test]
    fn definitions_become_probes_with_their_kinds_defaults() {
        let made = probe(r#"{"Interval":"1s","HTTP":"http://a/","ProxyHTTP":"http://b/","OutputMaxSize":5}"#);
        let Ok(Some(Probe::Http(http))) = made else {
            panic!("{made:?}");
        };
        assert_eq!(http.url, "http://b/");
        assert_eq!(http.timeout, Duration::from_secs(10));
        assert_eq!(http.output_bytes_max, 5);
        let made = probe(r#"{"Interval":"1s","Args":["a"],"Timeout":"3s"}"#);
        let Ok(Some(Probe::Script(script))) = made else {
            panic!("{made:?}");
        };
        assert_eq!(script.timeout, Duration::from_secs(3));
        assert!(matches!(probe(r#"{"TTL":"1s"}"#), Ok(None)));
        assert!(matches!(probe(r#"{"AliasNode":"n"}"#), Ok(None)));
    }

    #[test]
    fn invalid_check_types_are_rejected() {
        assert_eq!(probe(r#"{"Name":"n"}"#).unwrap_err(), "Check type is not valid");
        assert_eq!(
            probe(r#"{"Interval":"1s","Args":["a"],"DockerContainerID":"c"}"#).unwrap_err(),
            "unable to parse docker host `nonsense`"
        );
    }
}
