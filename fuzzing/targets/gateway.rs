//! libFuzzer's entry point for [`fuzzing::Target::Gateway`].

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| drop(fuzzing::run(fuzzing::Target::Gateway, input)));
