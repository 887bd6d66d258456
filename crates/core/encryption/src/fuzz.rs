//! Fuzzes the decryptor and the key files with almost valid input. `fuzz_decoders` explains how to
//! run longer and how to reproduce a failure.

use fuzz_decoders::{Verdict, fuzz, mutate, mutate_text};

use crate::stream::CHUNK_BYTES;
use crate::tests::{SAMPLE_IDENTITY, SAMPLE_RECIPIENT, decrypt, encrypt, plaintext};
use crate::{Identity, parse_identities, parse_recipients};

#[test]
fn only_an_unchanged_file_is_decrypted() {
    let identity = Identity::generate();
    let recipients = [Identity::generate().recipient(), identity.recipient()];
    let plaintexts = [0, 1, 200, CHUNK_BYTES, CHUNK_BYTES + 9].map(plaintext);
    let files = plaintexts.map(|plain| (encrypt(&recipients, &plain), plain));
    fuzz("age files", |u| {
        let (original, plain) = u.choose(&files)?;
        let mut file = original.clone();
        if u.ratio(3_u8, 4)? {
            mutate(u, &mut file)?;
        }
        let (output, result) = decrypt(&identity, &file);
        assert!(plain.starts_with(&output), "bytes that are not authentic were returned");
        assert_eq!(result.is_ok(), file == *original, "{result:?}");
        assert!(result.is_err() || output == *plain);
        Ok(Verdict::of(&result))
    });
}

#[test]
fn key_files_yield_the_right_key_or_one_line() {
    fuzz("age key files", |u| {
        let key = u.choose(&[SAMPLE_IDENTITY, SAMPLE_RECIPIENT])?;
        let text = mutate_text(u, &format!("# a comment\r\n\r\n{key}\r\n"))?;
        let identities = parse_identities(&text);
        let recipients = parse_recipients(&text);
        assert!(identities.iter().flatten().all(|key| key.expose() == SAMPLE_IDENTITY));
        assert!(recipients.iter().flatten().all(|key| key.to_string() == SAMPLE_RECIPIENT));
        for error in [identities.as_ref().err(), recipients.as_ref().err()].into_iter().flatten() {
            let message = error.to_string();
            assert!(!message.contains('\n') && !message.contains(&key[20..30]), "{message}");
        }
        Ok(Verdict::of(&identities.map(drop).or(recipients.map(drop))))
    });
}
