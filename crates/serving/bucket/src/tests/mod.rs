//! Tests locations, directories, and object stores against a mock on the loopback interface.

mod credentials;
mod directory;
mod errors;
mod fuzz;
mod location;
mod mock;
mod providers;
mod remote;

use std::io::{self, Read};

use backup::{Bucket, BucketError, Cause};

fn pattern(len: usize) -> Vec<u8> {
    let period: Vec<u8> = (0..251).collect();
    let mut bytes = period.repeat(len.div_ceil(period.len()));
    bytes.truncate(len);
    bytes
}

fn read(bucket: &dyn Bucket, name: &str) -> Result<Vec<u8>, BucketError> {
    let mut bytes = Vec::new();
    let result = bucket.get(name)?.read_to_end(&mut bytes);
    result.map(|_| bytes).map_err(|error| error.downcast().expect("a BucketError"))
}

fn names(bucket: &dyn Bucket, directory: &str) -> Vec<String> {
    let mut names: Vec<_> = bucket.list(directory).unwrap().into_iter().map(|o| o.name).collect();
    names.sort();
    names
}

#[track_caller]
fn assert_fails<T>(result: Result<T, BucketError>, cause: Cause, part: &str) {
    let Err(error) = result else { panic!("no error; expected {part:?}") };
    assert!(error.cause == cause && error.message.contains(part), "{error:?}; expected {part:?}");
    assert!(!error.message.contains(['\n', '<']) && !error.message.contains(mock::SECRET));
}

struct Broken;

impl Read for Broken {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::Error::other("the source broke"))
    }
}

/// Checks what every kind of bucket must do, and leaves the objects `a/1`, `a/b/2` and `ab/3 %41&`.
fn check_contract(bucket: &dyn Bucket) {
    assert_eq!(bucket.list(""), Ok(Vec::new()));
    bucket.put("a/1", "old".into()).unwrap();
    bucket.put("a/1", "one".into()).unwrap();
    bucket.put("a/b/2", "".into()).unwrap();
    bucket.put_stream("ab/3 %41&", 7, &mut &pattern(600_000)[..]).unwrap();
    assert_fails(bucket.put_stream("x", 9, &mut b"abc".chain(Broken)), Cause::Unavailable, "broke");
    assert_eq!(names(bucket, ""), ["a/1", "a/b/2", "ab/3 %41&"]);
    assert_eq!(names(bucket, "a"), ["a/1", "a/b/2"]);
    assert_eq!(names(bucket, "a/b/"), ["a/b/2"]);
    assert_eq!(bucket.list("none"), Ok(Vec::new()));
    assert_eq!(Vec::from_iter(bucket.folders().unwrap()), ["a", "ab"]);
    let later = bucket.list_after("a", "a/1").unwrap();
    assert!(later.len() == 1 && later[0].name == "a/b/2", "{later:?}");
    let listed = &bucket.list("ab").unwrap()[0];
    assert!(listed.size == 600_000 && listed.modified_ms > 1_600_000_000_000, "{listed:?}");
    assert_eq!(read(bucket, "a/1").unwrap(), b"one");
    assert_eq!(read(bucket, "a/b/2").unwrap(), b"");
    assert!(read(bucket, "ab/3 %41&").unwrap() == pattern(600_000));
    assert_fails(bucket.get("a/none"), Cause::NotFound, "a/none");
    for name in ["../x", "/x", "a//x", ""] {
        assert_fails(bucket.put(name, "x".into()), Cause::Refused, "relative path");
    }
}

/// Deletes what [`check_contract`] has left.
fn check_delete(bucket: &dyn Bucket) {
    bucket.delete(&[]).unwrap();
    bucket.delete(&["none", "a/1", "a/b/2"].map(String::from)).unwrap();
    assert_eq!(names(bucket, ""), ["ab/3 %41&"]);
}
