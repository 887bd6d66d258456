//! Adds up the reports of several members.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use proto::quorate::v1::{TopResponse, Traffic};

/// Merges `reports` into tables of at most `rows` rows. `writes` is the report of a watch. It has
/// the writes of all members, so it replaces those in `reports`, except in the table of users.
pub(super) fn merge(
    mut reports: Vec<TopResponse>,
    writes: Option<TopResponse>,
    rows: usize,
) -> TopResponse {
    let is_writes_only = reports.is_empty() && writes.is_some();
    if let Some(writes) = writes {
        let all = reports.iter_mut().flat_map(|it| it.prefixes.iter_mut().chain(&mut it.total));
        all.for_each(|row| (row.writes, row.write_bytes) = (0, 0));
        reports.push(writes);
    }
    let mut total = Traffic::default();
    reports.iter().flat_map(|it| &it.total).for_each(|row| add(&mut total, row));
    let mut slowest: Vec<_> = reports.iter().flat_map(|it| &it.slowest).cloned().collect();
    slowest.sort_by_key(|request| Reverse(request.duration_us));
    slowest.truncate(rows);
    TopResponse {
        header: reports.iter().find_map(|it| it.header),
        interval_ms: reports.iter().map(|it| it.interval_ms).max().unwrap_or_default(),
        total: Some(total),
        prefixes: busiest(reports.iter().flat_map(|it| &it.prefixes), rows),
        users: busiest(reports.iter().flat_map(|it| &it.users), rows),
        slowest,
        is_writes_only,
        warnings: Vec::new(),
    }
}

/// Adds up the rows with equal names, and returns the `count` with the most operations.
fn busiest<'a>(rows: impl Iterator<Item = &'a Traffic>, count: usize) -> Vec<Traffic> {
    let operations = |row: &Traffic| row.writes + row.reads + row.watch_events;
    let mut sums: BTreeMap<Bytes, Traffic> = BTreeMap::new();
    for row in rows.filter(|row| operations(row) > 0) {
        sums.entry(row.name.clone()).and_modify(|sum| add(sum, row)).or_insert_with(|| row.clone());
    }
    let mut sums: Vec<Traffic> = sums.into_values().collect();
    sums.sort_by_key(|row| Reverse(operations(row)));
    sums.truncate(count);
    sums
}

fn add(sum: &mut Traffic, row: &Traffic) {
    sum.writes += row.writes;
    sum.write_bytes += row.write_bytes;
    sum.reads += row.reads;
    sum.read_bytes += row.read_bytes;
    sum.watch_events += row.watch_events;
    sum.watch_bytes += row.watch_bytes;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(rows: &[(&'static str, i64, i64)]) -> TopResponse {
        let row = |&(name, writes, reads): &(&'static str, i64, i64)| Traffic {
            name: name.into(),
            writes,
            reads,
            ..Traffic::default()
        };
        let prefixes: Vec<Traffic> = rows.iter().map(row).collect();
        let mut total = Traffic::default();
        prefixes.iter().for_each(|row| add(&mut total, row));
        TopResponse { total: Some(total), prefixes, ..TopResponse::default() }
    }

    #[test]
    fn the_rows_of_members_are_added_and_ranked() {
        let reports =
            vec![report(&[("a", 3, 0), ("b", 1, 1)]), report(&[("c", 1, 0), ("b", 2, 0)])];
        let merged = merge(reports, None, 2);
        assert_eq!(merged.prefixes, report(&[("b", 3, 1), ("a", 3, 0)]).prefixes);
        assert_eq!(merged.total, report(&[("", 7, 1)]).total);
    }

    #[test]
    fn a_write_that_a_member_and_the_watch_report_counts_once() {
        let writes = report(&[("a", 5, 0)]);
        let merged = merge(vec![report(&[("a", 3, 2)])], Some(writes.clone()), 10);
        assert_eq!(merged, report(&[("a", 5, 2)]));
        assert!(merge(Vec::new(), Some(writes), 10).is_writes_only);
    }
}
