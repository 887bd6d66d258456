//! Tests for parsing and searching single pages.

use super::*;

#[test]
fn both_forms_of_the_freelist_are_read() {
    let mut bytes = vec![0; 4096];
    let ids = [3u64, 4, 9];
    Header { id: 2, flags: FLAG_FREELIST, count: 3, overflow: 0 }.write(&mut bytes);
    for (at, id) in ids.iter().enumerate() {
        bytes[HEADER + 8 * at..][..8].copy_from_slice(&id.to_le_bytes());
    }
    let expected = ids.map(PageId);
    assert_eq!(parse_freelist(&bytes).unwrap(), expected);

    // A list of more than 65534 pages stores its count in the first word.
    Header { id: 2, flags: FLAG_FREELIST, count: u16::MAX, overflow: 0 }.write(&mut bytes);
    bytes[HEADER..][..8].copy_from_slice(&3u64.to_le_bytes());
    for (at, id) in ids.iter().enumerate() {
        bytes[HEADER + 8 + 8 * at..][..8].copy_from_slice(&id.to_le_bytes());
    }
    assert_eq!(parse_freelist(&bytes).unwrap(), expected);
    bytes[HEADER + 7] = 0xff;
    assert!(parse_freelist(&bytes).is_err());
}

#[test]
fn keys_are_in_the_order_of_their_bytes() {
    let key = |len, odd| (0..len).map(|at| if at == odd { 200 } else { 7 }).collect();
    let keys: Vec<Vec<u8>> =
        (0..20).flat_map(|len| (0..=len).map(move |odd| key(len, odd))).collect();
    for one in &keys {
        assert!(keys.iter().all(|other| compare(one, other) == one.cmp(other)), "{one:?}");
    }
}

#[test]
fn no_guess_changes_what_a_search_finds() {
    for count in 0..10u8 {
        let keys: Vec<[u8; 1]> = (0..count).map(|at| [2 * at + 1]).collect();
        let mut builder = Builder::new(PageId(2), Kind::Leaf, keys.len(), 1, 4096);
        keys.iter().for_each(|key| builder.row(0, key, b""));
        let page = builder.finish();
        for key in (0..=2 * count).map(|byte| [byte]) {
            for guess in (0..keys.len() + 2).chain([usize::MAX]) {
                let found = page.elements().search_near(guess, &key);
                assert_eq!(found, keys.binary_search(&key), "{key:?} of {count} near {guess}");
            }
        }
    }
}
