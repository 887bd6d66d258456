//! Tests of `rescue` after a power cut that has lost the pages of a database's last commit.

use super::*;

/// A directory whose log starts after a snapshot.
const COMPACTED: Remains = Remains { snapshot: 150, ..COMPLETE };

/// Creates a directory with one more commit, up to entry 230, of which only the meta page is kept.
fn after_power_cut(fixture: &Fixture, name: &str, left: &Remains) -> DataDir {
    let (dir, disk) = (fixture.make(name, left), Arc::new(Real) as Arc<dyn Disk>);
    let options = bolt::Options::default();
    let mut database =
        Database::open_with_sums(&disk, &dir.database(), dir.sums(), options).unwrap();
    database.write_again().unwrap();
    let before = std::fs::read(dir.database()).unwrap();
    let now = Moment::from_nanos(0);
    let mut store = Store::open(database.view(), StoreOptions::default(), now).unwrap();
    for index in left.database + 1..=230 {
        store.apply(&left.entry(index), now).unwrap();
    }
    database.commit(store.freeze().unwrap().batch()).unwrap();
    drop((store, database));
    let metas = 2 * options.page_size as usize;
    let after = std::fs::read(dir.database()).unwrap();
    std::fs::write(dir.database(), [&after[..metas], &before[metas..]].concat()).unwrap();
    dir
}

#[test]
fn the_log_is_replayed_on_the_previous_commit() {
    for (has_sums, verified) in [(true, "checksums"), (false, "structure")] {
        let fixture = Fixture::new();
        let dirs = [after_power_cut(&fixture, "a", &COMPACTED)];
        if !has_sums {
            std::fs::remove_file(dirs[0].sums()).unwrap();
        }
        let text = rescue(&parsed(&fixture.words(&dirs, &["--dry-run"]))).unwrap().0.to_string();
        let found = format!("db (previous commit, {verified} verified): entry 200");
        assert!(text.contains(&found) && text.contains("chosen: the previous commit of"), "{text}");
        assert_eq!(text.contains("has no checksums"), !has_sums, "{text}");
        assert_eq!(fixture.rescue(&dirs, &[])["chosen"]["previousCommit"], true);
        fixture.check(250, &COMPLETE);
    }
}

#[test]
fn a_previous_commit_with_a_changed_page_is_not_used() {
    let fixture = Fixture::new();
    let dirs = [after_power_cut(&fixture, "a", &COMPACTED)];
    let bytes = std::fs::read(dirs[0].database()).unwrap();
    flip(&dirs[0].database(), bytes.windows(12).position(|it| it == b"value 199 of").unwrap());
    assert!(fixture.refused(&dirs, &[]).starts_with("nothing can be rescued"));
}

#[test]
fn a_previous_commit_is_the_last_resort() {
    let other = Remains { member: 2, database: 160, log: 160, ..COMPACTED };
    for (left, other) in [(COMPLETE, None), (COMPACTED, Some(other))] {
        let fixture = Fixture::new();
        let mut dirs = vec![after_power_cut(&fixture, "a", &left)];
        dirs.extend(other.map(|it| fixture.make("b", &it)));
        assert_eq!(fixture.rescue(&dirs, &[])["chosen"]["previousCommit"], Value::Null);
        fixture.check(250, &COMPLETE);
    }
}

#[test]
fn a_lost_commit_that_no_log_holds_is_reported() {
    let fixture = Fixture::new();
    let dirs = [after_power_cut(&fixture, "a", &Remains { log: 200, ..COMPACTED })];
    let doubts = fixture.rescue(&dirs, &[])["chosen"]["doubts"].to_string();
    assert!(doubts.contains("no log has the entries of the damaged last commit"), "{doubts}");
    fixture.check(200, &COMPLETE);
}
