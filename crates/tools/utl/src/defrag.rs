//! `defrag`: rewrites the database of a stopped member without its free pages.
//!
//! *Invariants.* A single rename replaces the database, after the new file is complete and synced.
//! Both files are locked until then. The owner and the mode are preserved. A database that does not
//! match its checksums is rejected; the new file gets new checksums.
//!
//! *Contract.* `etcdutl/etcdutl/defrag_command.go` and `server/storage/backend` of etcd v3.7.

use std::path::Path;
use std::time::Instant;

use base::go;
use cli::command::{Args, Call, Command};
use cli::failure::Outcome;
use logging::Level;
use storage::bolt::View;
use storage::datadir::DataDir;
use storage::disk::{Disk as _, Real};

use crate::files::{check_exists, copy_access, damage, io_failure, open_to_write, share_sums};
use crate::{fail, spinner};

pub(super) static DEFRAG: Command = Command {
    name: "defrag",
    short: "Shrink the database of a stopped member by removing its free pages",
    long: "\
Shrink the database of a stopped member by removing its free pages.

The database is copied and then replaced, so the disk needs room for a second copy of the data
in use. Compact the history first: only compaction frees the pages of old revisions.",
    example: "{tool} defrag --data-dir default.etcd",
    flags: &[crate::v2::DATA_DIR],
    args: Args::AtMost(0),
    run: Some(|call| {
        Box::pin(async {
            let dir = call.values.text("data-dir");
            defragment(call, &DataDir::new(dir)).map_err(|failure| {
                fail(format!("Failed to defragment etcd data[{dir}] ({})", failure.reason()))
            })
        })
    }),
    ..Command::EMPTY
};

fn defragment(call: &Call, dir: &DataDir) -> Outcome {
    let path = &dir.database();
    check_exists(path)?;
    let start = Instant::now();
    let database = open_to_write(call, dir).map_err(fail)?;
    let before = database.view();
    let (old_size, old_used) = (before.size_bytes(), before.in_use_bytes());
    logging::tool(Level::Info, "defragmenting")
        .text("path", &path.display())
        .field("current-db-size-bytes", &old_size)
        .field("current-db-size", &go::human_bytes(old_size))
        .field("current-db-size-in-use-bytes", &old_used)
        .field("current-db-size-in-use", &go::human_bytes(old_used))
        .emit();
    let new = path.with_file_name("db.tmp.defrag");
    let after = replace(&before, path, &new).inspect_err(|_| {
        // Remove the partial copy. The database is locked, so these files cannot belong to another
        // process.
        let _ = std::fs::remove_file(&new);
        let _ = std::fs::remove_file(path.with_file_name("db.tmp.defrag.tmp.new"));
    })?;
    let (size, used) = (after.size_bytes(), after.in_use_bytes());
    drop(after);
    // The old checksums do not match the new file: compute and save new ones.
    if dir.sums().exists() {
        let mut copy = open_to_write(call, dir).map_err(fail)?;
        // The rows are the same, so a continuous backup can keep its timeline.
        copy.set_seal(database.stored_seal().map_err(fail)?);
        copy.write_again().map_err(fail)?;
        share_sums(dir);
    }
    logging::tool(Level::Info, "finished defragmenting directory")
        .text("path", &path.display())
        .field("current-db-size-bytes-diff", &size.wrapping_sub(old_size).cast_signed())
        .field("current-db-size-bytes", &size)
        .field("current-db-size", &go::human_bytes(size))
        .field("current-db-size-in-use-bytes-diff", &used.wrapping_sub(old_used).cast_signed())
        .field("current-db-size-in-use-bytes", &used)
        .field("current-db-size-in-use", &go::human_bytes(used))
        .duration("took", start.elapsed())
        .emit();
    Ok(())
}

