//! Go-compatible parsing and formatting of quoted strings, numbers, bools, durations, networks, flags and operating
//! system errors.
//!
//! Users see these strings in responses, in errors and on the command line, and programs compare them.
//!
//! Invariants: pure functions of their input.
//!
//! Not here: whole error messages, which are written where the error occurs; Go's JSON and times (`wire`).

mod cidr;
pub mod duration;
pub mod flags;
mod number;
mod quote;
mod reason;

pub use crate::cidr::Cidr;
pub use crate::number::{
    NumberError, parse_bool, parse_decimal, parse_float, parse_int, parse_signed_decimal, parse_uint,
};
pub use crate::quote::{is_printable, quote, quote_byte, quote_bytes, unquote};
pub use crate::reason::reason;
