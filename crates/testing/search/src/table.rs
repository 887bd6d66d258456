//! A row of the table of searches: a world in two sizes, and the mutants that it must find.

use base::mutant::{self, Mutant};

use crate::{Counterexample, Limits, Outcome, Reached, Report, Violation, World, explore, replay};

/// The bounds to search with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Size {
    /// The bounds of CI, which must be enough to find the mutants.
    Quick,
    /// The bounds of `cargo xtask prove exhaustive`.
    Full,
}

/// The first state of any [`World`].
pub trait Start {
    /// See [`explore`].
    fn explore(&self, limits: &Limits) -> Report;

    /// See [`replay`].
    fn replay(&self, script: &str) -> Result<(), Violation>;
}

impl<W: World> Start for W {
    fn explore(&self, limits: &Limits) -> Report {
        explore(self, limits)
    }

    fn replay(&self, script: &str) -> Result<(), Violation> {
        replay(self, script).map(drop)
    }
}

/// A check has failed while the first state was being prepared.
impl Start for Violation {
    fn explore(&self, _: &Limits) -> Report {
        let found = Counterexample { steps: Vec::new(), violation: self.clone() };
        Report {
            outcome: Outcome::Violated(found),
            bounds: "the preparation of the first state".to_owned(),
            states: 0,
            steps: 0,
            depth: 0,
            reached: Reached::default(),
        }
    }

    fn replay(&self, _: &str) -> Result<(), Violation> {
        Err(self.clone())
    }
}

/// A named search.
#[derive(Debug, Clone, Copy)]
pub struct Search {
    /// The name in commands and reports.
    pub name: &'static str,
    /// Makes the first state. A mutant is already enabled during the call.
    pub start: fn(Size) -> Box<dyn Start>,
    /// The mutants that the search must find at [`Size::Quick`].
    pub mutants: &'static [Mutant],
}

impl Search {
    /// Runs the search in this thread, with `mutant` enabled.
    pub fn run(&self, size: Size, mutant: Option<Mutant>, limits: &Limits) -> Report {
        with(mutant, || (self.start)(size).explore(limits))
    }

    /// Replays a counterexample, with `mutant` enabled.
    pub fn replay(
        &self,
        size: Size,
        mutant: Option<Mutant>,
        script: &str,
    ) -> Result<(), Violation> {
        with(mutant, || (self.start)(size).replay(script))
    }
}

fn with<T>(mutant: Option<Mutant>, run: impl FnOnce() -> T) -> T {
    match mutant {
        Some(mutant) => mutant::with(mutant, run),
        None => run(),
    }
}
