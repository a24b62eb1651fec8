//! Regular expressions as Envoy's engine, RE2, reads them.
//!
//! Its syntax is nearly Go's, which `filter` checks. This file handles the differences, and estimates the size of the
//! compiled program.

use super::{Checked, quoted, require};

/// RE2 gives up at about 700,000 instructions.
const SIZE_MAX: u64 = 600_000;
/// Upper bounds for the instructions of one part, also if RE2 reads the pattern as UTF-8 and ignores case.
const LITERAL_SIZE: u64 = 4;
const WILDCARD_SIZE: u64 = 16;
const UNICODE_CLASS_SIZE: u64 = 2000;
/// Longer patterns could only be lists of alternatives. The bound keeps the check of the syntax cheap.
const BYTES_MAX: usize = 64 * 1024;

const CATEGORIES: &str =
    "Any C Cc Cf Co Cs L Ll Lm Lo Lt Lu M Mc Me Mn N Nd Nl No P Pc Pd Pe Pf Pi Po Ps S Sc Sk Sm So Z Zl Zp Zs";
/// RE2 takes only this spelling of a script.
const SCRIPTS: &str = "Adlam Ahom Anatolian_Hieroglyphs Arabic Armenian Avestan Balinese Bamum Bassa_Vah Batak \
    Bengali Bhaiksuki Bopomofo Brahmi Braille Buginese Buhid Canadian_Aboriginal Carian Caucasian_Albanian Chakma \
    Cham Cherokee Chorasmian Common Coptic Cuneiform Cypriot Cypro_Minoan Cyrillic Deseret Devanagari Dives_Akuru \
    Dogra Duployan Egyptian_Hieroglyphs Elbasan Elymaic Ethiopic Georgian Glagolitic Gothic Grantha Greek Gujarati \
    Gunjala_Gondi Gurmukhi Han Hangul Hanifi_Rohingya Hanunoo Hatran Hebrew Hiragana Imperial_Aramaic Inherited \
    Inscriptional_Pahlavi Inscriptional_Parthian Javanese Kaithi Kannada Katakana Kawi Kayah_Li Kharoshthi \
    Khitan_Small_Script Khmer Khojki Khudawadi Lao Latin Lepcha Limbu Linear_A Linear_B Lisu Lycian Lydian Mahajani \
    Makasar Malayalam Mandaic Manichaean Marchen Masaram_Gondi Medefaidrin Meetei_Mayek Mende_Kikakui \
    Meroitic_Cursive Meroitic_Hieroglyphs Miao Modi Mongolian Mro Multani Myanmar Nabataean Nag_Mundari Nandinagari \
    New_Tai_Lue Newa Nko Nushu Nyiakeng_Puachue_Hmong Ogham Ol_Chiki Old_Hungarian Old_Italic Old_North_Arabian \
    Old_Permic Old_Persian Old_Sogdian Old_South_Arabian Old_Turkic Old_Uyghur Oriya Osage Osmanya Pahawh_Hmong \
    Palmyrene Pau_Cin_Hau Phags_Pa Phoenician Psalter_Pahlavi Rejang Runic Samaritan Saurashtra Sharada Shavian \
    Siddham SignWriting Sinhala Sogdian Sora_Sompeng Soyombo Sundanese Syloti_Nagri Syriac Tagalog Tagbanwa Tai_Le \
    Tai_Tham Tai_Viet Takri Tamil Tangsa Tangut Telugu Thaana Thai Tibetan Tifinagh Tirhuta Toto Ugaritic Vai \
    Vithkuqi Wancho Warang_Citi Yezidi Yi Zanabazar_Square";

/// An empty pattern is not used, and passes.
pub(super) fn check(pattern: &str) -> Checked {
    if pattern.is_empty() {
        return Ok(());
    }
    let checked =
        require(pattern.len() <= BYTES_MAX, || format!("it is longer than {BYTES_MAX} bytes")).and_then(|()| {
            let mut scan = Scan { rest: pattern, for_go: String::new(), groups: Vec::new(), size: 0, last: 0 };
            while !scan.rest.is_empty() {
                scan.step()?;
            }
            filter::check_pattern_syntax(&scan.for_go).map_err(|error| format!("{:.200}", error.to_string()))?;
            require(scan.size <= SIZE_MAX, || "it is too large after its repetitions are multiplied".into())
        });
    checked.map_err(|fault| format!("Envoy rejects the regular expression {}: {fault}", quoted(pattern)))
}

struct Scan<'p> {
    rest: &'p str,
    /// The pattern so far, with simple stand-ins for the escapes that are checked here.
    for_go: String,
    /// The sizes of the enclosing groups so far.
    groups: Vec<u64>,
    /// The size of the innermost group so far, and of its last part.
    size: u64,
    last: u64,
}

