//! See `quorate_runtime::config::fuzzing::config_file`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate_runtime::config::fuzzing::config_file(data));
