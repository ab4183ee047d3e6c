//! What libFuzzer drives; see the target of this name in the library.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate_fuzz::etcd_snapshot(data));
