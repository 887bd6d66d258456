//! Reads all segments of a possibly damaged WAL, continuing after each damaged segment.
//!
//! *Invariants.* For each stretch (a sequence of records without a gap), [`salvage`] returns the
//! entries that [`super::Wal::open`] would return if the log started there. An entry replaced by a
//! later entry or a leader's snapshot is omitted, unless the replacing record is lost. So a commit
//! index proves nothing about the entries before a gap.

use std::path::{Path, PathBuf};

use base::{LogIndex, Term};
use bytes::Bytes;
use proto::{raftpb, walpb};

use super::error::{Context, Error};
use super::record::{EntryView, Kind};
use super::replay::walk_segment;
use super::segment::{self, Name};
use crate::disk::{Disk, Open};

/// A summary of one segment.
#[derive(Debug)]
pub struct Surveyed {
    /// The path of the segment.
    pub path: PathBuf,
    /// The file length, including preallocated space.
    pub bytes: u64,
    /// The number of valid records, excluding the checksum and metadata records.
    pub records: u64,
    /// The lowest entry index in the segment, and the index of the entry written last.
    pub entries: Option<(LogIndex, LogIndex)>,
    /// If the segment ends in a partial write: the offset and the symptom. The next start truncates
    /// the segment there.
    pub torn: Option<(u64, &'static str)>,
    /// The damage in the segment, or the I/O error that prevented reading it.
    pub damage: Option<Error>,
}

/// A summary of all segments of a WAL.
#[derive(Debug, Default)]
pub struct Survey {
    /// The segments, oldest first.
    pub segments: Vec<Surveyed>,
    /// The encoded `etcdserverpb.Metadata` that the WAL was created with.
    pub metadata: Option<Bytes>,
    /// All snapshots that are recorded, whether committed or not.
    pub snapshots: Vec<walpb::Snapshot>,
    /// The last hard state that can be read.
    pub hard_state: raftpb::HardState,
    /// One error for each gap in the segments' sequence numbers.
    pub gaps: Vec<Error>,
}

impl Survey {
    /// The index of the last entry that was written, if there is one.
    pub fn last_entry(&self) -> Option<LogIndex> {
        self.segments.iter().rev().find_map(|segment| segment.entries).map(|(_, last)| last)
    }

    /// The errors for all damaged and missing segments.
    pub fn damage(&self) -> impl Iterator<Item = &Error> {
        self.segments.iter().filter_map(|segment| segment.damage.as_ref()).chain(&self.gaps)
    }
}

/// The readable part of a log that may be damaged.
#[derive(Debug, Default)]
pub struct Salvaged {
    /// A summary of the segments.
    pub survey: Survey,
    /// The index and term of the last readable entry that was not replaced, even if it is not in
    /// `entries`. A leader's snapshot resets this to `None` until another entry follows.
    pub last: Option<(LogIndex, Term)>,
    /// The entries from the requested index onwards, in order. Indexes have gaps where entries were
    /// lost or were discarded after a snapshot.
    pub entries: Vec<raftpb::Entry>,
    /// The stretches of entries that were read without a gap, ordered by their first index.
    stretches: Vec<Stretch>,
}

/// A sequence of entries read without a gap, from `first` up to the start of the next stretch.
#[derive(Debug)]
struct Stretch {
    first: LogIndex,
    /// The commit index at the end of the stretch.
    commit: LogIndex,
}

impl Salvaged {
    /// Whether the log proves that the entry at `index` is committed: a commit index covers it, and
    /// no lost record in between could have replaced it.
    pub fn agreed(&self, index: LogIndex) -> bool {
        let count = self.stretches.partition_point(|stretch| stretch.first <= index);
        self.stretches[..count].last().is_some_and(|stretch| index <= stretch.commit)
    }

    /// Whether records are lost just before the entry at `index` and may have replaced the
    /// preceding entry. Entries of the same term come from one leader and are never doubtful.
    pub fn is_doubtful(&self, index: LogIndex) -> bool {
        let term = |index| self.entry(index).map(raftpb::Entry::term);
        let before = index.0.checked_sub(1).and_then(|before| term(LogIndex(before)));
        self.stretches.iter().any(|stretch| stretch.first == index) && before != term(index)
    }

