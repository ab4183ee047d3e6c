//! The libFuzzer entry point for `quorate_fuzz::keys`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate_fuzz::keys(data));
