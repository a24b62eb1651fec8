//! The sockets that serve clients: HTTP, HTTPS and DNS.
//!
//! Not here: the RPC port (`role.rs`), gRPC (`grpc.rs`), gossip (`agent`).

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use api::Api;
use arc_swap::ArcSwap;
use config::runtime::{Listen, Runtime};
use net::tls::server::Acceptor;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::inherited::Inherited;
use crate::role::Role;
use crate::settings;

/// On a socket from systemd, the next agent gets the requests that wait. Those that this one has taken get this much time.
const LINGER: Duration = Duration::from_millis(500);

/// Open sockets and the tasks that serve them.
pub(crate) struct Listeners {
    /// The tasks that closing waits for.
    serving: Vec<JoinHandle<()>>,
    stop_http: watch::Sender<bool>,
    stop_dns: CancellationToken,
    /// Where HTTPS listens.
    pub https: Vec<SocketAddr>,
    /// The current DNS settings; a reload replaces them.
    pub dns_settings: Arc<ArcSwap<dns::Settings>>,
}

impl Listeners {
    /// Opens all sockets of the configuration. The first one that cannot be opened is an error.
    pub(crate) fn open(
        runtime: &Runtime,
        api: &Arc<Api>,
        https: Option<&Acceptor>,
        dns: &dns::Sources,
        mut inherited: Inherited,
    ) -> Result<Self, String> {
        let mut listeners = Listeners {
            serving: Vec::new(),
            stop_http: watch::Sender::new(false),
            stop_dns: CancellationToken::new(),
            https: Vec::new(),
            dns_settings: Arc::clone(&dns.settings),
        };
        // Scripts wait for the HTTP port, and then expect DNS to answer.
        listeners.open_dns(runtime, dns, &mut inherited)?;
        listeners.open_http(runtime, api, &mut inherited)?;
        listeners.open_https(runtime, api, https, &mut inherited)?;
        inherited.require_all_taken()?;
        Ok(listeners)
    }

    fn open_http(&mut self, runtime: &Runtime, api: &Arc<Api>, inherited: &mut Inherited) -> Result<(), String> {
        // A script that has waited for the port expects the Unix sockets too.
        let mut addresses = Vec::from_iter(&runtime.addresses.http);
        addresses.sort_by_key(|listen| matches!(listen, Listen::Socket(_)));

        for listen in addresses {
            match listen {
                Listen::Socket(address) => self.open_tcp(api, *address, None, inherited)?,
                Listen::Unix(path) => {
                    let listener = api::http::Listener::unix(path, socket_mode(runtime))
                        .map_err(|error| cannot_listen("tcp", listen, &error))?;
                    own_socket(runtime, listen)?;
                    self.serve_http(api, listener, Duration::ZERO);
                }
            }
        }
        Ok(())
    }

    fn open_https(
        &mut self,
        runtime: &Runtime,
        api: &Arc<Api>,
        https: Option<&Acceptor>,
        inherited: &mut Inherited,
    ) -> Result<(), String> {
        // The operator has not chosen this port, and may run several servers on one address.
        let is_optional = !runtime.merged.has("ports.https") && !runtime.merged.has("addresses.https");

        for listen in &runtime.addresses.https {
            let (Some(acceptor), Listen::Socket(address)) = (https, listen) else {
                tracing::warn!(target: "agent", "ports.https is set but no certificate is configured; HTTPS is off");
                break;
            };
            match self.open_tcp(api, *address, Some(acceptor.clone()), inherited) {
                Ok(()) => self.https.push(*address),
                Err(error) if is_optional => {
                    tracing::warn!(target: "agent", error, "HTTPS is off at this address; set ports.https")
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn open_tcp(
        &mut self,
        api: &Arc<Api>,
        address: SocketAddr,
        acceptor: Option<Acceptor>,
        inherited: &mut Inherited,
    ) -> Result<(), String> {
        let socket = inherited.take_tcp(address);
        let linger = if socket.is_some() { LINGER } else { Duration::ZERO };
        let listener = api::http::Listener::tcp(address, socket, acceptor);
        self.serve_http(api, listener.map_err(|error| cannot_listen("tcp", &Listen::Socket(address), &error))?, linger);
        Ok(())
    }

    fn serve_http(&mut self, api: &Arc<Api>, listener: api::http::Listener, linger: Duration) {
        let serving = api::http::serve(Arc::clone(api), listener, self.stop_http.subscribe(), linger);
        self.serving.push(tokio::spawn(serving));
    }

    fn open_dns(&mut self, runtime: &Runtime, sources: &dns::Sources, inherited: &mut Inherited) -> Result<(), String> {
        for listen in &runtime.addresses.dns {
            // Consul does not serve DNS on Unix sockets.
            let Listen::Socket(address) = *listen else { continue };
            let (tcp, udp) = (inherited.take_tcp(address), inherited.take_udp(address));
            let is_inherited = tcp.is_some() || udp.is_some();
            let sockets = if is_inherited { dns::inherit(address, tcp, udp, LINGER) } else { dns::bind(address, 1) };
            let sockets = sockets.map_err(|error| cannot_listen("udp", listen, &error))?;
            let serving = tokio::spawn(dns::serve(sockets, sources.clone(), self.stop_dns.clone()));
            self.serving.extend(is_inherited.then_some(serving));
        }
        Ok(())
    }

    /// Closes the sockets. Returns when all in-flight requests have finished or been aborted.
    pub(crate) async fn close(self) {
        self.stop_http.send_replace(true);
        self.stop_dns.cancel();
        for serving in self.serving {
            let _ = serving.await;
        }
    }
}

/// What DNS answers are made from, on its own ports and over gRPC.
pub(crate) fn dns_sources(runtime: &Runtime, role: &Role) -> Result<dns::Sources, String> {
    let agent = role.agent().clone();
    let member = agent.clone();

    Ok(dns::Sources {
        state: role.state(),
        cluster: Some(agent.cluster().clone()),
        authorizer: Arc::new(move || agent.dns_authorizer()),
        await_new_token: Arc::new(move |token| {
            let member = member.clone();
            Box::pin(
                async move { member.await_new_default_token(&token).await == agent::trust::member::NewToken::InUse },
            )
        }),
        settings: Arc::new(ArcSwap::from_pointee(settings::dns(runtime)?)),
    })
}

/// If `unix_sockets` is invalid, [`own_socket`] stops the agent.
pub(crate) fn socket_mode(runtime: &Runtime) -> Option<u32> {
    settings::socket_owner(&runtime.unix_sockets).ok()?.mode
}

/// Applies `unix_sockets` to a Unix socket that was just bound.
pub(crate) fn own_socket(runtime: &Runtime, listen: &Listen) -> Result<(), String> {
    let Listen::Unix(path) = listen else { return Ok(()) };
    let owned = settings::socket_owner(&runtime.unix_sockets).and_then(|owner| owner.own(path));
    owned.map_err(|error| format!("Failed setting up socket: {error}"))
}

/// The message for a socket that cannot be opened. Scripts search logs for it.
pub(crate) fn cannot_listen(network: &str, listen: &Listen, error: &std::io::Error) -> String {
    let (network, address) = match listen {
        Listen::Socket(address) => (network, address.to_string()),
        Listen::Unix(path) => ("unix", path.display().to_string()),
    };
    format!("listen {network} {address}: bind: {}", go::reason(error))
}
