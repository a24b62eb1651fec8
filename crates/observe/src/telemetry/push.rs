//! Pushing: every value goes to statsd, statsite and DogStatsD as it is recorded.
//!
//! Invariants: recording never blocks. If a receiver's queue is full, values are dropped; if a receiver cannot be
//! reached, connecting is retried.
//! Not here: Circonus.

use std::io;
use std::time::Duration;

use metrics::{Key, Label};
use net::dial;
use platform::sockets::{UnixDatagram, connect_unix_datagram};
use tokio::io::AsyncWriteExt;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;

use super::name::Kind;

/// How many lines may wait for one receiver.
const QUEUE_MAX: usize = 4096;
/// A packet of this size is not fragmented on common networks.
const PACKET_BYTES_MAX: usize = 1400;
/// How long a line waits for others to share its packet.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// A receiver that could not be reached is tried again after this.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The prefix of DogStatsD's address if it is a Unix socket.
const UNIX_SCHEME: &str = "unix://";

/// The receivers (`telemetry.statsd_address` and its siblings); an empty address means none.
#[derive(Debug, Clone, Default)]
pub struct Receivers {
    /// UDP.
    pub statsd: String,
    /// TCP.
    pub statsite: String,
    /// UDP, or `unix://` and a path.
    pub dogstatsd: String,
    /// Added to every value for DogStatsD, together with those of [`ENVIRONMENT_TAGS`].
    pub dogstatsd_tags: Vec<String>,
}

/// Environment variables that Datadog's clients turn into tags. With the first one Datadog's agent adds the tags of the
/// Kubernetes pod.
const ENVIRONMENT_TAGS: [(&str, &str); 4] = [
    ("DD_ENTITY_ID", "dd.internal.entity_id"),
    ("DD_ENV", "env"),
    ("DD_SERVICE", "service"),
    ("DD_VERSION", "version"),
];

