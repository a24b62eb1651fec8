//! The loop that drives a state machine: it passes inputs to the machine and carries out its outputs.
//!
//! Invariants: only one task accesses the machine. Outputs are executed in order, and outputs for the layer above are
//! delivered before the next packet is sealed, so key changes take effect immediately. All queues are bounded: packets
//! by the kernel buffer, streams and exchanges by count and size, and commands by their channel.
//! Not here: what a packet means.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use gossip::envelope::Envelope;
use gossip::io::{ExchangeError, ExchangeId, Input, Level, Now, Output, Peer, StreamId};
use gossip::machine::{Machine, Route};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::complaints::Complaints;
use super::nonce;
use super::sockets::Sockets;
use super::streams::{ReceiveError, Shared};
use super::tunnel::Tunnel;
use crate::gateways::Arrival;
use crate::listen::canonical;
use crate::meter::Timer;
use crate::rpc::BoxedStream;

/// Packets that are read in one go, before other events are handled.
const PACKETS_AT_ONCE: usize = 64;
/// The maximum size of a UDP packet.
const PACKET_MAX: usize = 65_536;
/// Streams that other members may have open to us; more are closed at once. Consul has this limit for
/// push/pulls.
pub const STREAMS_MAX: usize = 128;
/// The maximum number of outgoing streams. Further ones fail immediately.
pub const EXCHANGES_MAX: usize = 128;
/// The capacity of the command queue.
const COMMANDS_MAX: usize = 256;
/// The timeout for an incoming stream, from its first byte to our response.
pub const STREAM_TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest time between ticks, whatever the machine asks for.
const TICK_MIN: Duration = Duration::from_millis(1);
/// The longest sleep. A machine may set a deadline that means never, which is too long for a timer.
const SLEEP_MAX: Duration = Duration::from_secs(24 * 3600);
/// Pause after a failed accept, for example if there are no file descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long responses in progress may take after a stop.
const STOP_WAIT: Duration = Duration::from_secs(1);

/// The clock that drives a machine.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    start: Instant,
}

impl Clock {
    /// Starts a clock at zero.
    #[must_use]
    pub fn start() -> Clock {
        Clock { start: Instant::now() }
    }

    #[must_use]
    pub fn now(&self) -> Now {
        self.start.elapsed()
    }
}

type Command<M> = Box<dyn FnOnce(&mut M, Now, &mut Vec<<M as Machine>::Output>) + Send>;

/// Sends commands to a running machine.
pub struct Handle<M: Machine> {
    commands: mpsc::Sender<Command<M>>,
    address: SocketAddr,
}

impl<M: Machine> Clone for Handle<M> {
    fn clone(&self) -> Handle<M> {
        Handle { commands: self.commands.clone(), address: self.address }
    }
}

/// The driver has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("gossip has stopped")]
pub struct Stopped;

/// Why a command was not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    #[error("gossip has stopped")]
    Stopped,
    #[error("the gossip command queue is full")]
    Busy,
}

impl<M: Machine + 'static> Handle<M> {
    /// Where its sockets listen.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Runs `command` on the machine, between two inputs, and returns its result.
    pub async fn run<T: Send + 'static>(
        &self,
        command: impl FnOnce(&mut M, Now, &mut Vec<M::Output>) -> T + Send + 'static,
    ) -> Result<T, Stopped> {
        let (answer, answered) = oneshot::channel();
        let command: Command<M> = Box::new(move |machine, now, outputs| {
            // The caller may have given up.
            let _ = answer.send(command(machine, now, outputs));
        });
        self.commands.send(command).await.map_err(|_| Stopped)?;
        answered.await.map_err(|_| Stopped)
    }

    /// Like `run`, but does not wait. For callers that must not block, such as callbacks in the layer above.
    pub fn tell(
        &self,
        command: impl FnOnce(&mut M, Now, &mut Vec<M::Output>) + Send + 'static,
    ) -> Result<(), CommandError> {
        self.commands.try_send(Box::new(command)).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => CommandError::Busy,
            mpsc::error::TrySendError::Closed(_) => CommandError::Stopped,
        })
    }
}

