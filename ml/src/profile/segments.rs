//! Divides rows into segments by the value of one model input, and counts each segment separately.
//!
//! Invariant: the segments of a column depend only on the profile, so they are the same on every node and in every window.

use std::cmp::Reverse;

use super::counts::{FeatureCounts, ProfileCounts, Rows, check_frame, check_predictions, count_inputs};
use super::edges::point_value;
use super::{FeatureShape, ReferenceProfile};
use crate::error::Result;
use crate::frame::{ColumnValues, Frame};

/// Maximum number of values of a column that get their own segment.
pub const SEGMENT_VALUES_MAX: usize = 32;
/// Maximum number of counters for all segments of a column. A model with many inputs gets fewer segments.
pub const SEGMENT_COUNTERS_MAX: usize = 262_144;
/// The label of all remaining values.
pub const OTHER: &str = "(other)";
/// The label of missing values.
pub const MISSING: &str = "(missing)";
/// Maximum length of a value that gets its own segment.
const VALUE_BYTES_MAX: usize = 128;
/// Maximum number of columns whose segments are stored in a profile.
const STORED_COLUMNS_MAX: usize = 16;
/// Maximum number of counters for all segments that are stored in a profile.
const STORED_COUNTERS_MAX: usize = 524_288;
/// Maximum number of rows counted for the segments that are stored in a profile.
const STORED_ROWS_MAX: usize = 100_000;

/// Maps the values of one input to segments: its most frequent training values, then [`OTHER`] and [`MISSING`].
#[derive(Debug, Clone)]
pub struct Segmenter {
    column: String,
    names: Vec<String>,
    /// The sorted values of a categorical input.
    categories: Vec<String>,
    /// The edges of each value of a numeric input.
    bins: Vec<(f64, f64)>,
}

impl Segmenter {
    /// The segments of `column`. `None` if it is not an input, or if it is numeric and has no frequent value.
    pub fn new(profile: &ReferenceProfile, column: &str) -> Option<Segmenter> {
        let position = profile.position(column)?;
        let affordable = SEGMENT_COUNTERS_MAX / profile.reference.counters();
        let limit = affordable.saturating_sub(2).clamp(1, SEGMENT_VALUES_MAX);
        let mut categories = Vec::new();
        let mut bins = Vec::new();
        let mut values = Vec::new();
        match (
            &profile.features[position].shape,
            profile.reference.features.get(position)?,
        ) {
            (FeatureShape::Categorical(shape), FeatureCounts::Categorical(counts)) => {
                let is_usable =
                    |name: &str| name.len() <= VALUE_BYTES_MAX && ![OTHER, MISSING].contains(&name);
                let counted = shape.categories.iter().zip(&counts.categories);
                let frequent = most_frequent(counted.filter(|(name, _)| is_usable(name)), limit);
                categories.extend(frequent.into_iter().cloned());
                values.clone_from(&categories);
            }
            (FeatureShape::Numeric(shape), FeatureCounts::Numeric(counts)) => {
                let point = |pair: &[f64]| Some((point_value(pair[0], pair[1])?, (pair[0], pair[1])));
                let counted = shape.edges.windows(2).zip(&counts.bins);
                let points = counted.filter_map(|(pair, rows)| Some((point(pair)?, rows)));
                for (value, bin) in most_frequent(points, limit) {
                    values.push(value.to_string());
                    bins.push(bin);
                }
            }
            _ => {}
        }
        let labels = values.iter().map(String::as_str).chain([OTHER, MISSING]);
        let names: Vec<String> = labels.map(|value| format!("{column}={value}")).collect();
        (!values.is_empty()).then(|| Segmenter {
            column: column.to_owned(),
            names,
            categories,
            bins,
        })
    }

    /// The name of each segment, as `COLUMN=VALUE`.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// The index of a string's segment.
    pub fn of_text(&self, value: Option<&str>) -> usize {
        let Some(value) = value else {
            return self.names.len() - 1;
        };
        let found = self.categories.binary_search_by(|name| name.as_str().cmp(value));
        found.unwrap_or(self.names.len() - 2)
    }

    /// The index of a number's segment.
    pub fn of_number(&self, value: f64) -> usize {
        if !value.is_finite() {
            return self.names.len() - 1;
        }
        let mut bins = self.bins.iter();
        let found = bins.position(|(lower, upper)| (*lower..*upper).contains(&value));
        found.unwrap_or(self.names.len() - 2)
    }

    /// The index of each row's segment.
    fn of_rows(&self, frame: &Frame) -> Result<Vec<usize>> {
        Ok(match &frame.column_near(&self.column, 0)?.values {
            ColumnValues::Float(values) => values.iter().map(|value| self.of_number(*value)).collect(),
            ColumnValues::Text(values) => values.iter().map(|value| self.of_text(value)).collect(),
        })
    }
}

/// The `limit` items with the most rows, in their original order.
fn most_frequent<'a, T>(counted: impl Iterator<Item = (T, &'a u64)>, limit: usize) -> Vec<T> {
    let mut ranked: Vec<(usize, (T, &u64))> = counted.enumerate().collect();
    ranked.sort_by_key(|(_, (_, rows))| Reverse(**rows));
    ranked.truncate(limit);
    ranked.sort_by_key(|(position, _)| *position);
    ranked.into_iter().map(|(_, (item, _))| item).collect()
}

