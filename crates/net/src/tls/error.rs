//! TLS errors with the messages of Go's `crypto/tls`, or plain descriptions where Go has no equivalent.
//!
//! Invariants: messages never contain a library's type or variant names.

use std::fmt;
use std::io;

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, PeerIncompatible, PeerMisbehaved};

use super::verifier::CommonNameOnly;

/// A failed handshake. The messages match Go's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TlsError {
    /// The peer does not speak TLS. A separate variant because the HTTP client has its own message for it.
    NotTls {
        http: bool,
    },
    Verification(String),
    /// The peer sent an alert.
    Alert(String),
    Closed,
    Timeout,
    Name(String),
    Io(String),
}

impl TlsError {
    pub(super) fn from_handshake(error: &io::Error, first: &[u8], expected: &str) -> TlsError {
        if let Some(inner) = rustls_error(error) {
            return TlsError::from_rustls(inner, first, expected);
        }
        if error.kind() == io::ErrorKind::UnexpectedEof {
            return TlsError::Closed;
        }
        TlsError::Io(error.to_string())
    }

    fn from_rustls(error: &rustls::Error, first: &[u8], expected: &str) -> TlsError {
        match error {
            rustls::Error::InvalidMessage(_) => TlsError::NotTls { http: first.starts_with(b"HTTP/") },
            rustls::Error::InvalidCertificate(reason) => TlsError::Verification(x509_text(reason, expected)),
            rustls::Error::AlertReceived(alert) => {
                let text = alert_text(*alert);
                match hello_refusal(*alert).filter(|_| first.first() == Some(&ALERT_RECORD)) {
                    Some(cause) => TlsError::Alert(format!("{text} ({cause})")),
                    None => TlsError::Alert(text),
                }
            }
            rustls::Error::NoCertificatesPresented => {
                TlsError::Io("tls: client didn't provide a certificate".to_owned())
            }
            rustls::Error::PeerIncompatible(
                PeerIncompatible::ServerDoesNotSupportTls12Or13
                | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig,
            ) => TlsError::Io(format!("tls: {OLD_VERSIONS}")),
            rustls::Error::PeerMisbehaved(PeerMisbehaved::SelectedUnofferedCipherSuite) => {
                TlsError::Io(format!("tls: {OLD_CIPHERS}"))
            }
            rustls::Error::PeerIncompatible(reason) => TlsError::Io(format!("tls: {}", words(&format!("{reason:?}")))),
            rustls::Error::PeerMisbehaved(reason) => TlsError::Io(format!("tls: {}", words(&format!("{reason:?}")))),
            other => TlsError::Io(format!("tls: {other}")),
        }
    }
}

/// The type of a record that holds an alert.
const ALERT_RECORD: u8 = 21;
const OLD_CIPHERS: &str = "server offers only TLS cipher suites that are not supported";
const OLD_VERSIONS: &str = "server offers only TLS versions that are not supported, older than 1.2";

/// Explains an alert that a server sent in response to our ClientHello.
fn hello_refusal(alert: AlertDescription) -> Option<&'static str> {
    match alert {
        AlertDescription::HandshakeFailure | AlertDescription::InsufficientSecurity => Some(OLD_CIPHERS),
        AlertDescription::ProtocolVersion => Some(OLD_VERSIONS),
        _ => None,
    }
}

/// A variant's name as words: `UnsupportedCertVersion` as `unsupported cert version`.
fn words(name: &str) -> String {
    let mut text = String::new();
    for letter in name.chars().take_while(|letter| letter.is_ascii_alphanumeric()) {
        if letter.is_ascii_uppercase() && !text.is_empty() {
            text.push(' ');
        }
        text.push(letter.to_ascii_lowercase());
    }
    text
}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TlsError::NotTls { .. } => f.write_str("tls: first record does not look like a TLS handshake"),
            TlsError::Verification(reason) => {
                write!(f, "tls: failed to verify certificate: {reason}")
            }
            TlsError::Alert(reason) => write!(f, "remote error: tls: {reason}"),
            TlsError::Closed => f.write_str("EOF"),
            TlsError::Timeout => f.write_str("context deadline exceeded"),
            TlsError::Name(name) => write!(f, "tls: invalid server name {}", go::quote(name)),
            TlsError::Io(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for TlsError {}

/// An error that arrived on an established connection, in Go's wording: a server may refuse our certificate only after
/// its side of the handshake.
pub fn io_error_text(error: &io::Error) -> String {
    match rustls_error(error) {
        Some(inner) => TlsError::from_rustls(inner, &[], "").to_string(),
        None => error.to_string(),
    }
}

fn rustls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>())
}

