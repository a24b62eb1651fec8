//! The command line: from arguments to an exit code, for every command but `agent`. It is a client of the HTTP API.
//!
//! Invariants: output goes to `Io::out`, errors to `Io::err`; unknown commands print the usage and exit 127, a group
//! without a subcommand prints its help and exits 1, `-h` prints help and exits 0.
//! Not here: the commands themselves (one folder for each concept), reading configuration (injected through [`Program`]).

mod acl;
mod agent;
mod ca;
mod catalog;
pub mod child;
pub mod client;
pub mod commands;
pub mod completion;
mod config_entry;
pub mod connect;
mod coordinate;
mod credentials;
mod debug;
pub mod event;
mod feature_gate;
pub mod file;
mod health;
mod intention;
mod keygen;
mod kv;
pub mod lock;
pub mod member;
mod operator;
mod peering;
mod request_path;
pub mod snapshot;
pub mod suggestion;
pub mod text;
mod tls;
mod troubleshoot;
mod validate;
mod version;
pub mod watch;

#[cfg(test)]
pub(crate) mod stand_in;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Write as _;
use std::future::Future;
use std::io::{Read, Write};
use std::time::UNIX_EPOCH;

use go::flags::{self, Fault, Flag, Kind, Parsed};
use serde::Serialize;
use serde::de::DeserializeOwned;
use wire::duration::GoDuration;
use wire::time::GoTime;

use self::client::{Answer, CLIENT, Client, Failure, Request, SERVER, Settings};

/// The environment variables a command may read.
pub type Environment = BTreeMap<String, String>;

/// See [`Invocation::wants_json`].
const FORMAT: &[Flag] = &[Flag::new("format", Kind::Text, "Output format {pretty|json}").or("pretty")];

/// Where a command reads and writes.
pub struct Io {
    pub input: Box<dyn Read + Send>,
    pub out: Box<dyn Write + Send>,
    pub err: Box<dyn Write + Send>,
    pub environment: Environment,
}

impl Io {
    /// The process's own streams and environment; variables that are not text are left out.
    #[must_use]
    pub fn of_process() -> Io {
        let environment =
            std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
        Io {
            input: Box::new(std::io::stdin()),
            out: Box::new(std::io::stdout()),
            err: Box::new(std::io::stderr()),
            environment: environment.collect(),
        }
    }

    // Errors are ignored: even if nothing reads the output any more, the exit code says whether the command succeeded.
    pub fn say(&mut self, line: impl std::fmt::Display) {
        let _ = writeln!(self.out, "{line}");
        let _ = self.out.flush();
    }

    /// Like [`Io::say`], for a line that need not be UTF-8.
    pub fn say_octets(&mut self, line: &[u8]) {
        let _ = self.out.write_all(&[line, b"\n"].concat());
        let _ = self.out.flush();
    }

    /// Prints a message to stderr as a log line, as Consul's client library does.
    pub fn log(&mut self, level: &str, from: &str, what: impl std::fmt::Display) {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        let second = GoTime::from_unix(i64::try_from(now.as_secs()).unwrap_or(i64::MAX), 0).to_string();
        let time = format!("{}.{:03}Z", second.trim_end_matches('Z'), now.subsec_millis());
        let level = format!("[{level}]");
        self.complain(format_args!("{time} {level:7} {from}: {what}"));
    }

    pub fn complain(&mut self, line: impl std::fmt::Display) {
        let _ = writeln!(self.err, "{line}");
        let _ = self.err.flush();
    }
}

/// Version information, for `version`.
#[derive(Clone, Debug, Default)]
pub struct Version {
    /// `1.22.0`
    pub version: String,
    /// `dev`, or empty for a release.
    pub prerelease: String,
    /// The commit, possibly empty.
    pub revision: String,
    /// RFC 3339.
    pub build_date: String,
    pub protocol: u32,
    pub protocol_min: u32,
    pub protocol_max: u32,
    /// Curule's own version and commit. The other fields describe the release of Consul that it is compatible with.
    pub curule_version: &'static str,
    pub curule_commit: &'static str,
}

