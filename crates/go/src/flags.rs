//! Parses flags like Go's `flag` package, with the same errors.
//!
//! Invariants: `-x` and `--x` are the same flag. A value follows as `-x v` or `-x=v`, for a bool only as `-x=v`. Flags
//! end at the first argument that is not one, or at `--`, which is dropped. Every value is checked when it is read, so
//! the getters of [`Parsed`] cannot fail.
//! Not here: which flags a command has, and what they mean.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use crate::{duration, parse_bool, parse_int, parse_signed_decimal, parse_uint, quote};

/// The type of a flag's value. It decides what is accepted, how Go words an error, and what the usage shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Bool,
    Text,
    Int,
    Uint,
    Duration,
    /// A string flag that can be repeated.
    List,
    /// A repeatable `key=value`.
    Map,
    /// The kinds from here on distinguish a missing flag from one with the zero value.
    MaybeBool,
    MaybeText,
    /// Decimal only, without a prefix such as `0x`.
    MaybeInt,
    MaybeUint,
    MaybeDuration,
}

impl Kind {
    fn is_bool(self) -> bool {
        matches!(self, Kind::Bool | Kind::MaybeBool)
    }

    /// What the usage shows for the value, unless the flag's text names it in backquotes.
    fn placeholder(self) -> &'static str {
        match self {
            Kind::Bool | Kind::MaybeBool => "",
            Kind::Text => "string",
            Kind::Int => "int",
            Kind::Uint => "uint",
            Kind::Duration => "duration",
            _ => "value",
        }
    }

    fn refusal(self, value: &str) -> Option<String> {
        let short = |is_out_of_range| if is_out_of_range { "value out of range" } else { "parse error" }.to_owned();
        match self {
            Kind::Text | Kind::MaybeText | Kind::List => None,
            Kind::Bool => parse_bool(value).err().map(|_| short(false)),
            Kind::MaybeBool => parse_bool(value).err().map(|fault| fault.to_string()),
            Kind::Int => parse_int(value).err().map(|fault| short(fault.is_out_of_range)),
            Kind::MaybeInt => parse_signed_decimal(value).err().map(|fault| fault.to_string()),
            Kind::Uint => parse_uint(value, 64).err().map(|fault| short(fault.is_out_of_range)),
            Kind::MaybeUint => parse_uint(value, 64).err().map(|fault| fault.to_string()),
            Kind::Duration => duration::parse(value).err().map(|_| short(false)),
            Kind::MaybeDuration => duration::parse(value).err().map(|fault| fault.to_string()),
            Kind::Map => (!value.contains('=')).then(|| format!("Missing \"=\" value in argument: {value}")),
        }
    }
}

/// One flag of a command.
#[derive(Clone, Copy, Debug)]
pub struct Flag {
    pub name: &'static str,
    pub kind: Kind,
    /// As it would be written on the command line; empty is the zero value.
    pub default: &'static str,
    pub usage: &'static str,
    /// Accepted, but left out of the help: flags that have been replaced.
    pub is_hidden: bool,
}

impl Flag {
    pub const fn new(name: &'static str, kind: Kind, usage: &'static str) -> Flag {
        Flag { name, kind, default: "", usage, is_hidden: false }
    }

    pub const fn hidden(self) -> Flag {
        Flag { is_hidden: true, ..self }
    }

    pub const fn or(self, default: &'static str) -> Flag {
        Flag { default, ..self }
    }

    /// The placeholder of the value, and the usage without its backquotes.
    pub fn shown(&self) -> (String, String) {
        let mut parts = self.usage.splitn(3, '`');
        match (parts.next(), parts.next(), parts.next()) {
            (Some(before), Some(name), Some(after)) => (name.to_owned(), format!("{before}{name}{after}")),
            _ => (self.kind.placeholder().to_owned(), self.usage.to_owned()),
        }
    }
}

/// A parsed command line.
#[derive(Clone, Debug, Default)]
pub struct Parsed {
    given: Vec<(&'static str, String)>,
    defaults: BTreeMap<&'static str, &'static str>,
    pub arguments: Vec<String>,
    /// The arguments as bytes: names and values of keys need not be UTF-8.
    pub octets: Vec<Vec<u8>>,
}

impl Parsed {
    /// The last value given, or `None` when the flag is absent.
    pub fn given(&self, name: &str) -> Option<&str> {
        self.given.iter().rev().find(|(flag, _)| *flag == name).map(|(_, value)| value.as_str())
    }

    /// As if the flag had been given once more.
    pub fn set(&mut self, name: &'static str, value: &str) {
        self.given.push((name, value.to_owned()));
    }