/// The counts of each segment of one column. Counters are allocated for a segment's first row.
#[derive(Debug, Clone)]
pub struct SegmentCounts {
    segmenter: Segmenter,
    counts: Vec<ProfileCounts>,
    /// The segments with counters.
    allocated: usize,
}

impl SegmentCounts {
    /// Empty counts, if the column can have segments.
    pub fn new(profile: &ReferenceProfile, column: &str) -> Option<SegmentCounts> {
        Segmenter::new(profile, column).map(|segmenter| SegmentCounts {
            counts: vec![ProfileCounts::default(); segmenter.names.len()],
            segmenter,
            allocated: 0,
        })
    }

    /// The number of segments with rows.
    pub fn occupied(&self) -> usize {
        self.allocated
    }

    /// Counts served rows with one prediction each.
    ///
    /// # Errors
    /// If the rows do not fit the profile. Nothing is counted then.
    pub fn observe(&mut self, profile: &ReferenceProfile, frame: &Frame, predictions: &[f64]) -> Result<()> {
        check_predictions(frame, predictions)?;
        let segments = self.assign(profile, frame)?;
        count_inputs(profile, frame, Rows::Served, &mut self.counts, |row| {
            segments[row]
        })?;
        self.count_predictions(profile, &segments, predictions);
        Ok(())
    }

    /// Counts the inputs of rows that the profile was built from.
    ///
    /// # Errors
    /// As [`SegmentCounts::observe`].
    pub fn observe_reference(&mut self, profile: &ReferenceProfile, frame: &Frame) -> Result<()> {
        let segments = self.assign(profile, frame)?;
        count_inputs(profile, frame, Rows::Reference, &mut self.counts, |row| {
            segments[row]
        })
    }

    /// Counts only the predictions of rows.
    ///
    /// # Errors
    /// As [`SegmentCounts::observe`].
    pub fn observe_predictions(
        &mut self,
        profile: &ReferenceProfile,
        frame: &Frame,
        predictions: &[f64],
    ) -> Result<()> {
        check_predictions(frame, predictions)?;
        let segments = self.assign(profile, frame)?;
        self.count_predictions(profile, &segments, predictions);
        Ok(())
    }

    /// The name and counts of each segment with rows.
    pub fn into_counts(self) -> impl Iterator<Item = (String, ProfileCounts)> {
        let all = self.segmenter.names.into_iter().zip(self.counts);
        all.filter(|(_, counts)| counts.rows > 0)
    }

    /// The segment of each row, whose counters then exist.
    fn assign(&mut self, profile: &ReferenceProfile, frame: &Frame) -> Result<Vec<usize>> {
        check_frame(profile, frame)?;
        let segments = self.segmenter.of_rows(frame)?;
        for segment in &segments {
            if self.counts[*segment].features.is_empty() {
                self.counts[*segment] = ProfileCounts::zero(profile);
                self.allocated += 1;
            }
        }
        Ok(segments)
    }

    fn count_predictions(&mut self, profile: &ReferenceProfile, segments: &[usize], predictions: &[f64]) {
        for (segment, prediction) in segments.iter().zip(predictions) {
            self.counts[*segment].observe_predictions(profile, &[*prediction]);
        }
    }
}

impl ReferenceProfile {
    /// Stores the segments of the reference rows, for a model whose rows are not kept. Categorical inputs come first, and among
    /// them those with the fewest categories, until a limit is reached.
    ///
    /// # Errors
    /// If the rows do not fit the profile.
    pub fn store_segments(&mut self, frame: &Frame, predictions: &[f64]) -> Result<()> {
        check_predictions(frame, predictions)?;
        // A regular stride could coincide with a pattern in the rows.
        let stride = frame.rows().div_ceil(STORED_ROWS_MAX).max(1) as u64;
        let is_sampled = |row: usize| super::tail::mix(row as u64).is_multiple_of(stride);
        let sample = frame.filter(&(0..frame.rows()).map(is_sampled).collect::<Vec<_>>())?;
        let sampled = (0..frame.rows()).filter(|row| is_sampled(*row));
        let predictions: Vec<f64> = sampled.map(|row| predictions[row]).collect();
        let mut features: Vec<_> = self.features.iter().collect();
        features.sort_by_key(|feature| match &feature.shape {
            FeatureShape::Categorical(shape) => (0, shape.categories.len()),
            FeatureShape::Numeric(shape) => (1, shape.edges.len()),
        });
        let columns = features
            .iter()
            .filter_map(|feature| SegmentCounts::new(self, &feature.name));
        let mut stored = Vec::new();
        for mut column in columns.take(STORED_COLUMNS_MAX) {
            column.observe_reference(self, &sample)?;
            column.observe_predictions(self, &sample, &predictions)?;
            if (stored.len() + column.occupied()) * self.reference.counters() > STORED_COUNTERS_MAX {
                break;
            }
            stored.extend(column.into_counts());
        }
        self.segments = stored.into_iter().collect();
        Ok(())
    }
}
