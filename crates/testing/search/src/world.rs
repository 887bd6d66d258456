//! What a search needs to know about a world.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::Hash;

use base::invariant::Broken;

/// One state of a small system.
///
/// Two states with the same [`Hash`] count as one. The hash must therefore cover everything that
/// later steps and checks depend on.
pub trait World: Clone + Hash {
    /// An event. Its text is one line, and differs from that of the other steps of the same state.
    type Step: fmt::Display;

    /// Describes the bounds, in one line.
    fn bounds(&self) -> String;

    /// The situations that the search must reach, because a check says nothing without them.
    fn situations(&self) -> Vec<&'static str>;

    /// Lists the steps that are possible within the bounds, always in the same order.
    fn steps(&self) -> Vec<Self::Step>;

    /// Takes one of [`Self::steps`], and checks the result. A panic counts as a violation too.
    fn take(&mut self, step: &Self::Step, reached: &mut Reached) -> Result<(), Violation>;
}

/// A check has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation(pub String);

impl From<Broken> for Violation {
    fn from(broken: Broken) -> Self {
        Self(broken.0)
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Returns a [`Violation`] with the formatted text, unless the condition holds.
#[macro_export]
macro_rules! require {
    ($condition:expr, $($text:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err($crate::Violation(format!($($text)+)));
        }
    };
}

/// The situations that a search has reached.
#[derive(Debug, Clone, Default)]
pub struct Reached(BTreeSet<&'static str>);

impl Reached {
    /// Records that the current step has reached `situation`.
    pub fn note(&mut self, situation: &'static str) {
        self.0.insert(situation);
    }

    /// Whether any step has reached `situation`.
    pub fn has(&self, situation: &str) -> bool {
        self.0.contains(situation)
    }

    /// The situations, in alphabetical order.
    pub fn iter(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().copied()
    }
}