impl<'p> Scan<'p> {
    fn step(&mut self) -> Checked {
        let size = if self.rest.starts_with(r"\Q") {
            let length = self.rest.find(r"\E").map_or(self.rest.len(), |end| end + 2);
            self.size = self.size.saturating_add(LITERAL_SIZE * self.copy(length).len() as u64);
            LITERAL_SIZE
        } else if let Some(rest) = self.rest.strip_prefix(r"\C") {
            self.replace(rest, ".");
            LITERAL_SIZE
        } else if self.rest.starts_with('[') {
            self.class()?
        } else if let Some((length, count)) = repetition(self.rest) {
            self.copy(length);
            self.last.saturating_add(1).saturating_mul(count)
        } else if let Some(length) = flags(self.rest) {
            // A repetition after them applies to the part before them.
            self.copy(length);
            return Ok(());
        } else if self.rest.starts_with('(') {
            self.copy(1);
            self.groups.push(std::mem::take(&mut self.size));
            1
        } else if self.rest.starts_with(')') {
            self.copy(1);
            std::mem::replace(&mut self.size, self.groups.pop().unwrap_or_default())
        } else if self.rest.starts_with(['*', '+', '?']) {
            self.copy(1);
            (self.size, self.last) = (self.size.saturating_add(2), self.last.saturating_add(2));
            return Ok(());
        } else {
            self.character()?
        };
        (self.size, self.last) = (self.size.saturating_add(size), size);
        Ok(())
    }

    fn class(&mut self) -> Result<u64, String> {
        // A `]` at the start stands for itself.
        let opening = ["[^]", "[^", "[]"].into_iter().find(|opening| self.rest.starts_with(opening));
        self.copy(opening.map_or(1, str::len));
        let mut size = WILDCARD_SIZE;
        while !self.rest.is_empty() && !self.rest.starts_with(']') {
            let name =
                self.rest.strip_prefix("[:").map(|name| name.trim_start_matches(|c| matches!(c, 'a'..='z' | '^')));
            size += match name.and_then(|after| after.strip_prefix(":]")) {
                Some(after) => self.copy(self.rest.len() - after.len()).len() as u64 * LITERAL_SIZE,
                None => self.character()?,
            };
        }
        self.copy(self.rest.len().min(1));
        Ok(size)
    }

    /// Takes one character or escape, and returns its size.
    fn character(&mut self) -> Result<u64, String> {
        if let Some(after) = self.rest.strip_prefix(r"\p").or(self.rest.strip_prefix(r"\P")) {
            let braced = after.strip_prefix('{').and_then(|inner| inner.split_once('}'));
            let (name, rest) = braced.or(after.split_at_checked(1)).unwrap_or_default();
            let name = name.strip_prefix('^').unwrap_or(name);
            let is_known = CATEGORIES.split(' ').chain(SCRIPTS.split(' ')).any(|known| known == name);
            require(is_known, || format!("unknown Unicode class {}", quoted(name)))?;
            self.replace(rest, r"\d");
            return Ok(UNICODE_CLASS_SIZE);
        }
        let escaped = self.rest.strip_prefix('\\');
        // Envoy matches bytes.
        let is_wide = escaped.and_then(code).is_some_and(|code| code > 0xff);
        require(!is_wide, || r"an escape cannot stand for a character above \xFF".into())?;
        let first = escaped.unwrap_or(self.rest).chars().next();
        let taken = self.copy(usize::from(escaped.is_some()) + first.map_or(0, char::len_utf8));
        Ok(if taken.len() == 1 && taken != "." { LITERAL_SIZE } else { WILDCARD_SIZE })
    }

    fn copy(&mut self, length: usize) -> &'p str {
        let (taken, rest) = self.rest.split_at(length);
        self.replace(rest, taken);
        taken
    }

    fn replace(&mut self, rest: &'p str, stand_in: &str) {
        self.for_go.push_str(stand_in);
        self.rest = rest;
    }
}

/// The value of an escape such as `x{1F600}` or `777`.
fn code(escaped: &str) -> Option<u32> {
    match escaped.strip_prefix("x{") {
        Some(digits) => u32::from_str_radix(digits.split(|c: char| !c.is_ascii_hexdigit()).next()?, 16).ok(),
        None => u32::from_str_radix(escaped.get(..3)?, 8).ok(),
    }
}

/// The length of `{n}`, `{n,}` or `{n,m}` at the start, and its highest number.
fn repetition(text: &str) -> Option<(usize, u64)> {
    let inner = text.strip_prefix('{')?;
    let after = inner.trim_start_matches(|c| matches!(c, '0'..='9' | ','));
    let numbers = inner[..inner.len() - after.len()].split(',').filter_map(|number| number.parse().ok());
    Some((text.len() - after.strip_prefix('}')?.len(), numbers.max()?))
}

/// The length of flags such as `(?i)` at the start.
fn flags(text: &str) -> Option<usize> {
    let after = text.strip_prefix("(?")?.trim_start_matches(['i', 'm', 's', 'U', '-']).strip_prefix(')')?;
    Some(text.len() - after.len())
}
