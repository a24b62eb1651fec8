//! Letter case and classes of characters, fixed at Unicode 17.
//!
//! Rust's own tables change with the compiler: Unicode 18 gave 20 more letters a lower case. Letter case decides whether
//! two names are the same, so servers from two compilers would apply one log differently.
//!
//! Invariants: the tables are part of the data format, and never change. Newer tables need a feature level.

mod cases;
mod classes;
#[cfg(test)]
mod tests;

use self::cases::{LOWER, UPPER};
use self::classes::{ALPHABETIC, CASE_IGNORABLE, CASED, NUMERIC, PRINTABLE};

/// Unicode's lower case of `İ` is an `i` with this mark.
const DOT_ABOVE: char = '\u{307}';

/// Replaces `str::to_lowercase` and `str::to_uppercase`. Like them, it uses Unicode's full mappings, which Go lacks.
pub trait Case {
    #[must_use]
    fn lower_case(&self) -> String;

    #[must_use]
    fn upper_case(&self) -> String;

    /// Two texts give the same result if Unicode's lower case, Go's `ToLower` or Go's `EqualFold` makes them equal.
    /// Stored names cannot use this, because it would merge some of them.
    #[must_use]
    fn caseless(&self) -> String;
}

impl Case for str {
    fn lower_case(&self) -> String {
        if self.is_ascii() {
            return self.to_ascii_lowercase();
        }

        let mut lower = String::with_capacity(self.len());
        for (at, letter) in self.char_indices() {
            if letter == 'Σ' && ends_word(&self[..at], &self[at + letter.len_utf8()..]) {
                lower.push('ς');
            } else {
                lower.extend(lower_case_of(letter));
            }
        }
        lower
    }

    fn upper_case(&self) -> String {
        if self.is_ascii() {
            return self.to_ascii_uppercase();
        }

        self.chars().flat_map(|letter| UPPER.apply(letter.to_ascii_uppercase())).collect()
    }

    fn caseless(&self) -> String {
        if self.is_ascii() {
            return self.to_ascii_lowercase();
        }

        let mut caseless = String::with_capacity(self.len());
        for letter in self.chars().flat_map(lower_case_of) {
            if letter != DOT_ABOVE || !caseless.ends_with('i') {
                caseless.push(usual_form_of(letter));
            }
        }
        caseless
    }
}

/// Replaces `char::to_lowercase`.
pub fn lower_case_of(letter: char) -> impl Iterator<Item = char> {
    LOWER.apply(letter.to_ascii_lowercase())
}

/// Some capitals have several lowercase forms, such as `σ` and `ς`. Returns the same one for all of them.
fn usual_form_of(lower: char) -> char {
    let usual = match UPPER.expansion(lower.into()) {
        Some(capitals) => {
            UPPER.expansions.iter().find(|(_, to)| *to == capitals).and_then(|(from, _)| char::from_u32(*from))
        }
        // The capital of the Turkish `ı` is `I`, but `ı` and `i` are different letters.
        None if lower == 'ı' => None,
        None => UPPER.shifted(lower.into()).and_then(|capital| lower_case_of(capital).next()),
    };

    usual.unwrap_or(lower)
}

/// Replaces `char::is_alphabetic`.
#[must_use]
pub fn is_alphabetic(letter: char) -> bool {
    letter.is_ascii_alphabetic() || !letter.is_ascii() && ALPHABETIC.contains(letter)
}

/// Replaces `char::is_numeric`.
#[must_use]
pub fn is_numeric(letter: char) -> bool {
    letter.is_ascii_digit() || !letter.is_ascii() && NUMERIC.contains(letter)
}

/// Replaces `char::is_alphanumeric`.
#[must_use]
pub fn is_alphanumeric(letter: char) -> bool {
    is_alphabetic(letter) || is_numeric(letter)
}

/// Whether Go prints the character as it is: letters, marks, numbers, punctuation and symbols.
#[must_use]
pub fn is_printable(letter: char) -> bool {
    if letter.is_ascii() { !letter.is_ascii_control() } else { PRINTABLE.contains(letter) }
}

/// Unicode's condition `Final_Sigma`, for a letter between these two texts.
fn ends_word(before: &str, after: &str) -> bool {
    fn next_is_cased(mut letters: impl Iterator<Item = char>) -> bool {
        letters.find(|letter| !CASE_IGNORABLE.contains(*letter)).is_some_and(|letter| CASED.contains(letter))
    }

    next_is_cased(before.chars().rev()) && !next_is_cased(after.chars())
}

/// A set of characters, as sorted code points. They alternate: the first of a range, and the first after it.
struct Class(&'static [u32]);

impl Class {
    fn contains(&self, letter: char) -> bool {
        self.0.partition_point(|bound| *bound <= u32::from(letter)) % 2 == 1
    }
}

/// Both lists are sorted by code point.
struct Mapping {
    /// `(first, last, step, offset)`: from `first` to `last`, the offset is added to each `step`th code point.
    runs: &'static [(u32, u32, u32, i32)],
    /// Characters that map to several characters.
    expansions: &'static [(u32, &'static str)],
}

impl Mapping {
    fn apply(&self, letter: char) -> impl Iterator<Item = char> {
        let (single, several) = match u32::from(letter) {
            ..0x80 => (Some(letter), ""),
            code => match self.expansion(code) {
                Some(several) => (None, several),
                None => (Some(self.shifted(code).unwrap_or(letter)), ""),
            },
        };

        single.into_iter().chain(several.chars())
    }

    fn expansion(&self, code: u32) -> Option<&'static str> {
        let at = self.expansions.binary_search_by_key(&code, |(from, _)| *from).ok()?;
        Some(self.expansions[at].1)
    }

    fn shifted(&self, code: u32) -> Option<char> {
        let (first, _, step, offset) = *self.runs.get(self.runs.partition_point(|(_, last, ..)| *last < code))?;
        let is_in_run = code.checked_sub(first)?.is_multiple_of(step);

        code.checked_add_signed(offset).filter(|_| is_in_run).and_then(char::from_u32)
    }
}
