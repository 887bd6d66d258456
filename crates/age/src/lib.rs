//! Encrypts and decrypts streams in the age file format, with X25519 keys.
