//! Decodes entries before they are queued for the apply worker, which is the busiest worker.

use node::ApplyEffect;
use store::Decoded;

/// The size of the entries of one batch that are decoded ahead. This bounds the time for which the
/// pump sends no heartbeats, and the memory of decoded requests. The apply worker decodes the rest.
const DECODED_BYTES_MAX: usize = 256 << 10;

/// A smaller entry counts as this size, because a decoded request has a fixed overhead.
const ENTRY_BYTES_MIN: usize = 256;

/// An effect for the apply worker, with the requests of its first entries.
#[derive(Debug)]
pub struct ApplyJob {
    pub(crate) effect: ApplyEffect,
    pub(crate) decoded: Vec<Decoded>,
}

impl From<ApplyEffect> for ApplyJob {
    fn from(effect: ApplyEffect) -> Self {
        let entries = if let ApplyEffect::Entries(entries) = &effect { &entries[..] } else { &[] };
        let mut bytes = 0;
        let ahead = entries.iter().take_while(|entry| {
            bytes += entry.data().len().max(ENTRY_BYTES_MIN);
            bytes <= DECODED_BYTES_MAX
        });
        let decoded = entries[..ahead.count()].iter().map(Decoded::of).collect();
        Self { effect, decoded }
    }
}

#[cfg(test)]
mod tests {
    use proto::raftpb::Entry;

    use super::*;

    #[test]
    fn only_the_start_of_a_large_batch_is_decoded_ahead() {
        for (bytes, decoded) in [(1, 1024), (4096, 64), (DECODED_BYTES_MAX + 1, 0)] {
            let entry = Entry { data: Some(vec![0; bytes].into()), ..Entry::default() };
            let job = ApplyJob::from(ApplyEffect::Entries(vec![entry; 2000]));
            assert_eq!(job.decoded.len(), decoded);
        }
    }
}
