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

/// Keeps the `room` most frequent categories across all features.
pub(super) fn keep(features: Vec<Counts>, room: usize) -> Vec<Counts> {
    let mut kept = vec![Counts::new(); features.len()];
    let mut candidates = Vec::new();
    for (place, counts) in features.into_iter().enumerate() {
        let mut ranked: Vec<(String, u64)> = counts.into_iter().collect();
        // The sort is stable and the names are sorted, so ties stay in byte order.
        ranked.sort_by_key(|(_, rows)| Reverse(*rows));
        let frequent = ranked.into_iter().take_while(|(_, rows)| *rows >= ROWS_MIN);
        candidates.extend(
            frequent
                .enumerate()
                .map(|(rank, (name, rows))| (rows, rank, place, name)),
        );
    }
    // Equally frequent categories are taken from all features in turn.
    candidates.sort_by_key(|(rows, rank, place, _)| (Reverse(*rows), *rank, *place));
    for (rows, _, place, name) in candidates.into_iter().take(room) {
        kept[place].insert(name, rows);
    }
    kept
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
    fn the_most_frequent_of_all_features_are_kept_and_ties_are_shared() {
        let airports = counts(&[("EWR", 90), ("JFK", 80), ("LGA", 7), ("SWF", 4)]);
        let merchants = counts(&[("a", 7), ("b", 7), ("c", 7), ("d", 1)]);
        let kept = keep(vec![airports, merchants], 4);
        assert_eq!(kept[0], counts(&[("EWR", 90), ("JFK", 80)]));
        assert_eq!(kept[1], counts(&[("a", 7), ("b", 7)]));
    }

    #[test]
    fn ids_that_hardly_ever_come_back_are_not_kept_though_there_is_room() {
        let ids = counts(&[("a", 1), ("b", 2), ("c", 5)]);
        assert_eq!(keep(vec![ids], 100), [counts(&[("c", 5)])]);
    }
}
