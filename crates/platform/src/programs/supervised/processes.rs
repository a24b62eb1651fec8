//! What `/proc` says about other processes. Without it, as on macOS, nothing is known.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};

use nix::sys::signal::Signal;
use nix::unistd::{Pid, getpgid, getpid};

const SHELLS: [&str; 7] = ["ash", "bash", "dash", "ksh", "mksh", "sh", "zsh"];
/// The state `LISTEN` in `/proc/net/tcp`.
const LISTENING: &str = "0A";

#[derive(Debug, Clone, Copy)]
pub(super) struct Process {
    pub id: Pid,
    pub parent: Pid,
    pub is_zombie: bool,
    pub is_shell: bool,
    /// Bit masks.
    pub ignored_signals: u64,
    pub caught_signals: u64,
}

impl Process {
    pub(super) fn ignores(&self, signal: Signal) -> bool {
        self.ignored_signals >> (signal as i32 - 1) & 1 == 1
    }

    pub(super) fn catches(&self, signal: Signal) -> bool {
        self.caught_signals >> (signal as i32 - 1) & 1 == 1
    }

    fn read(id: Pid) -> Option<Process> {
        let stat = fs::read(format!("/proc/{id}/stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);

        // The numbers are those of proc_pid_stat(5). The second field is a name, which may contain anything.
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3).copied();

        Some(Process {
            id,
            parent: Pid::from_raw(field(4)?.parse().ok()?),
            // The first thread may end before the others.
            is_zombie: field(3)? == "Z" && field(20)? == "1",
            is_shell: false,
            ignored_signals: field(33)?.parse().ok()?,
            caught_signals: field(34)?.parse().ok()?,
        })
    }
}

/// The members of a process group.
pub(super) fn group(group: Pid) -> Option<Vec<Process>> {
    let members = all()?.filter(|id| getpgid(Some(*id)) == Ok(group)).filter_map(Process::read);
    Some(members.map(|member| Process { is_shell: is_shell(member.id), ..member }).collect())
}

/// The running children of this process.
pub(super) fn children() -> Vec<Pid> {
    let own = getpid();
    let processes = all().into_iter().flatten().filter_map(Process::read);
    processes.filter(|process| process.parent == own && !process.is_zombie).map(|process| process.id).collect()
}

/// The processes that have this one's ID as an argument.
pub(super) fn naming(named: Pid) -> impl Iterator<Item = Pid> {
    let word = named.to_string();
    let names_it = move |id: &Pid| command_line(*id).split(|byte| *byte == 0).any(|it| it == word.as_bytes());
    all().into_iter().flatten().filter(|id| *id != getpid()).filter(names_it)
}

pub(super) fn is_running(id: Pid) -> bool {
    Process::read(id).is_some_and(|process| !process.is_zombie)
}

/// Whether a process has a socket that listens on one of these TCP ports.
pub(super) fn listens(id: Pid, ports: &[u16]) -> bool {
    let sockets = listening_sockets(ports);
    let descriptors = fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten();
    descriptors.filter_map(|entry| fs::read_link(entry.path()).ok()).any(|target| sockets.contains(&target))
}

/// Whether any process listens on one of these TCP ports.
pub(super) fn is_any_open(ports: &[u16]) -> bool {
    !listening_sockets(ports).is_empty()
}

/// `None` also if `/proc` belongs to another PID namespace, whose numbers mean other processes.
fn all() -> Option<impl Iterator<Item = Pid>> {
    if fs::read_link("/proc/self").ok()? != Path::new(&getpid().to_string()) {
        return None;
    }

    let entries = fs::read_dir("/proc").ok()?.flatten();
    Some(entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).map(Pid::from_raw))
}

fn command_line(id: Pid) -> Vec<u8> {
    fs::read(format!("/proc/{id}/cmdline")).unwrap_or_default()
}

/// The name of a script's process is that of the script. Its first argument names the interpreter.
fn is_shell(id: Pid) -> bool {
    let line = command_line(id);
    let program = line.split(|byte| *byte == 0).next().unwrap_or_default();
    let name = program.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    SHELLS.iter().any(|shell| shell.as_bytes() == name)
}

/// The sockets as the links of descriptors name them.
fn listening_sockets(ports: &[u16]) -> Vec<PathBuf> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().filter_map(|path| File::open(path).ok());

    // A table begins with the listeners. A busy host has a great many connections after them.
    let listeners = tables.flat_map(|table| {
        let rows = BufReader::new(table).lines().map_while(Result::ok).skip(1);
        rows.map_while(|row| listener(&row))
    });
    listeners.filter(|(port, _)| ports.contains(port)).map(|(_, socket)| socket).collect()
}

fn listener(row: &str) -> Option<(u16, PathBuf)> {
    let fields: Vec<&str> = row.split_whitespace().collect();
    let [_, local, _, LISTENING, _, _, _, _, _, inode, ..] = fields[..] else { return None };

    let port = u16::from_str_radix(local.rsplit_once(':')?.1, 16).ok()?;
    Some((port, format!("socket:[{inode}]").into()))
}
