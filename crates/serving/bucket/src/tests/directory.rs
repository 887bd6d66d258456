//! Tests `file://` locations.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use backup::{Bucket, BucketError, Cause};

use super::{assert_fails, check_contract, check_delete, names, pattern, read};
use crate::directory::files::{ABANDONED_AFTER, TEMPORARY_PREFIX, explain};
use crate::{Access, Location};

fn open(path: &Path, access: Access) -> Result<Arc<dyn Bucket>, BucketError> {
    crate::open(&Location::parse(&format!("file://{}", path.display())).unwrap(), access)
}

#[test]
fn objects_are_private_files_and_leave_nothing_behind() {
    let scratch = tempfile::tempdir().unwrap();
    let root = scratch.path().join("new/100% safe");
    let bucket = open(&root, Access::Member).unwrap();
    check_contract(&*bucket);
    let mode = |name| fs::metadata(root.join(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!(["..", ".", "a", "a/1"].map(mode), [0o700, 0o700, 0o700, 0o600]);
    check_delete(&*bucket);
    let left: Vec<_> = fs::read_dir(&root).unwrap().map(|e| e.unwrap().file_name()).collect();
    assert_eq!(left, ["ab"]);
}

#[test]
fn a_member_creates_the_directory_whenever_it_can_and_a_tool_never() {
    let scratch = tempfile::tempdir().unwrap();
    let (obstacle, root) = (scratch.path().join("a"), scratch.path().join("a/b"));
    assert_fails(open(&root, Access::Tool), Cause::Refused, "does not exist");
    fs::write(&obstacle, "").unwrap();
    let member = open(&root, Access::Member).unwrap();
    assert_fails(member.put("x", "1".into()), Cause::Refused, "not a directory; check the path");
    assert_fails(member.list(""), Cause::Refused, "not a directory");
    fs::remove_file(&obstacle).unwrap();
    member.put("x", "1".into()).unwrap();

    let tool = open(&root, Access::Tool).unwrap();
    fs::remove_dir_all(&obstacle).unwrap();
    assert_fails(tool.list(""), Cause::Refused, "does not exist");
    assert_fails(tool.get("x"), Cause::Refused, "does not exist");
    assert_fails(tool.put("x", "1".into()), Cause::Refused, "does not exist");
    member.put("y", "2".into()).unwrap();
    assert_eq!(names(&*tool, ""), ["y"]);
}

#[test]
fn a_listing_skips_odd_files_and_a_member_removes_abandoned_ones() {
    let scratch = tempfile::tempdir().unwrap();
    let root = scratch.path();
    let [old, new] = ["old", "new"].map(|name| root.join(format!("{TEMPORARY_PREFIX}{name}")));
    File::create(&old).unwrap().set_modified(SystemTime::now() - 2 * ABANDONED_AFTER).unwrap();
    fs::create_dir(root.join("lost+found")).unwrap();
    for path in [&new, &root.join("x"), &root.join("a\nb"), &root.join("lost+found/1")] {
        fs::write(path, "").unwrap();
    }
    let _not_on_every_file_system = fs::write(root.join(OsStr::from_bytes(b"\xff")), "");
    for (target, link) in [("none", "dangling"), ("self", "self"), (".", "loop"), ("x", "y")] {
        symlink(target, root.join(link)).unwrap();
    }
    assert_eq!(names(&*open(root, Access::Tool).unwrap(), ""), ["x", "y"]);
    assert!(old.exists());
    assert_eq!(names(&*open(root, Access::Member).unwrap(), ""), ["x", "y"]);
    assert!(!old.exists() && new.exists());
}

#[test]
fn a_write_survives_the_deletion_of_its_last_neighbour() {
    let scratch = tempfile::tempdir().unwrap();
    let bucket = open(scratch.path(), Access::Member).unwrap();
    std::thread::scope(|scope| {
        for name in ["a/b/1", "a/b/2"] {
            let bucket = &bucket;
            scope.spawn(move || {
                for _ in 0..30 {
                    bucket.put(name, "x".into()).unwrap();
                    assert!(names(&**bucket, "a").contains(&name.to_owned()));
                    bucket.delete(&[name.to_owned()]).unwrap();
                }
            });
        }
    });
}

#[test]
fn a_full_disk_and_a_missing_permission_have_a_remedy() {
    for (kind, remedy) in
        [(ErrorKind::StorageFull, "free space"), (ErrorKind::PermissionDenied, "user access")]
    {
        let error = explain(kind.into()).during("write", "file:///b", "x");
        assert_fails::<()>(Err(error), Cause::Refused, remedy);
    }
}

#[test]
fn what_root_writes_belongs_to_the_user_of_the_members() {
    let scratch = tempfile::tempdir().unwrap();
    open(scratch.path(), Access::Member).unwrap().put("writers/w", "".into()).unwrap();
    let _only_as_root = chown(scratch.path().join("writers"), Some(4321), Some(4321));
    let (tool, content) = (open(scratch.path(), Access::Tool).unwrap(), pattern(5 << 20));
    tool.put("notes/a/b", content.clone().into()).unwrap();
    let owner = |name| fs::metadata(scratch.path().join(name)).unwrap().uid();
    assert_eq!(["notes", "notes/a", "notes/a/b"].map(owner), [owner("writers"); 3]);
    assert!(read(&*tool, "notes/a/b").unwrap() == content);
    let elsewhere = tempfile::tempdir().unwrap();
    symlink(elsewhere.path(), scratch.path().join("link")).unwrap();
    tool.put("link/a/b", "".into()).unwrap();
    assert_eq!(owner("link/a"), owner("link"));
}
