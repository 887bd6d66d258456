//! Sums traffic by name in bounded memory.
//!
//! A full table drops its quieter half. A group that is added later might be one of the dropped
//! ones, so it is ranked as if it had their count already (the Space-Saving algorithm). Therefore
//! neither earlier nor later groups can crowd out a busy group.
//!
//! *Invariants.* A row never counts too much. It is exact unless its group was dropped before, and
//! then lacks at most one in `GROUPS_MAX / 2` of all the operations in the table.

use std::cmp::Reverse;
use std::collections::HashMap;

use proto::quorate::v1::Traffic;

use super::access::{Access, Kind};

/// The most groups in a table.
const GROUPS_MAX: usize = 4_096;

/// The number of operations and their bytes, for each [`Kind`].
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Sums {
    operations: [u64; 3],
    bytes: [u64; 3],
}

impl Sums {
    pub(super) fn of(access: &Access<'_>) -> Self {
        let mut sums = Self::default();
        sums.operations[access.kind as usize] = access.operations;
        sums.bytes[access.kind as usize] = access.bytes as u64;
        sums
    }

    pub(super) fn add(&mut self, other: Self) {
        let own = self.operations.iter_mut().chain(&mut self.bytes);
        for (sum, more) in own.zip(other.operations.iter().chain(&other.bytes)) {
            *sum += more;
        }
    }

    /// Orders groups by their operations, and then by their bytes.
    pub(super) fn weight(&self) -> (u64, u64) {
        (self.operations.iter().sum(), self.bytes.iter().sum())
    }

    pub(super) fn traffic(&self, name: Box<[u8]>) -> Traffic {
        let operations = |kind: Kind| self.operations[kind as usize].cast_signed();
        let bytes = |kind: Kind| self.bytes[kind as usize].cast_signed();
        Traffic {
            name: name.into(),
            writes: operations(Kind::Write),
            write_bytes: bytes(Kind::Write),
            reads: operations(Kind::Read),
            read_bytes: bytes(Kind::Read),
            watch_events: operations(Kind::Watch),
            watch_bytes: bytes(Kind::Watch),
        }
    }
}

struct Group {
    sums: Sums,
    /// The most operations that the group can have had before it was added.
    missed: u64,
}

impl Group {
    fn rank(&self) -> u64 {
        self.missed + self.sums.weight().0
    }
}

#[derive(Default)]
pub(super) struct Table {
    groups: HashMap<Box<[u8]>, Group>,
    /// The highest rank of a dropped group.
    dropped_rank: u64,
}

impl Table {
    pub(super) fn add(&mut self, name: &[u8], sums: Sums) {
        if let Some(group) = self.groups.get_mut(name) {
            return group.sums.add(sums);
        }
        if self.groups.len() >= GROUPS_MAX {
            let mut ranks: Vec<u64> = self.groups.values().map(Group::rank).collect();
            let median = *ranks.select_nth_unstable(GROUPS_MAX / 2).1;
            self.groups.retain(|_, group| group.rank() > median);
            self.dropped_rank = median;
        }
        self.groups.insert(name.into(), Group { sums, missed: self.dropped_rank });
    }

    /// The busiest groups, the busiest first.
    pub(super) fn into_rows(self, limit: usize) -> Vec<Traffic> {
        let mut groups: Vec<_> = self.groups.into_iter().collect();
        groups.sort_unstable_by(|(name, group), (other_name, other)| {
            (Reverse(group.sums.weight()), name).cmp(&(Reverse(other.sums.weight()), other_name))
        });
        groups.into_iter().take(limit).map(|(name, group)| group.sums.traffic(name)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_groups_survive_a_flood_of_other_groups() {
        let write = Sums::of(&Access::new(Kind::Write, b"", b"", 1));
        let mut table = Table::default();
        (0..1_000).for_each(|_| table.add(b"early", write));
        // These groups are ahead of "late" for longer than the flood takes to fill the table.
        for number in 0..GROUPS_MAX - 1 {
            (0..20).for_each(|_| table.add(format!("old {number}").as_bytes(), write));
        }
        for number in 0..100_000 {
            table.add(format!("once {number}").as_bytes(), write);
            if number % 500 == 0 {
                table.add(b"late", write);
            }
            assert!(table.groups.len() <= GROUPS_MAX);
        }
        let rows = table.into_rows(2);
        let rows: Vec<_> = rows.iter().map(|row| (&row.name[..], row.writes)).collect();
        assert_eq!(rows, [(&b"early"[..], 1_000), (&b"late"[..], 200)]);
    }
}
