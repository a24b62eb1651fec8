//! Reports the agent's state to systemd, for units with `Type=notify` or `Type=notify-reload` (`sd_notify(3)`).
//!
//! Invariants: without `NOTIFY_SOCKET` nothing happens; a message that cannot be sent is logged and lost.
//! Not here: hiding the variable from programs that the agent starts (`platform::programs`).

use std::ffi::OsString;

use platform::service::{NOTIFY_SOCKET, notify};

/// The service manager that waits for this agent, if any does.
pub(crate) struct Systemd {
    /// `NOTIFY_SOCKET`: a path, or a name in the abstract namespace after an `@`.
    socket: Option<OsString>,
    is_ready: bool,
}

impl Systemd {
    pub(crate) fn of_environment() -> Self {
        Self::at(std::env::var_os(NOTIFY_SOCKET))
    }

    fn at(socket: Option<OsString>) -> Self {
        Systemd { socket: socket.filter(|socket| !socket.is_empty()), is_ready: false }
    }

    /// Whether readiness was reported.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// The agent has started, or has finished reloading.
    pub(crate) fn ready(&mut self) {
        self.is_ready = true;
        self.send("READY=1");
    }

    /// The agent serves requests, although it has not joined its cluster.
    pub(crate) fn ready_alone(&mut self) {
        self.is_ready = true;
        self.send("READY=1\nSTATUS=Serving, but still trying to join the cluster");
    }

    /// Reports readiness, or clears the status of [`Systemd::ready_alone`].
    pub(crate) fn joined(&mut self) {
        if self.is_ready {
            self.send("STATUS=");
        } else {
            self.ready();
        }
    }

    /// Reports the start of a reload. Call [`Systemd::ready`] afterwards, even if it failed.
    pub(crate) fn reloading(&self) {
        // The time tells systemd whether this is the response to its own request.
        let now = platform::clocks::monotonic();
        self.send(&format!("RELOADING=1\nMONOTONIC_USEC={}", now.as_micros()));
    }

    pub(crate) fn stopping(&self) {
        self.send("STOPPING=1");
    }

    fn send(&self, message: &str) {
        let Some(socket) = &self.socket else { return };
        if let Err(error) = notify(socket, message) {
            tracing::warn!(target: "agent", socket = %socket.display(), %error, "systemd notify failed");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixDatagram};

    use super::Systemd;

    fn received(socket: &UnixDatagram) -> String {
        let mut buffer = [0; 200];
        let length = socket.recv(&mut buffer).unwrap();
        String::from_utf8_lossy(&buffer[..length]).into_owned()
    }

    #[test]
    fn messages_reach_paths_and_abstract_names() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let name = format!("curule-test-{}", std::process::id());
        let sockets = [
            (path.clone().into_os_string(), UnixDatagram::bind(&path).unwrap()),
            (
                format!("@{name}").into(),
                UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap(),
            ),
        ];
        for (address, socket) in sockets {
            let mut systemd = Systemd::at(Some(address));
            assert!(!systemd.is_ready());
            systemd.ready();
            assert!(systemd.is_ready());
            assert_eq!(received(&socket), "READY=1");
            systemd.reloading();
            let reloading = received(&socket);
            let since_boot = reloading.strip_prefix("RELOADING=1\nMONOTONIC_USEC=").unwrap();
            assert!(since_boot.parse::<u64>().unwrap() > 0);
            systemd.stopping();
            assert_eq!(received(&socket), "STOPPING=1");
        }
    }

    #[test]
    fn without_systemd_nothing_happens() {
        for socket in [None, Some("".into()), Some("/no/such/socket".into())] {
            let mut systemd = Systemd::at(socket);
            systemd.ready();
            systemd.stopping();
        }
    }
}