    /// The last value given for any of `names`, which are aliases of one flag.
    pub fn given_last(&self, names: &[&str]) -> Option<&str> {
        self.given.iter().rev().find(|(flag, _)| names.contains(flag)).map(|(_, value)| value.as_str())
    }

    pub fn text(&self, name: &str) -> &str {
        self.given(name).or_else(|| self.defaults.get(name).copied()).unwrap_or_default()
    }

    pub fn bool(&self, name: &str) -> bool {
        parse_bool(self.text(name)).unwrap_or(false)
    }

    pub fn int(&self, name: &str) -> i64 {
        parse_int(self.text(name)).unwrap_or(0)
    }

    pub fn uint(&self, name: &str) -> u64 {
        parse_uint(self.text(name), 64).unwrap_or(0)
    }

    pub fn list(&self, name: &str) -> Vec<String> {
        self.lists(&[name])
    }

    /// All values given to any of `names`, in the order given.
    pub fn lists(&self, names: &[&str]) -> Vec<String> {
        self.given.iter().filter(|(flag, _)| names.contains(flag)).map(|(_, value)| value.clone()).collect()
    }

    pub fn map(&self, name: &str) -> BTreeMap<String, String> {
        let pairs = self.given.iter().filter(|(flag, _)| *flag == name).filter_map(|(_, value)| value.split_once('='));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }
}

/// Why a command line cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// `-h` or `-help` was given, and the command has no such flag.
    Help,
    /// A flag with this name does not exist.
    Unknown(String),
    /// An error with Go's message. Go prints [`defaults`] after it.
    Refused(String),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Help => f.write_str("flag: help requested"),
            Fault::Unknown(name) => write!(f, "flag provided but not defined: -{name}"),
            Fault::Refused(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for Fault {}

/// Reads a command line.
pub fn parse<'a>(flags: impl Iterator<Item = &'a Flag> + Clone, arguments: &[String]) -> Result<Parsed, Fault> {
    let mut parsed = Parsed::default();
    for flag in flags.clone() {
        parsed.defaults.insert(flag.name, flag.default);
    }
    let mut rest = arguments.iter();
    while let Some(argument) = rest.as_slice().first() {
        let Some(body) = argument.strip_prefix('-').filter(|body| !body.is_empty()) else { break };
        rest.next();
        if argument == "--" {
            break;
        }
        let body = body.strip_prefix('-').unwrap_or(body);
        if body.starts_with(['-', '=']) {
            return Err(Fault::Refused(format!("bad flag syntax: {argument}")));
        }
        let (name, inline) = match body.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (body, None),
        };
        let Some(flag) = flags.clone().find(|flag| flag.name == name) else {
            let is_help = matches!(name, "h" | "help");
            return Err(if is_help { Fault::Help } else { Fault::Unknown(name.to_owned()) });
        };
        let value = match inline {
            Some(value) => value,
            None if flag.kind.is_bool() => "true",
            None => rest.next().ok_or_else(|| Fault::Refused(format!("flag needs an argument: -{name}")))?,
        };
        if let Some(refusal) = flag.kind.refusal(value) {
            let what = if flag.kind.is_bool() {
                format!("invalid boolean value {} for -{name}", quote(value))
            } else {
                format!("invalid value {} for flag -{name}", quote(value))
            };
            return Err(Fault::Refused(format!("{what}: {refusal}")));
        }
        parsed.given.push((flag.name, value.to_owned()));
    }
    parsed.arguments = rest.cloned().collect();
    Ok(parsed)
}

