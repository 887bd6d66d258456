//! libFuzzer's entry point for [`fuzzing::Target::V2`].

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| drop(fuzzing::run(fuzzing::Target::V2, input)));
