//! See `fuzzing::consul_raft_calls`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzzing::consul_raft_calls(data));
