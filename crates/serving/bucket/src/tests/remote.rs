//! Tests transfers to and from object stores, also under faults.

use std::io::Read;
use std::time::Duration;

use backup::{Bucket, Cause, Object};

use super::mock::{Fault, Mock, SECRET, error, open, patient};
use super::{Broken, assert_fails, check_contract, check_delete, names, pattern, read};
use crate::Access;
use crate::http::Policy;
use crate::remote::Remote;

const PART: usize = 8 << 20;

fn each_service() -> [(Mock, Remote, &'static str); 3] {
    let [s3, google, azure] = [(); 3].map(|()| Mock::start());
    let stores = [
        s3.s3(patient()),
        open(&google.url("gs"), patient(), &[("GOOGLE_BEARER_TOKEN", SECRET)]).unwrap(),
        open(
            &(azure.url("az") + "&account=a"),
            patient(),
            &[("AZURE_STORAGE_ACCOUNT_KEY", SECRET)],
        )
        .unwrap(),
    ];
    let [a, b, c] = stores;
    [
        (s3, a, "AWS4-HMAC-SHA256 Credential=id/"),
        (google, b, "Bearer c2"),
        (azure, c, "SharedKey a:"),
    ]
}

#[test]
fn each_service_stores_objects_over_one_connection() {
    for (mock, bucket, authorization) in each_service() {
        check_contract(&bucket);
        let state = mock.state();
        assert_eq!(state.objects["p/a/1"], b"one");
        assert!(
            state.requests.iter().all(|r| r.headers["authorization"].starts_with(authorization))
        );
        assert_eq!(state.connections, 1);
        drop(state);
        // The mock lacks Azure's batches.
        if !authorization.starts_with("SharedKey") {
            check_delete(&bucket);
        }
    }
}

#[test]
fn odd_names_do_not_fail_a_listing() {
    for (mock, bucket, _) in each_service() {
        for key in ["p/", "p//a", "p/a\u{1}", "p/b", "p/c/", "p/c/../d", "p/c/. ", "p/e&", "pq/f"] {
            mock.state().objects.insert(key.to_owned(), Vec::new());
        }
        assert_eq!(names(&bucket, ""), ["b", "e&"]);
    }
}

#[test]
fn a_cut_listing_is_continued_or_fails() {
    let page = |body: String| Fault::Respond(200, "", body);
    let [s3, google, (mock, azure, _)] = each_service();
    for (mock, bucket, _) in [s3, google] {
        let of = |fields| page(format!("<ListBucketResult>{fields}</ListBucketResult>"));
        for fields in [
            "<IsTruncated>true</IsTruncated>",
            "<IsTruncated>True</IsTruncated><NextContinuationToken> </NextContinuationToken>",
            "<IsTruncated>true</IsTruncated><NextContinuationToken/><NextMarker>p/a</NextMarker>",
            "<NextMarker>p/a</NextMarker>",
        ] {
            mock.script(vec![of(fields); 3]);
            assert_fails(bucket.list(""), Cause::Refused, "cut the listing");
            assert_fails(bucket.list_after("a", "a/1"), Cause::Refused, "cut the listing");
            assert_fails(bucket.folders(), Cause::Refused, "cut the listing");
        }
        mock.script([page("<ListBucketResult><Name>b</Name>".to_owned())]);
        assert_fails(bucket.list(""), Cause::Refused, "not valid");
        mock.state().objects.insert("p/x".to_owned(), Vec::new());
        let token =
            "<IsTruncated>true</IsTruncated><NextContinuationToken>0</NextContinuationToken>";
        mock.script([of(token)]);
        assert_eq!(names(&bucket, ""), ["x"]);
        mock.script([of("<IsTruncated>false</IsTruncated><NextMarker>p/a</NextMarker>")]);
        assert_eq!(bucket.list(""), Ok(Vec::new()));
    }
    mock.state().objects.insert("p/x".to_owned(), Vec::new());
    let start = "<EnumerationResults><Blobs/>";
    mock.script([page(format!("{start}<NextMarker>m</NextMarker></EnumerationResults>"))]);
    assert_eq!(names(&azure, ""), ["x"]);
    assert_eq!(mock.state().requests[1].query["marker"], "m");
    mock.script([page(start.to_owned())]);
    assert_fails(azure.list(""), Cause::Refused, "not valid");
}

#[test]
fn a_large_part_is_stored_before_the_next_is_read() {
    struct End<'a>(&'a Mock);
    impl Read for End<'_> {
        fn read(&mut self, _: &mut [u8]) -> std::io::Result<usize> {
            assert_eq!(self.0.state().parts.len(), 1);
            Ok(0)
        }
    }
    let mock = Mock::start();
    let content = pattern(64 << 20);
    mock.s3(patient()).put_stream("x", 60 << 30, &mut content.chain(End(&mock))).unwrap();
    assert_eq!(mock.state().requests[1].len, 63 << 20);
    assert!(mock.state().objects["p/x"] == content);
}