/// A machine and everything needed to drive it.
pub struct Member<M: Machine, A> {
    pub machine: M,
    /// The outputs from when the machine was created.
    pub outputs: Vec<M::Output>,
    /// The clock that it was made with.
    pub clock: Clock,
    /// May be replaced, for example when keys change. The new one is used from the next packet or stream on.
    pub envelope: Arc<ArcSwap<Envelope>>,
    /// Handles the outputs that are not for sockets. Called within the loop, so it must not block.
    pub above: A,
    /// [`STREAM_TIMEOUT`], except in tests.
    pub stream_timeout: Duration,
    /// The pool's label in metrics: `lan` or `wan`.
    pub network: &'static str,
    pub stop: CancellationToken,
}

/// Drives the machine until `stop` is cancelled; the task then returns the machine.
pub fn drive<M, A>(sockets: Sockets, member: Member<M, A>) -> (Handle<M>, JoinHandle<M>)
where
    M: Machine + Send + 'static,
    M::Output: Send,
    A: FnMut(M::Output) + Send + 'static,
{
    let (commands, waiting) = mpsc::channel(COMMANDS_MAX);
    let handle = Handle { commands, address: sockets.address() };
    let driver = Driver {
        shared: Shared::new(member.envelope, member.network),
        tunnel: sockets.gateways.clone().and_then(Tunnel::new),
        sockets,
        machine: member.machine,
        outputs: member.outputs,
        clock: member.clock,
        above: member.above,
        stream_timeout: member.stream_timeout,
        waiting: BTreeMap::new(),
        next_stream: 0,
        arriving: JoinSet::new(),
        answering: JoinSet::new(),
        exchanges: JoinSet::new(),
        not_begun: VecDeque::new(),
        complaints: Complaints::default(),
        last_tick: Now::ZERO,
        accept_after: None,
    };
    (handle, tokio::spawn(driver.run(waiting, member.stop)))
}

/// A stream whose message the machine has not answered yet.
struct Waiting {
    stream: BoxedStream,
    until: Instant,
}

/// A stream with its message, or with the reason why there is none.
struct Arrived {
    from: SocketAddr,
    stream: BoxedStream,
    until: Instant,
    read: Result<Bytes, ReceiveError>,
}

struct Driver<M: Machine, A> {
    shared: Shared,
    sockets: Sockets,
    tunnel: Option<Tunnel>,
    machine: M,
    outputs: Vec<M::Output>,
    clock: Clock,
    above: A,
    stream_timeout: Duration,
    waiting: BTreeMap<StreamId, Waiting>,
    next_stream: u64,
    arriving: JoinSet<Arrived>,
    answering: JoinSet<()>,
    exchanges: JoinSet<Input>,
    /// Failures of exchanges that were not started.
    not_begun: VecDeque<Input>,
    complaints: Complaints,
    last_tick: Now,
    accept_after: Option<Instant>,
}

/// What woke the loop.
enum Woken<M: Machine> {
    Stop,
    Readable,
    Accepted(std::io::Result<(TcpStream, SocketAddr)>),
    Arrived(Arrived),
    Tunneled(Arrival),
    Exchanged(Input),
    Command(Command<M>),
    /// The failure of an exchange beyond [`EXCHANGES_MAX`] is to be reported.
    NotBegun,
    Time,
    /// A task without a result ended.
    Nothing,
}

