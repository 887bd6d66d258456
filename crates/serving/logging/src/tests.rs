//! Tests of log line encoding, queues, sinks and rotation.

use std::cell::Cell;
use std::collections::VecDeque;
use std::io::{self, Read};
use std::panic::Location;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use base::time::{self, Timestamp};
use flate2::read::GzDecoder;
use parking_lot::Mutex;

use super::Settings;
use super::line::Line;
use super::output::{BYTES_MAX, Entry, LINES_MAX, Output, Overflow, missing_lines};
use super::rotation::{RotatedFile, Rules};
use super::sink::{Lines, ReopenedFile, Sink};
use super::*;

/// Encodes a line with the current time. Tests ignore the time, which depends on the machine's time
/// zone.
fn encoded(format: Format, level: Level, add: impl FnOnce(Line) -> Line) -> String {
    let at = Timestamp::now();
    let line = Line::begin("", format, level, at, "a \"b\"\n", Location::caller());
    let entry = add(line).finish().expect("a line");
    String::from_utf8(entry.bytes.to_vec()).expect("text")
}

fn filled(line: Line) -> Line {
    line.field("n", &7).texts("urls", &["x", "y"]).duration("took", Duration::from_millis(100))
}

#[test]
fn a_line_is_one_object_in_etcds_order() {
    let text = encoded(Format::Json, Level::Warn, filled);
    assert!(text.starts_with("{\"level\":\"warn\",\"ts\":\"20"), "{text}");
    let caller = text.find("\"caller\":\"logging/tests.rs:").expect("caller");
    let expected =
        ",\"msg\":\"a \\\"b\\\"\\n\",\"n\":7,\"urls\":[\"x\",\"y\"],\"took\":\"100ms\"}\n";
    assert!(text.find(expected).expect("fields") > caller);
    assert!(serde_json::from_str::<serde_json::Value>(&text).is_ok());
}

#[test]
fn from_level_error_on_a_line_ends_with_its_stack() {
    for level in [Level::Error, Level::Dpanic, Level::Panic, Level::Fatal] {
        let text = encoded(Format::Json, level, filled);
        let value: serde_json::Map<_, _> = serde_json::from_str(&text).expect("json");
        let stack = value["stacktrace"].as_str().expect("text");
        assert!(
            stack.starts_with("logging::tests\n\tcrates/serving/logging/src/tests.rs:"),
            "{stack}"
        );
        assert_eq!(value["level"], level.text());
        assert!(text.find(",\"stacktrace\":") > text.find(",\"took\":"), "{text}");
    }
    let warned = encoded(Format::Json, Level::Warn, filled);
    assert!(!warned.contains("stacktrace"));
}

#[test]
fn a_console_line_has_its_fields_as_one_object() {
    let text = encoded(Format::Console, Level::Info, filled);
    let parts: Vec<_> = text.trim_end().splitn(4, '\t').collect();
    assert_eq!(parts[1], "info");
    assert!(parts[2].starts_with("logging/tests.rs:"), "{text}");
    assert_eq!(parts[3], "a \"b\"\n\t{\"n\": 7, \"urls\": [\"x\", \"y\"], \"took\": \"100ms\"}");
    let bare = encoded(Format::Console, Level::Info, |line| line);
    assert!(bare.ends_with("\ta \"b\"\n\n"), "{bare}");
}

#[test]
fn a_tool_line_has_no_fractional_seconds_and_no_stack_and_ignores_the_level() {
    for level in [Level::Debug, Level::Error] {
        let entry = filled(tool(level, "added member")).finish().expect("a line");
        let text = String::from_utf8_lossy(&entry.bytes);
        let parts: Vec<_> = text.split('\t').collect();
        assert_eq!(parts[0].replace(|c: char| c.is_ascii_digit(), "0"), "0000-00-00T00:00:00Z");
        assert_eq!(parts[1], level.text());
        assert!(parts[2].starts_with("logging/tests.rs:"), "{text}");
        let fields = "{\"n\": 7, \"urls\": [\"x\", \"y\"], \"took\": \"100ms\"}\n";
        assert_eq!(parts[3..], ["added member", fields]);
    }
}