/// The arguments of `validate`.
#[derive(Clone, Debug)]
pub struct ToValidate {
    /// Files and directories.
    pub paths: Vec<String>,
    /// `json`, `hcl`, or empty: by extension.
    pub format: String,
}

/// Loads a complete configuration. Returns warnings, or an error if it is invalid.
pub type Validate = Box<dyn Fn(&ToValidate) -> Result<Vec<String>, String>>;

/// Services defined in files, each as the body of a registration (`Name`, `ID`, `Check` …).
#[derive(Clone, Debug, Default)]
pub struct ServiceDefinitions {
    pub warnings: Vec<String>,
    pub bodies: Vec<serde_json::Value>,
    /// The checks that stand beside the services (`ID`, `ServiceID` …).
    pub checks: Vec<serde_json::Value>,
}

/// Reads service definitions from configuration files.
pub type ReadServices = Box<dyn Fn(&[String]) -> Result<ServiceDefinitions, String>>;

/// What the binary passes in, because this crate depends on neither the configuration nor the build.
pub struct Program {
    /// The name it was started under, `consul` or `curule`.
    pub name: String,
    pub version: Version,
    pub validate: Validate,
    /// Returns the `data_dir` of a configuration, which may be incomplete.
    pub read_data_dir: fn(&ToValidate) -> Result<String, String>,
    pub read_services: ReadServices,
    /// Replaces the address templates in a text.
    pub expand_address: fn(&str) -> Result<String, String>,
    /// The path of this binary, for child processes that must start in it; `None` starts them directly.
    pub itself: Option<&'static str>,
    /// Name and synopsis of commands that are implemented elsewhere (`agent`), for the usage text.
    pub elsewhere: Vec<(&'static str, &'static str)>,
    /// Commands of other crates, because they need the code of a server or an agent.
    pub added: commands::Table,
}

/// One command, or a group when `run` is absent.
#[derive(Clone, Copy, Debug)]
pub struct Command {
    /// `kv get`
    pub path: &'static str,
    pub synopsis: &'static str,
    /// What follows the path in the usage line.
    pub shape: &'static str,
    pub about: &'static str,
    pub flags: &'static [&'static [Flag]],
    pub run: Option<fn(&mut Invocation<'_>) -> Exit>,
}

impl Command {
    pub const fn group(path: &'static str, synopsis: &'static str, about: &'static str) -> Command {
        Command { path, synopsis, shape: "<subcommand> [options] [args]", about, flags: &[], run: None }
    }

    /// A group whose subcommands take no arguments.
    pub const fn group_of_options(path: &'static str, synopsis: &'static str, about: &'static str) -> Command {
        Command { shape: "<subcommand> [options]", ..Command::group(path, synopsis, about) }
    }

    pub fn flags(&self) -> impl Iterator<Item = &'static Flag> + Clone + use<> {
        self.flags.iter().flat_map(|group| group.iter())
    }
}

/// The exit code; `Err` carries the line that explains it.
pub type Exit = Result<i32, CommandError>;

/// An error message, printed to stderr before exiting with `code`.
#[derive(Clone, Debug)]
pub struct CommandError {
    pub text: String,
    pub code: i32,
    pub help: Help,
}

/// Whether the command's help follows an error message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Help {
    No,
    Below,
    /// After a blank line.
    Apart,
}

impl<T: Into<String>> From<T> for CommandError {
    fn from(text: T) -> CommandError {
        CommandError { text: text.into(), code: 1, help: Help::No }
    }
}

impl CommandError {
    pub fn with_help(text: impl Into<String>) -> CommandError {
        CommandError { help: Help::Apart, ..CommandError::from(text.into()) }
    }

    pub fn above_help(text: impl Into<String>) -> CommandError {
        CommandError { help: Help::Below, ..CommandError::from(text.into()) }
    }
}

/// One run of a command: its flags and arguments, its streams, and the client, which is created when it is first
/// needed.
pub struct Invocation<'a> {
    pub program: &'a Program,
    pub io: &'a mut Io,
    pub parsed: Parsed,
    command: &'static Command,
    client: Option<(Client, tokio::runtime::Runtime)>,
}

