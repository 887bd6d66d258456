//! Keeps the recent warnings and errors of the process, so that a diagnosis can show them.
//!
//! Lines with the same message form a group. A group has an entry for each peer and error text, so
//! that a stranger's failures do not hide those of a member.
//!
//! *Invariants.*
//! 1. The record has at most [`ENTRIES_MAX`] entries of a bounded size.
//! 2. A flood of one message replaces only entries of that message. A flood of different messages
//!    replaces only entries of the place in the source that has the most.
//! 3. The log level changes nothing here. A line that sampling drops is counted without its fields.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::Location;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use proto::quorate::v1::{LogField, LoggedLine};
use serde::Serialize;
use serde_json::Value;

use crate::Level;

const ENTRIES_MAX: usize = 128;
/// The entries of one message. A further one takes over the count of the least recent.
const VARIANTS_MAX: usize = 8;
/// The fields of an entry. Later ones are dropped, except for [`REMEDY`].
const FIELDS_MAX: usize = 12;
/// A longer message or value is cut. A remedy may be twice as long.
const TEXT_BYTES_MAX: usize = 512;

/// An entry is forgotten this long after its last line.
const RETENTION: Duration = Duration::from_hours(24);
/// After a pause of this length, an entry counts from the beginning.
const EPISODE_GAP: Duration = Duration::from_hours(1);

/// The field with advice for the operator.
const REMEDY: &str = "remedy";
/// The field that counts further lines, which the caller's rate limit has hidden.
const SUPPRESSED: &str = "suppressed";
/// The fields that name another member.
const PEERS: [&str; 4] = ["remote-peer-id", "peer-id", "remote-member-id", "remote-peer-id-from"];
/// The fields that name a cause or a method. Their digits are ignored, because ports vary.
const CAUSES: [&str; 3] = ["error", "reason", "response type"];

static RECORD: Mutex<Record> = Mutex::new(Record(Vec::new()));

/// The recorded lines of all members in this process, with their ages at this moment.
pub fn recent_trouble() -> Vec<LoggedLine> {
    if crate::output::is_any_stuck() {
        note_failing_output();
    }
    RECORD.lock().read(Instant::now())
}

/// Records the trouble of the log itself, which cannot be logged while it lasts.
pub(crate) fn note_failing_output() {
    let message = "a log output is blocked or fails, so lines are delayed or dropped";
    if let Some(mut draft) = Draft::new(Level::Warn, message, Location::caller()) {
        draft.add("setting", "--log-outputs");
        draft.add(REMEDY, "check the program that reads the member's output, or the log's disk");
        draft.record();
    }
}

/// A line on its way into the record.
pub(crate) struct Draft {
    message: String,
    is_error: bool,
    /// A hash of the place in the source that logs the line.
    site: u64,
    /// `None` if the line is only counted.
    fields: Option<Vec<LogField>>,
    count: u64,
}

impl Draft {
    /// `None` for a level that is not recorded. The process exits after any level above error.
    pub(crate) fn new(level: Level, msg: &str, at: &Location<'_>) -> Option<Self> {
        matches!(level, Level::Warn | Level::Error).then(|| Self {
            message: truncate(msg, TEXT_BYTES_MAX),
            is_error: level == Level::Error,
            site: hash(at),
            fields: Some(Vec::new()),
            count: 1,
        })
    }

    /// Saves the cost of the fields during a flood.
    pub(crate) fn count_only(self) -> Self {
        Self { fields: None, ..self }
    }

    pub(crate) fn wants_fields(&self) -> bool {
        self.fields.is_some()
    }

    pub(crate) fn add<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) {
        let Some(fields) = &mut self.fields else { return };
        let value = serde_json::to_value(value).unwrap_or_default();
        if name == SUPPRESSED {
            self.count = self.count.saturating_add(value.as_u64().unwrap_or(0));
        } else if fields.len() < FIELDS_MAX + usize::from(name == REMEDY) {
            let bytes_max = if name == REMEDY { 2 * TEXT_BYTES_MAX } else { TEXT_BYTES_MAX };
            let value = match value {
                Value::String(text) => truncate(&text, bytes_max),
                other => truncate(&other.to_string(), bytes_max),
            };
            fields.push(LogField { name: name.to_owned(), value });
        }
    }

    pub(crate) fn record(self) {
        RECORD.lock().add(self, Instant::now());
    }
}

/// Shortens a text that is longer than `bytes_max`, and marks the cut with three dots.
pub fn truncate(text: &str, bytes_max: usize) -> String {
    match text.len() > bytes_max {
        true => format!("{}...", &text[..text.floor_char_boundary(bytes_max)]),
        false => text.to_owned(),
    }
}

pub(crate) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Tells apart the entries of one message.
fn variant(fields: &[LogField]) -> u64 {
    let of = |names: &'static [&str]| fields.iter().filter(|it| names.contains(&it.name.as_str()));
    let peers = Vec::from_iter(of(&PEERS).map(|it| &it.value));
    let causes = of(&CAUSES).flat_map(|it| it.value.bytes()).filter(|it| !it.is_ascii_digit());
    hash((peers, Vec::from_iter(causes)))
}

struct Entry {
    /// The newest line, with the count of all.
    line: Draft,
    variant: u64,
    first: Instant,
    last: Instant,
}

/// The entries, the least recent first.
struct Record(Vec<Entry>);