#[test]
fn a_bucket_is_used_and_dropped_inside_a_runtime_and_by_several_threads() {
    let mock = Mock::start();
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
        let bucket = mock.s3(patient());
        let use_bucket = |name| {
            bucket.put(name, pattern(300_000).into()).unwrap();
            assert!(read(&bucket, name).unwrap() == pattern(300_000));
        };
        std::thread::scope(|scope| {
            scope.spawn(|| use_bucket("a"));
            scope.spawn(|| use_bucket("b"));
            use_bucket("c");
        });
    });
}

#[test]
fn a_long_stream_is_uploaded_in_equal_parts() {
    let mock = Mock::start();
    let bucket = mock.s3(patient());
    for (len, announced, expected) in
        [(PART - 1, 1 << 30, vec![]), (PART, 0, vec![PART]), (2 * PART + 1, 9, vec![1, PART, PART])]
    {
        mock.script([]);
        let content = pattern(len);
        bucket.put_stream("x", announced, &mut &content[..]).unwrap();
        let state = mock.state();
        assert!(state.objects["p/x"] == content);
        let parts =
            state.requests.iter().filter(|request| request.query.contains_key("partNumber"));
        let mut lens: Vec<_> = parts.map(|request| request.len).collect();
        lens.sort_unstable();
        assert_eq!(lens, expected);
    }
}

#[test]
fn a_failed_upload_is_aborted_and_leaves_no_object() {
    let mock = Mock::start();
    let bucket = mock.s3(patient());
    let content = pattern(PART);
    let check_aborted = || {
        assert!(mock.methods().contains(&"DELETE".to_owned()));
        assert!(mock.state().objects.is_empty());
    };
    assert_fails(
        bucket.put_stream("x", 0, &mut content.chain(Broken)),
        Cause::Unavailable,
        "broke",
    );
    check_aborted();

    let denied = error(403, "AccessDenied", "");
    let late = error(200, "InternalError", "");
    for (faults, cause) in [
        (vec![Fault::None, denied], Cause::Refused),
        (vec![Fault::None, error(404, "NoSuchUpload", "")], Cause::Refused),
        (vec![Fault::None, Fault::None, late.clone(), late.clone(), late], Cause::Unavailable),
    ] {
        let mock = Mock::start();
        mock.script(faults);
        let bucket = mock.s3(Policy { part_retries_max: 2, ..patient() });
        assert_fails(bucket.put_stream("x", 0, &mut &content[..]), cause, "write");
        assert_eq!(mock.methods().last().unwrap(), "DELETE");
        assert!(mock.state().objects.is_empty());
    }
}

#[test]
fn a_download_resumes_as_long_as_it_makes_progress_on_the_same_object() {
    let mock = Mock::start();
    let bucket = mock.s3(patient());
    let content = pattern(6_000_000);
    mock.state().objects.insert("p/x".to_owned(), content.clone());
    mock.script([0, 5000, 5000, 5000, 0, 5000].map(Fault::Cut));
    assert!(read(&bucket, "x").unwrap() == content);
    assert_eq!(mock.state().requests[6].headers["range"], "bytes=20000-");

    mock.script([1000, 0, 0].map(Fault::Cut));
    assert_fails(read(&bucket, "x"), Cause::Unavailable, "broke");
    mock.script([Fault::CutAndChange(1000)]);
    assert_fails(read(&bucket, "x"), Cause::Unavailable, "changed during the download");
}

#[test]
fn a_member_tries_three_times_and_a_tool_longer() {
    let mock = Mock::start();
    let faults = [error(503, "SlowDown", "Wait."), Fault::Cut(5), error(500, "", "")];
    mock.script(faults.clone());
    assert_fails(mock.s3(patient()).list(""), Cause::Unavailable, "HTTP 500");
    mock.script(faults);
    assert_eq!(mock.s3(Policy::of(Access::Tool)).list(""), Ok(Vec::new()));
    assert_eq!(mock.methods().len(), 4);
}

