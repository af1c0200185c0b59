//! The entities of one key column, and whether they are a sample or the whole population.

use super::partition::{Excess, Partition};
use super::{NO_ENTITY, NOISE_ERRORS};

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
    /// See [`contrasts`]. Empty unless the population is closed and its labels vary.
    contrasts: Vec<f32>,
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
        let is_closed = returning > CLOSED_SHARE * is_late.len() as f64;
        let labels_vary = changed.contains(&true);
        Some(Self {
            contrasts: if is_closed && labels_vary && !is_one_batch {
                contrasts(&entities, is_late, &changed)
            } else {
                Vec::new()
            },
            entities,
            is_closed,
            has_fixed_labels: !labels.is_empty() && !labels_vary,
        })
    }

    /// The variance that the entities add. Future traffic has the same members of a closed population, such as 50 stores, so their
    /// lasting differences are not sampling noise. Only how each changes between the halves of the sample is.
    pub(super) fn excess(&self, terms: &[f64], independent: f64) -> Excess {
        let between = self.entities.excess(terms, independent, NOISE_ERRORS);
        if self.contrasts.is_empty() || between.variance == 0.0 {
            return between;
        }
        let rows = terms.iter().zip(&self.contrasts);
        let changes: Vec<f64> = rows.map(|(term, weight)| term * f64::from(*weight)).collect();
        self.entities.excess(&changes, independent, NOISE_ERRORS)
    }

    /// Whether the key names a few fixed parts of the traffic, such as three airports. Future traffic has the same parts, so their
    /// differences are not sampling noise.
    pub(super) const fn is_segment(&self) -> bool {
        self.is_closed && !self.has_fixed_labels && self.entities.count() <= SEGMENTS_MAX
    }
}

/// Row weights that cancel an entity's mean in its sum, and keep the variance of that sum. They are 1 for an entity that has not
/// returned or has only one label, because nothing shows that its mean lasts.
fn contrasts(entities: &Partition, is_late: &[bool], changed: &[bool]) -> Vec<f32> {
    let count = |flags: &[bool], value: bool| {
        entities.sums(flags.iter().map(|flag| f64::from(u8::from(*flag == value))))
    };
    let early = count(is_late, false);
    let late = count(is_late, true);
    let changes = count(changed, true);
    let weights = entities.clusters().zip(is_late).map(|(entity, is_late)| {
        let early = early[entity];
        let late = late[entity];
        if early * late * changes[entity] == 0.0 {
            1.0_f64
        } else if *is_late {
            -(early / late).sqrt()
        } else {
            (late / early).sqrt()
        }
    });
    weights.map(|weight| weight as f32).collect()
}
