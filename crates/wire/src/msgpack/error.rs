//! Why msgpack could not be read or written.

use std::fmt;

use serde::{de, ser};

// With a tag of one byte, every `?` in a decoder would copy the error in several unaligned pieces.
#[derive(Clone, Debug, PartialEq, Eq)]
#[repr(usize)]
pub enum Error {
    /// The input ends inside a value: more bytes may make it whole.
    Truncated,
    /// Bytes follow the one value that was asked for.
    Trailing { at: usize },
    /// Nested deeper than [`super::MAX_DEPTH`].
    TooDeep,
    /// The value has a different type than expected.
    Unexpected { marker: u8, wanted: &'static str },
    /// An integer outside the range of the field.
    OutOfRange { wanted: &'static str },
    /// Too large for a 32-bit length.
    TooLong,
    /// A value that the format cannot represent, or a custom error from the type being read or written.
    Message(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // Compat: the old Go codec returns the reader's EOF.
            Error::Truncated => f.write_str("EOF"),
            Error::Trailing { at } => write!(f, "msgpack: bytes after the value at offset {at}"),
            Error::TooDeep => write!(f, "msgpack: nested deeper than {} levels", super::MAX_DEPTH),
            Error::Unexpected { marker, wanted } => {
                write!(f, "msgpack: byte {marker:#04x} does not begin {wanted}")
            }
            Error::OutOfRange { wanted } => write!(f, "msgpack: integer does not fit {wanted}"),
            Error::TooLong => f.write_str("msgpack: length does not fit 32 bits"),
            Error::Message(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for Error {}

impl de::Error for Error {
    fn custom<T: fmt::Display>(message: T) -> Error {
        Error::Message(message.to_string())
    }
}

impl ser::Error for Error {
    fn custom<T: fmt::Display>(message: T) -> Error {
        Error::Message(message.to_string())
    }
}

impl From<crate::budget::Exceeded> for Error {
    fn from(exceeded: crate::budget::Exceeded) -> Error {
        Error::Message(exceeded.to_string())
    }
}