    /// The entries that follow `index` without a gap.
    pub fn after(&self, index: LogIndex) -> &[raftpb::Entry] {
        let from = self.entries.partition_point(|entry| entry.index() <= index.0);
        let rest = &self.entries[from..];
        let expected = index.0.saturating_add(1)..;
        let count =
            rest.iter().zip(expected).take_while(|(entry, at)| entry.index() == *at).count();
        &rest[..count]
    }

    /// The entry at `index`, if it was salvaged.
    pub fn entry(&self, index: LogIndex) -> Option<&raftpb::Entry> {
        let at = self.entries.binary_search_by_key(&index.0, raftpb::Entry::index).ok()?;
        self.entries.get(at)
    }
}

/// Reads the intact parts of the WAL in `dir`, as [`survey`] does, and also returns the entries
/// from index `from` onwards.
pub fn salvage(disk: &dyn Disk, dir: &Path, from: LogIndex) -> Result<Salvaged, Error> {
    let mut gathered = Gathered::default();
    let survey = walk_all(disk, dir, &mut |found| gathered.take(from, &found))?;
    gathered.settle(|_| false);
    let Gathered { last, entries, stretches, .. } = gathered;
    Ok(Salvaged { survey, last, entries, stretches })
}

/// The part of a record that affects entries.
enum Found<'a> {
    /// The next record is the first record, or the records before it are lost.
    Gap,
    Entry(EntryView<'a>),
    Snapshot(LogIndex, Term),
    /// The commit index.
    State(LogIndex),
}

/// The valid entries collected so far while salvaging a WAL.
#[derive(Default)]
struct Gathered {
    commit: LogIndex,
    last: Option<(LogIndex, Term)>,
    entries: Vec<raftpb::Entry>,
    stretches: Vec<Stretch>,
    /// Whether the next entry starts a new stretch.
    is_gap: bool,
    /// The entries that preceded a leader's snapshot record. They are restored if the next record
    /// shows that the member was killed before it installed the snapshot.
    replaced: Option<Replaced>,
}

struct Replaced {
    /// The index of the snapshot.
    by: LogIndex,
    last: Option<(LogIndex, Term)>,
    entries: Vec<raftpb::Entry>,
}

impl Gathered {
    fn take(&mut self, from: LogIndex, found: &Found<'_>) {
        match *found {
            Found::Gap => self.is_gap = true,
            Found::Entry(entry) => {
                let index = entry.index();
                self.settle(|by| index > by);
                self.stretch(index);
                self.last = Some((index, entry.term()));
                // An entry replaces all entries with the same or a higher index.
                self.entries
                    .truncate(self.entries.partition_point(|entry| entry.index() < index.0));
                if index >= from {
                    self.entries.push(entry.to_entry());
                }
            }
            Found::State(commit) => {
                self.settle(|by| commit >= by);
                self.commit = commit;
                if let Some(stretch) = self.stretches.last_mut()
                    && !self.is_gap
                {
                    stretch.commit = commit;
                }
            }
            Found::Snapshot(index, term) => {
                self.settle(|_| false);
                // This must be a leader's snapshot: a member snapshots only committed entries, and
                // a leader sends a snapshot only to a member that lacks the snapshot's last entry.
                if index > self.commit && !self.has(index, term) {
                    let (last, entries) = (self.last.take(), std::mem::take(&mut self.entries));
                    self.replaced = Some(Replaced { by: index, last, entries });
                }
            }
        }
    }

    /// Adds the entry at `index` to the current stretch, or starts a new stretch after a gap.
    fn stretch(&mut self, index: LogIndex) {
        let own = if self.is_gap { None } else { self.stretches.pop() };
        let first = own.map_or(index, |own| own.first.min(index));
        // Drop the stretches that this entry overwrites completely.
        self.stretches.truncate(self.stretches.partition_point(|before| before.first < first));
        self.stretches.push(Stretch { first, commit: self.commit });
        self.is_gap = false;
    }

    /// Restores the entries that a snapshot replaced, unless `follows` shows that it was installed.
    fn settle(&mut self, follows: impl FnOnce(LogIndex) -> bool) {
        if let Some(replaced) = self.replaced.take()
            && !follows(replaced.by)
        {
            (self.last, self.entries) = (replaced.last, replaced.entries);
        }
    }

