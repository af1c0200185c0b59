//! Converts between a profile's binned counters and the flat, summable lists stored in the log.
//!
//! A numeric feature is stored as `[under, bins.., over]`, a categorical one as `[categories.., other, new, buckets..]`; predictions
//! come last. Only some new category names are kept, each with the number of flushes that saw it. Before cluster version 3 there
//! are no buckets, and a feature with a long tail counts new categories as `other`, like the nodes of earlier releases.
//!
//! Invariant: conversion round-trips, and summing in either form gives the same result.

use std::collections::BTreeMap;

use covey_ml::profile::counts::{
    CategoricalCounts, FeatureCounts, NEW_EXAMPLES_MAX, NEW_HASHES_MAX, NumericCounts,
};
use covey_ml::{ProfileCounts, ReferenceProfile};
use covey_runtime::error::Failure;
use covey_state::monitoring::monitor::{
    DriftWindow, FeatureCounts as LoggedCounts, NAMED_CATEGORIES_MAX, UNSEEN_HASHES_MAX, WindowCounts,
    WindowDetails,
};
use covey_state::{ClusterFeature, ClusterVersion};

const _: () = assert!(NEW_HASHES_MAX == UNSEEN_HASHES_MAX && NEW_EXAMPLES_MAX == NAMED_CATEGORIES_MAX);

/// The counts of some rows, in total and by segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SegmentedCounts {
    pub(super) whole: ProfileCounts,
    pub(super) segments: BTreeMap<String, ProfileCounts>,
}

impl SegmentedCounts {
    /// Maps a stored window onto a profile's bins. Rejects counters from another profile.
    pub(super) fn from_log(profile: &ReferenceProfile, window: &DriftWindow) -> Result<Self, Failure> {
        let mut whole = from_log(profile, &window.counts)?;
        let mut segments = BTreeMap::new();
        if let Some(details) = &window.details {
            for (position, hashes) in &details.unseen {
                if let Some(FeatureCounts::Categorical(counts)) = whole.features.get_mut(*position as usize) {
                    counts.new_hashes.clone_from(hashes);
                }
            }
            for (segment, counts) in &details.segments {
                segments.insert(segment.clone(), from_log(profile, counts)?);
            }
        }
        Ok(Self { whole, segments })
    }

    /// The counts of a segment, or of all rows.
    pub(super) fn of(&self, segment: Option<&str>) -> Option<&ProfileCounts> {
        segment.map_or(Some(&self.whole), |segment| self.segments.get(segment))
    }

    /// The counters that a cluster at version 3 stores in addition to those of [`to_log`]. Segments have no category names.
    pub(super) fn details(&self, window_micros: i64) -> WindowDetails {
        let mut details = WindowDetails {
            window_micros,
            ..WindowDetails::default()
        };
        for (position, feature) in (0..).zip(&self.whole.features) {
            if let FeatureCounts::Categorical(counts) = feature
                && !counts.new_hashes.is_empty()
            {
                details.unseen.insert(position, counts.new_hashes.clone());
            }
        }
        for (segment, counts) in &self.segments {
            let mut logged = to_log(counts, ClusterVersion::V3);
            logged
                .features
                .iter_mut()
                .for_each(|feature| feature.named.clear());
            details.segments.insert(segment.clone(), logged);
        }
        details
    }
}

/// Converts counters to the log format of a cluster at `version`.
pub(super) fn to_log(counts: &ProfileCounts, version: ClusterVersion) -> WindowCounts {
    let feature = |feature: &FeatureCounts| match feature {
        FeatureCounts::Numeric(counts) => number_to_log(counts),
        FeatureCounts::Categorical(counts) => category_to_log(counts, version),
    };
    let mut features: Vec<LoggedCounts> = counts.features.iter().map(feature).collect();
    features.push(number_to_log(&counts.prediction));
    WindowCounts {
        rows: counts.rows,
        features,
    }
}

fn from_log(profile: &ReferenceProfile, logged: &WindowCounts) -> Result<ProfileCounts, Failure> {
    let mut counts = ProfileCounts::zero(profile);
    if logged.rows == 0 {
        return Ok(counts);
    }
    let expected = counts.features.len();
    let split = logged.features.split_last();
    let Some((prediction, features)) = split.filter(|(_, features)| features.len() == expected) else {
        let found = logged.features.len().saturating_sub(1);
        return Err(mismatch(format!(
            "{found} features are counted, the profile has {expected}"
        )));
    };
    counts.rows = logged.rows;
    read_number(&mut counts.prediction, prediction)?;
    for (feature, logged) in counts.features.iter_mut().zip(features) {
        match feature {
            FeatureCounts::Numeric(counts) => read_number(counts, logged)?,
            FeatureCounts::Categorical(counts) => read_category(counts, logged)?,
        }
    }
    Ok(counts)
}

fn number_to_log(counts: &NumericCounts) -> LoggedCounts {
    LoggedCounts {
        bins: counts.present(),
        missing: counts.missing,
        other: counts.far,
        ..LoggedCounts::default()
    }
}

fn read_number(counts: &mut NumericCounts, logged: &LoggedCounts) -> Result<(), Failure> {
    match logged.bins.as_slice() {
        [under, bins @ .., over] if bins.len() == counts.bins.len() => {
            counts.under = *under;
            counts.over = *over;
            counts.missing = logged.missing;
            counts.far = logged.other;
            counts.bins.copy_from_slice(bins);
            Ok(())
        }
        bins => Err(mismatch(format!("a numeric feature has {} counters", bins.len()))),
    }
}

