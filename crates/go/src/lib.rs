//! Go-compatible parsing and formatting of quoted strings, numbers, bools, durations, networks, flags and operating
//! system errors. Also letter case and classes of characters that do not depend on the compiler.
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
mod unicode;

pub use crate::cidr::Cidr;
pub use crate::number::{
    NumberError, parse_bool, parse_decimal, parse_float, parse_int, parse_signed_decimal, parse_uint,
};
pub use crate::quote::{quote, quote_byte, quote_bytes, unquote};
pub use crate::reason::reason;
pub use crate::unicode::{Case, is_alphabetic, is_alphanumeric, is_numeric, is_printable, lower_case_of};