impl Invocation<'_> {
    pub fn argument(&self, number: usize) -> Option<&str> {
        self.parsed.arguments.get(number).map(String::as_str)
    }

    /// As [`Invocation::argument`], byte for byte.
    pub fn octets(&self, number: usize) -> &[u8] {
        self.parsed.octets.get(number).map(Vec::as_slice).unwrap_or_default()
    }

    /// The value of a flag, or else of an environment variable.
    pub fn setting(&self, flag: &str, variable: &str) -> Option<String> {
        let value = self.parsed.given(flag).or_else(|| self.io.environment.get(variable).map(String::as_str));
        value.filter(|value| !value.is_empty()).map(str::to_owned)
    }

    /// The value of a flag of the kind `Duration`.
    pub fn duration(&self, flag: &str) -> GoDuration {
        GoDuration::parse(self.parsed.text(flag)).unwrap_or_default()
    }

    /// Whether `-format` asks for JSON.
    fn wants_json(&self) -> Result<bool, CommandError> {
        match self.parsed.text("format") {
            "pretty" => Ok(false),
            "json" => Ok(true),
            other => Err(format!("Unknown format: {other}").into()),
        }
    }

    fn say_json(&mut self, value: &impl Serialize) -> Result<(), CommandError> {
        let compact = wire::json::to_string(value).map_err(|error| format!("Error encoding the output: {error}"))?;
        self.io.say(text::indented(&compact, "    "));
        Ok(())
    }

    /// Refuses more than `expected` arguments.
    pub fn at_most(&self, expected: usize) -> Result<(), CommandError> {
        match self.parsed.arguments.len() {
            given if given > expected => Err(format!("Too many arguments (expected {expected}, got {given})").into()),
            _ => Ok(()),
        }
    }

    /// Creates the client from flags and environment. Requests do that themselves; commands call this to fail early.
    pub fn connect(&mut self) -> Result<&Client, CommandError> {
        self.connect_with_prefix("Error connecting to Consul agent")
    }

    pub fn connect_with_prefix(&mut self, words: &str) -> Result<&Client, CommandError> {
        self.ready(words).map(|(client, _)| client)
    }

    fn ready(&mut self, words: &str) -> Result<&(Client, tokio::runtime::Runtime), CommandError> {
        if self.client.is_none() {
            let settings =
                Settings::of(&self.parsed, &self.io.environment).map_err(|error| format!("{words}: {error}"))?;
            for warning in &settings.warnings {
                self.io.log("WARN", "consul-api", warning);
            }
            let client = Client::new(settings).map_err(|error| format!("{words}: {error}"))?;
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            self.client = Some((client, runtime.map_err(|error| format!("{words}: {error}"))?));
        }
        match &self.client {
            Some(ready) => Ok(ready),
            None => Err("no client".into()),
        }
    }

    /// Uses `token` for all further requests, or none if it is empty, regardless of flags and environment.
    pub fn ask_as(&mut self, token: &str) {
        for (flag, variable) in [("token", "CONSUL_HTTP_TOKEN"), ("token-file", "CONSUL_HTTP_TOKEN_FILE")] {
            self.parsed.set(flag, if flag == "token" { token } else { "" });
            self.io.environment.remove(variable);
        }
        self.client = None;
    }

    /// Sends a request to the agent. Error messages start with `words`.
    pub fn ask(&mut self, request: Request, words: &str) -> Result<Answer, CommandError> {
        self.attempt(request)?.map_err(|failure| format!("{words}: {failure}").into())
    }

    /// Like [`Invocation::ask`], for a response in JSON.
    pub fn ask_json<T: DeserializeOwned>(&mut self, request: Request, words: &str) -> Result<T, CommandError> {
        self.ask(request, words)?.json().map_err(|failure| format!("{words}: {failure}").into())
    }

    /// Fails if the agent is too old for `what`. Such an agent would ignore the parameter, and do something else.
    pub fn require_extensions(&mut self, what: &str) -> Result<(), CommandError> {
        match self.attempt(Request::options("/v1/kv-retention/"))? {
            Err(Failure::Status { code: 404, .. }) => {
                Err(format!("Error! {what} needs a newer agent: this one runs Consul or an older Curule").into())
            }
            // The request itself reports other failures.
            _ => Ok(()),
        }
    }

    /// Sends a request to the agent, and leaves error handling to the command.
    pub fn attempt(&mut self, request: Request) -> Result<Result<Answer, Failure>, CommandError> {
        let (client, runtime) = self.ready("Error connecting to Consul agent")?;
        Ok(runtime.block_on(client.ask(request)))
    }

    /// Runs `work` on the runtime, for commands that do several things at a time.
    pub fn block_on<W: Future>(&mut self, work: impl FnOnce(Client) -> W) -> Result<W::Output, CommandError> {
        let (client, runtime) = self.ready("Error connecting to Consul agent")?;
        let client = client.clone();
        Ok(runtime.block_on(async { work(client).await }))
    }

    /// Like [`Invocation::block_on`], but `work` also gets the streams.
    pub fn block_on_with_io<'s, W: Future>(
        &'s mut self,
        work: impl FnOnce(Client, &'s mut Io) -> W,
    ) -> Result<W::Output, CommandError> {
        self.ready("Error connecting to Consul agent")?;
        let Some((client, runtime)) = &self.client else { return Err("no client".into()) };
        let work = work(client.clone(), self.io);
        Ok(runtime.block_on(work))
    }

    /// Whether a read may be answered by any server: adds `stale` to a request.
    pub fn stale(&self) -> bool {
        self.parsed.bool("stale")
    }

    pub fn help(&self) -> String {
        help(self.program, self.command)
    }

    /// Text from a file or from stdin (`-`).
    pub fn file(&mut self, path: &str) -> Result<String, String> {
        match path {
            "" => Err("Failed to load data: must specify a file path or '-' for stdin".to_owned()),
            "-" => self.data("-"),
            path => self.data(&format!("@{path}")),
        }
    }

    /// Text given as is, from a file (`@path`) or from stdin (`-`).
    pub fn data(&mut self, given: &str) -> Result<String, String> {
        let bytes = self.data_bytes(given)?;
        match hcl::decode(&bytes) {
            Ok(text) => Ok(text.into_owned()),
            Err(error) => Err(format!("{}: {error}", given.strip_prefix('@').unwrap_or("stdin"))),
        }
    }

    /// As [`Invocation::data`], for bytes that need not be text.
    pub fn data_bytes(&mut self, given: &str) -> Result<Vec<u8>, String> {
        match given.strip_prefix('@') {
            Some(path) => {
                std::fs::read(path).map_err(|error| format!("Failed to read file: open {path}: {}", go::reason(&error)))
            }
            None if given == "-" => {
                let mut bytes = Vec::new();
                let read = self.io.input.as_mut().take(DATA_BYTES_MAX).read_to_end(&mut bytes);
                read.map_err(|error| format!("Failed to read stdin: {}", go::reason(&error)))?;
                Ok(bytes)
            }
            None => Ok(given.as_bytes().to_vec()),
        }
    }
}

