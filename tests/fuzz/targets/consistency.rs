//! The libFuzzer entry point for `quorate_fuzz::consistency`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate_fuzz::consistency(data));
