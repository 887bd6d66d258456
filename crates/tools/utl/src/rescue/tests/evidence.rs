//! Tests of what `rescue` accepts as proof that an entry was committed, that a log is complete, and
//! that no write was lost.

use super::*;

/// A directory whose entries from index 140 onward have term 9.
const OTHERS: Remains = Remains { other_term: Some((140, 9)), ..COMPLETE };

/// Appends entries to a log, after the record of a received snapshot if one is given.
fn append(dir: &DataDir, received: Option<&walpb::Snapshot>, entries: &[Entry], commit: u64) {
    let at = wal::snapshots(&Real, dir.wal()).unwrap().pop().unwrap();
    let options = wal::Options { segment_bytes: 1 << 14, sync: false };
    let mut wal = Wal::open(Arc::new(Real), dir.wal(), &at, options).unwrap().wal;
    if let Some(record) = received {
        wal.save_snapshot(record).unwrap();
    }
    let term = entries.last().unwrap().term;
    wal.append(entries, Some(&HardState { term, vote: Some(1), commit: Some(commit) })).unwrap();
    wal.close().unwrap();
}

/// Creates the directory of a cluster that was itself rescued.
fn restored(fixture: &Fixture) -> DataDir {
    fixture.rescue(&[fixture.make("a", &COMPLETE)], &["--bump-revision=0"]);
    let dir = DataDir::new(fixture.0.path().join("old/again"));
    std::fs::rename(fixture.new_dir(), dir.root()).unwrap();
    dir
}

#[test]
fn the_log_of_a_restored_cluster_is_not_its_entire_history() {
    let fixture = Fixture::new();
    let dir = restored(&fixture);
    let puts: Vec<Entry> =
        (2..=30).map(|index| Entry { index: Some(index), ..entry(index + 10, 2) }).collect();
    append(&dir, None, &puts, 28);
    let dirs = [dir];
    let report = fixture.rescue(&dirs, &["--dry-run"]);
    assert_eq!(report["chosen"]["revision"], revision(250) + 29);
    assert_eq!(report["chosen"]["certainRevision"], revision(250) + 27);
    // The log starts at index 1, but the rescued data was only in the database.
    std::fs::remove_file(dirs[0].database()).unwrap();
    let chosen = fixture.refused(&dirs, &[]);
    assert!(chosen.starts_with("nothing can be rescued: no database is intact"), "{chosen}");
}

#[test]
fn a_log_damaged_after_its_member_entries_is_not_an_entire_history() {
    let fixture = Fixture::new();
    let dir = restored(&fixture);
    std::fs::remove_file(dir.database()).unwrap();
    let segment = segments(&dir).pop().unwrap();
    let log = wal::survey(&Real, dir.wal()).unwrap();
    assert_eq!((log.last_entry(), log.snapshots.len()), (Some(LogIndex(1)), 2));
    // Damage the last record, which is the snapshot record.
    std::fs::File::options().write(true).open(&segment).unwrap().set_len(4096).unwrap();
    let bytes = std::fs::read(&segment).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    flip(&segment, end - 1);
    let log = wal::survey(&Real, dir.wal()).unwrap();
    assert_eq!((log.last_entry(), log.snapshots.len()), (Some(LogIndex(1)), 1));
    let chosen = fixture.refused(&[dir], &[]);
    assert!(chosen.starts_with("nothing can be rescued: no database is intact"), "{chosen}");
}

#[test]
fn entries_before_a_received_snapshot_are_ignored() {
    let fixture = Fixture::new();
    let leader = Remains { log: 155, commit: 150, database: 150, ..OTHERS };
    let behind = Remains { member: 2, log: 160, commit: 100, database: 0, ..COMPLETE };
    let dirs = [fixture.make("a", &leader), fixture.make("b", &behind)];
    let record = walpb::Snapshot {
        index: Some(150),
        term: Some(9),
        conf_state: Some(ConfState { voters: vec![1, 2, 3], ..ConfState::default() }),
    };
    let after: Vec<Entry> = (151..=250).map(|index| OTHERS.entry(index)).collect();
    append(&dirs[1], Some(&record), &after, 240);
    let report = fixture.rescue(&dirs, &[]);
    fixture.check(250, &OTHERS);
    assert_eq!(report["chosen"]["certainRevision"], revision(240));
    assert_eq!(report["chosen"]["mayLackAcknowledged"], false);
}