impl Record {
    fn add(&mut self, mut line: Draft, now: Instant) {
        let (mut variant, mut first) = (line.fields.as_deref().map(variant), now);
        if let Some(index) = self.predecessor(&line.message, variant) {
            let old = self.0.remove(index);
            if now.saturating_duration_since(old.last) < EPISODE_GAP {
                (line.count, first) = (line.count.saturating_add(old.line.count), old.first);
            }
            line.fields = line.fields.or(old.line.fields);
            variant = variant.or(Some(old.variant));
        }
        self.0.push(Entry { line, variant: variant.unwrap_or(0), first, last: now });
        if self.0.len() > ENTRIES_MAX {
            self.make_room(now);
        }
    }

    /// The entry that a line continues. A line without fields continues the newest of its message.
    fn predecessor(&self, message: &str, variant: Option<u64>) -> Option<usize> {
        let mut group = self.0.iter().enumerate().filter(|(_, it)| it.line.message == message);
        let same = group.clone().rfind(|(_, it)| variant.is_none_or(|own| own == it.variant));
        let is_full = group.clone().count() >= VARIANTS_MAX;
        same.or_else(|| group.next().filter(|_| is_full)).map(|(index, _)| index)
    }

    /// Removes an expired entry, or else the least recent one of the site that has the most.
    fn make_room(&mut self, now: Instant) {
        let share = |site| self.0.iter().filter(|it| it.line.site == site).count();
        let claim = |it: &Entry| (it.is_expired(now), share(it.line.site));
        // Of several equal maxima, the last one wins.
        let victim = self.0.iter().enumerate().rev().max_by_key(|(_, it)| claim(it));
        if let Some((index, _)) = victim {
            self.0.remove(index);
        }
    }

    fn read(&self, now: Instant) -> Vec<LoggedLine> {
        let age = |time| now.saturating_duration_since(time).as_millis() as i64;
        let show = |it: &Entry| LoggedLine {
            message: it.line.message.clone(),
            is_error: it.line.is_error,
            count: i64::try_from(it.line.count).unwrap_or(i64::MAX),
            first_age_ms: age(it.first),
            last_age_ms: age(it.last),
            fields: it.line.fields.clone().unwrap_or_default(),
        };
        self.0.iter().filter(|it| !it.is_expired(now)).map(show).collect()
    }
}

impl Entry {
    fn is_expired(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.last) > RETENTION
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn warning(message: &str, error: &str) -> Draft {
        let mut draft = Draft::new(Level::Warn, message, Location::caller()).unwrap();
        draft.add("error", error);
        draft
    }

    fn counts(record: &Record, now: Instant, message: &str) -> Vec<i64> {
        record.read(now).iter().filter(|it| it.message == message).map(|it| it.count).collect()
    }

    /// A different text without digits for each number.
    fn word(number: usize) -> String {
        number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'a')).collect()
    }

    #[test]
    fn a_flood_displaces_no_other_message() {
        let (mut record, now) = (Record(Vec::new()), Instant::now());
        record.add(warning("rare", ""), now);
        for number in 0..1_000 {
            record.add(warning("flood", &word(number)), now);
        }
        let flood = counts(&record, now, "flood");
        assert_eq!((flood.len(), flood.iter().sum::<i64>()), (VARIANTS_MAX, 1_000));
        for number in 0..2 * ENTRIES_MAX {
            record.add(warning(&word(number), ""), now);
        }
        assert_eq!(record.0.len(), ENTRIES_MAX);
        assert_eq!(counts(&record, now, "rare"), [1]);
        assert_eq!(counts(&record, now, "flood"), flood);
        assert_eq!(counts(&record, now, &word(2 * ENTRIES_MAX - 1)), [1]);
    }

    #[test]
    fn an_entry_has_all_counts_and_the_newest_fields() {
        let (mut record, begun) = (Record(Vec::new()), Instant::now());
        let after = |seconds| begun + Duration::from_secs(seconds);
        let mut limited = warning("a", "port 2");
        limited.add(SUPPRESSED, &10);
        record.add(warning("a", "expired"), after(0));
        record.add(warning("a", "port 1"), after(1));
        record.add(limited, after(2));
        record.add(warning("a", "port 3").count_only(), after(3));
        let [other, line] = &record.read(after(5))[..] else { panic!("two entries") };
        assert_eq!((line.count, line.first_age_ms, line.last_age_ms), (13, 4_000, 2_000));
        assert_eq!(line.fields, [LogField { name: "error".into(), value: "port 2".into() }]);
        assert_eq!(other.count, 1);

        record.add(warning("a", "port 4"), after(3) + EPISODE_GAP);
        assert_eq!(counts(&record, after(3) + EPISODE_GAP, "a"), [1, 1]);
        assert_eq!(counts(&record, after(1) + RETENTION, "a"), [1]);
    }

    #[test]
    fn the_size_of_an_entry_is_bounded() {
        let long = "€".repeat(TEXT_BYTES_MAX);
        let mut draft = warning(&long, &long);
        (0..2 * FIELDS_MAX).for_each(|_| draft.add("list", &[&long]));
        draft.add(REMEDY, "do this");
        let fields = draft.fields.unwrap();
        assert_eq!((fields.len(), &*fields[FIELDS_MAX].value), (FIELDS_MAX + 1, "do this"));
        let mut texts = fields.iter().map(|it| &it.value).chain([&draft.message]);
        assert!(texts.all(|it| it.len() <= TEXT_BYTES_MAX + "...".len()));
    }

    #[test]
    fn sampled_lines_are_counted_and_information_is_not() {
        for _ in 0..300 {
            crate::warn("recorded").text("key", &"k").record();
            crate::info("not recorded").record();
        }
        let mut lines = recent_trouble();
        lines.retain(|it| it.message.ends_with("recorded"));
        assert_eq!((lines.len(), lines[0].count, &*lines[0].fields[0].value), (1, 300, "k"));
    }
}
