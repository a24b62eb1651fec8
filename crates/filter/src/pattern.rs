//! Regular expressions of `matches`: Go's syntax, run by the `regex` crate.
//!
//! Both engines match in linear time. This module translates a pattern from Go's syntax to that of the `regex` crate.
//! It reads the text in the same order as Go's `regexp/syntax`, so it refuses the same patterns with the same errors.
//! Syntax that only the `regex` crate knows (edges of words `\<`, set operations in classes, Unicode `\d`) cannot get
//! through, since every character of the output is written here.
//!
//! Invariants:
//! - Only the result of matching stays the same: groups lose their names, lazy marks are dropped.
//! - The memory for all patterns of an expression is bounded, no matter how many there are.
//!
//! Different from Go, all rare:
//! - A pattern with `\B` that consumes no character also matches inside a non-ASCII one.
//! - `\p{...}` also takes the short names of scripts, and the Unicode versions of the engines differ.
//! - Groups nest 100 deep, not 1000; "expression too large" has another threshold.

mod class;
mod escape;

use std::collections::BTreeSet;

use go::quote;
use regex::bytes::{Regex, RegexBuilder};

use self::class::Property;
use crate::Error;

/// Memory limit for one compiled pattern. `\S{1000}` fits, and Go allows no more than 1000 repetitions.
const MAX_COMPILED_BYTES: usize = 10 * 1024 * 1024;
/// Memory limit for all patterns of one expression, which get equal shares.
const MAX_COMPILED_BYTES_TOTAL: usize = 32 * 1024 * 1024;
/// The maximum number of named Unicode classes per expression. Each expands to hundreds of ranges before compilation.
const MAX_PROPERTIES: usize = 1000;
/// The maximum number of wide classes that ignore case, per filter. Folding one can take milliseconds.
const MAX_FOLDED_CLASSES: usize = 64;
/// Go's engine refuses more repetitions than this, nested ones multiplied.
const MAX_REPEAT: u32 = 1000;
/// Deepest nesting of groups and repetitions. Go allows 1000, but the compiler of the `regex` crate recurses.
const MAX_HEIGHT: usize = 100;
/// The limit for the `regex` crate, which also counts the alternations and sequences in between.
const ENGINE_NEST_LIMIT: u32 = 1000;

const TOO_LARGE: &str = "expression too large";

/// Compiles the patterns of one expression.
#[derive(Debug)]
pub(crate) struct Compiler {
    /// Memory limit for each pattern.
    share: usize,
    properties: usize,
    /// Wide classes after an `i` flag.
    folded_classes: usize,
    /// Names of Unicode classes that were found to exist.
    known: BTreeSet<String>,
}

impl Compiler {
    /// For an expression with this many patterns.
    pub(crate) fn new(patterns: usize) -> Self {
        let share = (MAX_COMPILED_BYTES_TOTAL / patterns.max(1)).min(MAX_COMPILED_BYTES);
        Compiler { share, properties: 0, folded_classes: 0, known: BTreeSet::new() }
    }

    pub(crate) fn compile(&mut self, text: &str) -> Result<Regex, Error> {
        self.build(text, MAX_FOLDED_CLASSES).map_err(|why| {
            Error(format!("Failed to compile regular expression {}: error parsing regexp: {why}", quote(text)))
        })
    }

    /// Refuses what Go's engine refuses, without keeping anything.
    pub(crate) fn check(&mut self, text: &str) -> Result<(), Error> {
        self.build(text, usize::MAX).map(drop).map_err(|why| Error(format!("error parsing regexp: {why}")))
    }

    pub(crate) fn check_syntax(&mut self, text: &str) -> Result<(), Error> {
        Reader::new(text, self).read().map(drop).map_err(|why| Error(format!("error parsing regexp: {why}")))
    }

    fn build(&mut self, text: &str, folded_classes_max: usize) -> Result<Regex, String> {
        let ours = Reader::new(text, self).read()?;
        if self.folded_classes > folded_classes_max {
            return Err(refusal(TOO_LARGE, text));
        }
        RegexBuilder::new(&ours)
            .size_limit(self.share)
            .dfa_size_limit(self.share)
            .nest_limit(ENGINE_NEST_LIMIT)
            .build()
            .map_err(|_| refusal(TOO_LARGE, text))
    }
}

/// An error with its place in the pattern, in Go's format.
fn refusal(what: &str, place: &str) -> String {
    format!("{what}: `{place}`")
}

/// An open group, or the whole pattern, with the maxima of its finished parts.
#[derive(Debug, Default)]
struct Group {
    /// Where it starts in the output.
    start: usize,
    /// The largest number of repetitions inside, nested ones multiplied.
    weight: u32,
    height: usize,
}

