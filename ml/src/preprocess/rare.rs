//! Chooses which categories get a design column when not all fit: the most frequent across all features, so that an ID column
//! cannot crowd out, say, an airport column.
//!
//! Invariant: the choice depends only on the counts, with ties broken by rank, feature index and name, so it is the same for any
//! number of nodes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Minimum rows for a category to get a column when not all fit. Rarer categories carry almost no signal, and each column slows
/// the fit.
pub(super) const ROWS_MIN: u64 = 5;

/// One feature's row count per category.
pub(super) type Counts = BTreeMap<String, u64>;

/// Keeps the `budget` most frequent categories across all features.
pub(super) fn retain_most_frequent(features: Vec<Counts>, budget: usize) -> Vec<Counts> {
    let mut retained = vec![Counts::new(); features.len()];
    let mut candidates = Vec::new();
    for (feature, counts) in features.into_iter().enumerate() {
        let mut ranked: Vec<(String, u64)> = counts.into_iter().collect();
        // The sort is stable and the names are sorted, so ties stay in byte order.
        ranked.sort_by_key(|(_, rows)| Reverse(*rows));
        let frequent = ranked.into_iter().take_while(|(_, rows)| *rows >= ROWS_MIN);
        candidates.extend(
            frequent
                .enumerate()
                .map(|(rank, (name, rows))| (rows, rank, feature, name)),
        );
    }
    // Equally frequent categories are taken from all features in turn.
    candidates.sort_by_key(|(rows, rank, feature, _)| (Reverse(*rows), *rank, *feature));
    for (rows, _, feature, name) in candidates.into_iter().take(budget) {
        retained[feature].insert(name, rows);
    }
    retained
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(rows: &[(&str, u64)]) -> Counts {
        rows.iter()
            .map(|(name, rows)| ((*name).to_owned(), *rows))
            .collect()
    }

    #[test]
    fn most_frequent_categories_are_retained_with_ties_taken_round_robin() {
        let airports = counts(&[("EWR", 90), ("JFK", 80), ("LGA", 7), ("SWF", 4)]);
        let merchants = counts(&[("a", 7), ("b", 7), ("c", 7), ("d", 1)]);
        let retained = retain_most_frequent(vec![airports, merchants], 4);
        assert_eq!(retained[0], counts(&[("EWR", 90), ("JFK", 80)]));
        assert_eq!(retained[1], counts(&[("a", 7), ("b", 7)]));
    }

    #[test]
    fn very_rare_categories_are_dropped_even_within_the_budget() {
        let ids = counts(&[("a", 1), ("b", 2), ("c", 5)]);
        assert_eq!(retain_most_frequent(vec![ids], 100), [counts(&[("c", 5)])]);
    }
}
