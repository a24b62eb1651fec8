//! The alternative names of a certificate (RFC 5280, 4.2.1.6), and the syntax of each kind.

use std::net::{IpAddr, Ipv6Addr};

use super::der::{FIELD, Reader, SEQUENCE, ascii};

pub(super) const EMAIL: u8 = FIELD + 1;
pub(super) const DNS: u8 = FIELD + 2;
pub(super) const URI: u8 = FIELD + 6;
pub(super) const IP: u8 = FIELD + 7;

/// All text is ASCII. Other kinds of names are ignored.
#[derive(Default)]
pub(super) struct Names<'a> {
    /// The extension's value. It is empty if there is no such extension.
    pub der: &'a [u8],
    pub dns: Vec<&'a str>,
    pub emails: Vec<&'a str>,
    pub uris: Vec<&'a str>,
    pub addresses: Vec<IpAddr>,
}

impl<'a> Names<'a> {
    pub(super) fn parse(mut value: Reader<'a>) -> Option<Names<'a>> {
        let mut names = Names { der: value.0, ..Names::default() };
        for name in value.enter(SEQUENCE)?.each(Reader::any)? {
            match name.tag {
                DNS => names.dns.push(ascii(name.content)?),
                EMAIL => names.emails.push(ascii(name.content)?),
                URI => names.uris.push(ascii(name.content).filter(|uri| uri_host(uri).is_some())?),
                IP => names.addresses.push(address(name.content)?),
                _ => {}
            }
        }
        Some(names)
    }

    pub(super) fn count(&self) -> usize {
        self.dns.len() + self.emails.len() + self.uris.len() + self.addresses.len()
    }
}

pub(super) fn address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Labels may have any visible characters. The empty name has no labels, and is valid.
pub(super) fn is_domain(name: &str) -> bool {
    name.is_empty() || (name.bytes().all(|byte| byte.is_ascii_graphic()) && !name.split('.').any(str::is_empty))
}

/// An email address (RFC 2821, 4.1.2).
pub(super) struct Mailbox<'a> {
    /// Without quotes and escapes.
    pub user: String,
    pub domain: &'a str,
}

impl<'a> Mailbox<'a> {
    pub(super) fn parse(text: &'a str) -> Option<Mailbox<'a>> {
        let is_quoted = text.starts_with('"');
        let mut letters = text[usize::from(is_quoted)..].chars();
        let mut user = String::new();

        let domain = loop {
            match (letters.next()?, is_quoted) {
                ('"', true) => break letters.as_str().strip_prefix('@')?,
                ('@', false) => break letters.as_str(),
                ('\\', _) => user.push(letters.next()?),
                (letter, true) if letter != '\t' => user.push(letter),
                (letter, false) if letter.is_ascii_graphic() && !"\"(),:;<>[]".contains(letter) => user.push(letter),
                _ => return None,
            }
        };

        let is_bad = if is_quoted { user.contains(['\0', '\n', '\r']) } else { user.split('.').any(str::is_empty) };
        (!is_bad && is_domain(domain) && !domain.contains('@')).then_some(Mailbox { user, domain })
    }
}

/// The host and port of a URI. They are empty if it has none. `None` means that the URI is malformed.
///
/// The `url` crate repairs its input as a browser does, so it may find another host than Go.
pub(super) fn uri_host(uri: &str) -> Option<&str> {
    let (uri, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    if uri.bytes().any(|byte| byte.is_ascii_control()) || !has_valid_escapes(fragment) {
        return None;
    }

    let uri = uri.split_once('?').map_or(uri, |(before_query, _)| before_query);
    let rest = match uri.split_once(':').filter(|(scheme, _)| !scheme.contains('/')) {
        Some((scheme, _)) if !is_scheme(scheme) => return None,
        Some((_, opaque)) if !opaque.starts_with('/') => return Some(""),
        Some((_, rest)) => rest,
        None => uri,
    };

    let authority = rest.strip_prefix("//").and_then(|rest| rest.split('/').next()).unwrap_or_default();
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let is_valid = has_valid_escapes(rest) && has_only(user, "!$%&'()*+,-.:;=@_~") && is_domain(host);
    (is_valid && without_port(host).is_some()).then_some(host)
}

pub(super) fn without_port(place: &str) -> Option<&str> {
    let is_bracketed = place.starts_with('[');
    let (host, port) =
        place.rsplit_once(':').filter(|_| !(is_bracketed && place.ends_with(']'))).unwrap_or((place, ""));

    let is_host = match host.strip_prefix('[') {
        Some(inside) => inside.strip_suffix(']')?.parse::<Ipv6Addr>().is_ok(),
        None => has_only(host, "!\"$&'()*+,-.:;<=>]_~"),
    };
    (is_host && port.bytes().all(|byte| byte.is_ascii_digit())).then_some(host)
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic()) && has_only(text, "+-.")
}

fn has_valid_escapes(text: &str) -> bool {
    text.split('%').skip(1).all(|after| after.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2)
}

/// Whether a text consists of letters, digits and these marks.
pub(super) fn has_only(text: &str, marks: &str) -> bool {
    text.chars().all(|letter| letter.is_ascii_alphanumeric() || marks.contains(letter))
}