/// The last part, which a repetition would apply to, with its place in the output.
#[derive(Debug)]
struct Atom {
    start: usize,
    end: usize,
    repeated: bool,
    weight: u32,
    height: usize,
}

struct Reader<'t, 'c> {
    whole: &'t str,
    rest: &'t str,
    out: String,
    /// The whole pattern, then the groups that are open.
    groups: Vec<Group>,
    atom: Option<Atom>,
    /// The text from the previous repetition on, if that ends right here.
    repetition: Option<&'t str>,
    /// Whether an `i` flag has been set anywhere so far.
    may_fold: bool,
    compiler: &'c mut Compiler,
}

impl<'t, 'c> Reader<'t, 'c> {
    fn new(whole: &'t str, compiler: &'c mut Compiler) -> Self {
        let groups = vec![Group::default()];
        Reader {
            whole,
            rest: whole,
            out: String::new(),
            groups,
            atom: None,
            repetition: None,
            may_fold: false,
            compiler,
        }
    }

    fn read(mut self) -> Result<String, String> {
        while let Some(next) = self.rest.chars().next() {
            let before = self.rest;
            let mut repetition = None;
            match next {
                '*' | '+' | '?' => {
                    repetition = Some(before);
                    self.repeat(1, None)?;
                }
                '{' => match Count::read(before) {
                    Some(count) => {
                        repetition = Some(before);
                        self.repeat(count.length, Some(count))?;
                    }
                    None => self.literal(next),
                },
                '(' => self.open()?,
                ')' => self.close()?,
                '|' => {
                    self.settle();
                    self.copy(1);
                }
                '^' | '$' | '.' => {
                    let start = self.out.len();
                    self.copy(1);
                    self.part(start);
                }
                '[' => self.class()?,
                '\\' => self.escape()?,
                other => self.literal(other),
            }
            self.repetition = repetition;
        }
        if self.groups.len() > 1 {
            return Err(refusal("missing closing )", self.whole));
        }
        Ok(self.out)
    }

    /// Takes and writes bytes that mean the same in both syntaxes.
    fn copy(&mut self, length: usize) {
        let (text, rest) = self.rest.split_at(length);
        self.out.push_str(text);
        self.rest = rest;
    }

    /// Takes the next character, which stands for itself.
    fn literal(&mut self, character: char) {
        let start = self.out.len();
        self.out.push_str(&regex::escape(character.encode_utf8(&mut [0; 4])));
        self.rest = &self.rest[character.len_utf8()..];
        self.part(start);
    }

    /// Marks the output from `start` as the operand of any following repetition.
    fn part(&mut self, start: usize) {
        self.settle();
        self.atom = Some(Atom { start, end: self.out.len(), repeated: false, weight: 1, height: 1 });
    }

    /// Closes the last part, so that no repetition can apply to it.
    fn settle(&mut self) {
        if let Some(atom) = self.atom.take()
            && let Some(group) = self.groups.last_mut()
        {
            group.weight = group.weight.max(atom.weight);
            group.height = group.height.max(atom.height);
        }
    }

    fn repeat(&mut self, length: usize, count: Option<Count>) -> Result<(), String> {
        let before = self.rest;
        let (operator, rest) = before.split_at(length);
        let written = |rest: &str, from: &'t str| &from[..from.len() - rest.len()];
        if count.is_some_and(|count| !count.fits()) {
            return Err(refusal("invalid repeat count", operator));
        }
        self.rest = rest.strip_prefix('?').unwrap_or(rest);
        if let Some(last) = self.repetition {
            return Err(refusal("invalid nested repetition operator", written(self.rest, last)));
        }
        let Some(atom) = &mut self.atom else {
            return Err(refusal("missing argument to repetition operator", written(self.rest, before)));
        };
        // If flags stand between two repetitions of the same part, Go nests the repetitions.
        if atom.repeated {
            self.out.insert(atom.end, ')');
            self.out.insert_str(atom.start, "(?:");
            atom.end += 4;
            atom.height += 1;
        }
        self.out.insert_str(atom.end, operator);
        atom.end += operator.len();
        atom.repeated = true;
        atom.height += 1;
        if let Some(count) = count {
            atom.weight = count.times(atom.weight);
            if atom.weight > MAX_REPEAT {
                return Err(refusal("invalid repeat count", written(self.rest, before)));
            }
        }
        self.bounded(self.atom.as_ref().map_or(0, |atom| atom.height))
    }

    fn bounded(&self, height: usize) -> Result<(), String> {
        if height > MAX_HEIGHT { Err(refusal("expression nests too deeply", self.whole)) } else { Ok(()) }
    }

