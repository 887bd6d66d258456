//! Explains in the log why a client or a peer was turned away, at a limited rate.
//!
//! The first rejection for a [`Cause`] begins a period. In it, each of the first `CLIENTS_MAX`
//! clients gets one line at once. One more line at its end stands for all other rejections.
//!
//! *Invariants.*
//! 1. Causes share no limit, so a flood for one cause hides no other.
//! 2. Each line stands for one rejection, and for as many more as its field `suppressed` says.
//! 3. Memory is bounded: causes are constants, and the text of a field is truncated.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::sync::LazyLock;
use std::time::Duration;

use logging::Level;
use net::RemoteAddress;
use parking_lot::Mutex;
use peer::Value;

const PERIOD: Duration = Duration::from_secs(10);

/// How many clients get a line of their own for one cause in one period. With this number, the
/// causes that share a message stay below the rate at which `logging` samples it.
const CLIENTS_MAX: usize = 6;

/// The length at which the text of a field is truncated.
const TEXT_BYTES_MAX: usize = 512;

/// The length at which a list is truncated.
const ITEMS_MAX: usize = 16;

static PERIODS: Mutex<BTreeMap<Cause, Period>> = Mutex::new(BTreeMap::new());
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// A kind of rejection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cause {
    level: Level,
    message: &'static str,
    setting: &'static str,
    remedy: &'static str,
}

impl Cause {
    /// A cause that is logged as a warning. `setting` is empty if none has a part in it.
    pub const fn new(message: &'static str, setting: &'static str, remedy: &'static str) -> Self {
        Self { level: Level::Warn, message, setting, remedy }
    }

    /// Logs at level info instead, for a rejection that working clients provoke on purpose.
    #[must_use]
    pub const fn routine(self) -> Self {
        Self { level: Level::Info, ..self }
    }

    /// Logs the rejection of a client. Its host and `name` tell it from other clients. `details`
    /// runs only if its result is needed, and must not take a lock.
    pub fn log(
        self,
        client: RemoteAddress,
        name: impl Hash,
        details: impl FnOnce(Fields) -> Fields,
    ) {
        let host = match client {
            RemoteAddress::Tcp(address) => Some(address.ip()),
            RemoteAddress::Unix => None,
        };
        self.log_for((host, name), |fields| details(fields.text("remote-addr", client)));
    }

    /// Like [`Self::log`], for the other end of any connection. `details` must name it.
    pub(crate) fn log_for(self, remote: impl Hash, details: impl FnOnce(Fields) -> Fields) {
        let mut periods = PERIODS.lock();
        let is_first = !periods.contains_key(&self);
        let line = periods.entry(self).or_default().add(HASHER.hash_one(remote), details);
        drop(periods);
        if let Some(fields) = line {
            self.emit(&fields, 0);
        }
        if is_first {
            let end = PeriodEnd(self);
            if let Ok(runtime) = tokio::runtime::Handle::try_current() {
                runtime.spawn(async move {
                    tokio::time::sleep(PERIOD).await;
                    drop(end);
                });
            }
        }
    }

    fn emit(self, fields: &Fields, suppressed: u64) {
        let add = |line: logging::Line, (name, value): &(&str, Value)| match value {
            Value::Text(text) => line.field(name, text),
            Value::Texts(texts) => line.field(name, texts),
            Value::Number(number) => line.field(name, number),
            Value::Flag(flag) => line.field(name, flag),
            Value::Duration(duration) => line.duration(name, *duration),
        };
        let line = fields.0.iter().fold(logging::line(self.level, self.message), add);
        let line = if self.setting.is_empty() { line } else { line.field("setting", self.setting) };
        line.field("remedy", self.remedy).field("suppressed", &suppressed).emit();
    }
}

/// Ends the period of a cause when it is dropped, which also happens if its runtime stops.
struct PeriodEnd(Cause);

impl Drop for PeriodEnd {
    fn drop(&mut self) {
        let period = PERIODS.lock().remove(&self.0);
        if let Some((fields, suppressed)) = period.and_then(|period| period.rest) {
            self.0.emit(&fields, suppressed);
        }
    }
}