/// The list of flags that Go prints under an error.
pub fn defaults<'a>(flags: impl Iterator<Item = &'a Flag>) -> String {
    let mut out = String::from("Usage:\n");
    let mut sorted: Vec<&Flag> = flags.collect();
    sorted.sort_by_key(|flag| flag.name);
    for flag in sorted {
        let (placeholder, usage) = flag.shown();
        let mut line = format!("  -{}", flag.name);
        if !placeholder.is_empty() {
            let _ = write!(line, " {placeholder}");
        }
        let gap = if line.len() <= 4 { "\t" } else { "\n    \t" };
        let _ = write!(out, "{line}{gap}{}", usage.replace('\n', "\n    \t"));
        if !flag.default.is_empty() {
            let _ = match flag.kind {
                Kind::Text => write!(out, " (default {})", quote(flag.default)),
                _ => write!(out, " (default {})", flag.default),
            };
        }
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::{Fault, Flag, Kind, Parsed, defaults, parse};

    const FLAGS: &[Flag] = &[
        Flag::new("base64", Kind::Bool, "Encode."),
        Flag::new("shell", Kind::Bool, "Use a shell.").or("true"),
        Flag::new("separator", Kind::Text, "Between keys.").or("/"),
        Flag::new("n", Kind::Int, "How many.").or("1"),
        Flag::new("flags", Kind::Uint, "Opaque."),
        Flag::new("timeout", Kind::Duration, "How long."),
        Flag::new("tag", Kind::List, "A tag."),
        Flag::new("node-meta", Kind::Map, "A `key=value` pair."),
        Flag::new("stale", Kind::MaybeBool, "Any server."),
        Flag::new("port", Kind::MaybeInt, "A port."),
        Flag::new("min-quorum", Kind::MaybeUint, "Servers."),
        Flag::new("threshold", Kind::MaybeDuration, "Time."),
    ];

    fn read(line: &str) -> Result<Parsed, Fault> {
        let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        parse(FLAGS.iter(), &arguments)
    }

    #[test]
    fn values_follow_or_are_joined() {
        let parsed = read("-separator : --tag=a --tag b -node-meta k=v=w -base64 key -shell=false").unwrap();
        assert_eq!(parsed.text("separator"), ":");
        assert_eq!(parsed.list("tag"), ["a", "b"]);
        assert_eq!(parsed.map("node-meta")["k"], "v=w");
        assert!(parsed.bool("base64"));
        assert!(parsed.bool("shell"), "what follows the first argument is no flag");
        assert_eq!(parsed.arguments, ["key", "-shell=false"]);
    }

    #[test]
    fn help_is_recognized_in_flag_position() {
        for line in ["-h", "-base64 --help", "-help=1"] {
            assert_eq!(read(line).unwrap_err(), Fault::Help);
        }
        assert_eq!(read("-separator -h").unwrap().text("separator"), "-h");
    }

    #[test]
    fn two_dashes_end_the_flags_and_one_is_an_argument() {
        assert_eq!(read("-base64 -- -h").unwrap().arguments, ["-h"]);
        assert_eq!(read("-base64 - -n").unwrap().arguments, ["-", "-n"]);
    }

    #[test]
    fn defaults_apply_to_absent_flags() {
        let parsed = read("-n 0x10").unwrap();
        assert_eq!((parsed.int("n"), parsed.uint("flags"), parsed.text("separator")), (16, 0, "/"));
        assert_eq!(parsed.given("stale"), None);
        assert_eq!(read("-flags 1_000").unwrap().uint("flags"), 1000);
        assert_eq!(read("-n=-9223372036854775808").unwrap().int("n"), i64::MIN);
    }

    #[test]
    fn errors_match_go() {
        for (line, text) in [
            ("-zork", "flag provided but not defined: -zork"),
            ("--zork=1", "flag provided but not defined: -zork"),
            ("---x", "bad flag syntax: ---x"),
            ("-=x", "bad flag syntax: -=x"),
            ("-timeout", "flag needs an argument: -timeout"),
            ("-timeout=a", "invalid value \"a\" for flag -timeout: parse error"),
            ("-n=99999999999999999999", "invalid value \"99999999999999999999\" for flag -n: value out of range"),
            ("-flags=-1", "invalid value \"-1\" for flag -flags: parse error"),
            ("-base64=x", "invalid boolean value \"x\" for -base64: parse error"),
            ("-stale=x", "invalid boolean value \"x\" for -stale: strconv.ParseBool: parsing \"x\": invalid syntax"),
            ("-port 0x1", "invalid value \"0x1\" for flag -port: strconv.Atoi: parsing \"0x1\": invalid syntax"),
            (
                "-min-quorum=x",
                "invalid value \"x\" for flag -min-quorum: strconv.ParseUint: parsing \"x\": invalid syntax",
            ),
            ("-threshold=x", "invalid value \"x\" for flag -threshold: time: invalid duration \"x\""),
            ("-node-meta=x", "invalid value \"x\" for flag -node-meta: Missing \"=\" value in argument: x"),
        ] {
            assert_eq!(read(line).unwrap_err().to_string(), text, "{line}");
        }
    }

    #[test]
    fn the_list_under_an_error_is_sorted_and_shows_defaults() {
        let shown = defaults(FLAGS[2..4].iter().chain(&FLAGS[7..8]).chain(&FLAGS[..1]));
        assert_eq!(
            shown,
            "Usage:\n  -base64\n    \tEncode.\n  -n int\n    \tHow many. (default 1)\n  -node-meta key=value\n    \tA \
             key=value pair.\n  -separator string\n    \tBetween keys. (default \"/\")\n"
        );
    }
}