impl<M, A> Driver<M, A>
where
    M: Machine + Send + 'static,
    M::Output: Send,
    A: FnMut(M::Output) + Send + 'static,
{
    async fn run(mut self, mut commands: mpsc::Receiver<Command<M>>, stop: CancellationToken) -> M {
        let mut buffer = vec![0; PACKET_MAX];
        self.perform().await;
        loop {
            match self.wait(&mut commands, &stop).await {
                Woken::Stop => break,
                Woken::Readable => self.read_packets(&mut buffer).await,
                Woken::Accepted(Ok((stream, from))) => self.admit(Box::new(stream), canonical(from)),
                Woken::Tunneled(Arrival::Packet(packet, from)) => self.take_packet(&packet, from).await,
                Woken::Tunneled(Arrival::Exchange(stream, from)) => self.admit(stream, from),
                Woken::Accepted(Err(error)) => {
                    self.complaints.say("-", format_args!("Error accepting TCP connection: {error}"));
                    self.accept_after = Some(Instant::now() + ACCEPT_PAUSE);
                }
                Woken::Arrived(arrived) => self.take_stream(arrived).await,
                Woken::Exchanged(input) => self.handle(input).await,
                Woken::Command(command) => {
                    command(&mut self.machine, self.clock.now(), &mut self.outputs);
                    self.perform().await;
                }
                Woken::NotBegun => {
                    if let Some(input) = self.not_begun.pop_front() {
                        self.handle(input).await;
                    }
                }
                Woken::Time => self.tick().await,
                Woken::Nothing => {}
            }
        }
        let answers = async { while self.answering.join_next().await.is_some() {} };
        // A member that does not get its response in this time has to ask again.
        let _ = tokio::time::timeout(STOP_WAIT, answers).await;
        self.machine
    }

    async fn wait(&mut self, commands: &mut mpsc::Receiver<Command<M>>, stop: &CancellationToken) -> Woken<M> {
        let wake_at = self.wake_at();
        tokio::select! {
            () = stop.cancelled() => Woken::Stop,
            // Any error will resurface on the read.
            _ = self.sockets.udp.readable() => Woken::Readable,
            accepted = self.sockets.tcp.accept(), if self.accept_after.is_none() => Woken::Accepted(accepted),
            Some(arrived) = self.arriving.join_next() => arrived.map_or(Woken::Nothing, Woken::Arrived),
            Some(arrival) = async { self.tunnel.as_mut()?.arrivals.recv().await } => Woken::Tunneled(arrival),
            Some(input) = self.exchanges.join_next() => input.map_or(Woken::Nothing, Woken::Exchanged),
            Some(_) = self.answering.join_next() => Woken::Nothing,
            Some(command) = commands.recv() => Woken::Command(command),
            () = std::future::ready(()), if !self.not_begun.is_empty() => Woken::NotBegun,
            () = sleep_until(wake_at) => Woken::Time,
        }
    }

    fn wake_at(&self) -> Instant {
        let tick =
            self.clock.start + self.machine.deadline().max(self.last_tick + TICK_MIN).min(self.clock.now() + SLEEP_MAX);
        let streams = self.waiting.values().map(|waiting| waiting.until).min();
        [streams, self.accept_after].into_iter().flatten().fold(tick, Instant::min)
    }

    async fn tick(&mut self) {
        let now = Instant::now();
        self.accept_after = self.accept_after.filter(|after| *after > now);
        self.waiting.retain(|_, waiting| waiting.until > now);
        if self.clock.now() >= self.machine.deadline() {
            self.last_tick = self.clock.now();
            let _timer =
                Timer::start(metrics::histogram!("consul.memberlist.gossip", "network" => self.shared.network));
            self.handle(Input::Tick).await;
        }
    }

    async fn handle(&mut self, input: Input) {
        self.machine.handle(self.clock.now(), input, &mut self.outputs);
        self.perform().await;
    }

    /// Reads the packets that have arrived, up to [`PACKETS_AT_ONCE`].
    async fn read_packets(&mut self, buffer: &mut [u8]) {
        for _ in 0..PACKETS_AT_ONCE {
            let (len, from) = match self.sockets.udp.try_recv_from(buffer) {
                Ok((len, from)) => (len, canonical(from)),
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return,
                // An earlier packet of ours could not be delivered. That does not concern the next one.
                Err(_) => continue,
            };
            self.take_packet(&buffer[..len], from).await;
        }
        // Otherwise a flood of packets would block other tasks.
        tokio::task::yield_now().await;
    }

    async fn take_packet(&mut self, packet: &[u8], from: SocketAddr) {
        metrics::counter!("consul.memberlist.udp.received", "network" => self.shared.network)
            .increment(packet.len() as u64);
        let opened = self.shared.envelope.load().open_packet(packet);
        let (messages, refusal) = match opened {
            Ok(opened) => (Some(opened.messages), opened.refused),
            Err(refusal) => (None, Some(refusal)),
        };
        if let Some(refusal) = refusal {
            metrics::counter!("curule.gossip.packet.refused").increment(1);
            self.complaints.say(from, refusal);
        }
        if let Some(messages) = messages {
            self.handle(Input::Packet { from, messages }).await;
        }
    }

    /// Begins to read a stream that was opened to us.
    fn admit(&mut self, mut stream: BoxedStream, from: SocketAddr) {
        metrics::counter!("consul.memberlist.tcp.accept", "network" => self.shared.network).increment(1);
        if self.arriving.len() + self.waiting.len() + self.answering.len() >= STREAMS_MAX {
            metrics::counter!("curule.gossip.stream.refused").increment(1);
            self.complaints.say(from, "Too many streams are open");
            return;
        }
        let until = Instant::now() + self.stream_timeout;
        let shared = self.shared.clone();
        self.arriving.spawn(async move {
            let read = shared.accept(&mut stream, until).await;
            Arrived { from, stream, until, read }
        });
    }

    async fn take_stream(&mut self, arrived: Arrived) {
        let Arrived { from, stream, until, read } = arrived;
        match read {
            Ok(message) => {
                let id = StreamId(self.next_stream);
                self.next_stream += 1;
                self.waiting.insert(id, Waiting { stream, until });
                self.handle(Input::Stream { stream: id, from, message }).await;
            }
            // Compat: a connection without any data, such as the health check of a load balancer, is not logged.
            Err(ReceiveError::Ended { untouched: true }) => {}
            Err(why) => {
                metrics::counter!("curule.gossip.stream.refused").increment(1);
                let why = match why {
                    ReceiveError::Refused(refusal) => refusal.to_string(),
                    ReceiveError::Io(error) => error.to_string(),
                    ReceiveError::Late => "i/o timeout".to_owned(),
                    ReceiveError::Crowded => "Stream buffer limit exceeded".to_owned(),
                    ReceiveError::Ended { .. } => "unexpected EOF".to_owned(),
                };
                self.complaints.say(from, format_args!("failed to receive: {why}"));
            }
        }
    }

    /// Carries out the outputs of the machine.
    async fn perform(&mut self) {
        for output in std::mem::take(&mut self.outputs) {
            match M::route(output) {
                Route::Sockets(output) => self.perform_one(output).await,
                Route::Above(output) => (self.above)(output),
            }
        }
    }

    async fn perform_one(&mut self, output: Output) {
        match output {
            Output::Packet { to, messages, checksum } => self.send_packet(&to, &messages, checksum).await,
            Output::Exchange { exchange, to, message, reply, timeout } => {
                self.begin_exchange(exchange, to, message, reply, timeout);
            }
            Output::Answer { stream, message } => self.begin_answer(stream, message),
            Output::Hangup { stream } => {
                self.waiting.remove(&stream);
            }
            Output::Log { level, line } => log(level, &line),
            Output::Count { name, by } => {
                metrics::counter!(format!("consul.{name}"), "network" => self.shared.network).increment(by)
            }
            Output::Sample { name, value } => {
                metrics::histogram!(format!("consul.{name}"), "network" => self.shared.network).record(value)
            }
        }
    }

    async fn send_packet(&mut self, to: &Peer, messages: &[Bytes], checksum: bool) {
        let sealed = self.shared.envelope.load().seal_packet(messages, checksum, nonce());
        let Ok(packet) = sealed else {
            tracing::error!("memberlist: {} messages do not fit into a packet", messages.len());
            return;
        };
        metrics::counter!("consul.memberlist.udp.sent", "network" => self.shared.network)
            .increment(packet.len() as u64);
        if self.tunnel.as_mut().is_some_and(|tunnel| tunnel.send(&to.name, &packet)) {
            return;
        }
        if let Err(error) = self.sockets.send(to.address, &packet).await {
            // If the packet needs a response, the machine notices that none comes.
            tracing::debug!("memberlist: failed to send a packet to {}: {error}", to.address);
        }
    }

    fn begin_exchange(&mut self, exchange: ExchangeId, to: Peer, message: Bytes, reply: bool, timeout: Duration) {
        if self.exchanges.len() >= EXCHANGES_MAX {
            let result = Err(ExchangeError::Unreachable("too many streams are open to others".to_owned()));
            self.not_begun.push_back(Input::Exchanged { exchange, result });
            return;
        }
        let (shared, gateways) = (self.shared.clone(), self.sockets.gateways.clone());
        self.exchanges.spawn(async move {
            let result = shared.exchange(&to, gateways.as_deref(), &message, reply, timeout).await;
            Input::Exchanged { exchange, result }
        });
    }

    fn begin_answer(&mut self, stream: StreamId, message: Bytes) {
        let Some(Waiting { mut stream, until }) = self.waiting.remove(&stream) else {
            return;
        };
        let shared = self.shared.clone();
        self.answering.spawn(async move {
            if let Err(error) = shared.answer(&mut stream, &message, until).await {
                tracing::debug!("memberlist: failed to answer a stream: {error}");
            }
        });
    }
}

fn log(level: Level, line: &str) {
    match level {
        Level::Debug => tracing::debug!("{line}"),
        Level::Info => tracing::info!("{line}"),
        Level::Warn => tracing::warn!("{line}"),
        Level::Error => tracing::error!("{line}"),
    }
}
