//! The entities of one key column, and whether they are a sample or the whole population.

use super::NO_ENTITY;
use super::partition::Partition;

/// The share of rows from returning entities from which a population is closed.
const CLOSED_SHARE: f64 = 0.95;
/// The largest closed population whose members are segments.
const SEGMENTS_MAX: usize = 20;

#[derive(Debug, Clone)]
pub(super) struct EntityKey {
    pub(super) entities: Partition,
    /// Whether both halves of the sample have the same entities, so that waiting brings no new ones.
    pub(super) is_closed: bool,
}

impl EntityKey {
    /// `None` if no row has an entity. `is_late` tells the halves of the sample apart, and may be empty. A sample without halves
    /// passes its `labels`.
    pub(super) fn new(
        values: impl Iterator<Item = u64> + Clone,
        is_late: &[bool],
        labels: Option<&[f64]>,
    ) -> Option<Self> {
        if values.clone().all(|value| value == NO_ENTITY) {
            return None;
        }
        let distinct = |(row, value): (usize, u64)| (value, if value == NO_ENTITY { row } else { 0 });
        let entities = Partition::by(values.enumerate().map(distinct));
        let changed = labels.map(|labels| entities.differs_from_first(labels));
        let is_late = changed.as_deref().unwrap_or(is_late);
        let rows_in =
            |half: bool| entities.sums(is_late.iter().map(|late| f64::from(u8::from(*late == half))));
        let halves = rows_in(false).into_iter().zip(rows_in(true));
        let returning: f64 = halves
            .filter(|(early, late)| early * late > 0.0)
            .map(|(early, late)| early + late)
            .sum();
        Some(Self {
            entities,
            is_closed: returning > CLOSED_SHARE * is_late.len() as f64,
        })
    }

    /// Whether the key names a few fixed parts of the traffic, such as three airports. Future traffic has the same parts, so their
    /// differences are not sampling noise.
    pub(super) const fn is_segment(&self) -> bool {
        self.is_closed && self.entities.count() <= SEGMENTS_MAX
    }
}
