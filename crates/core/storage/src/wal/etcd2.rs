//! Converts etcd 2 segments, whose frames have no padding, even if etcd 3 has appended to them.
//!
//! *Invariants.*
//! 1. Conversion changes no record, so the checksum chain, which covers only data, stays valid.
//! 2. A segment is converted only if all its records are valid. Otherwise it is read in the current
//!    format and rejected.
//! 3. The file on disk is replaced only when the WAL is opened for appends.
//!
//! *Contract.* `wal/{encoder,decoder}.go` of etcd v2.3, and how those of v3.7 read what that wrote.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::error::{Context, Error};
use super::record::{self, ALIGNMENT, Kind, LENGTH_BYTES};
use super::segment::{self, SPARES, Segment};
use crate::disk::{Disk, File, Open};

/// How many frames are examined to detect the etcd 2 format. At least one should need padding.
const PROBED_FRAMES_MAX: usize = 64;

/// The largest segment that is converted in memory. etcd 2 started a new segment after 64 MiB.
const SEGMENT_BYTES_MAX: u64 = 1 << 30;

/// Decodes a length field of either format into the record size and the padding size.
fn split_length(field: u64) -> (u64, u64) {
    let (record, top) = (field & ((1 << 56) - 1), field >> 56);
    (record, if top & 0x80 == 0 { 0 } else { top & 7 })
}

/// Converts a segment to the current frame format. Returns `None` unless it is a valid etcd 2 one.
pub(super) fn converted(file: &dyn File) -> io::Result<Option<Arc<[u8]>>> {
    let len = file.len()?;
    if len > SEGMENT_BYTES_MAX || !is_unpadded(file, len)? {
        return Ok(None);
    }
    let mut bytes = vec![0; len as usize];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(convert(&bytes).map(Arc::from))
}

/// Whether the segment has the etcd 2 format: an early record needs padding but has none.
fn is_unpadded(file: &dyn File, len: u64) -> io::Result<bool> {
    let mut offset = 0;
    for _ in 0..PROBED_FRAMES_MAX {
        if len.saturating_sub(offset) < LENGTH_BYTES {
            break;
        }
        let mut field = [0; 8];
        file.read_exact_at(&mut field, offset)?;
        let field = u64::from_le_bytes(field);
        if field == 0 || field >> 56 != 0 {
            break;
        }
        if field % ALIGNMENT != 0 {
            return Ok(true);
        }
        offset = offset.saturating_add(LENGTH_BYTES + field);
    }
    Ok(false)
}

/// Rewrites every record with a padded frame. Returns `None` if any record is invalid.
fn convert(bytes: &[u8]) -> Option<Vec<u8>> {
    let (mut rest, mut crc, mut converted) = (bytes, None, Vec::with_capacity(bytes.len()));
    while let Some((field, behind)) = rest.split_first_chunk::<8>() {
        let (record, padding) = split_length(u64::from_le_bytes(*field));
        if record == 0 {
            break;
        }
        let (data, behind) = behind.split_at_checked(usize::try_from(record).ok()?)?;
        let parsed = record::parse(data).ok()?;
        let expected = match parsed.kind {
            Kind::Crc => crc.unwrap_or(parsed.crc),
            _ => parsed.chained(crc?),
        };
        if expected != parsed.crc {
            return None;
        }
        crc = Some(parsed.crc);
        let wanted = record.next_multiple_of(ALIGNMENT) - record;
        let top = if wanted == 0 { 0 } else { 0x80 | wanted };
        converted.extend_from_slice(&(record | top << 56).to_le_bytes());
        converted.extend_from_slice(data);
        converted.resize(converted.len() + wanted as usize, 0);
        rest = behind.get(padding as usize..)?;
    }
    rest.iter().all(|byte| *byte == 0).then_some(converted)
}

/// Atomically replaces the file of an etcd 2 segment with its converted content.
pub(super) fn replace(disk: &dyn Disk, dir: &Path, segment: &mut Segment) -> Result<(), Error> {
    let Some(bytes) = segment.converted.take() else { return Ok(()) };
    let path = dir.join(SPARES[0]);
    let file = disk.open(&path, Open::Truncate).context("create", &path)?;
    segment::lock(&*file, &path)?;
    file.write_all_at(&bytes, 0).context("write", &path)?;
    file.sync_data().context("sync", &path)?;
    disk.rename(&path, &segment.path).context("rename", &path)?;
    disk.sync_dir(dir).context("sync", dir)?;
    segment.file = file;
    Ok(())
}

#[cfg(test)]
mod tests {
    use fuzz_decoders::{Verdict, fuzz, mutate};

    use super::super::record::Encoder;
    use super::*;

    /// Encodes the same records twice: without padding (etcd 2) and with padding.
    fn segments() -> (Vec<u8>, Vec<u8>) {
        let mut encoder = Encoder::new(0);
        encoder.crc();
        for len in 1..40 {
            encoder.bytes(Kind::Metadata, &vec![7; len]);
        }
        let padded = encoder.frames();
        let (mut unpadded, mut rest) = (Vec::new(), &padded[..]);
        while let Some((field, behind)) = rest.split_first_chunk::<8>() {
            let (record, padding) = split_length(u64::from_le_bytes(*field));
            unpadded.extend_from_slice(&record.to_le_bytes());
            unpadded.extend_from_slice(&behind[..record as usize]);
            rest = &behind[(record + padding) as usize..];
        }
        (unpadded, padded)
    }

    #[test]
    fn frames_get_their_padding_and_records_stay() {
        let (unpadded, padded) = segments();
        assert!(unpadded.len() < padded.len());
        assert_eq!(convert(&unpadded).as_deref(), Some(&padded[..]));
        // Padded frames must be accepted too, because etcd 3 appends to the same segment.
        assert_eq!(convert(&padded).as_deref(), Some(&padded[..]));
        let reserved = [&unpadded[..], &[0; 100]].concat();
        assert_eq!(convert(&reserved).as_deref(), Some(&padded[..]));
    }

    #[test]
    fn damaged_segments_are_not_converted() {
        let (unpadded, padded) = segments();
        assert_eq!(convert(&unpadded[..unpadded.len() - 1]), None);
        for at in 0..unpadded.len() {
            let mut damaged = unpadded.clone();
            damaged[at] ^= 0x10;
            // Flipping an unused bit of a length field is harmless.
            if let Some(converted) = convert(&damaged) {
                assert!(converted == padded, "byte {at}");
            }
        }
    }

    #[test]
    fn almost_valid_segments_are_converted_or_left() {
        let (unpadded, _) = segments();
        fuzz("a segment of etcd 2", |u| {
            let mut bytes = unpadded.clone();
            if u.ratio(3, 4)? {
                mutate(u, &mut bytes)?;
            }
            let converted = convert(&bytes);
            if let Some(converted) = &converted {
                assert_eq!(
                    convert(converted).as_ref(),
                    Some(converted),
                    "conversion is idempotent"
                );
            }
            Ok(if converted.is_some() { Verdict::Taken } else { Verdict::Refused })
        });
    }
}