    fn has(&self, index: LogIndex, term: Term) -> bool {
        let at = self.entries.binary_search_by_key(&index.0, raftpb::Entry::index);
        let entry = at.ok().and_then(|at| self.entries.get(at));
        self.last == Some((index, term)) || entry.is_some_and(|entry| entry.term() == term.0)
    }
}

/// Reads all segments in `dir` without locking or modifying them. The checksum chain restarts after
/// a segment that is damaged, missing, unreadable or truncated.
pub fn survey(disk: &dyn Disk, dir: &Path) -> Result<Survey, Error> {
    walk_all(disk, dir, &mut |_| {})
}

/// The state of an iteration over all segments.
struct Walk<'a> {
    disk: &'a dyn Disk,
    dir: &'a Path,
    /// The current checksum, or `None` where the checksum chain restarts.
    chain: Option<u32>,
    /// The end offset of the previous segment.
    end: u64,
    on_found: &'a mut dyn FnMut(Found<'_>),
}

fn walk_all(
    disk: &dyn Disk,
    dir: &Path,
    on_found: &mut dyn FnMut(Found<'_>),
) -> Result<Survey, Error> {
    let names = segment::list(disk, dir).context("list", dir)?;
    let mut survey = Survey::default();
    let mut walk = Walk { disk, dir, chain: None, end: 0, on_found };
    let mut before: Option<&Name> = None;
    for (number, name) in names.iter().enumerate() {
        if let Some(before) = before
            && let Err(gap) = segment::check_sequence(&[before.clone(), name.clone()], dir)
        {
            survey.gaps.push(gap);
            walk.chain = None;
        }
        before = Some(name);
        survey.segment(&mut walk, name, number + 1 == names.len());
    }
    Ok(survey)
}

impl Survey {
    fn segment(&mut self, walk: &mut Walk<'_>, name: &Name, last: bool) {
        let path = name.path(walk.dir);
        let empty =
            |path| Surveyed { path, bytes: 0, records: 0, entries: None, torn: None, damage: None };
        let (chained, end) = (walk.chain.is_some(), walk.end);
        let mut found = empty(path.clone());
        let mut walked = self.walk(walk, name, last, &mut found);
        if chained && matches!(&walked, Err(Error::Corrupt { offset: 0, .. })) {
            // The segment does not continue the checksum chain. If it is valid by itself, the
            // previous segment has lost its last records.
            walk.chain = None;
            let mut again = empty(path);
            let walked_again = self.walk(walk, name, last, &mut again);
            if walked_again.is_ok() || again.records > 0 {
                (found, walked) = (again, walked_again);
                if let Some(before) = self.segments.last_mut() {
                    let what = "records are missing between here and the next segment";
                    before.damage = Some(Error::corrupt(&before.path, end, what));
                }
            }
        }
        if let Err(damage) = walked {
            found.damage = Some(damage);
            walk.chain = None;
        }
        self.segments.push(found);
    }

    fn walk(
        &mut self,
        walk: &mut Walk<'_>,
        name: &Name,
        last: bool,
        found: &mut Surveyed,
    ) -> Result<(), Error> {
        let file = segment::open(walk.disk, walk.dir, name, Open::Read)?;
        found.bytes = file.file.len().context("get the size of", &file.path)?;
        let Self { metadata, snapshots, hard_state, .. } = self;
        let Walk { chain, on_found, .. } = walk;
        if chain.is_none() {
            on_found(Found::Gap);
        }
        let (end, torn) = walk_segment(&file, last, chain, metadata, &mut |located| {
            match located.record.kind {
                Kind::Entry => {
                    let entry = located.entry()?;
                    let index = entry.index();
                    let first = found.entries.map_or(index, |(first, _)| first.min(index));
                    found.entries = Some((first, index));
                    on_found(Found::Entry(entry));
                }
                Kind::State => {
                    *hard_state = located.state(hard_state)?;
                    on_found(Found::State(LogIndex(hard_state.commit())));
                }
                Kind::Snapshot => {
                    let found = located.snapshot()?;
                    on_found(Found::Snapshot(LogIndex(found.index()), Term(found.term())));
                    snapshots.push(found);
                }
                Kind::Crc | Kind::Metadata => {}
            }
            found.records += 1;
            Ok(())
        })?;
        walk.end = end;
        found.torn = torn.map(|why| (end, why));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::disk::SimDisk;
    use crate::wal::{Options, Wal};

    #[test]
    fn damage_in_one_segment_hides_nothing_of_the_others() {
        let disk = SimDisk::new(0);
        let dir = Path::new("/wal");
        let options = Options { segment_bytes: 4096, sync: false };
        let metadata = Bytes::from_static(b"whose");
        let mut wal = Wal::create(Arc::new(disk.clone()), dir, metadata.clone(), options).unwrap();
        for index in 1..=60 {
            let data = Some(vec![b'x'; 200].into());
            let entry = raftpb::Entry { term: Some(2), index: Some(index), data, r#type: None };
            let state = raftpb::HardState { term: Some(2), vote: Some(1), commit: Some(index) };
            wal.append(&[entry], Some(&state)).unwrap();
        }
        wal.close().unwrap();
        let undamaged = survey(&disk, dir).unwrap();
        assert!(undamaged.segments.len() > 3 && undamaged.damage().next().is_none());
        assert_eq!(
            (undamaged.last_entry(), undamaged.metadata),
            (Some(LogIndex(60)), Some(metadata))
        );
        // Count the snapshot at index 0, and the hard state repeated in each later segment.
        let records = 1 + 120 + undamaged.segments.len() as u64 - 1;
        assert_eq!(undamaged.segments.iter().map(|one| one.records).sum::<u64>(), records);
        assert_eq!(undamaged.hard_state.commit(), 60);

        disk.corrupt(&undamaged.segments[1].path, 1000, 1).unwrap();
        disk.remove(&undamaged.segments[2].path).unwrap();
        let found = survey(&disk, dir).unwrap();
        let damage: Vec<String> = found.damage().map(Error::to_string).collect();
        assert_eq!(damage.len(), 2, "{damage:?}");
        assert!(damage[0].starts_with("/wal/0000000000000001-"), "{}", damage[0]);
        assert!(damage[1].contains("a segment is missing before this one"), "{}", damage[1]);
        assert_eq!(found.last_entry(), Some(LogIndex(60)));

        // Salvaging returns every readable entry, with a gap for the lost entries.
        let salvaged = salvage(&disk, dir, LogIndex(5)).unwrap();
        assert_eq!(salvaged.last, Some((LogIndex(60), Term(2))));
        let indexes: Vec<u64> = salvaged.entries.iter().map(raftpb::Entry::index).collect();
        assert!(
            indexes.is_sorted()
                && indexes[0] == 5
                && indexes.last() == Some(&60)
                && indexes.len() < 56
        );
        let first_stretch = salvaged.after(LogIndex(7));
        assert_eq!(first_stretch[0].index(), 8);
        let end = first_stretch.last().unwrap().index();
        assert!(salvaged.entry(LogIndex(end)).is_some());
        assert!(salvaged.entry(LogIndex(end + 1)).is_none());
        assert!(
            salvaged.after(LogIndex(end)).is_empty() && salvaged.after(LogIndex(60)).is_empty()
        );
    }

    #[test]
    fn entries_that_were_replaced_are_not_salvaged() {
        let (disk, dir) = (SimDisk::new(0), Path::new("/wal"));
        let options = Options { segment_bytes: 1 << 20, sync: false };
        let mut wal = Wal::create(Arc::new(disk.clone()), dir, Bytes::new(), options).unwrap();
        let entry = |term, index| raftpb::Entry {
            term: Some(term),
            index: Some(index),
            ..raftpb::Entry::default()
        };
        wal.append(&[entry(1, 1), entry(1, 2), entry(1, 3), entry(1, 4)], None).unwrap();
        wal.append(&[entry(2, 3)], None).unwrap();
        wal.close().unwrap();
        let salvaged = salvage(&disk, dir, LogIndex(2)).unwrap();
        let indexes: Vec<(u64, u64)> =
            salvaged.entries.iter().map(|entry| (entry.term(), entry.index())).collect();
        assert_eq!(indexes, [(1, 2), (2, 3)]);
    }

    #[test]
    fn a_commit_index_proves_nothing_about_entries_before_a_gap() {
        for term in [1, 2] {
            let (disk, dir) = (SimDisk::new(0), Path::new("/wal"));
            let options = Options { segment_bytes: 4096, sync: false };
            let mut wal = Wal::create(Arc::new(disk.clone()), dir, Bytes::new(), options).unwrap();
            let entries = |term, from: u64, to: u64| {
                (from..=to).map(|index| entry_at(term, index)).collect::<Vec<_>>()
            };
            wal.append(&entries(1, 1, 10), Some(&state(1, 10))).unwrap();
            // For each term, append until the current segment is full.
            for term in [1, term] {
                let count = survey(&disk, dir).unwrap().segments.len();
                while survey(&disk, dir).unwrap().segments.len() == count {
                    wal.append(&entries(term, 11, 20), None).unwrap();
                }
            }
            wal.append(&entries(term, 21, 30), Some(&state(term, 28))).unwrap();
            wal.close().unwrap();
            let undamaged = salvage(&disk, dir, LogIndex(1)).unwrap();
            assert!((1..=28).all(|index| undamaged.agreed(LogIndex(index))));
            assert!(!(1..=30).any(|index| undamaged.is_doubtful(LogIndex(index)) && index > 1));
            let segments = undamaged.survey.segments;
            disk.remove(&segments[segments.len() - 2].path).unwrap();
            let left = salvage(&disk, dir, LogIndex(1)).unwrap();
            assert_eq!(left.after(LogIndex(0)).len(), 30);
            for index in 1..=30 {
                let agreed = index <= 10 || (21..=28).contains(&index);
                assert_eq!(left.agreed(LogIndex(index)), agreed, "{index} of term {term}");
            }
            assert_eq!(left.is_doubtful(LogIndex(21)), term == 2);
            assert!(!left.is_doubtful(LogIndex(20)) && !left.is_doubtful(LogIndex(22)));
        }
    }

    fn entry_at(term: u64, index: u64) -> raftpb::Entry {
        raftpb::Entry { term: Some(term), index: Some(index), ..raftpb::Entry::default() }
    }

    fn state(term: u64, commit: u64) -> raftpb::HardState {
        raftpb::HardState { term: Some(term), vote: Some(1), commit: Some(commit) }
    }

    fn record(term: u64, index: u64) -> walpb::Snapshot {
        let conf_state = Some(raftpb::ConfState::default());
        walpb::Snapshot { index: Some(index), term: Some(term), conf_state }
    }

    /// A term and an index.
    type TermIndex = (u64, u64);

    /// Salvages a WAL that `write` fills. Returns the entries from `from` on, and the last entry.
    fn written(from: u64, write: impl FnOnce(&mut Wal)) -> (Vec<TermIndex>, Option<TermIndex>) {
        let (disk, dir) = (SimDisk::new(0), Path::new("/wal"));
        let options = Options { segment_bytes: 1 << 20, sync: false };
        let mut wal = Wal::create(Arc::new(disk.clone()), dir, Bytes::new(), options).unwrap();
        write(&mut wal);
        wal.close().unwrap();
        let salvaged = salvage(&disk, dir, LogIndex(from)).unwrap();
        let indexes = salvaged.entries.iter().map(|entry| (entry.term(), entry.index())).collect();
        (indexes, salvaged.last.map(|(index, term)| (term.0, index.0)))
    }

    #[test]
    fn entries_that_a_received_snapshot_replaced_are_not_salvaged() {
        let stale: Vec<raftpb::Entry> = (1..=9).map(|index| entry_at(1, index)).collect();
        for from in [1, 8] {
            // The snapshot is either beyond the log or conflicts with the entry at its index.
            for at in [20, 6] {
                let (indexes, last) = written(from, |wal| {
                    wal.append(&stale, Some(&state(1, 4))).unwrap();
                    wal.save_snapshot(&record(3, at)).unwrap();
                    wal.append(&[], Some(&state(3, at))).unwrap();
                });
                assert_eq!((indexes, last), (vec![], None), "from {from} at {at}");
                // etcd writes the entries after a snapshot before the hard state.
                let (indexes, last) = written(from, |wal| {
                    wal.append(&stale, Some(&state(1, 4))).unwrap();
                    wal.save_snapshot(&record(3, at)).unwrap();
                    wal.append(&[entry_at(3, at + 1)], Some(&state(3, at))).unwrap();
                });
                let after = if at + 1 >= from { vec![(3, at + 1)] } else { vec![] };
                assert_eq!((indexes, last), (after, Some((3, at + 1))), "from {from} at {at}");
            }
        }
    }

    #[test]
    fn entries_that_a_snapshot_did_not_replace_are_salvaged() {
        let entries: Vec<raftpb::Entry> = (1..=9).map(|index| entry_at(1, index)).collect();
        let all = |from: u64, to: u64| (from..=to).map(|index| (1, index)).collect::<Vec<_>>();
        for from in [1, 6] {
            // The member's own snapshot, in the middle of its log.
            let own = written(from, |wal| {
                wal.append(&entries, Some(&state(1, 7))).unwrap();
                wal.save_snapshot(&record(1, 5)).unwrap();
                wal.append(&[], Some(&state(1, 8))).unwrap();
            });
            assert_eq!(own, (all(from, 9), Some((1, 9))), "from {from}");
            // The member was killed before it installed the snapshot, and continued without it.
            let killed = written(from, |wal| {
                wal.append(&entries, Some(&state(1, 7))).unwrap();
                wal.save_snapshot(&record(1, 12)).unwrap();
            });
            assert_eq!(killed, (all(from, 9), Some((1, 9))), "from {from}");
            let grown = written(from, |wal| {
                wal.append(&entries, Some(&state(1, 7))).unwrap();
                wal.save_snapshot(&record(1, 12)).unwrap();
                wal.append(&[], Some(&state(1, 8))).unwrap();
                let more: Vec<raftpb::Entry> = (10..=14).map(|index| entry_at(1, index)).collect();
                wal.append(&more, Some(&state(1, 13))).unwrap();
            });
            assert_eq!(grown, (all(from, 14), Some((1, 14))), "from {from}");
        }
    }

    /// The offsets of the frames in a segment.
    fn frames(bytes: &[u8]) -> Vec<usize> {
        let (mut frames, mut at) = (Vec::new(), 0);
        while let Some(length) = bytes.get(at..at + 8) {
            let length = u64::from_le_bytes(length.try_into().unwrap()) & ((1 << 56) - 1);
            if length == 0 {
                break;
            }
            frames.push(at);
            at += 8 + length.next_multiple_of(8) as usize;
        }
        frames
    }

    #[test]
    fn a_segment_that_lost_its_end_does_not_hide_the_next_one() {
        let (disk, dir) = (SimDisk::new(0), Path::new("/wal"));
        let options = Options { segment_bytes: 4096, sync: false };
        let mut wal = Wal::create(Arc::new(disk.clone()), dir, Bytes::new(), options).unwrap();
        for index in 1..=60 {
            let data = Some(vec![b'x'; 200].into());
            let entry = raftpb::Entry { data, ..entry_at(2, index) };
            wal.append(&[entry], Some(&state(2, index))).unwrap();
        }
        wal.close().unwrap();
        let undamaged = survey(&disk, dir).unwrap();
        let path = |at: usize| undamaged.segments[at].path.clone();
        // Damage at the start of a segment must not be blamed on the previous segment.
        disk.corrupt(&path(2), 8 + 3, 1).unwrap();
        let found = survey(&disk, dir).unwrap();
        assert!(found.segments[1].damage.is_none() && found.segments[2].damage.is_some());
        disk.corrupt(&path(2), 8 + 3, 1).unwrap();

        // Simulate a segment that was copied before its last entry and hard state were written.
        let bytes = disk.read(&path(1)).unwrap();
        let frames = frames(&bytes);
        let cut = frames[frames.len() - 2];
        let file = disk.open(&path(1), Open::Write).unwrap();
        file.set_len(cut as u64).unwrap();
        file.set_len(4096 * 2).unwrap();
        drop(file);
        let salvaged = salvage(&disk, dir, LogIndex(1)).unwrap();
        let damage: Vec<String> = salvaged.survey.damage().map(Error::to_string).collect();
        let expected = format!("{}: damaged at byte {cut}: records are missing", path(1).display());
        assert!(damage.len() == 1 && damage[0].starts_with(&expected), "{damage:?}");
        let lost = undamaged.segments[1].entries.unwrap().1;
        let indexes: Vec<u64> = salvaged.entries.iter().map(raftpb::Entry::index).collect();
        assert_eq!(indexes, (1..=60).filter(|index| *index != lost.0).collect::<Vec<_>>());
        for (found, undamaged) in salvaged.survey.segments[2..].iter().zip(&undamaged.segments[2..])
        {
            assert_eq!((found.records, found.entries), (undamaged.records, undamaged.entries));
        }
    }
}