/// Copies the database to `new`, renames the copy to `path`, and returns a view of it.
fn replace(view: &View, path: &Path, new: &Path) -> Outcome<View> {
    // A run that was killed may have left a partial copy.
    match std::fs::remove_file(new) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(fail(error)),
        _ => {}
    }
    let copy = spinner("Copying the database", || view.rewrite(&Real, new)).map_err(damage)?;
    copy_access(path, new).map_err(io_failure("cannot set the owner and mode of", new))?;
    Real.rename(new, path)
        .and_then(|()| path.parent().map_or(Ok(()), |parent| Real.sync_dir(parent)))
        .map_err(io_failure("cannot replace the database with", new))?;
    Ok(copy.view())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, chown};

    use base::Revision;
    use storage::bolt::{Batch, Database, Options};
    use store::{history, schema};

    use super::*;
    use crate::tests::{call, contents, data_dir, refused};

    #[test]
    fn the_owner_and_mode_are_not_copied_through_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let (other, link) = (dir.path().join("other"), dir.path().join("link"));
        std::fs::write(&other, "").unwrap();
        std::os::unix::fs::symlink(&other, &link).unwrap();
        let before = other.metadata().unwrap().mode();
        assert!(copy_access(dir.path(), &link).is_err());
        assert_eq!(other.metadata().unwrap().mode(), before);
    }

    #[test]
    fn the_database_is_replaced_by_a_smaller_one_with_the_same_rows() {
        let dir = tempfile::tempdir().unwrap();
        let data = data_dir(dir.path());
        let path = data.join("member/snap/db");
        let mut database = Database::open(&Real, &path, Options::default()).unwrap();
        let mut batch = Batch::default();
        let name = |number: u32| bytes::Bytes::copy_from_slice(&number.to_be_bytes());
        for number in 0..5000 {
            batch.put(schema::LEASE, name(number), vec![7; 100].into());
        }
        database.commit(batch).unwrap();
        let mut batch = Batch::default();
        for number in 0..5000 {
            batch.delete(schema::LEASE, name(number));
        }
        let view = database.commit(batch).unwrap();
        let (size, hash) =
            (view.size_bytes(), history(view.clone()).unwrap().hash_kv(Revision(0)).unwrap());
        let data = data.to_str().unwrap();
        // A database that is in use is left unchanged.
        let before = contents(dir.path());
        let error = refused(&["defrag", "--data-dir", data, "--timeout=1ms"]);
        let expected = format!(
            "Failed to defragment etcd data[{data}] ({}: the database is in use by another process)",
            path.display()
        );
        assert_eq!(error, expected);
        assert!(contents(dir.path()) == before);
        drop((database, view));
        let mode = |mode| std::os::unix::fs::PermissionsExt::from_mode(mode);
        std::fs::set_permissions(&path, mode(0o640)).unwrap();
        let access = || {
            let found = std::fs::metadata(&path).unwrap();
            (found.uid(), found.gid(), found.mode())
        };
        // Changing the owner only works as root.
        let _ = chown(&path, Some(65_534), Some(65_534));
        let before = access();
        // A partial copy from a killed run does not get in the way.
        std::fs::write(path.with_file_name("db.tmp.defrag"), "half").unwrap();
        call(&["defrag", "--data-dir", data]).unwrap();
        let after = View::open(&Real, &path, 1 << 20).unwrap();
        assert!(after.size_bytes() * 4 < size, "{} of {size}", after.size_bytes());
        assert_eq!(history(after).unwrap().hash_kv(Revision(0)).unwrap(), hash);
        assert_eq!(access(), before);
        let names = Real.list(path.parent().unwrap()).unwrap();
        assert_eq!(names, [std::path::PathBuf::from("db")]);
    }

    #[test]
    fn a_damaged_database_stays_as_it_is() {
        let dir = tempfile::tempdir().unwrap();
        let data = data_dir(dir.path());
        let path = data.join("member/snap/db");
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[3 * 4096 + 8] ^= 0x40;
        std::fs::write(&path, bytes).unwrap();
        let before = contents(dir.path());
        let error = refused(&["defrag", "--data-dir", data.to_str().unwrap()]);
        assert!(error.contains("db: damaged at byte 12"), "{error}");
        assert_eq!(error.lines().count(), 1);
        assert!(contents(dir.path()) == before);
        std::fs::write(&path, []).unwrap();
        let error = refused(&["defrag", "--data-dir", data.to_str().unwrap()]);
        assert!(error.contains("db: damaged at byte 0: the file is empty"), "{error}");
        assert_eq!(std::fs::metadata(&path).unwrap().len(), 0);
    }
}