#[test]
fn lines_below_the_level_are_not_made() {
    assert!(debug("unseen").field("a", &1).finish().is_none());
}

/// The lines that a test sink has received, and which of its upcoming writes should fail.
#[derive(Default)]
struct Record {
    lines: Vec<String>,
    failures: VecDeque<bool>,
}

/// A sink that reports the start of each write, and then blocks until the test releases it.
struct BlockingSink {
    record: Arc<Mutex<Record>>,
    began: Sender<()>,
    release: Receiver<()>,
}

impl Sink for BlockingSink {
    fn write(&mut self, entry: &Entry) -> io::Result<()> {
        let _ignored = self.began.send(());
        // This stops blocking once the test drops the sender.
        let _go = self.release.recv();
        let mut record = self.record.lock();
        if record.failures.pop_front().unwrap_or_default() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        record.lines.push(String::from_utf8_lossy(&entry.bytes).into_owned());
        Ok(())
    }
}

fn entry(text: String) -> Entry {
    Entry { level: Level::Info, package: "".into(), bytes: text.into() }
}

fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

#[test]
fn a_blocked_output_drops_lines_and_reports_how_many() {
    let record = Arc::<Mutex<Record>>::default();
    let (began, begun) = channel();
    let (go, release) = channel();
    let output = Output::start(
        Box::new(BlockingSink { record: Arc::clone(&record), began, release }),
        Overflow::Drop,
        missing_lines,
    );
    let output = output.expect("a thread");
    output.push(entry("first".to_owned()));
    let started = Instant::now();
    begun.recv().expect("begun");
    assert!(!output.is_stuck(started) && output.is_stuck(Instant::now() + Duration::from_secs(9)));
    for number in 0..LINES_MAX + 7 {
        output.push(entry(format!("{number}")));
    }
    assert!(output.is_stuck(started));
    output.flush(Instant::now() + Duration::from_millis(1));
    assert!(record.lock().lines.is_empty(), "the sink is blocked, and flush timed out");
    drop(go);
    output.flush(deadline());
    let record = record.lock();
    let reports: Vec<_> = record.lines.iter().filter(|line| line.contains("dropped")).collect();
    assert_eq!(reports.len(), 1);
    assert!(reports[0].contains("\"count\":7}"), "{}", reports[0]);
    assert_eq!(record.lines.len(), 1 + LINES_MAX + 1);
    assert!(!output.is_stuck(Instant::now()));
    assert!(recent_trouble().iter().any(|it| it.message.starts_with("a log output is blocked")));
}

#[test]
fn the_queue_is_bounded_in_bytes() {
    let record = Arc::<Mutex<Record>>::default();
    let (began, begun) = channel();
    let (go, release) = channel();
    let output = Output::start(
        Box::new(BlockingSink { record: Arc::clone(&record), began, release }),
        Overflow::Drop,
        missing_lines,
    );
    let output = output.expect("a thread");
    for _ in 0..4 {
        output.push(entry("x".repeat(BYTES_MAX / 2)));
    }
    begun.recv().expect("begun");
    drop(go);
    output.flush(deadline());
    let record = record.lock();
    assert_eq!(record.lines.len(), 3, "two lines and the report of dropped lines");
    let report = record.lines.iter().find(|line| line.contains("dropped")).expect("a line");
    assert!(report.contains("\"count\":2}"), "{report}");
}

#[test]
fn failed_writes_are_counted() {
    let record =
        Arc::new(Mutex::new(Record { failures: [true, true].into(), ..Record::default() }));
    let (began, _begun) = channel();
    let (go, release) = channel();
    drop(go);
    let output = Output::start(
        Box::new(BlockingSink { record: Arc::clone(&record), began, release }),
        Overflow::Drop,
        missing_lines,
    );
    let output = output.expect("a thread");
    for text in ["a", "b", "c"] {
        output.push(entry(text.to_owned()));
    }
    output.flush(deadline());
    let record = record.lock();
    assert_eq!(record.lines[0], "c");
    assert!(record.lines[1].contains("\"count\":2}"), "{}", record.lines[1]);
}

