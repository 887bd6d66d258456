//! libFuzzer's entry point for [`fuzz_sockets::Target::Grpc`].

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| drop(fuzz_sockets::run(
    fuzz_sockets::Target::Grpc,
    input
)));
