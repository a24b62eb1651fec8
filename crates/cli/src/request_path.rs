//! The paths of requests, and how names in them are escaped.

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode, utf8_percent_encode};

/// Characters that are escaped in a path, as in Go.
pub(crate) const PATH: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~')
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b'/')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'@');

/// The same for a single name, where slashes are escaped, too.
const NAME: &AsciiSet = &PATH.add(b'/');

/// The path of a request: fixed text, and names given by users.
///
/// Invariants: a name cannot lead to another route, whatever it contains. Only fixed text converts into a path
/// directly; names must go through the methods below, which escape them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Path {
    /// Percent-encoded.
    pub(crate) escaped: String,
}

impl From<&'static str> for Path {
    fn from(fixed: &'static str) -> Path {
        Path { escaped: utf8_percent_encode(fixed, PATH).to_string() }
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.escaped)
    }
}

impl Path {
    /// Appends a name to a fixed path, which must end with a slash.
    pub fn to(fixed: &'static str, name: &str) -> Path {
        Path::from(fixed).with(name)
    }

    /// Like [`Path::to`], for names such as keys whose parts are separated by slashes. Slashes are not escaped, unless
    /// a part is `.` or `..` and would lead elsewhere.
    ///
    /// Compat: agents merge repeated slashes, so that `a//b` writes the key `a/b`.
    pub fn to_parts(fixed: &'static str, name: impl AsRef<[u8]>) -> Path {
        let (mut path, name) = (Path::from(fixed), name.as_ref());
        if name.split(|octet| *octet == b'/').any(|part| matches!(part, b"." | b"..")) {
            path.escaped.push_str(&escaped_name(name));
        } else {
            path.escaped.extend(percent_encode(name, PATH));
        }
        path
    }

    /// Appends a name.
    pub fn with(mut self, name: &str) -> Path {
        self.escaped.push_str(&escaped_name(name.as_bytes()));
        self
    }

    /// Appends fixed text.
    pub fn then(mut self, fixed: &'static str) -> Path {
        self.escaped.push_str(fixed);
        self
    }
}

fn escaped_name(name: &[u8]) -> String {
    match name {
        // Escaped, because path normalization would remove them. Proxies that decode the path first still do.
        b"." | b".." => "%2E".repeat(name.len()),
        name => percent_encode(name, NAME).to_string(),
    }
}