    /// Parses a group or a flag setting, starting at its `(`.
    fn open(&mut self) -> Result<(), String> {
        let before = self.rest;
        if !before.starts_with("(?") {
            self.rest = &before[1..];
            self.enter("(?:");
            return Ok(());
        }
        // Compat: `(?P<` needs one more character after it to count as a name, `(?<` too.
        let name = (before.strip_prefix("(?P<").or_else(|| before.strip_prefix("(?<"))).filter(|name| !name.is_empty());
        if let Some(name) = name {
            let Some(end) = name.find('>') else { return Err(refusal("invalid named capture", before)) };
            let after = &name[end + 1..];
            if end == 0 || !name[..end].bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
                return Err(refusal("invalid named capture", &before[..before.len() - after.len()]));
            }
            self.rest = after;
            self.enter("(?:");
            return Ok(());
        }
        self.flags(before)
    }

    /// `(?flags)` and `(?flags:`. Rewritten, since the `regex` crate accepts neither repeated flags nor an empty list.
    fn flags(&mut self, before: &'t str) -> Result<(), String> {
        let (mut on, mut off) = (BTreeSet::new(), None::<BTreeSet<char>>);
        let mut chars = before[2..].char_indices();
        let mut end = before.len();
        for (at, flag) in chars.by_ref() {
            end = 2 + at + flag.len_utf8();
            match flag {
                'i' | 'm' | 's' | 'U' => {
                    off.as_mut().unwrap_or(&mut on).insert(flag);
                }
                '-' if off.is_none() => off = Some(BTreeSet::new()),
                ':' | ')' if !off.as_ref().is_some_and(BTreeSet::is_empty) => {
                    let off = off.unwrap_or_default();
                    self.may_fold |= on.contains(&'i');
                    let mut flags: String = on.difference(&off).collect();
                    if !off.is_empty() {
                        flags.push('-');
                        flags.extend(&off);
                    }
                    self.rest = &before[end..];
                    if flag == ':' {
                        self.enter(&format!("(?{flags}:"));
                    } else if !flags.is_empty() {
                        self.out.push_str(&format!("(?{flags})"));
                    }
                    return Ok(());
                }
                _ => break,
            }
        }
        Err(refusal("invalid or unsupported Perl syntax", &before[..end]))
    }

    fn enter(&mut self, opening: &str) {
        self.settle();
        self.groups.push(Group { start: self.out.len(), weight: 1, height: 0 });
        self.out.push_str(opening);
    }

    fn close(&mut self) -> Result<(), String> {
        self.settle();
        let group = match self.groups.pop() {
            Some(group) if !self.groups.is_empty() => group,
            _ => return Err(refusal("unexpected )", self.whole)),
        };
        self.copy(1);
        let Group { start, weight, height } = group;
        let height = height + 1;
        self.atom = Some(Atom { start, end: self.out.len(), repeated: false, weight, height });
        self.bounded(height)
    }

    fn property(&mut self) -> Result<Option<Property>, String> {
        let property = Property::read(&mut self.rest, self.compiler)?;
        self.compiler.folded_classes += usize::from(self.may_fold && property.is_some());
        Ok(property)
    }
}

/// `{n}`, `{n,}` or `{n,m}`.
#[derive(Debug, Clone, Copy)]
struct Count {
    least: u32,
    most: Option<u32>,
    length: usize,
}

impl Count {
    /// Parses the count that starts at this `{`. Returns `None` if there is none, in which case the brace is a literal.
    fn read(text: &str) -> Option<Self> {
        let end = text.find('}')?;
        let body = &text[1..end];
        let number = |text: &str| {
            let leading_zero = text.len() > 1 && text.starts_with('0');
            let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
            // A number that does not fit is above the limit in any case.
            (digits && !leading_zero).then(|| text.parse().unwrap_or(u32::MAX))
        };
        let (least, most) = match body.split_once(',') {
            None => (number(body)?, Some(number(body)?)),
            Some((least, "")) => (number(least)?, None),
            Some((least, most)) => (number(least)?, Some(number(most)?)),
        };
        Some(Count { least, most, length: end + 1 })
    }

    fn fits(self) -> bool {
        self.least <= MAX_REPEAT && self.most.is_none_or(|most| most <= MAX_REPEAT && self.least <= most)
    }

    /// The weight of a part after this repetition, if it was `weight` before. Compat: `{0}` resets it.
    fn times(self, weight: u32) -> u32 {
        match self.most.unwrap_or(self.least) {
            0 if self.most.is_some() => 1,
            factor => weight.saturating_mul(factor.max(1)),
        }
    }
}
