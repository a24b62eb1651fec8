//! Request URLs, parsed and formatted by the rules of Go's `net/url`.
//!
//! Invariants: a parsed [`Url`] displays as it would in a Go error (with the password hidden), and its request target
//! contains only bytes that are valid in a request line.
//! Not here: resolving of relative references beyond what a redirect needs.

use std::fmt;
use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use go::quote;
use percent_encoding::percent_decode_str;

/// A parsed request URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    pub scheme: Scheme,
    user: Option<User>,
    /// As written, except for an address's zone, which is decoded: `host`, `host:port`, `[v6%zone]:port`;
    /// percent-encoded socket path for [`Scheme::Unix`].
    host: String,
    /// Percent-encoded, may be empty.
    path: String,
    /// As written, without `?`.
    query: Option<String>,
    fragment: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scheme {
    Http,
    Https,
    /// HTTP over a Unix socket at this path.
    Unix(PathBuf),
    /// A valid address whose scheme is not supported. Holds the scheme's name and the text after its colon.
    Other {
        name: String,
        rest: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct User {
    name: String,
    password: Option<String>,
}

/// Why a string is not a URL; displays as Go's text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseUrlError {
    text: String,
    reason: String,
}

impl fmt::Display for ParseUrlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "parse {}: {}", quote(&self.text), self.reason)
    }
}

impl std::error::Error for ParseUrlError {}

impl Url {
    /// Reads `http://…` and `https://…`. Other schemes parse, and fail when they are used.
    pub fn parse(text: &str) -> Result<Url, ParseUrlError> {
        let fail = |reason: String| ParseUrlError { text: text.to_owned(), reason };
        if text.bytes().any(|byte| byte < 0x20 || byte == 0x7f) {
            return Err(fail("net/url: invalid control character in URL".to_owned()));
        }
        let (before, fragment) = cut(text, '#');
        let (scheme, rest) = split_scheme(before).map_err(&fail)?;
        let (rest, query) = cut(rest, '?');
        let query = query.map(str::to_owned);
        let fragment = fragment.map(str::to_owned);
        if !rest.starts_with('/') {
            if !scheme.is_empty() {
                return Ok(Url::unsupported(scheme, rest, query, fragment));
            }
            if rest.split('/').next().is_some_and(|segment| segment.contains(':')) {
                return Err(fail("first path segment in URL cannot contain colon".to_owned()));
            }
        }
        let (authority, path) = match rest.strip_prefix("//") {
            Some(after) if !scheme.is_empty() || !rest.starts_with("///") => {
                after.split_at(after.find('/').unwrap_or(after.len()))
            }
            _ => ("", rest),
        };
        let (user, host) = split_authority(authority).map_err(&fail)?;
        check_escapes(path).map_err(&fail)?;
        match scheme.as_str() {
            "http" | "https" => Ok(Url {
                scheme: if scheme == "http" { Scheme::Http } else { Scheme::Https },
                user,
                host,
                path: encode(path, PATH_EXTRA),
                query,
                fragment,
            }),
            _ => Ok(Url::unsupported(scheme, rest, query, fragment)),
        }
    }

    fn unsupported(name: String, rest: &str, query: Option<String>, fragment: Option<String>) -> Url {
        Url {
            scheme: Scheme::Other { name, rest: rest.to_owned() },
            user: None,
            host: String::new(),
            path: String::new(),
            query,
            fragment,
        }
    }

    /// HTTP over the Unix socket at `socket`, asking for `path_and_query`, which starts with a slash.
    pub fn over_unix(socket: impl Into<PathBuf>, path_and_query: &str) -> Url {
        let socket = socket.into();
        let (path, query) = cut(path_and_query, '?');
        Url {
            host: encode(&socket.to_string_lossy(), ""),
            scheme: Scheme::Unix(socket),
            user: None,
            path: encode(path, PATH_EXTRA),
            query: query.map(str::to_owned),
            fragment: None,
        }
    }

    /// Returns this URL with a different path and query. `path_and_query` must start with a slash.
    pub fn with_target(&self, path_and_query: &str) -> Url {
        let (path, query) = cut(path_and_query, '?');
        Url { path: encode(path, PATH_EXTRA), query: query.map(str::to_owned), fragment: None, ..self.clone() }
    }

    /// The host and port as written.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Host and port for the `Host` header. The zone of an address is left out: it has a meaning on this machine only.
    pub(crate) fn host_header(&self) -> String {
        match (self.host.find('%'), self.host.rfind(']')) {
            (Some(zone), Some(end)) if zone < end => format!("{}{}", &self.host[..zone], &self.host[end..]),
            _ => self.host.clone(),
        }
    }

