//! See `fuzzing::migration_steps`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzzing::migration_steps(data));
