//! See `fuzzing::x509_certificates`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzzing::x509_certificates(data));