#[test]
fn a_dry_run_without_any_database_reports_the_same() {
    let fixture = Fixture::new();
    let dirs = [fixture.make("a", &Remains { database: 0, ..COMPLETE })];
    let dry = fixture.rescue(&dirs, &["--dry-run"]);
    assert!(!fixture.new_dir().exists() && dry["made"].is_null());
    assert_eq!(dry["chosen"]["revision"], revision(250));
    assert_eq!((&dry["chosen"]["voters"], &dry["chosen"]["wholeVoters"]), (&3.into(), &1.into()));
    assert_eq!(dry["chosen"]["mayLackAcknowledged"], true);
    let made = fixture.rescue(&dirs, &[]);
    assert_eq!((&dry["chosen"], &dry["directories"]), (&made["chosen"], &made["directories"]));
}

#[test]
fn another_log_proves_only_the_entries_that_it_shares() {
    let best = Remains { commit: 210, ..COMPLETE };
    let log = Remains { member: 2, log: 235, commit: 230, database: 0, ..COMPLETE };
    let after = Remains { snapshot: 225, ..log };
    let database = Remains { member: 2, log: 222, commit: 222, database: 220, ..COMPLETE };
    for (other, certain) in [(&log, 230), (&after, 230), (&database, 222)] {
        let fixture = Fixture::new();
        let dirs = [fixture.make("a", &best), fixture.make("b", other)];
        let report = fixture.rescue(&dirs, &[]);
        assert!(report["chosen"]["log"].as_str().unwrap().contains("/a/"), "{report}");
        assert_eq!(report["chosen"]["certainRevision"], revision(certain));
    }
    // A database without a log proves that its last entry was committed.
    let fixture = Fixture::new();
    let dirs = [fixture.make("a", &best), fixture.make("b", &database)];
    std::fs::remove_dir_all(dirs[1].wal()).unwrap();
    let report = fixture.rescue(&dirs, &[]);
    assert_eq!(report["chosen"]["certainRevision"], revision(220));
    // A log with a damaged middle still has its commit index, but it only proves entries after the
    // gap. In the first case its last segment contains entry 240; in the second it starts later.
    for (last, certain) in [(250, 240), (290, 210)] {
        let fixture = Fixture::new();
        let other = Remains { member: 2, log: last, ..COMPLETE };
        let dirs = [fixture.make("a", &best), fixture.make("b", &other)];
        std::fs::remove_file(dirs[1].database()).unwrap();
        let log = segments(&dirs[1]);
        for path in &log[4..log.len() - 1] {
            flip(path, 400);
        }
        let report = fixture.rescue(&dirs, &[]);
        assert_eq!(report["directories"][1]["committed"], 240);
        assert_eq!(report["chosen"]["certainRevision"], revision(certain));
    }
}

#[test]
fn complete_logs_without_a_matching_database_do_not_rule_out_loss() {
    let fixture = Fixture::new();
    // This member was partitioned away. The others made progress, and then lost their databases.
    let chosen = Remains { log: 260, commit: 125, database: 120, ..COMPLETE };
    let others = Remains { log: 250, snapshot: 150, database: 0, ..OTHERS };
    let dirs = [
        fixture.make("a", &chosen),
        fixture.make("b", &Remains { member: 2, ..others }),
        fixture.make("c", &Remains { member: 3, ..others }),
    ];
    let report = fixture.rescue(&dirs, &[]);
    fixture.check(260, &chosen);
    let chosen = &report["chosen"];
    assert_eq!((&chosen["entry"], &chosen["term"]), (&260.into(), &4.into()));
    assert_eq!((&chosen["voters"], &chosen["wholeVoters"]), (&3.into(), &3.into()));
    assert_eq!(chosen["lostEntries"], Value::Null);
    assert_eq!(chosen["mayLackAcknowledged"], true);
    assert_eq!(chosen["certainRevision"], revision(125));
}

