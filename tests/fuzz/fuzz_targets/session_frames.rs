//! See `quorate_manager::session::fuzzing::session_frames`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate_manager::session::fuzzing::session_frames(data));