/// The most bytes that are read from stdin as data.
const DATA_BYTES_MAX: u64 = 1 << 30;

/// The command line, split as Consul does it.
#[derive(Debug, Default)]
struct CommandLine {
    help: bool,
    version: bool,
    /// A flag comes before the subcommand.
    stray_flag: bool,
    subcommand: String,
    rest: Vec<String>,
}

impl CommandLine {
    fn read(added: commands::Table, arguments: &[String]) -> CommandLine {
        let mut asked = CommandLine::default();
        let mut position = 0;
        while let Some(argument) = arguments.get(position) {
            let here = position;
            position += 1;
            match argument.as_str() {
                "--" => break,
                "-h" | "-help" | "--help" => asked.help = true,
                "-v" | "-version" | "--version" if asked.subcommand.is_empty() => asked.version = true,
                _ if !asked.subcommand.is_empty() || argument.is_empty() => {}
                flag if flag.starts_with('-') => asked.stray_flag = true,
                _ => {
                    let words = arguments[here..].iter().map_while(|word| {
                        let ends = word.is_empty() || word.starts_with('-') || word.contains(' ');
                        (!ends).then_some(word.as_str())
                    });
                    let words: Vec<&str> = words.collect();
                    if words.is_empty() {
                        // Compat: `"kv get"` as one argument is not a command.
                        return asked;
                    }
                    let known = |length: &usize| commands::find(added, &words[..*length].join(" ")).is_some();
                    let length = (1..=words.len()).rev().find(known).unwrap_or(1);
                    asked.subcommand = words[..length].join(" ");
                    position = here + length;
                    asked.rest = arguments[position..].to_vec();
                }
            }
        }
        asked
    }
}

