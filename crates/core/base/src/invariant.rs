//! What the `check_invariants` functions of the core share. Only tests call them (decision 113).
//!
//! *Invariants.* A check changes nothing that the product or a test can observe.

use thiserror::Error;

/// How much of a structure a check visits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// Positions, counters and short lists. Cheap enough to run after every step.
    Quick,
    /// The contents too. The cost grows with the size of the structure.
    Full,
}

/// An invariant that does not hold.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct Broken(pub String);

/// The result of a check.
pub type Checked = Result<(), Broken>;

/// Returns [`Broken`] from the enclosing function unless the condition holds. The message has the
/// condition, its place in the source, and the values that follow the condition.
#[macro_export]
macro_rules! invariant {
    ($condition:expr $(, $value:expr)* $(,)?) => {
        let holds: bool = $condition;
        if !holds {
            let condition = concat!(file!(), ":", line!(), ": `", stringify!($condition), "`");
            let values: &[(&str, &dyn ::std::fmt::Debug)] = &[$((stringify!($value), &$value)),*];
            return Err($crate::invariant::Broken::new(condition, values));
        }
    };
}

impl Broken {
    /// Reports an error that kept a check from reading the state.
    pub fn of(error: impl std::fmt::Display) -> Self {
        Self(format!("the state is unreadable: {error}"))
    }

    /// Describes a false condition in one line, for [`invariant!`](crate::invariant!).
    #[cold]
    pub fn new(condition: &str, values: &[(&str, &dyn std::fmt::Debug)]) -> Self {
        let condition = Vec::from_iter(condition.split_whitespace()).join(" ");
        let values = values.iter().map(|(name, value)| format!("; {name} = {value:?}"));
        Self(format!("broken invariant at {condition}{}", String::from_iter(values)))
    }
}
