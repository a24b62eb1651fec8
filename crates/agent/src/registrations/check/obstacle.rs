//! Tells the failures that say nothing about a target from those that do.

use std::io::{self, ErrorKind};

use local::check::Obstacle;
use net::dial::{DialCause, DialError};
use net::http_client::Cause;
use net::names::NameError;

pub(super) async fn of_request(cause: &Cause) -> Option<Obstacle> {
    match cause {
        Cause::Dial(error) | Cause::Proxy(error) => of_dial(error).await,
        _ => None,
    }
}

pub(super) async fn of_dial(error: &DialError) -> Option<Obstacle> {
    if error.lacks_route().await { Some(Obstacle::NoRoute) } else { of_cause(&error.cause) }
}

pub(super) fn of_cause(cause: &DialCause) -> Option<Obstacle> {
    match cause {
        DialCause::Connect(error) => of_system(error),
        DialCause::Lookup { reason, .. } => match reason {
            NameError::NotFound => Some(Obstacle::NoSuchName),
            NameError::ServerFailed | NameError::TimedOut => Some(Obstacle::NoNameServer),
            NameError::TooManyFiles => Some(Obstacle::NoFiles),
            NameError::UnknownPort => None,
        },
        DialCause::NotAllowed | DialCause::OutsideNetworks => Some(Obstacle::Forbidden),
        DialCause::Address { .. } | DialCause::NoAddress | DialCause::Timeout => None,
    }
}

/// `HostUnreachable` is no obstacle: that is how a dead machine on the same link looks. A `blackhole` route gives `InvalidInput`.
pub(super) fn of_system(error: &io::Error) -> Option<Obstacle> {
    match error.kind() {
        _ if platform::files::is_out_of_descriptors(error) => Some(Obstacle::NoFiles),
        ErrorKind::NetworkUnreachable
        | ErrorKind::InvalidInput
        | ErrorKind::NetworkDown
        | ErrorKind::AddrNotAvailable
        | ErrorKind::PermissionDenied => Some(Obstacle::NoRoute),
        _ => None,
    }
}