fn category_to_log(counts: &CategoricalCounts, version: ClusterVersion) -> LoggedCounts {
    let mut bins = counts.categories.clone();
    if version.lacks(ClusterFeature::DriftDetails) && !counts.tail.buckets.is_empty() {
        bins.extend([counts.other + counts.new, 0]);
    } else {
        bins.extend([counts.other, counts.new]);
        bins.extend(&counts.tail.buckets);
    }
    let named = counts.new_examples.iter().map(|name| (name.clone(), 1)).collect();
    LoggedCounts {
        bins,
        named,
        missing: counts.missing,
        other: 0,
    }
}

fn read_category(counts: &mut CategoricalCounts, logged: &LoggedCounts) -> Result<(), Failure> {
    match logged.bins.split_at_checked(counts.categories.len()) {
        Some((categories, [other, new, buckets @ ..]))
            if [0, counts.tail.buckets.len()].contains(&buckets.len()) =>
        {
            counts.other = *other;
            counts.new = *new;
            counts.missing = logged.missing;
            counts.categories.copy_from_slice(categories);
            counts.tail.buckets[..buckets.len()].copy_from_slice(buckets);
            counts.new_examples = logged.named.keys().take(NEW_EXAMPLES_MAX).cloned().collect();
            Ok(())
        }
        _ => Err(mismatch(format!(
            "a categorical feature has {} counters",
            logged.bins.len()
        ))),
    }
}

fn mismatch(reason: String) -> Failure {
    Failure::invalid("drift window", reason)
}

#[cfg(test)]
pub(super) mod tests {
    use covey_ml::feature::FeatureSpec;
    use covey_ml::frame::{Column, Frame};

    use super::*;

    /// A profile with one numeric and one categorical feature.
    pub(crate) fn profile() -> ReferenceProfile {
        let features = [FeatureSpec::numeric("wind"), FeatureSpec::categorical("origin")];
        let predictions: Vec<f64> = (0..100).map(|row| f64::from(row) / 100.0).collect();
        ReferenceProfile::build(&features, &rows(100, "EWR"), &predictions).unwrap()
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

    /// Rows with one merchant each, and a profile in which most of 3,000 merchants are in the tail.
    fn merchants(numbers: std::ops::Range<u32>) -> (ReferenceProfile, Frame) {
        let frame = |numbers: std::ops::Range<u32>| {
            let names = numbers.map(|number| Some(format!("m{}", number / 2)));
            Frame::new(vec![Column::text("merchant", names.collect())]).unwrap()
        };
        let features = [FeatureSpec::categorical("merchant")];
        let profile = ReferenceProfile::build(&features, &frame(0..6_000), &[0.25; 6_000]);
        (profile.unwrap(), frame(numbers))
    }

    fn store(window: &mut DriftWindow, whole: ProfileCounts) {
        let segments = BTreeMap::new();
        let counts = SegmentedCounts { whole, segments };
        window.counts.merge(&to_log(&counts.whole, ClusterVersion::V3));
        window.details.get_or_insert_default().merge(&counts.details(60));
    }

    #[test]
    fn counters_round_trip_through_the_log_format() {
        let profile = profile();
        let counts = count_rows(&profile, &rows(250, "ORD"));
        let mut window = DriftWindow::default();
        store(&mut window, counts.clone());
        assert_eq!(window.counts.features.len(), 3);
        assert_eq!(
            SegmentedCounts::from_log(&profile, &window).unwrap().whole,
            counts
        );
    }

    #[test]
    fn merged_flushes_equal_a_recount_in_any_order() {
        for (profile, frame) in [(profile(), rows(900, "LGA")), merchants(5_500..6_400)] {
            for order in [[0, 1, 2], [2, 0, 1]] {
                let mut window = DriftWindow::default();
                for part in order {
                    let rows = frame.slice(300 * part..300 * (part + 1)).unwrap();
                    store(&mut window, count_rows(&profile, &rows));
                }
                let merged = SegmentedCounts::from_log(&profile, &window).unwrap();
                assert_eq!(merged.whole, count_rows(&profile, &frame));
            }
        }
    }

    #[test]
    fn before_version_3_a_long_tail_is_counted_as_by_earlier_releases() {
        let (profile, frame) = merchants(5_900..6_100);
        let logged = to_log(&count_rows(&profile, &frame), ClusterVersion::V2);
        assert_eq!(logged.features[0].bins[1_000..], [200, 0]);
        let counts = from_log(&profile, &logged).unwrap();
        let report = covey_ml::score(&profile, &counts, &covey_ml::Thresholds::default()).unwrap();
        assert_eq!(report.features[0].new_category_share, 0.0);
    }

    #[test]
    fn counters_of_another_profile_are_rejected() {
        let profile = profile();
        let mut logged = to_log(&count_rows(&profile, &rows(5, "EWR")), ClusterVersion::V3);
        logged.features[1].bins.push(0);
        assert!(from_log(&profile, &logged).is_err());
        logged.features.pop();
        assert!(from_log(&profile, &logged).is_err());
        logged.features.clear();
        assert!(from_log(&profile, &logged).is_err());
    }
}