/// Runs a command line (without the program's name) and returns the exit code.
pub fn run(program: &Program, given: &[OsString], io: &mut Io) -> i32 {
    let arguments: Vec<String> = given.iter().map(|argument| argument.to_string_lossy().into_owned()).collect();
    let asked = CommandLine::read(program.added, &arguments);
    if asked.version {
        return run_command(program, commands::VERSION, &[], &[], io);
    }
    if asked.help && asked.subcommand.is_empty() {
        io.say(usage(program));
        return 0;
    }
    if commands::is_unsupported(&asked.subcommand) {
        io.complain(format_args!("The command {:?} is not supported yet", asked.subcommand));
        return 1;
    }
    let Some(command) = commands::find(program.added, &asked.subcommand) else {
        io.complain(usage(program));
        if !asked.subcommand.is_empty() {
            io.complain(unknown_command(program, "", &asked.subcommand));
        }
        return 127;
    };
    if asked.help {
        io.say(help_with_subcommands(program, command));
        return 0;
    }
    if asked.stray_flag {
        io.complain(
            "Invalid flags before the subcommand. If these flags are for\nthe subcommand, please put them after the \
             subcommand.\n",
        );
        io.complain(help_with_subcommands(program, command));
        return 1;
    }
    run_command(program, command, &asked.rest, given, io)
}

/// `arguments` are those after the command. `given` is the whole command line in its original bytes; it ends with the
/// same arguments.
fn run_command(
    program: &Program,
    command: &'static Command,
    arguments: &[String],
    given: &[OsString],
    io: &mut Io,
) -> i32 {
    let Some(run) = command.run else {
        io.complain(help_with_subcommands(program, command));
        if let Some(word) = arguments.first().filter(|word| !word.starts_with('-')) {
            io.complain(format_args!("\n{}", unknown_command(program, command.path, word)));
        }
        return 1;
    };
    let mut parsed = match parse(command, arguments) {
        Ok(parsed) => parsed,
        Err(fault) => {
            let error = fault.to_string();
            io.complain(&error);
            match suggestion::for_flag(&fault, command.flags()) {
                Some(question) => io.complain(question),
                None => drop(io.err.write_all(flags::defaults(command.flags()).as_bytes())),
            }
            if let Some(echo) = commands::flag_error_echo(command.path, &error) {
                io.complain(echo);
            }
            return commands::flag_error_code(command.path);
        }
    };
    let octets = given[given.len() - parsed.arguments.len()..].iter();
    parsed.octets = octets.map(|argument| argument.as_encoded_bytes().to_vec()).collect();
    let mut invocation = Invocation { program, io, parsed, command, client: None };
    match run(&mut invocation) {
        Ok(code) => code,
        Err(complaint) => {
            invocation.io.complain(&complaint.text);
            if complaint.help != Help::No {
                let gap = if complaint.help == Help::Apart { "\n" } else { "" };
                let help = invocation.help();
                invocation.io.complain(format_args!("{gap}{help}"));
            }
            complaint.code
        }
    }
}

fn parse(command: &Command, arguments: &[String]) -> Result<Parsed, Fault> {
    let parsed = flags::parse(command.flags(), arguments)?;
    if parsed.arguments.len() < 2 || !commands::takes_late_flags(command.path) {
        return Ok(parsed);
    }

    let mut reordered = arguments.to_vec();
    reordered[arguments.len() - parsed.arguments.len()..].rotate_left(1);
    flags::parse(command.flags(), &reordered)
}

