//! A private test network: a switch, and a network namespace for each [`Node`].
//!
//! A test re-executes itself in new network, process and mount namespaces ([`in_own_network`]). Tests are therefore
//! isolated and can use the same addresses. When the inner test exits or is killed, the kernel kills its processes and
//! removes the interfaces, so no cleanup is needed. The inner test is killed when the outer one exits, or on timeout.
//!
//! Every node has two interfaces. Agents communicate over `lan`, which can be disconnected or made lossy. The test
//! reaches their HTTP API over `control`, which always works.
//!
//! Packet loss uses a random filter, because our kernels are built without `netem`. So constant delay is not available
//! either; periodically freezing a process approximates it.

use std::env;
use std::fs;
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};

use conformance::{Missing, skipped};
use nix::sched::{CloneFlags, setns};
use nix::unistd::geteuid;

use crate::harness::{Home, wait_until};

/// Set for the inner test.
const INSIDE: &str = "CURULE_TEST_IN_OWN_NETWORK";
/// How long an inner test may take, in seconds.
const TEST_LIMIT: &str = "240";
/// How long a command that sets the network up may take, in seconds.
const COMMAND_LIMIT: &str = "10";
/// A script that checks for all required system features.
const TRIAL: &str = "set -e
    ip link add hole type bridge
    ip link add one type veth peer name two
    tc qdisc add dev one clsact
    tc filter add dev one egress bpf bytecode '1,6 0 0 0' action mirred egress redirect dev hole";
/// The default switch. Partitioned nodes move to `FAR`.
const NEAR: &str = "near";
const FAR: &str = "far";

/// Runs the calling test in a private network.
///
/// If the system does not allow that, prints a notice (bypassing output capture) and skips the test.
#[track_caller]
pub(crate) fn in_own_network(body: impl FnOnce(&Net)) {
    if env::var_os(INSIDE).is_some() {
        return body(&Net::new());
    }
    let trial = enclosed().args(["sh", "-c", TRIAL]).output();
    let refusal = match trial {
        Ok(output) if output.status.success() => None,
        Ok(output) => Some(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
        Err(error) => Some(error.to_string()),
    };
    if let Some(reason) = refusal {
        eprintln!("no network namespaces: {reason}");
        return skipped(Missing::Namespaces);
    }

    let thread = std::thread::current();
    let test = thread.name().expect("the runner names the thread after its test");
    let home = Home::bare();
    let log = home.path().join("inner");
    let mut inner = Command::new("sh")
        .args(["-c", conformance::leash::SCRIPT, "leash"])
        .arg(&log)
        .args(enclosure())
        .args(["timeout", "--kill-after=5", TEST_LIMIT])
        .arg(env::current_exe().expect("a running test knows its executable"))
        .args(["--exact", test, "--nocapture", "--test-threads=1"])
        .env(INSIDE, "1")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("there is a shell");
    // Waiting would close it, and that ends the inner test.
    let hold = inner.stdin.take();
    let status = inner.wait().expect("it is our child");
    drop(hold);
    let said = fs::read_to_string(&log).unwrap_or_default();
    assert!(status.success(), "{status}; the inner test said:\n{said}");
    assert!(said.contains("1 passed"), "there is no test {test}:\n{said}");
}

/// The command prefix that runs a program in new namespaces.
fn enclosure() -> Vec<&'static str> {
    let mut words = vec!["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"];
    if !geteuid().is_root() {
        words.push("--map-root-user");
    }
    words
}

fn enclosed() -> Command {
    let mut command = Command::new("timeout");
    command.arg(COMMAND_LIMIT).args(enclosure());
    command
}

/// The switches. The test is attached to the control switch.
pub(crate) struct Net(());

impl Net {
    fn new() -> Self {
        run("ip link set lo up");
        for switch in [NEAR, FAR, "hole"] {
            run(&format!("ip link add {switch} type bridge"));
        }
        // Without its own MAC address, the bridge uses a node's. When that node is removed, the others cannot reach the
        // test for 30 seconds.
        run("ip link add control address 02:00:00:00:00:fe type bridge");
        for switch in [NEAR, FAR, "hole", "control"] {
            run(&format!("ip link set {switch} up"));
        }
        run("ip address add 10.8.0.254/24 dev control");
        Net(())
    }

    /// Adds a node. Numbers must be unique.
    pub(crate) fn node(&self, number: u8) -> Node {
        let holder = Command::new("unshare")
            .args(["--net", "sleep", "infinity"])
            .stdin(Stdio::null())
            .spawn()
            .expect("the trial found it");
        let node = Node { number, holder };
        let own = fs::read_link("/proc/self/ns/net").expect("there is /proc");
        let its = node.path();
        wait_until("the node has a namespace of its own", || fs::read_link(&its).is_ok_and(|its| its != own));
        for (interface, switch) in [("lan", NEAR), ("control", "control")] {
            let port = format!("{interface}{number}");
            run(&format!("ip link add {port} type veth peer name {interface} netns {}", node.holder.id()));
            run(&format!("ip link set {port} master {switch} up"));
        }
        for (interface, address) in [("lan", node.address()), ("control", node.control())] {
            node.run(&format!("ip address add {address}/24 dev {interface}"));
            node.run(&format!("ip link set {interface} up"));
        }
        node.run("ip link set lo up");
        node
    }
}

/// Moves nodes to an isolated switch.
pub(crate) fn separate(nodes: &[&Node]) {
    for node in nodes {
        run(&format!("ip link set {} master {FAR}", node.port()));
    }
}

/// Moves nodes back to the default switch.
pub(crate) fn reunite(nodes: &[&Node]) {
    for node in nodes {
        run(&format!("ip link set {} master {NEAR}", node.port()));
    }
}

