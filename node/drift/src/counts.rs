//! Converts between a profile's binned counters and the flat, summable lists stored in the log.
//!
//! A numeric feature is stored as `[under, bins.., over]`, a categorical one as `[categories.., other, new]`; predictions come
//! last. Only some new category names are kept, each with the number of flushes that saw it.
//!
//! Invariant: conversion round-trips, and summing in either form gives the same result.

use covey_ml::ProfileCounts;
use covey_ml::profile::counts::{CategoricalCounts, FeatureCounts, NEW_EXAMPLES_MAX, NumericCounts};
use covey_ml::profile::{FeatureShape, ReferenceProfile};
use covey_runtime::error::Failure;
use covey_state::monitor::{FeatureCounts as LoggedCounts, WindowCounts};

/// Converts counters to the log format.
pub(super) fn to_log(counts: &ProfileCounts) -> WindowCounts {
    let feature = |feature: &FeatureCounts| match feature {
        FeatureCounts::Numeric(counts) => number_to_log(counts),
        FeatureCounts::Categorical(counts) => category_to_log(counts),
    };
    let mut features: Vec<LoggedCounts> = counts.features.iter().map(feature).collect();
    features.push(number_to_log(&counts.prediction));
    WindowCounts {
        rows: counts.rows,
        features,
    }
}

/// Maps counters onto a profile's bins. Rejects counters from another profile.
pub(super) fn from_log(profile: &ReferenceProfile, counts: &WindowCounts) -> Result<ProfileCounts, Failure> {
    let Some((prediction, features)) = counts.features.split_last() else {
        return Err(mismatch(format!(
            "a window of {} rows has no counters",
            counts.rows
        )));
    };
    if features.len() != profile.features.len() {
        let (found, expected) = (features.len(), profile.features.len());
        return Err(mismatch(format!(
            "{found} features are counted, the profile has {expected}"
        )));
    }
    let feature =
        |(profile, counts): (&covey_ml::profile::FeatureProfile, &LoggedCounts)| match &profile.shape {
            FeatureShape::Numeric(_) => number_from_log(counts).map(FeatureCounts::Numeric),
            FeatureShape::Categorical(_) => category_from_log(counts).map(FeatureCounts::Categorical),
        };
    Ok(ProfileCounts {
        rows: counts.rows,
        features: profile
            .features
            .iter()
            .zip(features)
            .map(feature)
            .collect::<Result<_, _>>()?,
        prediction: number_from_log(prediction)?,
    })
}

fn number_to_log(counts: &NumericCounts) -> LoggedCounts {
    let mut bins = Vec::with_capacity(counts.bins.len() + 2);
    bins.push(counts.under);
    bins.extend_from_slice(&counts.bins);
    bins.push(counts.over);
    LoggedCounts {
        bins,
        missing: counts.missing,
        ..LoggedCounts::default()
    }
}

fn number_from_log(counts: &LoggedCounts) -> Result<NumericCounts, Failure> {
    match counts.bins.as_slice() {
        [under, bins @ .., over] => Ok(NumericCounts {
            under: *under,
            bins: bins.to_vec(),
            over: *over,
            missing: counts.missing,
        }),
        bins => Err(mismatch(format!("a numeric feature has {} counters", bins.len()))),
    }
}

fn category_to_log(counts: &CategoricalCounts) -> LoggedCounts {
    let mut bins = counts.categories.clone();
    bins.extend([counts.other, counts.new]);
    let named = counts.new_examples.iter().map(|name| (name.clone(), 1)).collect();
    LoggedCounts {
        bins,
        named,
        missing: counts.missing,
        other: 0,
    }
}

fn category_from_log(counts: &LoggedCounts) -> Result<CategoricalCounts, Failure> {
    let [categories @ .., other, new] = counts.bins.as_slice() else {
        return Err(mismatch(format!(
            "a categorical feature has {} counters",
            counts.bins.len()
        )));
    };
    Ok(CategoricalCounts {
        categories: categories.to_vec(),
        other: *other,
        new: *new,
        new_examples: counts.named.keys().take(NEW_EXAMPLES_MAX).cloned().collect(),
        missing: counts.missing,
    })
}

fn mismatch(reason: String) -> Failure {
    Failure::invalid("drift window", reason)
}

#[cfg(test)]
pub(super) mod tests {
    use covey_ml::feature::FeatureSpec;
    use covey_ml::frame::{Column, Frame};
    use covey_ml::{Output, ReferenceProfile};

    use super::*;

    /// A profile with one numeric and one categorical feature.
    pub(crate) fn profile() -> ReferenceProfile {
        let features = [FeatureSpec::numeric("wind"), FeatureSpec::categorical("origin")];
        let predictions: Vec<f64> = (0..100).map(|row| f64::from(row) / 100.0).collect();
        ReferenceProfile::build(&features, &rows(100, "EWR"), Output::Probability, &predictions).unwrap()
    }

    /// Rows of which every other one comes from `origin`.
    pub(crate) fn rows(count: u32, origin: &str) -> Frame {
        let wind = (0..count)
            .map(|row| if row % 10 == 9 { f64::NAN } else { f64::from(row) })
            .collect();
        let origin = (0..count)
            .map(|row| (row % 2 == 0).then(|| origin.to_owned()))
            .collect();
        Frame::new(vec![Column::float("wind", wind), Column::text("origin", origin)]).unwrap()
    }

    fn count_rows(profile: &ReferenceProfile, rows: &Frame) -> ProfileCounts {
        let mut counts = ProfileCounts::zero(profile);
        counts.observe(profile, rows, &vec![0.25; rows.rows()]).unwrap();
        counts
    }

    #[test]
    fn counters_round_trip_through_the_log_format() {
        let profile = profile();
        let counts = count_rows(&profile, &rows(250, "ORD"));
        let logged = to_log(&counts);
        assert_eq!(logged.features.len(), 3);
        assert_eq!(from_log(&profile, &logged).unwrap(), counts);
    }

    #[test]
    fn merging_gives_the_same_result_in_both_formats() {
        let profile = profile();
        let (left, right) = (
            count_rows(&profile, &rows(10, "EWR")),
            count_rows(&profile, &rows(7, "LGA")),
        );
        let mut logged = to_log(&left);
        logged.merge(&to_log(&right));
        let mut both = left.clone();
        both.merge(&right).unwrap();
        assert_eq!(from_log(&profile, &logged).unwrap(), both);
    }

    #[test]
    fn counters_of_another_profile_are_rejected() {
        let profile = profile();
        let mut logged = to_log(&count_rows(&profile, &rows(5, "EWR")));
        logged.features.pop();
        assert!(from_log(&profile, &logged).is_err());
        assert!(from_log(&profile, &WindowCounts::default()).is_err());
    }
}
