//! See `fuzzing::grpc_headers`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzzing::grpc_headers(data));