pub(super) fn x509_text(reason: &CertificateError, expected: &str) -> String {
    match reason {
        CertificateError::UnknownIssuer => "x509: certificate signed by unknown authority".to_owned(),
        CertificateError::Expired => "x509: certificate has expired or is not yet valid".to_owned(),
        CertificateError::ExpiredContext { time, not_after } => format!(
            "x509: certificate has expired or is not yet valid: current time {} is after {}",
            rfc3339(*time),
            rfc3339(*not_after)
        ),
        CertificateError::NotValidYet => "x509: certificate has expired or is not yet valid".to_owned(),
        CertificateError::NotValidYetContext { time, not_before } => format!(
            "x509: certificate has expired or is not yet valid: current time {} is before {}",
            rfc3339(*time),
            rfc3339(*not_before)
        ),
        CertificateError::NotValidForName => {
            format!("x509: certificate is not valid for any names, but wanted to match {expected}")
        }
        CertificateError::NotValidForNameContext { presented, .. } => name_mismatch_text(presented, expected),
        CertificateError::BadEncoding => "x509: malformed certificate".to_owned(),
        CertificateError::BadSignature => "x509: certificate signed by unknown authority".to_owned(),
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "x509: certificate specifies an incompatible key usage".to_owned()
        }
        CertificateError::Revoked => "x509: certificate is revoked".to_owned(),
        CertificateError::UnhandledCriticalExtension => "x509: unhandled critical extension".to_owned(),
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "x509: certificate uses a signature algorithm that is not supported".to_owned()
        }
        CertificateError::Other(cause) if cause.0.is::<CommonNameOnly>() => format!("x509: {cause}"),
        // The cause is a variant without a string of its own.
        CertificateError::Other(cause) => format!("x509: {}", words(&cause.to_string())),
        other => format!("x509: {}", words(&format!("{other:?}"))),
    }
}

/// `presented` holds entries such as `DnsName("a.example")` and `IpAddress(127.0.0.1)`, the verifier's debug form.
fn name_mismatch_text(presented: &[String], expected: &str) -> String {
    let inside = |entry: &String, kind: &str| {
        let rest = entry.strip_prefix(kind)?.strip_prefix('(')?.strip_suffix(')')?;
        Some(rest.trim_matches('"').to_owned())
    };
    let (names, nothing) = if expected.parse::<std::net::IpAddr>().is_ok() {
        let ips: Vec<String> = presented.iter().filter_map(|entry| inside(entry, "IpAddress")).collect();
        let nothing =
            format!("x509: cannot validate certificate for {expected} because it doesn't contain any IP SANs");
        (ips, nothing)
    } else {
        let names: Vec<String> = presented.iter().filter_map(|entry| inside(entry, "DnsName")).collect();
        let nothing = format!("x509: certificate is not valid for any names, but wanted to match {expected}");
        (names, nothing)
    };
    if names.is_empty() {
        nothing
    } else {
        format!("x509: certificate is valid for {}, not {expected}", names.join(", "))
    }
}

/// Seconds since 1970 as `2006-01-02T15:04:05Z`.
fn rfc3339(time: UnixTime) -> String {
    let seconds = time.as_secs();
    let (days, rest) = (seconds / 86_400, seconds % 86_400);
    // Civil date from a day count: years that start in March put the leap day last.
    let shifted = days + 719_468;
    let era = shifted / 146_097;
    let day_of_era = shifted % 146_097;
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let march_month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * march_month + 2) / 5 + 1;
    let month = if march_month < 10 { march_month + 3 } else { march_month - 9 };
    let year = era * 400 + year_of_era + u64::from(month <= 2);
    format!("{year:04}-{month:02}-{day:02}T{:02}:{:02}:{:02}Z", rest / 3600, rest / 60 % 60, rest % 60)
}

fn alert_text(alert: AlertDescription) -> String {
    let text = match alert {
        AlertDescription::CloseNotify => "close notify",
        AlertDescription::UnexpectedMessage => "unexpected message",
        AlertDescription::BadRecordMac => "bad record MAC",
        AlertDescription::RecordOverflow => "record overflow",
        AlertDescription::HandshakeFailure => "handshake failure",
        AlertDescription::BadCertificate => "bad certificate",
        AlertDescription::UnsupportedCertificate => "unsupported certificate",
        AlertDescription::CertificateRevoked => "revoked certificate",
        AlertDescription::CertificateExpired => "expired certificate",
        AlertDescription::CertificateUnknown => "unknown certificate",
        AlertDescription::IllegalParameter => "illegal parameter",
        AlertDescription::UnknownCA => "unknown certificate authority",
        AlertDescription::AccessDenied => "access denied",
        AlertDescription::DecodeError => "error decoding message",
        AlertDescription::DecryptError => "error decrypting message",
        AlertDescription::ProtocolVersion => "protocol version not supported",
        AlertDescription::InsufficientSecurity => "insufficient security level",
        AlertDescription::InternalError => "internal error",
        AlertDescription::UserCanceled => "user canceled",
        AlertDescription::NoRenegotiation => "no renegotiation",
        AlertDescription::MissingExtension => "missing extension",
        AlertDescription::UnsupportedExtension => "unsupported extension",
        AlertDescription::UnrecognisedName => "unrecognized name",
        AlertDescription::CertificateRequired => "certificate required",
        AlertDescription::NoApplicationProtocol => "no application protocol",
        other => return format!("alert({})", u8::from(other)),
    };
    text.to_owned()
}
