//! The table of searches.

mod consensus;
mod identity;
mod nodes;

use crate::Search;

/// The searches of each subject.
const SUBJECTS: &[&[Search]] = &[consensus::SEARCHES, nodes::SEARCHES, identity::SEARCHES];

/// All searches.
pub fn all() -> impl Iterator<Item = &'static Search> {
    SUBJECTS.iter().copied().flatten()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use base::mutant::Mutant;

    use super::*;
    use crate::{Limits, Outcome, Size};

    #[test]
    fn every_search_has_its_own_name_and_a_mutant() {
        let names: BTreeSet<_> = all().map(|search| search.name).collect();
        assert_eq!(names.len(), all().count());
        for search in all() {
            assert!(!search.mutants.is_empty(), "{} cannot show that it can fail", search.name);
        }
    }

    #[test]
    fn every_mutant_of_the_searches_is_hunted() {
        for mutant in Mutant::OF_SEARCHES {
            assert!(all().any(|search| search.mutants.contains(mutant)), "{mutant:?}");
        }
    }

    #[test]
    fn the_text_of_every_counterexample_replays() {
        for search in all() {
            for mutant in search.mutants.iter().copied().map(Some) {
                let report = search.run(Size::Quick, mutant, &Limits::default());
                let Outcome::Violated(found) = report.outcome else {
                    panic!("{} does not find {mutant:?}", search.name);
                };
                let replayed = search.replay(Size::Quick, mutant, &found.to_string());
                assert_eq!(replayed, Err(found.violation), "{} with {mutant:?}", search.name);
            }
        }
    }
}
