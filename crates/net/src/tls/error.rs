//! TLS errors with the messages of Go's `crypto/tls`, or plain descriptions where Go has no equivalent.
//!
//! Invariants: messages never contain a library's type or variant names.

use std::fmt;
use std::io;

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, InvalidMessage, PeerIncompatible, PeerMisbehaved};

use super::members::Stranger;
use super::x509::{Fault, Refusal};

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
    Io(String),
}

impl TlsError {
    pub(super) fn from_handshake(error: &io::Error, first: &[u8]) -> TlsError {
        if let Some(inner) = rustls_error(error) {
            return TlsError::from_rustls(inner, first);
        }
        if error.kind() == io::ErrorKind::UnexpectedEof {
            return TlsError::Closed;
        }
        TlsError::Io(error.to_string())
    }

    fn from_rustls(error: &rustls::Error, first: &[u8]) -> TlsError {
        match error {
            rustls::Error::InvalidMessage(
                InvalidMessage::HandshakePayloadTooLarge | InvalidMessage::CertificatePayloadTooLarge,
            ) => TlsError::Io("tls: certificate chains of more than 64 KiB are not supported yet".to_owned()),
            rustls::Error::InvalidMessage(_) => TlsError::NotTls { http: first.starts_with(b"HTTP/") },
            rustls::Error::InvalidCertificate(reason) => TlsError::Verification(x509_text(reason)),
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
            TlsError::Io(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for TlsError {}

/// An error that arrived on an established connection, in Go's wording: a server may refuse our certificate only after
/// its side of the handshake.
pub fn io_error_text(error: &io::Error) -> String {
    match rustls_error(error) {
        Some(inner) => TlsError::from_rustls(inner, &[]).to_string(),
        None => error.to_string(),
    }
}

fn rustls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>())
}

/// The same error with a readable message, if it is about the peer's certificate.
pub(crate) fn explained(error: io::Error) -> io::Error {
    match rustls_error(&error) {
        Some(rustls::Error::InvalidCertificate(_)) => io::Error::new(error.kind(), io_error_text(&error)),
        _ => error,
    }
}

fn x509_text(reason: &CertificateError) -> String {
    let fault = match reason {
        CertificateError::UnknownIssuer => Fault::UnknownAuthority,
        CertificateError::InvalidPurpose => Fault::Purpose,
        CertificateError::BadEncoding => Fault::Malformed("encoding"),
        CertificateError::ExpiredContext { time, not_after } => {
            Fault::Expired { now: seconds(*time), end: seconds(*not_after) }
        }
        CertificateError::NotValidYetContext { time, not_before } => {
            Fault::NotYetValid { now: seconds(*time), start: seconds(*not_before) }
        }
        CertificateError::Other(cause) if cause.0.is::<Refusal>() || cause.0.is::<Stranger>() => {
            return cause.to_string();
        }
        // The libraries check nothing else, so all their errors mean this.
        _ => return "the handshake is not signed with the certificate's key".to_owned(),
    };
    Refusal::from(fault).to_string()
}

pub(super) fn seconds(time: UnixTime) -> i64 {
    time.as_secs().try_into().unwrap_or(i64::MAX)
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
