//! Log events of the transport, with the same messages and fields as in etcd.
//!
//! *Contract.* The log lines of `server/etcdserver/api/rafthttp` of etcd v3.7.

use std::fmt::{self, Display};
use std::time::Duration;

/// The log level of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Details for debugging.
    Debug,
    /// An event of normal operation.
    Info,
    /// An event that may indicate a problem.
    Warn,
    /// A problem that needs an operator.
    Error,
}

/// The value of a log event's field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// A string.
    Text(String),
    /// A list of strings.
    Texts(Vec<String>),
    /// An unsigned integer.
    Number(u64),
    /// A boolean.
    Flag(bool),
    /// A duration, which is logged in Go's format.
    Duration(Duration),
}

/// An event to be logged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The log level.
    pub level: Level,
    /// The log message, in etcd's wording.
    pub message: &'static str,
    /// The structured fields, with etcd's names and in etcd's order.
    pub fields: Vec<(&'static str, Value)>,
}

impl Event {
    pub(crate) fn new(level: Level, message: &'static str) -> Self {
        Self { level, message, fields: Vec::new() }
    }

    pub(crate) fn info(message: &'static str) -> Self {
        Self::new(Level::Info, message)
    }

    /// A warning without fields.
    pub fn warn(message: &'static str) -> Self {
        Self::new(Level::Warn, message)
    }

    fn field(mut self, name: &'static str, value: Value) -> Self {
        self.fields.push((name, value));
        self
    }

    /// Adds a text field.
    pub fn text(self, name: &'static str, value: impl Display) -> Self {
        self.field(name, Value::Text(value.to_string()))
    }

    pub(crate) fn texts<T: Display>(self, name: &'static str, values: &[T]) -> Self {
        self.field(name, Value::Texts(values.iter().map(ToString::to_string).collect()))
    }

    pub(crate) fn number(self, name: &'static str, value: u64) -> Self {
        self.field(name, Value::Number(value))
    }

    pub(crate) fn flag(self, name: &'static str, value: bool) -> Self {
        self.field(name, Value::Flag(value))
    }

    pub(crate) fn duration(self, name: &'static str, value: Duration) -> Self {
        self.field(name, Value::Duration(value))
    }
}

impl Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.message)?;
        for (name, value) in &self.fields {
            match value {
                Value::Text(text) => write!(f, " {name}={text:?}")?,
                Value::Texts(texts) => write!(f, " {name}={texts:?}")?,
                Value::Number(number) => write!(f, " {name}={number}")?,
                Value::Flag(flag) => write!(f, " {name}={flag}")?,
                Value::Duration(duration) => write!(f, " {name}={duration:?}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_show_their_fields() {
        let event = Event::warn("a b").text("x", "y").number("n", 1).flag("f", true);
        assert_eq!(event.to_string(), "a b x=\"y\" n=1 f=true");
    }
}
