//! Finds the first key in which two replicas differ, within a range whose checksums differ.

use covey_state::NodeId;
use covey_storage::{Position, Split};

use super::Comparison;
use super::page::{Page, PageResult, fetch_page};
use crate::machine::LogPosition;

/// Subranges per split.
const PARTS: u64 = 16;
/// Maximum splits, enough to narrow any range to one key.
const SPLITS_MAX: usize = 24;

/// A search for the first key in which two replicas differ.
pub(super) struct Search<'a> {
    pub(super) comparison: &'a Comparison<'a>,
    pub(super) position: LogPosition,
    /// The reference replica.
    pub(super) majority: NodeId,
    /// The replica that differs.
    pub(super) divergent: NodeId,
}

impl Search<'_> {
    /// Describes the first differing key between two positions, and how it differs.
    pub(super) async fn first_difference(&self, from: &Position, end: &Position) -> String {
        let mut from = from.clone();
        let mut end = end.clone();
        let mut location = "in a range that could not be reread".to_owned();
        for _ in 0..SPLITS_MAX {
            let Some((expected, actual)) = self.both(&from, &Split::At(vec![end.clone()])).await else {
                return location;
            };
            let expected_keys = count(&expected);
            let actual_keys = count(&actual);
            location = match (expected_keys, actual_keys) {
                (_, 0) => format!("lacks {}", expected.first),
                (0, _) => format!("has {}, which others lack", actual.first),
                _ if expected.first == actual.first => format!("at {}", expected.first),
                _ => format!("between {} and {}", expected.first, actual.first),
            };
            if expected_keys.max(actual_keys) <= 1 {
                return location;
            }
            let Some(part) = self.first_part(&from, &end, expected_keys >= actual_keys).await else {
                return location;
            };
            (from, end) = part;
        }
        location
    }

    async fn page(&self, node: NodeId, from: &Position, split: &Split) -> Option<Page> {
        match fetch_page(self.comparison, self.position, node, from, split).await {
            PageResult::Checksums(page) => Some(page),
            PageResult::Unavailable(_) | PageResult::Corrupt(_) => None,
        }
    }

    /// The same ranges of both replicas.
    async fn both(&self, from: &Position, split: &Split) -> Option<(Page, Page)> {
        let pages = tokio::join!(
            self.page(self.majority, from, split),
            self.page(self.divergent, from, split)
        );
        pages.0.zip(pages.1)
    }

    /// The first part of a range in which the replicas differ. The replica with more keys splits the range.
    async fn first_part(
        &self,
        from: &Position,
        end: &Position,
        reference_splits: bool,
    ) -> Option<(Position, Position)> {
        let splitter = if reference_splits { self.majority } else { self.divergent };
        let whole = self.page(splitter, from, &Split::At(vec![end.clone()])).await?;
        let split = Split::Every {
            keys: count(&whole).div_ceil(PARTS).max(1),
            bytes: u64::MAX,
            ranges: usize::try_from(PARTS).unwrap_or(usize::MAX),
        };
        let split = self.page(splitter, from, &split).await?;
        // Splitting by key count may overshoot the range, so clamp the last part to its end.
        let inner = split.ranges.into_iter().map(|range| range.end);
        let mut ends: Vec<Position> = inner.filter(|part| part < end).collect();
        ends.push(end.clone());
        let (expected, actual) = self.both(from, &Split::At(ends)).await?;
        let differs = expected
            .ranges
            .iter()
            .zip(&actual.ranges)
            .position(|(a, b)| a != b)?;
        let begin = match differs.checked_sub(1) {
            Some(before) => expected.ranges.get(before)?.end.clone(),
            None => from.clone(),
        };
        Some((begin, expected.ranges.get(differs)?.end.clone()))
    }
}

fn count(page: &Page) -> u64 {
    page.ranges.iter().map(|range| range.keys).sum()
}
