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
    /// Whether each entity always has the same label, which makes it one observation.
    has_fixed_labels: bool,
}

impl EntityKey {
    /// `None` if no row has an entity. `is_late` tells the halves of the sample apart, or else the `labels` do. Both may be empty.
    pub(super) fn new(
        values: impl Iterator<Item = u64> + Clone,
        is_late: &[bool],
        labels: &[f64],
    ) -> Option<Self> {
        if values.clone().all(|value| value == NO_ENTITY) {
            return None;
        }
        let distinct = |(row, value): (usize, u64)| (value, if value == NO_ENTITY { row } else { 0 });
        let entities = Partition::by(values.enumerate().map(distinct));
        let changed = entities.differs_from_first(labels);
        let is_one_batch = !is_late.is_empty() && !is_late.contains(&true);
        let is_late = if is_one_batch { changed.as_slice() } else { is_late };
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
            has_fixed_labels: !labels.is_empty() && !changed.contains(&true),
        })
    }

    /// Whether the key names a few fixed parts of the traffic, such as three airports. Future traffic has the same parts, so their
    /// differences are not sampling noise.
    pub(super) const fn is_segment(&self) -> bool {
        self.is_closed && !self.has_fixed_labels && self.entities.count() <= SEGMENTS_MAX
    }
}
