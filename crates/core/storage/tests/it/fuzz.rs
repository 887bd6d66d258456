//! Fuzzes the WAL, snapshot files and the database with almost valid files. `fuzz_decoders`
//! explains how to run longer and how to reproduce a failure.
//!
//! *Invariants.* Each test mutates files that this crate or etcd wrote. Half of the inputs get
//! corrected checksums, so that the parsers behind the checksums are exercised too. Bit rot never
//! does that, but no file content may crash the process.

mod bolt;
mod snap;
mod wal;