/// The rejections for one cause in its current period.
#[derive(Default)]
struct Period {
    /// The hashes of the clients that have had their line.
    clients: Vec<u64>,
    /// The first rejection without a line, and the number of further ones.
    rest: Option<(Fields, u64)>,
}

impl Period {
    /// Counts a rejection. Returns its fields if it gets a line at once.
    fn add(&mut self, client: u64, details: impl FnOnce(Fields) -> Fields) -> Option<Fields> {
        if self.clients.len() < CLIENTS_MAX && !self.clients.contains(&client) {
            self.clients.push(client);
            return Some(details(Fields::default()));
        }
        match &mut self.rest {
            Some((_, further)) => *further += 1,
            None => self.rest = Some((details(Fields::default()), 0)),
        }
        None
    }
}

/// The details of one rejection. They must hold no value, password or token.
#[derive(Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Fields(Vec<(&'static str, Value)>);

impl Fields {
    fn with(mut self, name: &'static str, value: Value) -> Self {
        self.0.push((name, value));
        self
    }

    /// Adds a text.
    pub fn text(self, name: &'static str, value: impl Display) -> Self {
        self.with(name, Value::Text(truncated(value)))
    }

    /// Adds a text, if there is one.
    pub fn optional(self, name: &'static str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.text(name, value),
            None => self,
        }
    }

    /// Adds the name of a key, if it is known. Bytes that are not printable text are escaped.
    pub fn key(self, key: Option<&[u8]>) -> Self {
        let quoted = key.map(|key| base::go::quote(&key[..key.len().min(TEXT_BYTES_MAX + 1)]));
        self.optional("key", quoted.as_ref().map(|quoted| &quoted[1..quoted.len() - 1]))
    }

    /// Adds a number.
    pub fn number(self, name: &'static str, value: usize) -> Self {
        self.with(name, Value::Number(value as u64))
    }

    pub(crate) fn texts(self, name: &'static str, values: &[impl Display]) -> Self {
        self.with(name, Value::Texts(values.iter().take(ITEMS_MAX).map(truncated).collect()))
    }

    pub(crate) fn duration(self, name: &'static str, value: Duration) -> Self {
        self.with(name, Value::Duration(value))
    }
}

fn truncated(value: impl Display) -> String {
    logging::truncate(&value.to_string(), TEXT_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_clients_get_a_line_and_all_rejections_are_counted() {
        let mut period = Period::default();
        let mut has_line =
            |client: usize| period.add(client as u64, |it| it.number("n", client)).is_some();
        assert_eq!([0, 0, 0, 1].map(&mut has_line), [true, false, false, true]);
        assert_eq!((2..1_000).filter(|client| has_line(*client)).count(), CLIENTS_MAX - 2);
        let further = (1_002 - CLIENTS_MAX - 1) as u64;
        assert_eq!(period.rest, Some((Fields::default().number("n", 0), further)));
    }

    #[test]
    fn a_period_belongs_to_one_cause_and_ends_with_its_runtime() {
        let causes = ["flood", "rare"].map(|remedy| Cause::new("a test", "", remedy).routine());
        let clients = || causes.map(|it| PERIODS.lock().get(&it).map(|it| it.clients.len()));
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let entered = runtime.enter();
        (0..100).for_each(|client| causes[0].log_for(client, |fields| fields));
        causes[1].log_for(0, |fields| fields);
        assert_eq!(clients(), [Some(CLIENTS_MAX), Some(1)]);
        drop(entered);
        drop(runtime);
        assert_eq!(clients(), [None, None]);
    }

    #[test]
    fn the_text_of_a_client_is_truncated_and_escaped() {
        let long = "€".repeat(TEXT_BYTES_MAX);
        let short = format!("{}...", "€".repeat(TEXT_BYTES_MAX / 3));
        let fields = Fields::default().texts("names", &[&long; 99]).key(Some(b"a\n\xff"));
        let names = ("names", Value::Texts(vec![short; ITEMS_MAX]));
        assert_eq!(fields.0, [names, ("key", Value::Text(r"a\n\xff".to_owned()))]);
    }
}
