//! Reduces a state to 128 bits, so that a search need not store the states that it has seen.
//!
//! If fingerprints are evenly spread, two of a billion states share one with a probability below
//! 10^-20. The search would then skip one of the two.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hash, Hasher};

/// The odd integer nearest to 2^128 divided by the golden ratio.
const MULTIPLIER: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;

/// A hash map with a fast, fixed hasher, for keys that no adversary chooses.
pub type Fingerprinted<K, V> = HashMap<K, V, BuildHasherDefault<Mixer>>;

/// The fingerprint of everything that `value` passes to its hasher.
pub fn fingerprint(value: &impl Hash) -> u128 {
    let mut mixer = Mixer::default();
    value.hash(&mut mixer);
    mixer.write_u64(0);
    mixer.0
}

/// Mixes words into 128 bits. Each round is a permutation of the state.
#[derive(Debug, Clone, Copy)]
pub struct Mixer(u128);

impl Default for Mixer {
    fn default() -> Self {
        Self(MULTIPLIER)
    }
}

impl Hasher for Mixer {
    fn write_u64(&mut self, word: u64) {
        let product = (self.0 ^ u128::from(word)).wrapping_mul(MULTIPLIER);
        self.0 = product ^ (product >> 64);
    }

    fn write_u8(&mut self, word: u8) {
        self.write_u64(word.into());
    }

    fn write_u32(&mut self, word: u32) {
        self.write_u64(word.into());
    }

    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }

    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.write_u64(u64::from_le_bytes(*word));
        }
        // The last word has at most seven bytes, and their number.
        let last = rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
        self.write_u64(last << 8 | rest.len() as u64);
    }

    fn finish(&self) -> u64 {
        self.0 as u64
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn similar_values_differ_in_both_halves() {
        let values = (0..1_u32 << 16).map(|bits| {
            let length = (bits >> 12) as usize;
            (vec![0_u8; length], bits & 15, u64::from(bits >> 4 & 15) << 60, bits >> 8 & 15)
        });
        let prints: Vec<u128> = values.map(|value| fingerprint(&value)).collect();
        for shift in [0, 64] {
            let halves: BTreeSet<_> = prints.iter().map(|it| (it >> shift) as u64).collect();
            assert_eq!(halves.len(), prints.len());
        }
    }
}