#[test]
fn silence_ends_a_request() {
    let mock = Mock::start();
    let short = Duration::from_millis(50);
    let bucket = mock.s3(Policy { put_silence: short, silence: short, ..patient() });
    mock.state().objects.insert("p/x".to_owned(), pattern(9000));
    mock.script(vec![Fault::Stall(0); 3]);
    assert_fails(bucket.put("y", "1".into()), Cause::Unavailable, "did not respond");
    mock.script([1000, 0, 0, 0, 0, 0, 0].map(Fault::Stall));
    assert_fails(read(&bucket, "x"), Cause::Unavailable, "did not respond");
}

#[test]
fn a_transfer_may_last_longer_than_the_timeout() {
    let mock = Mock::start();
    let silence = Duration::from_secs(2);
    let bucket = mock.s3(Policy { put_silence: silence, silence, retries_max: 0, ..patient() });
    let content = pattern(2 << 20);
    mock.script(vec![Fault::Slow(silence / 25); 2]);
    bucket.put("x", content.clone().into()).unwrap();
    assert!(read(&bucket, "x").unwrap() == content);
}

#[test]
fn deletion_falls_back_to_single_requests_once() {
    for refusal in [error(501, "NotImplemented", ""), Fault::Respond(404, "", String::new())] {
        let mock = Mock::start();
        let bucket = mock.s3(patient());
        let objects = ["a", "b"].map(String::from);
        for (faults, methods) in [
            (vec![], vec!["POST"]),
            (vec![refusal], vec!["POST", "DELETE", "DELETE"]),
            (vec![], vec!["DELETE", "DELETE"]),
        ] {
            objects.iter().for_each(|name| bucket.put(name, "x".into()).unwrap());
            mock.script(faults);
            bucket.delete(&objects).unwrap();
            assert_eq!(mock.methods(), methods);
            assert!(mock.state().objects.is_empty());
        }
    }
}

#[test]
fn azure_deletes_in_batches() {
    let [_, _, (mock, bucket, _)] = each_service();
    let batch = |status: &str| {
        let part = format!("Content-ID: 0\r\n\r\nHTTP/1.1 {status}\r\nx: y\r\n\r\n");
        let body = format!("--z\r\nContent-Type: application/http\r\n{part}\r\n--z--\r\n");
        [Fault::Respond(202, "content-type: multipart/mixed; boundary=z\r\n", body)]
    };
    let objects = ["a".to_owned()];
    for status in ["202 Accepted", "404 No such blob"] {
        mock.script(batch(status));
        assert_eq!(bucket.delete(&objects), Ok(()));
    }
    mock.script(batch("409 The blob is immutable"));
    assert_fails(bucket.delete(&objects), Cause::Refused, "object lock");
}

#[test]
fn announced_objects_are_downloaded_ahead_and_a_failure_is_tried_again() {
    let mock = Mock::start();
    let bucket = mock.s3(patient());
    let object = |number: u8| Object { name: number.to_string(), size: 1, modified_ms: 0 };
    let objects: Vec<_> = (0..20).map(object).collect();
    mock.state().objects.extend((0..20).map(|number| (format!("p/{number}"), vec![number])));
    mock.script([error(403, "AccessDenied", "")]);
    bucket.prefetch(&objects);
    while mock.methods().len() < 8 {
        std::thread::sleep(Duration::from_millis(5));
    }
    for number in 0..20_u8 {
        assert_eq!(read(&bucket, &number.to_string()).unwrap(), [number]);
    }
    assert_eq!(mock.methods().len(), 21);
}

#[test]
fn a_part_is_repeated_more_often_than_other_requests() {
    let content = pattern(PART);
    for (mock, bucket, _) in each_service() {
        // Azure has no request that starts an upload, so there the faults hit the final request.
        mock.script([vec![Fault::None], vec![error(503, "SlowDown", ""); 3]].concat());
        bucket.put_stream("x", 0, &mut &content[..]).unwrap();
        assert!(mock.state().faults.is_empty());
    }
}

#[test]
fn a_trickle_and_a_cycle_of_pages_are_no_progress() {
    let mock = Mock::start();
    let silence = Duration::from_millis(100);
    mock.state().objects.insert("p/x".to_owned(), pattern(1000));
    mock.script(vec![Fault::Trickle(silence / 5); 9]);
    let bucket = mock.s3(Policy { silence, ..patient() });
    assert_fails(read(&bucket, "x"), Cause::Unavailable, "did not respond");

    let page = "<ListBucketResult><Contents><Key>p/x</Key><Size>1</Size>\
                <LastModified>2023-11-14T22:13:20Z</LastModified></Contents>\
                <NextContinuationToken>0</NextContinuationToken></ListBucketResult>";
    mock.script(vec![Fault::Respond(200, "", page.to_owned()); 20]);
    assert_fails(mock.s3(patient()).list(""), Cause::Unavailable, "does not end");
}