/// A network namespace for an agent.
pub(crate) struct Node {
    number: u8,
    /// A process that does nothing but keep the namespace.
    holder: Child,
}

impl Node {
    /// Its address on the `lan` network.
    pub(crate) fn address(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 7, 0, self.number)
    }

    /// Its address on the `control` network.
    pub(crate) fn control(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 8, 0, self.number)
    }

    /// Configures `home` to run its agents on this node, with the default cluster ports.
    pub(crate) fn houses(&self, home: Home) -> Home {
        let entrance = self.entrance();
        home.under(&entrance.each_ref().map(String::as_str))
            .client(self.control())
            .flag(format!("-bind={}", self.address()))
            .flag("-server-port=8300")
            .flag("-serf-lan-port=8301")
            .flag("-serf-wan-port=8302")
    }

    /// Disconnects the node.
    pub(crate) fn cut(&self) {
        run(&format!("ip link set {} down", self.port()));
    }

    /// Reconnects the node.
    pub(crate) fn heal(&self) {
        run(&format!("ip link set {} up", self.port()));
    }

    /// Drops this percentage of the node's incoming and outgoing packets.
    pub(crate) fn lose(&self, percent: u32) {
        let port = self.port();
        // "Load a random number; if it is below the bound the packet matches", as classic BPF.
        let bound = u32::MAX / 100 * percent;
        let at_random = format!("4,32 0 0 4294963256,53 1 0 {bound},6 0 0 4294967295,6 0 0 0");
        run(&format!("tc qdisc add dev {port} clsact"));
        for direction in ["ingress", "egress"] {
            let mut words: Vec<&str> = vec!["tc", "filter", "add", "dev", &port, direction, "protocol", "ip"];
            words.extend(["bpf", "bytecode", &at_random, "action", "mirred", "egress", "redirect", "dev", "hole"]);
            run_words(&words);
        }
    }

    /// Drops what the node sends to the RPC port of these addresses, without an error.
    pub(crate) fn block_rpc(&self, network: &str) {
        let port = self.port();
        run(&format!("tc qdisc add dev {port} clsact"));
        run(&format!(
            "tc filter add dev {port} ingress protocol ip u32 match ip dst {network} match ip dport 8300 0xffff \
             action mirred egress redirect dev hole"
        ));
    }

    /// The ports from which a caller is connected to this server.
    pub(crate) fn rpc_ports_of(&self, caller: &Node) -> Vec<u16> {
        let sockets = self.run(&format!("ss -Htn state established sport :8300 dst {}", caller.address()));
        sockets.lines().filter_map(|socket| socket.trim_end().rsplit_once(':')?.1.parse().ok()).collect()
    }

    /// Drops what this server sends on the RPC connections that this caller has open now. [`Node::unblock_rpc`] ends it.
    pub(crate) fn lose_responses(&self, caller: &Node) {
        let port = self.port();
        run(&format!("tc qdisc add dev {port} clsact"));

        for caller in self.rpc_ports_of(caller) {
            run(&format!(
                "tc filter add dev {port} ingress protocol ip u32 match ip dport {caller} 0xffff \
                 action mirred egress redirect dev hole"
            ));
        }
    }

    /// Also drops the UDP packets that it sends. Call it after [`Node::block_rpc`].
    pub(crate) fn block_udp(&self) {
        run(&format!(
            "tc filter add dev {} ingress protocol ip u32 match ip protocol 17 0xff \
             action mirred egress redirect dev hole",
            self.port()
        ));
    }

    pub(crate) fn unblock_rpc(&self) {
        run(&format!("tc qdisc del dev {} clsact", self.port()));
    }

    /// How many packets it has lost.
    pub(crate) fn lost(&self) -> u64 {
        let count = |direction| {
            let shown = run(&format!("tc -s filter show dev {} {direction}", self.port()));
            let sent = shown.lines().find_map(|line| line.trim().strip_prefix("Sent "));
            let packets = sent.and_then(|sent| sent.split(' ').nth(2)?.parse::<u64>().ok());
            packets.expect("tc says `Sent 84 bytes 2 pkt`")
        };
        count("ingress") + count("egress")
    }

    /// The node's interface on the switch.
    fn port(&self) -> String {
        format!("lan{}", self.number)
    }

    /// The command prefix that runs a program on this node. It execs the program, so signals reach it directly.
    pub(crate) fn entrance(&self) -> [String; 3] {
        ["nsenter".into(), format!("--target={}", self.holder.id()), "--net".into()]
    }

    /// The file that stands for its network namespace.
    pub(crate) fn path(&self) -> String {
        format!("/proc/{}/ns/net", self.holder.id())
    }

    /// Runs a function on this node. The sockets that it opens stay there.
    pub(crate) fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let namespace = fs::File::open(self.path()).expect("the node has one");
        let entered = || {
            setns(namespace, CloneFlags::CLONE_NEWNET).expect("the test owns the namespace");
            work()
        };
        std::thread::scope(|scope| scope.spawn(entered).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Runs a command on this node and returns its output. The command must succeed.
    #[track_caller]
    pub(crate) fn run(&self, line: &str) -> String {
        run(&format!("{} {line}", self.entrance().join(" ")))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // If this fails, the process is killed when the test ends.
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

/// Runs a command and returns its output. The command must succeed.
#[track_caller]
pub(crate) fn run(line: &str) -> String {
    run_words(&line.split(' ').collect::<Vec<&str>>())
}

#[track_caller]
fn run_words(words: &[&str]) -> String {
    let output = Command::new("timeout").arg(COMMAND_LIMIT).args(words).output().expect("there is a timeout");
    assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