/// The configured tags, and those of the environment whose names are not configured.
fn global_tags(configured: &[String], variable: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let mut tags = configured.to_vec();
    for (name, tag) in ENVIRONMENT_TAGS {
        let is_configured = configured.iter().any(|known| known.split(':').next() == Some(tag));
        if let Some(value) = variable(name).filter(|value| !value.is_empty() && !is_configured) {
            tags.push(format!("{tag}:{}", value.replace([',', '|', '\n'], "_")));
        }
    }
    tags
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Dialect {
    /// Labels are parts of the name.
    Statsd,
    /// Labels are tags. The host name is left out, because Datadog's agent adds it.
    Dogstatsd,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Transport {
    Datagrams,
    Stream,
}

/// The queues of all receivers.
#[derive(Debug, Default)]
pub(super) struct Queues {
    queues: Vec<(Dialect, mpsc::Sender<String>)>,
    tags: Vec<String>,
}

/// Sends one metric to one receiver: all its lines have the same start and end.
#[derive(Debug)]
pub(super) struct MetricSink {
    start: String,
    end: String,
    is_whole: bool,
    is_shortest: bool,
    queue: mpsc::Sender<String>,
}

impl Receivers {
    /// Creates a queue for each receiver, and the task that empties it.
    pub(super) fn open(&self) -> (Queues, Vec<Pusher>) {
        let tags = global_tags(&self.dogstatsd_tags, |name| std::env::var(name).ok());
        let mut queues = Queues { queues: Vec::new(), tags };
        let mut pushers = Vec::new();
        for (address, dialect, transport) in [
            (&self.statsd, Dialect::Statsd, Transport::Datagrams),
            (&self.statsite, Dialect::Statsd, Transport::Stream),
            (&self.dogstatsd, Dialect::Dogstatsd, Transport::Datagrams),
        ] {
            if !address.is_empty() {
                let (queue, lines) = mpsc::channel(QUEUE_MAX);
                queues.queues.push((dialect, queue));
                pushers.push(Pusher { address: address.clone(), transport, lines, left: None });
            }
        }
        (queues, pushers)
    }
}

impl Queues {
    /// The sinks of one metric, one for each receiver. `hostless` is its name without the host.
    pub(super) fn outlets(&self, kind: Kind, name: &str, hostless: &str, key: &Key) -> Box<[MetricSink]> {
        let unit = match kind {
            Kind::Gauge => "g",
            Kind::Counter => "c",
            Kind::Sample => "ms",
        };
        let outlets = self.queues.iter().map(|(dialect, queue)| {
            let (start, end) = match dialect {
                Dialect::Statsd => {
                    let values = key.labels().map(Label::value);
                    let parts: Vec<&str> = std::iter::once(name).chain(values).collect();
                    (clean(&parts.join(".")), format!("|{unit}\n"))
                }
                Dialect::Dogstatsd => {
                    let own = key.labels().map(|label| match label.value() {
                        "" => clean(label.key()),
                        value => format!("{}:{}", clean(label.key()), clean(value)),
                    });
                    let tags: Vec<String> = self.tags.iter().cloned().chain(own).collect();
                    let tags = if tags.is_empty() { String::new() } else { format!("|#{}", tags.join(",")) };
                    (clean(hostless), format!("|{unit}{tags}\n"))
                }
            };
            let is_tagged = *dialect == Dialect::Dogstatsd;
            MetricSink {
                start: start + ":",
                end,
                is_whole: is_tagged && kind == Kind::Counter,
                is_shortest: is_tagged && kind == Kind::Gauge,
                queue: queue.clone(),
            }
        });
        outlets.collect()
    }
}

/// Replaces the characters that separate the parts of a line.
fn clean(text: &str) -> String {
    text.replace([':', ' ', '|', '\n'], "_")
}

impl MetricSink {
    pub(super) fn push(&self, value: f64) {
        let MetricSink { start, end, .. } = self;
        let line = if self.is_whole {
            format!("{start}{value:.0}{end}")
        } else if self.is_shortest {
            format!("{start}{value}{end}")
        } else {
            format!("{start}{value:.6}{end}")
        };
        // If the queue is full, the line is dropped.
        let _ = self.queue.try_send(line);
    }
}

/// Empties the queue of one receiver.
#[derive(Debug)]
pub(super) struct Pusher {
    address: String,
    transport: Transport,
    lines: mpsc::Receiver<String>,
    /// The line that did not fit into the last packet.
    left: Option<String>,
}

/// A connection to a receiver.
enum SinkTransport {
    Udp(UdpSocket),
    Unix(UnixDatagram),
    Tcp(dial::Stream),
}

impl Pusher {
    /// Runs until all senders of the queue are dropped.
    pub(super) async fn run(mut self) {
        loop {
            let Err(error) = self.push_all().await else { return };
            tracing::warn!(target: "agent.telemetry", address = self.address, %error, "metrics could not be pushed");
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    async fn push_all(&mut self) -> io::Result<()> {
        let mut way = self.connect().await?;
        while let Some(packet) = self.packet().await {
            way.send(packet.as_bytes()).await?;
        }
        Ok(())
    }

    async fn connect(&self) -> io::Result<SinkTransport> {
        if let Some(path) = self.address.strip_prefix(UNIX_SCHEME) {
            return connect_unix_datagram(path.as_ref()).map(SinkTransport::Unix);
        }
        if self.transport == Transport::Stream {
            return Ok(SinkTransport::Tcp(dial::tcp(&self.address, None).await.map_err(io::Error::other)?));
        }
        Ok(SinkTransport::Udp(
            dial::udp(&self.address, None, &net::networks::Networks::default()).await.map_err(io::Error::other)?,
        ))
    }

    /// Collects lines until the packet is full or [`BATCH_DELAY`] is over.
    async fn packet(&mut self) -> Option<String> {
        let mut packet = match self.left.take() {
            Some(line) => line,
            None => self.lines.recv().await?,
        };
        let mut leaving = std::pin::pin!(tokio::time::sleep(BATCH_DELAY));
        loop {
            tokio::select! {
                line = self.lines.recv() => match line {
                    Some(line) if packet.len() + line.len() <= PACKET_BYTES_MAX => packet.push_str(&line),
                    left => {
                        self.left = left;
                        return Some(packet);
                    }
                },
                () = &mut leaving => return Some(packet),
            }
        }
    }
}

impl SinkTransport {
    async fn send(&mut self, packet: &[u8]) -> io::Result<()> {
        match self {
            SinkTransport::Udp(socket) => match socket.send(packet).await {
                // The previous packet was refused. The receiver may listen again by now, so continue.
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Ok(()),
                sent => sent.map(drop),
            },
            SinkTransport::Unix(socket) => socket.send(packet).await.map(drop),
            SinkTransport::Tcp(stream) => stream.write_all(packet).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use metrics::{counter, gauge, histogram, with_local_recorder};
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, UdpSocket};

    use super::{Receivers, global_tags};
    use crate::telemetry::{Config, Telemetry};

    #[test]
    fn datadogs_variables_become_tags() {
        let variable = |name: &str| match name {
            "DD_ENTITY_ID" => Some("pod-1".to_owned()),
            "DD_ENV" => Some("test".to_owned()),
            "DD_SERVICE" => Some(String::new()),
            "DD_VERSION" => Some("1,2\n".to_owned()),
            _ => None,
        };
        let tags = |configured: &[&str]| {
            let configured: Vec<String> = configured.iter().map(|tag| (*tag).to_owned()).collect();
            global_tags(&configured, variable).join(" ")
        };
        assert_eq!(tags(&[]), "dd.internal.entity_id:pod-1 env:test version:1_2_");
        assert_eq!(tags(&["a", "env:prod"]), "a env:prod dd.internal.entity_id:pod-1 version:1_2_");
    }

    /// The lines that each receiver gets for the same three values.
    #[tokio::test]
    async fn each_receiver_gets_its_own_format() {
        let (statsd, dogstatsd) =
            (UdpSocket::bind("127.0.0.1:0").await.unwrap(), UdpSocket::bind("127.0.0.1:0").await.unwrap());
        let statsite = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let receivers = Receivers {
            statsd: statsd.local_addr().unwrap().to_string(),
            statsite: statsite.local_addr().unwrap().to_string(),
            dogstatsd: dogstatsd.local_addr().unwrap().to_string(),
            dogstatsd_tags: vec!["env:test".to_owned()],
        };
        let telemetry =
            Telemetry::new(Config { hostname: "vm".into(), receivers, ..Config::default() }, SystemTime::now());
        for pusher in std::mem::take(&mut *telemetry.pushers.lock()) {
            tokio::spawn(pusher.run());
        }
        with_local_recorder(&*telemetry, || {
            counter!("consul.raft.apply").increment(2);
            gauge!("consul.server.isLeader").set(1.5);
            histogram!("consul.api.http", "method" => "GET", "path" => "v1 kv").record(0.25);
        });
        let plain = "consul.raft.apply:2.000000|c\nconsul.vm.server.isLeader:1.500000|g\n\
                     consul.api.http.GET.v1_kv:0.250000|ms\n";
        let tagged = "consul.raft.apply:2|c|#env:test\nconsul.server.isLeader:1.5|g|#env:test\n\
                      consul.api.http:0.250000|ms|#env:test,method:GET,path:v1_kv\n";
        let mut buffer = [0; 2048];
        for (socket, expected) in [(&statsd, plain), (&dogstatsd, tagged)] {
            let read = socket.recv(&mut buffer).await.unwrap();
            assert_eq!(std::str::from_utf8(&buffer[..read]).unwrap(), expected);
        }
        let (mut stream, _) = statsite.accept().await.unwrap();
        stream.read_exact(&mut buffer[..plain.len()]).await.unwrap();
        assert_eq!(std::str::from_utf8(&buffer[..plain.len()]).unwrap(), plain);
    }
}
