#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| highwater_tier::fuzzing::object(data));