    /// The host without its port. IPv6 addresses keep their brackets.
    pub(crate) fn bare_host(&self) -> &str {
        match self.host.rsplit_once(':') {
            Some((host, port)) if !port.contains(']') => host,
            _ => &self.host,
        }
    }

    /// The port as written, if there is one.
    pub(crate) fn port(&self) -> Option<&str> {
        let (_, port) = self.host.rsplit_once(':')?;
        Some(port).filter(|port| !port.is_empty() && !port.contains(']'))
    }

    /// The host alone, without brackets.
    pub fn host_name(&self) -> &str {
        let host = match (self.host.rfind(':'), self.host.rfind(']')) {
            (Some(colon), Some(bracket)) if colon < bracket => &self.host,
            (Some(colon), _) => &self.host[..colon],
            (None, _) => &self.host,
        };
        host.trim_start_matches('[').trim_end_matches(']')
    }

    /// What to dial: the host with the scheme's port when none is written.
    pub fn dial_address(&self) -> String {
        let port = self.port().unwrap_or(if self.scheme == Scheme::Https { "443" } else { "80" });
        match self.host_name() {
            // Compat: an IPv6 address needs no brackets if a port follows it.
            host if host.contains(':') => format!("[{host}]:{port}"),
            host => format!("{host}:{port}"),
        }
    }

    /// Path and query as they appear in the request line.
    pub(crate) fn request_target(&self) -> String {
        let path = if self.path.is_empty() { "/" } else { &self.path };
        match &self.query {
            Some(query) => format!("{path}?{}", encode(query, QUERY_EXTRA)),
            None => path.to_owned(),
        }
    }

    pub(crate) fn basic_authorization(&self) -> Option<String> {
        let user = self.user.as_ref()?;
        let pair = format!("{}:{}", user.name, user.password.as_deref().unwrap_or_default());
        Some(format!("Basic {}", STANDARD.encode(percent_decode_str(&pair).collect::<Vec<_>>())))
    }

    /// Name and password, decoded.
    pub(crate) fn credentials(&self) -> Option<(String, String)> {
        let user = self.user.as_ref()?;
        Some((decode(&user.name), decode(user.password.as_deref().unwrap_or_default())))
    }

    /// Resolves the `Location` of a redirect from this address. If it names no host, the host and the user stay.
    pub(crate) fn join(&self, location: &str) -> Result<Url, String> {
        let wrap = |error: &dyn fmt::Display| format!("failed to parse Location header {}: {error}", quote(location));
        let written = Url::parse(location).map_err(|error| wrap(&error))?;
        // The resolver would take a backslash for a slash.
        let (path, rest) = location.split_at(location.find(['?', '#']).unwrap_or(location.len()));
        let escaped = format!("{}{rest}", path.replace('\\', "%5C"));
        // The resolver does not accept every host that we do, such as a socket's path.
        let base = format!("{}://base{}", self.plain_scheme(), self.request_target());
        let joined = match url::Url::parse(&base).and_then(|base| base.join(&escaped)) {
            Ok(joined) => Url::parse(joined.as_str()).map_err(|error| wrap(&error))?,
            // Go accepts `http://:80` and `http://::1:80`.
            Err(url::ParseError::EmptyHost) => return Ok(written),
            Err(error) => return Err(wrap(&error)),
        };
        let names_host = location.starts_with("//") || (has_scheme(location) && path.contains("://"));
        if names_host || joined.host != "base" {
            return Ok(joined);
        }
        Ok(Url { path: joined.path, query: joined.query, fragment: joined.fragment, ..self.clone() })
    }

    fn plain_scheme(&self) -> &str {
        match &self.scheme {
            Scheme::Http | Scheme::Unix(_) => "http",
            Scheme::Https => "https",
            Scheme::Other { name, .. } => name,
        }
    }

    /// For `Referer`: no user, no fragment.
    pub(crate) fn referer(&self) -> String {
        let query = self.query.as_ref().map(|query| format!("?{query}")).unwrap_or_default();
        format!("{}://{}{}{query}", self.plain_scheme(), self.host, self.path)
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.scheme {
            Scheme::Other { name, rest } if name.is_empty() => f.write_str(rest)?,
            Scheme::Other { name, rest } => write!(f, "{name}:{rest}")?,
            _ => {
                write!(f, "{}://", self.plain_scheme())?;
                if let Some(user) = &self.user {
                    f.write_str(&user.name)?;
                    if user.password.is_some() {
                        f.write_str(":***")?;
                    }
                    f.write_str("@")?;
                }
                let is_address = self.host.starts_with('[');
                let host = if is_address { self.host.replace('%', "%25") } else { self.host.clone() };
                write!(f, "{host}{}", self.path)?;
            }
        }
        if let Some(query) = &self.query {
            write!(f, "?{query}")?;
        }
        if let Some(fragment) = &self.fragment {
            write!(f, "#{fragment}")?;
        }
        Ok(())
    }
}