/// A file on a disk that has `room` for more bytes.
struct FullDisk<'a> {
    written: &'a mut Vec<u8>,
    room: &'a Cell<usize>,
}

impl io::Write for FullDisk<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(self.room.get());
        self.written.extend(&bytes[..count]);
        self.room.update(|room| room - count);
        if count == 0 { Err(io::ErrorKind::StorageFull.into()) } else { Ok(count) }
    }

    fn write_vectored(&mut self, slices: &[io::IoSlice<'_>]) -> io::Result<usize> {
        self.write(&Vec::from_iter(slices.iter().flat_map(|slice| slice.iter().copied())))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn each_line_of_a_batch_is_written_once_wherever_the_disk_fills() {
    let texts = ["one;\n", "two;\n", "three;\n"];
    let entries = texts.map(|text| entry(text.to_owned()));
    for bytes in 0..=texts.concat().len() {
        let (mut written, room) = (Vec::new(), Cell::new(bytes));
        let mut lines = Lines::new(FullDisk { written: &mut written, room: &room });
        let count = lines.write_some(&entries).unwrap_or(0);
        room.set(usize::MAX);
        assert_eq!(lines.write_some(&entries[count..]).unwrap(), entries.len() - count);
        let (complete, text) = (texts[..count].concat().len(), texts.concat());
        let torn =
            if bytes > complete { format!("{}\n", &text[complete..bytes]) } else { String::new() };
        assert!(count == texts.len() || bytes < complete + texts[count].len());
        assert_eq!(written, [&text[..complete], &torn, &text[complete..]].concat().as_bytes());
    }
}

#[test]
fn a_batch_of_lines_does_not_overfill_a_file() {
    let directory = tempfile::tempdir().unwrap();
    let mut file = RotatedFile::new(&directory.path().join("a.log"), rules(r#"{"maxsize":1}"#));
    let entries = vec![entry("x".repeat(400 << 10) + "\n"); 3];
    assert_eq!(file.write_some(&entries).unwrap(), 2);
    assert_eq!(file.write_some(&entries[2..]).unwrap(), 1);
    assert_eq!(names(directory.path()).len(), 2);
}

#[test]
fn a_file_that_was_moved_away_is_opened_again() {
    let directory = tempfile::tempdir().expect("directory");
    let path = directory.path().join("log");
    let mut sink = ReopenedFile::open(&path).expect("open");
    sink.write(&entry("a\n".to_owned())).expect("written");
    std::fs::rename(&path, directory.path().join("moved")).expect("moved");
    let end = deadline();
    while !path.exists() {
        assert!(Instant::now() < end, "the file is not opened again");
        sink.write(&entry("b\n".to_owned())).expect("written");
        std::thread::sleep(Duration::from_millis(20));
    }
    let moved = std::fs::read_to_string(directory.path().join("moved")).expect("read");
    assert!(moved.starts_with("a\n"));
    assert_eq!(std::fs::read_to_string(&path).expect("read"), "b\n");
}

fn rules(text: &str) -> Rules {
    Rules::parse(text).expect("rules")
}

fn names(directory: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).expect("directory");
    let name = |entry: io::Result<std::fs::DirEntry>| {
        entry.expect("entry").file_name().to_string_lossy().into_owned()
    };
    let mut names: Vec<_> = entries.map(name).collect();
    names.sort();
    names
}

#[test]
fn a_full_file_is_rotated_and_old_backups_are_removed() {
    let directory = tempfile::tempdir().expect("directory");
    let path = directory.path().join("new").join("etcd.log");
    let rules = rules("{\"maxsize\": 1, \"maxbackups\": 2, \"compress\": true}");
    let mut sink = RotatedFile::new(&path, rules);
    let line = format!("{}\n", "x".repeat(600 << 10));
    let backups = || {
        let mut names = names(&directory.path().join("new"));
        names.retain(|name| name != "etcd.log");
        names
    };
    let end = deadline();
    let is_done = |names: &[String]| names.len() == 2 && names.iter().all(|n| n.ends_with(".gz"));
    for _ in 0..6 {
        sink.write(&entry(line.clone())).expect("written");
    }
    while !is_done(&backups()) {
        assert!(Instant::now() < end, "{:?}", backups());
        std::thread::sleep(Duration::from_millis(10));
    }
    assert_eq!(std::fs::metadata(&path).expect("file").len(), line.len() as u64);
    for name in backups() {
        // The expected name looks like etcd-2006-01-02T15-04-05.000.log.gz.
        let shape: String =
            name.chars().map(|c| if c.is_ascii_digit() { '0' } else { c }).collect();
        assert_eq!(shape, "etcd-0000-00-00T00-00-00.000.log.gz");
        let file = std::fs::File::open(directory.path().join("new").join(&name)).expect("open");
        let mut text = String::new();
        GzDecoder::new(file).read_to_string(&mut text).expect("gzip");
        assert_eq!(text, line);
    }
}

#[test]
fn a_file_that_is_rotated_during_a_cleanup_is_compressed() {
    let directory = tempfile::tempdir().expect("directory");
    // The compression of this backup lasts until the pipe is closed.
    let slow = directory.path().join("etcd-1999-01-01T00-00-00.000.log");
    assert!(std::process::Command::new("mkfifo").arg(&slow).status().expect("mkfifo").success());
    let rules = rules("{\"maxsize\": 1, \"compress\": true}");
    let mut sink = RotatedFile::new(&directory.path().join("etcd.log"), rules);
    let line = entry(format!("{}\n", "x".repeat(600 << 10)));
    sink.write(&line).expect("written");
    let pipe = std::fs::File::create(&slow).expect("pipe");
    sink.write(&line).expect("written");
    drop(pipe);
    let end = deadline();
    while names(directory.path()).iter().filter(|name| name.ends_with(".log.gz")).count() < 2 {
        assert!(Instant::now() < end, "{:?}", names(directory.path()));
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn backups_that_are_too_old_are_removed_and_other_files_stay() {
    let directory = tempfile::tempdir().expect("directory");
    let path = directory.path().join("etcd.log");
    let retained = [
        "etcd-2999-01-01T00-00-00.000.log",
        "etcd-notes.log",
        "etcd-1999-1-1T0-0-0.log",
        "other-1999-01-01T00-00-00.000.log",
    ];
    let gone = ["etcd-1999-01-01T00-00-00.000.log", "etcd-1999-01-01T00-00-01.000.log.gz"];
    for name in retained.iter().chain(&gone) {
        std::fs::write(directory.path().join(name), "x").expect("write");
    }
    let mut sink = RotatedFile::new(&path, rules("{\"maxage\": 3}"));
    sink.write(&entry("a\n".to_owned())).expect("written");
    let end = deadline();
    while names(directory.path()).len() > retained.len() + 1 {
        assert!(Instant::now() < end, "{:?}", names(directory.path()));
        std::thread::sleep(Duration::from_millis(10));
    }
    let mut expected: Vec<_> = retained.iter().map(ToString::to_string).collect();
    expected.push("etcd.log".to_owned());
    expected.sort();
    assert_eq!(names(directory.path()), expected);
}

#[test]
fn a_failed_compression_does_not_stop_the_removal_of_old_backups() {
    let directory = tempfile::tempdir().expect("directory");
    let path = directory.path().join("etcd.log");
    let (bad, good) = ("etcd-2999-01-01T00-00-01.000.log", "etcd-2999-01-01T00-00-00.000.log");
    for name in [bad, good, "etcd-1999-01-01T00-00-00.000.log"] {
        std::fs::write(directory.path().join(name), "x").expect("write");
    }
    // A directory at the temporary path makes compression of the newest backup fail.
    let part = format!("{bad}.gz.tmp");
    std::fs::create_dir(directory.path().join(&part)).expect("directory");
    let mut sink = RotatedFile::new(&path, rules("{\"maxage\": 3, \"compress\": true}"));
    sink.write(&entry("a\n".to_owned())).expect("written");
    let expected = [format!("{good}.gz"), bad.to_owned(), part, "etcd.log".to_owned()];
    let end = deadline();
    while names(directory.path()) != expected {
        assert!(Instant::now() < end, "{:?}", names(directory.path()));
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn rotation_settings_use_lumberjacks_names_and_errors() {
    assert_eq!(rules("{}"), rules("null"));
    assert_ne!(rules("{\"MaxSize\": 3}"), rules("{}"));
    for (text, expected) in [
        ("{", "improperly formatted log rotation config: unexpected end of JSON input"),
        (
            "{\"maxsize\": \"x\"}",
            "invalid log rotation config: json: cannot unmarshal string into Go struct field \
             logRotationConfig.Logger.maxsize of type int",
        ),
        (
            "{\"maxage\": 1.5}",
            "invalid log rotation config: json: cannot unmarshal number 1.5 into Go struct field \
             logRotationConfig.Logger.maxage of type int",
        ),
        (
            "{\"maxage\": 99999999999999999999}",
            "invalid log rotation config: json: cannot unmarshal number 99999999999999999999 into \
             Go struct field logRotationConfig.Logger.maxage of type int",
        ),
        (
            "{\"compress\": 1}",
            "invalid log rotation config: json: cannot unmarshal number into Go struct field \
             logRotationConfig.Logger.compress of type bool",
        ),
        (
            "[]",
            "invalid log rotation config: json: cannot unmarshal array into Go value of type \
             embed.logRotationConfig",
        ),
    ] {
        assert_eq!(Rules::parse(text), Err(expected.to_owned()), "{text}");
    }
}

#[test]
fn outputs_are_opened_or_rejected_with_etcds_errors() {
    let directory = tempfile::tempdir().expect("directory");
    let missing = directory.path().join("no/log");
    let with = |outputs: &[&str]| Settings {
        outputs: outputs.iter().map(ToString::to_string).collect(),
        ..Settings::default()
    };
    let opened = |outputs: &[&str]| {
        setup::open(&with(outputs), &directory.path().join("journal")).map(|sinks| sinks.len())
    };
    assert_eq!(opened(&["stderr", "stdout"]), Ok(2));
    assert_eq!(opened(&["/dev/null", "stderr"]), Ok(1));
    let url = format!("file://{}", directory.path().join("log").display());
    assert_eq!(opened(&[&url]), Ok(1));
    let missing = missing.to_string_lossy();
    let expected = format!("open sink {missing:?}: open {missing}: no such file or directory");
    assert_eq!(opened(&[&missing]), Err(expected));
    let expected = "open sink \"foo:bar\": no sink found for scheme \"foo\"";
    assert_eq!(opened(&["foo:bar"]), Err(expected.to_owned()));
    let refused = opened(&["systemd/journal"]).expect_err("nobody listens");
    assert!(refused.starts_with("can't find journal (dial unixgram /"), "{refused}");
    assert!(refused.ends_with("journal: connect: no such file or directory)"), "{refused}");
}

#[test]
fn timestamps_have_microseconds() {
    let at = time::from_unix(Duration::from_micros(1_790_000_000_000_001));
    let line = Line::begin("", Format::Json, Level::Info, at, "m", Location::caller());
    let entry = line.finish().expect("a line");
    let text = String::from_utf8_lossy(&entry.bytes).into_owned();
    // The hour depends on the machine's time zone, and the minute may be offset by 30.
    let (_, rest) =
        text.split_once(":13:20.000001").or(text.split_once(":43:20.000001")).expect("minutes");
    assert!(rest.starts_with("Z\"") || rest.starts_with(['+', '-']), "{text}");
}
