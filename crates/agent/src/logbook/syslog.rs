//! Sends log lines to the local syslog daemon (RFC 3164).
//!
//! Invariants: if the daemon is slow or gone, lines are lost, but the agent is not delayed. The daemon adds the time,
//! in its own zone.
//! Not here: remote daemons.

use std::io::{self, ErrorKind, Write};
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::{Path, PathBuf};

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

/// Sends lines to the daemon, reconnecting if needed.
#[derive(Debug)]
pub(super) struct Syslog {
    facility: usize,
    sockets: Vec<PathBuf>,
    daemon: Option<Daemon>,
}

/// A connection to a daemon. Most take datagrams, some (syslog-ng with `unix-stream`) a stream of lines.
#[derive(Debug)]
enum Daemon {
    Datagrams(UnixDatagram),
    Stream {
        stream: UnixStream,
        /// The unsent rest of a line that was written only in part.
        rest: Vec<u8>,
    },
}

impl Syslog {
    /// Fails if the facility is unknown. The daemon may be started later.
    pub(super) fn new(facility: &str) -> io::Result<Syslog> {
        let known = FACILITIES.iter().position(|name| !name.is_empty() && name.eq_ignore_ascii_case(facility));
        let facility = known.ok_or_else(|| io::Error::other(format!("invalid syslog facility: {facility}")))?;
        Ok(Syslog { facility, sockets: SOCKETS.map(PathBuf::from).to_vec(), daemon: None })
    }

    pub(super) fn write(&mut self, line: &Line) {
        let packet = packet(self.facility, line);
        // A restarted daemon has a new socket: reconnect and try once more.
        for _ in 0..2 {
            if self.daemon.is_none() {
                self.daemon = Daemon::find(&self.sockets);
            }
            let Some(daemon) = &mut self.daemon else { return };
            match daemon.send(packet.as_bytes()) {
                Err(error) if error.kind() != ErrorKind::WouldBlock => self.daemon = None,
                _ => return,
            }
        }
    }
}

impl Daemon {
    /// Compat: a datagram socket at any of the paths comes before a stream socket.
    fn find(sockets: &[PathBuf]) -> Option<Daemon> {
        let datagrams = |path: &PathBuf| connect(path, Type::DGRAM).ok().map(|socket| Daemon::Datagrams(socket.into()));
        let stream = |path: &PathBuf| {
            let socket = connect(path, Type::STREAM).ok()?;
            Some(Daemon::Stream { stream: socket.into(), rest: Vec::new() })
        };
        sockets.iter().find_map(datagrams).or_else(|| sockets.iter().find_map(stream))
    }

    /// Sends a line, or drops it if the daemon is not ready.
    fn send(&mut self, line: &[u8]) -> io::Result<()> {
        match self {
            Daemon::Datagrams(socket) => socket.send(line).map(drop),
            Daemon::Stream { stream, rest } => {
                while !rest.is_empty() {
                    let written = stream.write(rest)?;
                    rest.drain(..written);
                }
                let written = stream.write(line)?;
                rest.extend_from_slice(&line[written..]);
                Ok(())
            }
        }
    }
}

/// Connects without waiting: a daemon whose queue is full refuses.
fn connect(path: &Path, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, kind, None)?;
    socket.set_nonblocking(true)?;
    socket.connect(&SockAddr::unix(path)?)?;
    Ok(socket)
}

fn packet(facility: usize, line: &Line) -> String {
    // Compat: `DEBUG` and `INFO` are sent with the next higher severity, as Consul does.
    let severity = match line.level {
        Level::Trace => 7,
        Level::Debug => 6,
        Level::Info => 5,
        Level::Warn => 4,
        Level::Error => 3,
    };
    format!("<{}>{TAG}[{}]: {}\n", facility * 8 + severity, std::process::id(), line.body())
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::unix::net::{UnixDatagram, UnixListener};
    use std::sync::Arc;
    use std::time::SystemTime;

    use parking_lot::Mutex;
    use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

    use super::{Line, Syslog, packet};

    /// Keeps the packets of events.
    struct Packets(Arc<Mutex<Vec<String>>>);

    impl<S: tracing::Subscriber> Layer<S> for Packets {
        fn on_event(&self, event: &tracing::Event<'_>, _context: Context<'_, S>) {
            self.0.lock().push(packet(16, &Line::of(event, SystemTime::now())));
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
        assert_eq!(Syslog::new("local0").unwrap().facility, 16);
        assert_eq!(Syslog::new("x").unwrap_err().to_string(), "invalid syslog facility: x");
        assert!(Syslog::new("").is_err());
    }

    /// Writes the lines of events to a daemon.
    struct ToDaemon(Mutex<Syslog>);

    impl<S: tracing::Subscriber> Layer<S> for ToDaemon {
        fn on_event(&self, event: &tracing::Event<'_>, _context: Context<'_, S>) {
            self.0.lock().write(&Line::of(event, SystemTime::now()));
        }
    }

    #[test]
    fn daemons_are_found_at_datagram_and_at_stream_sockets() {
        let dir = tempfile::tempdir().unwrap();
        let (old, new) = (dir.path().join("old"), dir.path().join("new"));
        let syslog = Syslog { sockets: vec![old.clone(), new.clone()], ..Syslog::new("local0").unwrap() };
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