fn cut(text: &str, mark: char) -> (&str, Option<&str>) {
    match text.split_once(mark) {
        Some((before, after)) => (before, Some(after)),
        None => (text, None),
    }
}

pub(super) fn has_scheme(text: &str) -> bool {
    split_scheme(text).is_ok_and(|(scheme, _)| !scheme.is_empty())
}

fn split_scheme(text: &str) -> Result<(String, &str), String> {
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' => {}
            b'0'..=b'9' | b'+' | b'-' | b'.' if at > 0 => {}
            b':' if at == 0 => return Err("missing protocol scheme".to_owned()),
            b':' => return Ok((text[..at].to_ascii_lowercase(), &text[at + 1..])),
            _ => break,
        }
    }
    Ok((String::new(), text))
}

fn split_authority(authority: &str) -> Result<(Option<User>, String), String> {
    let (user, host) = match authority.rfind('@') {
        Some(at) => {
            let info = &authority[..at];
            let (name, password) = cut(info, ':');
            let user = User { name: name.to_owned(), password: password.map(str::to_owned) };
            (Some(user), &authority[at + 1..])
        }
        None => (None, authority),
    };
    let port = if let Some(start) = host.find('[') {
        if start > 0 {
            return Err("invalid IP-literal".to_owned());
        }
        let end = host.rfind(']').ok_or_else(|| "missing ']' in host".to_owned())?;
        &host[end + 1..]
    } else {
        host.rfind(':').map_or("", |colon| &host[colon..])
    };
    let digits = port.strip_prefix(':');
    if !port.is_empty() && !digits.is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_digit())) {
        return Err(format!("invalid port {} after host", quote(port)));
    }
    if let Some(odd) =
        host.chars().find(|letter| matches!(letter, ' ' | '"' | '<' | '>' | '\\' | '^' | '`' | '{' | '|' | '}'))
    {
        return Err(format!("invalid character {} in host name", quote(&odd.to_string())));
    }
    check_escapes(host)?;
    let host = match host.strip_suffix(port) {
        _ if host.starts_with('[') => host.replace("%25", "%"),
        Some(name) => format!("{}{port}", ascii(name)),
        None => host.to_owned(),
    };
    Ok((user, host))
}

/// The ASCII form of an internationalized host name.
pub(super) fn ascii(host: &str) -> String {
    match url::Host::parse(host) {
        Ok(url::Host::Domain(name)) if !host.is_ascii() => name,
        _ => host.to_owned(),
    }
}

/// Checks that every `%` is followed by two hexadecimal digits.
fn check_escapes(text: &str) -> Result<(), String> {
    let bytes = text.as_bytes();
    for (at, _) in bytes.iter().enumerate().filter(|(_, byte)| **byte == b'%') {
        let escape = &bytes[at..bytes.len().min(at + 3)];
        if escape.len() < 3 || !escape[1..].iter().all(u8::is_ascii_hexdigit) {
            return Err(format!("invalid URL escape {}", quote(&String::from_utf8_lossy(escape))));
        }
    }
    Ok(())
}

/// Characters that are not escaped in a path, besides letters, digits and `-_.~`.
const PATH_EXTRA: &str = "!$&'()*+,;=:@[]/%";
/// Characters that are not escaped in a query. Go sends queries as written, but a space would break the request line.
const QUERY_EXTRA: &str = "!$&'()*+,;=:@[]/%?\"<>\\^`{|}";

fn encode(text: &str, extra: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        let plain = byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) || extra.as_bytes().contains(&byte);
        if plain {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
}

fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::{Scheme, Url};

    fn check(text: &str, expect: &str) {
        let got = match Url::parse(text) {
            Ok(url) => url.to_string(),
            Err(error) => error.to_string(),
        };
        assert_eq!(got, expect, "parsing {text:?}");
    }

    /// The expected values were taken from Consul's HTTP checks.
    #[test]
    fn texts_parse_and_fail_as_in_go() {
        check("http://127.0.0.1:1", "http://127.0.0.1:1");
        check("HTTP://LOCALHOST:1/", "http://LOCALHOST:1/");
        check("http://127.0.0.1:1/a b?x=y z", "http://127.0.0.1:1/a%20b?x=y z");
        check("http://u:secret@127.0.0.1:1/x y", "http://u:***@127.0.0.1:1/x%20y");
        check("http://h/a%20b/ü#f", "http://h/a%20b/%C3%BC#f");
        check("127.0.0.1:80", "parse \"127.0.0.1:80\": first path segment in URL cannot contain colon");
        check("localhost:80/x", "localhost:80/x");
        check("/foo", "/foo");
        check("http:///foo", "http:///foo");
        check("unix:///tmp/none.sock", "unix:///tmp/none.sock");
        check("http://[::1", "parse \"http://[::1\": missing ']' in host");
        check("http://127.0.0.1:abc/", "parse \"http://127.0.0.1:abc/\": invalid port \":abc\" after host");
        check("http://127.0.0.1/%zz", "parse \"http://127.0.0.1/%zz\": invalid URL escape \"%zz\"");
        check("http://h/a\u{1}b", "parse \"http://h/a\\x01b\": net/url: invalid control character in URL");
        check(":x", "parse \":x\": missing protocol scheme");
    }

    #[test]
    fn dial_address_and_request_target() {
        let url = Url::parse("http://u:pw@[::1]/ü?q=a b").unwrap();
        assert_eq!(url.dial_address(), "[::1]:80");
        assert_eq!(url.host_name(), "::1");
        assert_eq!(url.request_target(), "/%C3%BC?q=a%20b");
        assert_eq!(url.basic_authorization().unwrap(), "Basic dTpwdw==");
        let url = Url::parse("https://host").unwrap();
        assert_eq!(url.dial_address(), "host:443");
        assert_eq!(url.request_target(), "/");
        assert_eq!(Url::parse("https://host:8501").unwrap().dial_address(), "host:8501");
        assert_eq!(Url::parse("https://[::1]:8501").unwrap().host_name(), "::1");
        assert_eq!(Url::parse("http://::1:8080/").unwrap().dial_address(), "[::1]:8080");
        assert_eq!(Url::parse("http://host:/").unwrap().dial_address(), "host:80");
        assert_eq!(Url::parse("http://u:%ff@host/").unwrap().basic_authorization().unwrap(), "Basic dTr/");
        assert_eq!(Url::parse("http://bücher.example:81/").unwrap().dial_address(), "xn--bcher-kva.example:81");
    }

    #[test]
    fn addresses_may_have_a_zone() {
        check("http://[fe80::1%25eth0]:80/x", "http://[fe80::1%25eth0]:80/x");
        check("http://[fe80::1%eth0]/", "parse \"http://[fe80::1%eth0]/\": invalid URL escape \"%et\"");
        let url = Url::parse("http://[fe80::1%25eth0]/x").unwrap();
        assert_eq!(url.dial_address(), "[fe80::1%eth0]:80");
        assert_eq!(url.host_header(), "[fe80::1]");
        assert_eq!(url.port(), None);
        assert_eq!(Url::parse("http://[fe80::1%25eth0]:81/x").unwrap().port(), Some("81"));
        assert_eq!(url.join("/y").unwrap().dial_address(), "[fe80::1%eth0]:80");
    }

    #[test]
    fn unix_sockets_show_as_an_escaped_host() {
        let url = Url::over_unix("/var/run/docker.sock", "/exec/1/json");
        assert_eq!(url.to_string(), "http://%2Fvar%2Frun%2Fdocker.sock/exec/1/json");
        assert!(matches!(url.scheme, Scheme::Unix(_)));
        assert_eq!(url.with_target("/x?y").request_target(), "/x?y");
    }

    #[test]
    fn locations_resolve() {
        let base = Url::parse("http://127.0.0.1:1/a/b?c").unwrap();
        assert_eq!(base.join("/next").unwrap().to_string(), "http://127.0.0.1:1/next");
        assert_eq!(base.join("d e").unwrap().to_string(), "http://127.0.0.1:1/a/d%20e");
        assert_eq!(base.join("\\\\h/x").unwrap().to_string(), "http://127.0.0.1:1/a/%5C%5Ch/x");
        assert_eq!(base.join("http://::1:81/x").unwrap().dial_address(), "[::1]:81");
        let private = Url::parse("http://u:pw@Host:80/a/b").unwrap();
        assert_eq!(private.join("../c?to=http://h").unwrap().to_string(), "http://u:***@Host:80/c?to=http://h");
        for (location, expect) in
            [("//h/c", "http://h/c"), ("//base", "http://base/"), ("http://base/", "http://base/")]
        {
            assert_eq!(private.join(location).unwrap().to_string(), expect);
        }
        assert_eq!(base.join("ftp://h/x").unwrap().to_string(), "ftp://h/x");
        assert_eq!(
            base.join("http://[bad").unwrap_err(),
            "failed to parse Location header \"http://[bad\": parse \"http://[bad\": missing ']' in host"
        );
    }
}