/// Names a word that is no command of this group, and the one that it may mean.
fn unknown_command(program: &Program, group: &str, word: &str) -> String {
    let paths = commands::all(program.added).map(|command| command.path);
    let paths = paths.chain(program.elsewhere.iter().map(|(name, _)| *name));
    let parts = paths.map(|path| path.rsplit_once(' ').unwrap_or(("", path)));

    let meant = suggestion::closest(word, parts.filter(|(parent, _)| *parent == group).map(|(_, name)| name));
    let question = meant.map(|meant| format!(" Did you mean {meant:?}?")).unwrap_or_default();
    format!("Unknown command {}.{question}", go::quote(word))
}

/// The list of commands.
fn usage(program: &Program) -> String {
    let mut listed: Vec<(&str, &str)> = program.elsewhere.clone();
    listed.extend(
        commands::all(program.added)
            .filter(|command| !command.path.contains(' '))
            .map(|command| (command.path, command.synopsis)),
    );
    listed.sort_unstable();
    let mut out =
        format!("Usage: {} [--version] [--help] <command> [<args>]\n\nAvailable commands are:\n", program.name);
    list(&listed, &mut out);
    out
}

/// Appends a table of names and descriptions, indented by four spaces.
fn list(entries: &[(&str, &str)], out: &mut String) {
    let width = entries.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    for (name, synopsis) in entries {
        let _ = writeln!(out, "    {name:width$}    {synopsis}");
    }
}

/// The width of flag descriptions.
pub const USAGE_WIDTH: usize = 67;

fn help(program: &Program, command: &Command) -> String {
    let mut out = format!("Usage: {} {} {}\n\n", program.name, command.path, command.shape).replace(" \n", "\n");
    for line in command.about.lines() {
        let _ =
            if line.is_empty() { writeln!(out) } else { writeln!(out, "  {}", line.replace("{name}", &program.name)) };
    }
    if !command.about.is_empty() {
        out.push('\n');
    }
    let is_http = |flag: &&Flag| CLIENT.iter().chain(SERVER).any(|other| other.name == flag.name);
    let mut http: Vec<&Flag> = command.flags().filter(|flag| !flag.is_hidden).filter(is_http).collect();
    let mut own: Vec<&Flag> = command.flags().filter(|flag| !flag.is_hidden && !is_http(flag)).collect();
    for (title, flags) in [("Command Options", &mut own), ("HTTP API Options", &mut http)] {
        if flags.is_empty() {
            continue;
        }
        flags.sort_by_key(|flag| flag.name);
        let _ = writeln!(out, "{title}\n");
        for flag in flags.iter() {
            let (placeholder, usage) = flag.shown();
            let value = if placeholder.is_empty() { String::new() } else { format!("=<{placeholder}>") };
            let _ = writeln!(out, "  -{}{value}\n{}\n", flag.name, wrapped(&usage, USAGE_WIDTH, "     "));
        }
    }
    out.trim_end_matches('\n').to_owned()
}

fn help_with_subcommands(program: &Program, command: &Command) -> String {
    let mut out = help(program, command);
    let depth = command.path.split(' ').count();
    let below = commands::all(program.added).filter(|other| {
        let inside = other.path.strip_prefix(command.path).is_some_and(|rest| rest.starts_with(' '));
        inside && other.path.split(' ').count() == depth + 1
    });
    let mut below: Vec<(&str, &str)> =
        below.map(|other| (other.path.rsplit(' ').next().unwrap_or_default(), other.synopsis)).collect();
    if !below.is_empty() {
        below.sort_unstable();
        out.push_str("\n\nSubcommands:\n");
        list(&below, &mut out);
        out.pop();
    }
    out
}

/// Wraps `text` to lines of at most `width` columns, each after `indent`.
#[must_use]
pub fn wrapped(text: &str, width: usize, indent: &str) -> String {
    let mut out = String::from(indent);
    let mut length = 0;
    for word in text.split_whitespace() {
        if length > 0 && length + 1 + word.len() > width {
            out.push('\n');
            out.push_str(indent);
            length = 0;
        }
        if length > 0 {
            out.push(' ');
            length += 1;
        }
        out.push_str(word);
        length += word.len();
    }
    out
}

#[cfg(test)]
mod tests;
