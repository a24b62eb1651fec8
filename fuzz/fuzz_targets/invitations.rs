//! See `fuzzing::invitations`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzzing::invitations(data));
