//! Tests of realistic configurations: which are accepted or rejected, and with which messages.

mod addresses;
mod consul_2;
mod encodings;
mod protection;
mod secrets;
mod unsupported;

use config::host::{Host, InterfaceAddress, InterfaceFlags};
use config::sources::Source;
use config::{Flags, Format, Loaded, Sources, load};

fn host() -> Host {
    let ethernet = InterfaceAddress {
        interface: "eth0".to_owned(),
        label: None,
        address: "10.0.0.5".parse().expect("an address"),
        prefix_length: 24,
        flags: InterfaceFlags { up: true, ..InterfaceFlags::default() },
    };
    Host {
        hostname: "machine".to_owned(),
        interfaces: vec![ethernet],
        default_interface: Some("eth0".to_owned()),
        max_open_files: None,
    }
}

/// Loads one file on top of a data directory.
fn load_file(name: &str, text: &[u8]) -> Result<Loaded, String> {
    let format = if name.ends_with(".json") { Format::Json } else { Format::Hcl };
    let file = Source { name: name.to_owned(), format, text: text.to_vec() };
    let flags = Flags::parse(&["-data-dir=/nowhere"]).expect("the flag is known");
    load(&Sources { flags, files: vec![file], warnings: Vec::new() }, &host()).map_err(|error| error.to_string())
}

#[track_caller]
fn accepted(text: &str) -> Loaded {
    load_file("f.hcl", text.as_bytes()).unwrap_or_else(|error| panic!("{text}\nis refused: {error}"))
}

/// Asserts that the text is rejected with a message that contains all of `words`.
#[track_caller]
fn refused(text: &str, words: &[&str]) -> String {
    let said = load_file("f.hcl", text.as_bytes()).err().unwrap_or_else(|| panic!("accepted: {text}"));
    for word in words {
        assert!(said.contains(word), "{text}\n{word:?} is not in: {said}");
    }
    said
}
