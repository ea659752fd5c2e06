//! See `quorate_api::fuzzing::api_bodies`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate_api::fuzzing::api_bodies(data));
