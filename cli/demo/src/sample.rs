//! The flights of `covey demo --sample`, and the definitions that depend on the number of rows.
//!
//! The sample is the evening peak of every day. Unlike a random sample, it reduces the number of replay intervals as well as the
//! number of rows. It still covers every airport and every day's weather, and consecutive departures fill the window features.

use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::flights::Flight;

/// Describes the sample in the output.
pub(super) const NOTE: &str =
    "This run uses a fixed sample: the flights scheduled from 17:00 to 19:59, about a fifth of all.";

/// The local hours of the scheduled departures.
const HOURS: Range<i64> = 17..20;

/// Settings in the example's definitions, each with its replacement.
const OVERRIDES: [(&str, &str); 2] = [
    // Larger ensembles overfit 16,000 rows, and take longer to train.
    (
        "{n_estimators: 100, num_leaves: 31, learning_rate: 0.1}",
        "{n_estimators: 30, num_leaves: 8, learning_rate: 0.15, min_child_samples: 100}",
    ),
    // A week has about 1,350 flights, and the partial windows of the first check fewer than 1,000. An alert on those would start the
    // pipeline's cooldown with too little evidence for a promotion.
    ("rows_min: 500\n", "rows_min: 1000\n"),
];

/// Whether the flight is in the sample.
pub(super) fn contains(flight: &Flight) -> bool {
    HOURS.contains(&flight.hour)
}

/// Returns the path to apply for `file` in `definitions`. If it has settings to override, that is a copy written to `root`.
pub(super) fn definition_file(definitions: &Path, file: &str, root: &Path) -> Result<PathBuf> {
    let path = definitions.join(file);
    let original =
        std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let adapted = OVERRIDES
        .iter()
        .fold(original.clone(), |text, (from, to)| text.replace(from, to));
    if adapted == original {
        return Ok(path);
    }
    let copy = root.join(file);
    std::fs::write(&copy, adapted).with_context(|| format!("cannot write {}", copy.display()))?;
    Ok(copy)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::flights::{DAY, Year};
    use crate::period::Period;
    use crate::tally::is_sampled;
    use crate::timeline::{Timeline, month_start};

    const EXAMPLE: &str = "../../examples/flights";

    fn sample() -> Year {
        let mut year = Year::load(&Path::new(EXAMPLE).join("data")).unwrap();
        Period::Sample.truncate(&mut year);
        year
    }

    /// The number of flights for each key, in key order.
    fn counts<K: Ord>(flights: &[Flight], key: impl Fn(&Flight) -> K) -> Vec<usize> {
        let mut counts = BTreeMap::new();
        for flight in flights {
            *counts.entry(key(flight)).or_default() += 1;
        }
        counts.into_values().collect()
    }

    /// The expected counts were computed with PyArrow, from the columns `month`, `day`, `hour` and `origin`.
    #[test]
    fn sample_covers_every_month_airport_and_drift_window() {
        let mut flights = sample().flights;
        assert_eq!(
            counts(&flights, |flight| flight.month),
            [5_491, 4_985, 5_838, 5_902, 6_009]
        );
        assert_eq!(
            counts(&flights, |flight| flight.origin.clone()),
            [9_106, 10_974, 8_145]
        );
        flights.retain(|flight| flight.month >= 4);
        assert_eq!(
            counts(&flights, |flight| flight.scheduled / (7 * DAY)),
            [611, 1_372, 1_379, 1_375, 1_365, 1_359, 1_353, 1_363, 1_323, 411]
        );
    }

    #[test]
    fn about_three_intervals_a_day_serve_enough_vectors_for_the_skew_check() {
        let year = sample();
        let mut timeline = Timeline::new(&year);
        let mut at = month_start(4);
        let mut intervals = 0;
        let mut vectors = 0;
        timeline.next(at);
        while !timeline.is_finished() {
            at = timeline.until_landing(at + Period::Sample.live_interval());
            let due: Vec<&Flight> = timeline.next(at).scheduled.iter().collect();
            assert!(
                due.iter()
                    .filter_map(|flight| flight.landed)
                    .all(|(landed, _)| landed >= at)
            );
            if is_sampled(&due, Period::Sample.sample_one_in()) {
                vectors += due.len();
            }
            intervals += 1;
        }
        assert_eq!(vectors, 5_902 + 6_009);
        assert!(intervals <= 3 * 61, "{intervals}");
    }

    #[test]
    fn overrides_apply_to_copies_of_the_example() {
        let example = Path::new(EXAMPLE);
        let root = tempfile::tempdir().unwrap();
        let path = |file: &str| definition_file(example, file, root.path()).unwrap();
        assert_eq!(path("views.yaml"), example.join("views.yaml"));
        for (file, setting) in [
            ("training.yaml", "n_estimators: 30,"),
            ("serving.yaml", "n_estimators: 30,"),
            ("serving.yaml", "rows_min: 1000\n"),
        ] {
            let copy = path(file);
            assert_eq!(copy, root.path().join(file));
            assert!(
                std::fs::read_to_string(copy).unwrap().contains(setting),
                "{file}: {setting}"
            );
        }
    }
}
