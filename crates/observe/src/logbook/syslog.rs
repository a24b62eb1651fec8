//! Sends log lines to the local syslog daemon (RFC 3164).
//!
//! Invariants: the daemon may start later, or restart. It adds the time, in its own zone.
//! Not here: remote daemons.

use std::io::{self, Write};
use std::path::PathBuf;

use bytes::Bytes;
use socket2::{Domain, SockAddr, Socket, Type};

use super::Level;
use super::line::Line;

/// Where daemons listen.
const SOCKETS: [&str; 3] = ["/dev/log", "/var/run/syslog", "/var/run/log"];

/// The syslog tag.
const TAG: &str = "consul";

/// Facility names, indexed by facility code.
const FACILITIES: [&str; 24] = [
    "KERN", "USER", "MAIL", "DAEMON", "AUTH", "SYSLOG", "LPR", "NEWS", "UUCP", "CRON", "AUTHPRIV", "FTP", "", "", "",
    "", "LOCAL0", "LOCAL1", "LOCAL2", "LOCAL3", "LOCAL4", "LOCAL5", "LOCAL6", "LOCAL7",
];

/// The code of a facility.
#[derive(Debug, Clone, Copy)]
pub(super) struct Facility(usize);

impl Facility {
    pub(super) fn named(facility: &str) -> io::Result<Facility> {
        let known = FACILITIES.iter().position(|name| !name.is_empty() && name.eq_ignore_ascii_case(facility));
        known.map(Facility).ok_or_else(|| io::Error::other(format!("invalid syslog facility: {facility}")))
    }

    pub(super) fn packet(self, line: &Line) -> Bytes {
        // Compat: `DEBUG` and `INFO` are sent with the next higher severity, as Consul does.
        let severity = match line.level {
            Level::Trace => 7,
            Level::Debug => 6,
            Level::Info => 5,
            Level::Warn => 4,
            Level::Error => 3,
        };
        format!("<{}>{TAG}[{}]: {}\n", self.0 * 8 + severity, std::process::id(), line.body()).into()
    }
}

/// Sends packets to the daemon, reconnecting if needed.
#[derive(Debug)]
pub(super) struct Syslog {
    sockets: Vec<PathBuf>,
    daemon: Option<Socket>,
}

impl Syslog {
    pub(super) fn new() -> Syslog {
        Syslog { sockets: SOCKETS.map(PathBuf::from).to_vec(), daemon: None }
    }

    /// Blocks until the daemon takes the packet.
    pub(super) fn send(&mut self, packet: &[u8]) -> io::Result<()> {
        if self.daemon.as_mut().is_some_and(|daemon| daemon.write_all(packet).is_ok()) {
            return Ok(());
        }
        // A restarted daemon has a new socket.
        self.daemon = find_daemon(&self.sockets);
        self.daemon.as_mut().ok_or(io::ErrorKind::NotConnected)?.write_all(packet)
    }
}

/// Most daemons take datagrams, some (syslog-ng with `unix-stream`) a stream of lines.
/// Compat: a datagram socket at any of the paths comes before a stream socket.
fn find_daemon(sockets: &[PathBuf]) -> Option<Socket> {
    let connect = |kind, path| {
        let socket = Socket::new(Domain::UNIX, kind, None)?;
        socket.connect(&SockAddr::unix(path)?).map(|()| socket)
    };
    [Type::DGRAM, Type::STREAM].into_iter().find_map(|kind| sockets.iter().find_map(|path| connect(kind, path).ok()))
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::unix::net::{UnixDatagram, UnixListener};
    use std::sync::Arc;
    use std::time::SystemTime;

    use parking_lot::Mutex;
    use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

    use super::{Bytes, Facility, Line, Syslog};

    /// Keeps the packets of events.
    struct Packets(Arc<Mutex<Vec<Bytes>>>);

    impl<S: tracing::Subscriber> Layer<S> for Packets {
        fn on_event(&self, event: &tracing::Event<'_>, _context: Context<'_, S>) {
            self.0.lock().push(Facility(16).packet(&Line::of(event, SystemTime::now())));
        }
    }

    #[test]
    fn lines_carry_facility_and_severity() {
        let packets = Arc::default();
        let subscriber = tracing_subscriber::registry().with(Packets(Arc::clone(&packets)));
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!(target: "agent", port = 8500, "Started");
            tracing::error!(target: "agent", "Bad");
        });
        let pid = std::process::id();
        let expected =
            [format!("<133>consul[{pid}]: agent: Started: port=8500\n"), format!("<131>consul[{pid}]: agent: Bad\n")];
        assert_eq!(*packets.lock(), expected);
    }

    #[test]
    fn facilities_are_known_by_name() {
        assert_eq!(Facility::named("local0").unwrap().0, 16);
        assert_eq!(Facility::named("x").unwrap_err().to_string(), "invalid syslog facility: x");
        assert!(Facility::named("").is_err());
    }

    /// Writes the lines of events to a daemon.
    struct ToDaemon(Mutex<Syslog>);

    impl<S: tracing::Subscriber> Layer<S> for ToDaemon {
        fn on_event(&self, event: &tracing::Event<'_>, _context: Context<'_, S>) {
            let _ = self.0.lock().send(&Facility(16).packet(&Line::of(event, SystemTime::now())));
        }
    }

    #[test]
    fn daemons_are_found_at_datagram_and_at_stream_sockets() {
        let dir = tempfile::tempdir().unwrap();
        let (old, new) = (dir.path().join("old"), dir.path().join("new"));
        let syslog = Syslog { sockets: vec![old.clone(), new.clone()], daemon: None };
        let subscriber = tracing_subscriber::registry().with(ToDaemon(Mutex::new(syslog)));
        let line = |text: &str| format!("<133>consul[{}]: agent: {text}\n", std::process::id());
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!(target: "agent", "nothing listens");
            let listener = UnixListener::bind(&old).unwrap();
            tracing::info!(target: "agent", "one");
            tracing::info!(target: "agent", "two");
            let (mut stream, _) = listener.accept().unwrap();
            let expected = line("one") + &line("two");
            let mut read = vec![0; expected.len()];
            stream.read_exact(&mut read).unwrap();
            assert_eq!(String::from_utf8(read).unwrap(), expected);

            // The next daemon takes datagrams.
            drop((stream, listener));
            let socket = UnixDatagram::bind(&new).unwrap();
            tracing::info!(target: "agent", "three");
            let mut read = vec![0; 200];
            let length = socket.recv(&mut read).unwrap();
            assert_eq!(std::str::from_utf8(&read[..length]).unwrap(), line("three"));
        });
    }
}
