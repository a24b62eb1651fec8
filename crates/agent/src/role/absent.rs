//! Finds the members that were lost while this server was down. After a cold start, gossip never mentions them.
//!
//! Invariants: a member is absent only if its gossip port refuses or ignores several connections in a row, while this
//! server leads. Before that, its own network may be down. No pool is joined.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use net::rpc::Dialer;
use server::Server;
use state::State;
use state::catalog::SERF_HEALTH;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::Agent;

/// The members of the pool get this long to come back by gossip.
const HEAD_START: Duration = Duration::from_secs(2);
/// With their pauses, the tries take about as long as gossip's own detection of a failure.
const TRIES: u32 = 3;
const PAUSE: Duration = Duration::from_secs(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const CONNECTIONS_MAX: usize = 256;
const SEARCH_MAX: Duration = Duration::from_secs(45);
/// Then the leader removes their nodes, as it does with all that gossip does not know.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// The absent members by name.
pub(crate) type Absent = BTreeMap<String, SocketAddr>;

impl Agent {
    /// Looks for absent members in the background, when this server first leads.
    pub(crate) fn watch_absent(&self, server: Server) -> watch::Receiver<Absent> {
        let (found, receiver) = watch::channel(Absent::new());
        let agent = self.clone();
        tokio::spawn(async move {
            let mut position = server.position();
            let searching = async {
                let mut is_done = false;
                while !is_done && position.wait_for(|view| view.leads).await.is_ok() {
                    is_done = tokio::select! {
                        () = agent.report_absent(&server, &found) => true,
                        _ = position.wait_for(|view| !view.leads) => false,
                    };
                    found.send_replace(Absent::new());
                }
            };
            tokio::select! {
                () = searching => {}
                () = agent.stopped() => {}
            }
        });
        receiver
    }

    async fn report_absent(&self, server: &Server, found: &watch::Sender<Absent>) {
        sleep(HEAD_START).await;
        let mut missing = self.missing_members();
        missing.extend(self.missing_servers(&server.state()));
        missing.retain(|(name, _)| server.state().check_on(name, SERF_HEALTH).is_some());

        found.send_replace(absent_among(missing, &server.config().dialer).await);
        sleep(KEPT_FOR).await;
    }

    /// A managed cluster also knows the addresses of servers that gossip had given up before the restart.
    fn missing_servers(&self, state: &State) -> Vec<(String, SocketAddr)> {
        let gossiped = self.lan_view().unwrap_or_default();
        let servers = state.members().filter(|member| member.is_server);
        let missing = servers.filter(|server| gossiped.iter().all(|member| member.name != server.name));

        missing.filter_map(|server| Some((server.name.clone(), server.addresses.gossip.parse().ok()?))).collect()
    }
}

async fn absent_among(members: Vec<(String, SocketAddr)>, dialer: &Dialer) -> Absent {
    let check =
        |member: (String, SocketAddr)| async move { is_absent(member.1, dialer, PAUSE).await.then_some(member) };
    let checks = stream::iter(members).map(check).buffer_unordered(CONNECTIONS_MAX);

    checks.take_until(sleep(SEARCH_MAX)).filter_map(std::future::ready).collect().await
}

async fn is_absent(address: SocketAddr, dialer: &Dialer, pause: Duration) -> bool {
    for _ in 0..TRIES {
        sleep(pause).await;
        let connected = timeout(CONNECT_TIMEOUT, dialer.connect(address)).await;
        let failure = connected.map_or(Some(ErrorKind::TimedOut), |connected| Some(connected.err()?.kind()));

        if !matches!(failure, Some(ErrorKind::ConnectionRefused | ErrorKind::HostUnreachable | ErrorKind::TimedOut)) {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::{Dialer, Duration, is_absent};

    #[tokio::test]
    async fn only_a_port_that_takes_no_connection_is_absent() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap();
        let without_address = Dialer { source: Some([192, 0, 2, 1].into()), ..Dialer::default() };

        assert!(is_absent(address, &Dialer::default(), Duration::ZERO).await);
        assert!(!is_absent(address, &without_address, Duration::ZERO).await, "this server could not ask");

        let _listener = socket.listen(1).unwrap();
        assert!(!is_absent(address, &Dialer::default(), Duration::ZERO).await);
    }
}