#[test]
fn the_term_of_a_database_is_that_of_its_own_log() {
    let fixture = Fixture::new();
    // The damaged log contains entries that were never committed.
    let stale =
        Remains { member: 2, commit: 180, database: 0, other_term: Some((190, 3)), ..COMPLETE };
    let dirs = [fixture.make("b", &stale), fixture.make("a", &COMPLETE)];
    flip(&segments(&dirs[0])[1], 300);
    let mut database =
        Database::open(&Real, &dirs[1].database(), bolt::Options::default()).unwrap();
    let mut batch = bolt::Batch::default();
    batch.delete(schema::META, schema::name(schema::TERM));
    database.commit(batch).unwrap();
    drop(database);
    let report = fixture.rescue(&dirs, &[]);
    assert_eq!(report["directories"][1]["databases"][0]["term"], 0);
    assert!(report["chosen"]["log"].as_str().unwrap().contains("/a/"), "{report}");
    fixture.check(250, &COMPLETE);
}

/// Creates a log with 100 entries, of which 80 are committed. A new leader then overwrites the rest
/// with entries 81 to 250.
fn replaced(fixture: &Fixture) -> DataDir {
    let dir = fixture.make("a", &Remains { log: 100, commit: 80, database: 0, ..COMPLETE });
    for (entries, commit) in [(81..=200, 190), (201..=250, 240)] {
        append(&dir, None, &entries.map(|index| entry(index, 9)).collect::<Vec<_>>(), commit);
    }
    dir
}

#[test]
fn entries_possibly_overwritten_in_a_damaged_part_are_not_certain() {
    let fixture = Fixture::new();
    let dirs = [replaced(&fixture)];
    let needle = b"value 81 of term 9";
    let (path, at) = segments(&dirs[0])
        .into_iter()
        .find_map(|path| {
            let bytes = std::fs::read(&path).unwrap();
            let at = bytes.windows(needle.len()).position(|found| found == needle)?;
            Some((path, at))
        })
        .unwrap();
    flip(&path, at);
    // The hard states after the damage prove that 240 entries were committed, but not that the
    // surviving entries 81 to 100 are the committed ones.
    let report = fixture.rescue(&dirs, &[]);
    let chosen = &report["chosen"];
    assert_eq!((&chosen["entry"], &chosen["term"]), (&100.into(), &3.into()), "{report}");
    assert_eq!(chosen["revision"], revision(100));
    assert_eq!(chosen["certainRevision"], revision(80));
    assert_eq!(chosen["lostEntries"], serde_json::json!([101, 240]));
    assert_eq!(chosen["mayLackAcknowledged"], true);
}

#[test]
fn entries_after_a_lost_segment_do_not_prove_earlier_ones() {
    // In the first case the lost segment had overwritten entries 81 to 100; in the second it had
    // not.
    for (lost, certain) in [(9, 80), (term(100), 240)] {
        let fixture = Fixture::new();
        let dir = fixture.make("a", &Remains { log: 100, commit: 80, database: 0, ..COMPLETE });
        let fill = |entries: &[Entry]| {
            let count = segments(&dir).len();
            while segments(&dir).len() == count {
                append(&dir, None, entries, 80);
            }
            count
        };
        let all = |term: u64| (81..=100).map(|index| entry(index, term)).collect::<Vec<_>>();
        let own: Vec<Entry> = (81..=100).map(|index| COMPLETE.entry(index)).collect();
        fill(&own);
        let segment = if lost == 9 { fill(&all(9)) } else { fill(&own) };
        let after: Vec<Entry> = (101..=250).map(|index| entry(index, lost)).collect();
        append(&dir, None, &after, 240);
        std::fs::remove_file(&segments(&dir)[segment - 1]).unwrap();
        let report = fixture.rescue(&[dir], &[]);
        let chosen = &report["chosen"];
        assert_eq!(chosen["revision"], revision(250), "{report}");
        assert_eq!(chosen["certainRevision"], revision(certain), "{report}");
    }
}
