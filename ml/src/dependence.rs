//! Cluster-robust variances. Rows of one entity, hour or day tend to err together, so they are less evidence than their number.
//!
//! The variance of a sum of influence values is their sum of squares, plus the products of the values that share an entity or a
//! period (two-way clustering). For example, 50 customers with 30 equal rows each have the variance of 50 rows, not of 1,500.
//!
//! Invariants: clustering never lowers a variance; it only counts if it exceeds its own noise, so that independent rows almost always
//! keep their power, however few days or entities they cover.

mod entity_key;
mod partition;
mod spread;

use self::entity_key::EntityKey;
use self::partition::Excess;
use crate::error::{Error, Result};

pub(crate) use partition::Partition;
pub use spread::Spread;
pub(crate) use spread::student_quantile;

/// Marks a row whose entity is unknown. It counts as an entity of its own.
pub const NO_ENTITY: u64 = 0;

const HOUR_MICROS: i64 = 3_600_000_000;
const DAY_MICROS: i64 = 24 * HOUR_MICROS;
/// The standard errors by which clustering must raise a variance in order to count.
const NOISE_ERRORS: f64 = 2.0;
/// The fewest hours or days of a window that are a sample. Fewer leave their variance less than three degrees of freedom.
const WINDOW_BLOCKS_MIN: usize = 4;

/// The clusters of a sample's rows.
#[derive(Debug, Clone)]
pub struct Dependence {
    /// The keys whose entities repeat.
    keys: Vec<EntityKey>,
    /// The hours and the days, each if the sample is at least that long.
    periods: Vec<Period>,
    coverage: Coverage,
}

/// How much traffic a sample covers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Coverage {
    /// The UTC dates with a row; `None` without times.
    pub days: Option<u64>,
    /// The distinct entities; `None` without keys. Of several keys, the one with the fewest counts, unless it only names segments.
    pub entities: Option<u64>,
}

#[derive(Debug, Clone)]
struct Period {
    micros: i64,
    blocks: Partition,
    /// For each key, the rows that share both the entity and the block.
    cells: Vec<Partition>,
}

impl Dependence {
    /// `entities` has the same number of keys for each row, in row-major order. `times` are in microseconds. Both may be empty.
    ///
    /// # Errors
    /// [`Error::Shape`] if they do not fit the number of rows.
    pub fn new(rows: usize, entities: &[u64], times: &[i64]) -> Result<Self> {
        Self::of_requests(rows, entities, times, &[], &[])
    }

    /// Like [`Self::new`]. If all rows have the same time, their `requests` show whether entities return. Within a single
    /// request, an entity has returned if its `labels` differ.
    pub(crate) fn of_requests(
        rows: usize,
        entities: &[u64],
        times: &[i64],
        requests: &[u64],
        labels: &[f64],
    ) -> Result<Self> {
        let width = keys_per_row(rows, entities, times)?;
        let ends = times.iter().min().zip(times.iter().max());
        let span = ends.map_or(0, |(first, last)| last.saturating_sub(*first));
        let is_late = if span == 0 && requests.len() == rows {
            later_half(requests)
        } else {
            later_half(times)
        };
        let mut keys: Vec<EntityKey> = (0..width)
            .filter_map(|key| {
                EntityKey::new(
                    entities.iter().copied().skip(key).step_by(width),
                    &is_late,
                    labels,
                )
            })
            .collect();
        let limiting = keys
            .iter()
            .min_by_key(|key| (key.is_segment(), key.entities.count()));
        let blocks = |micros: i64| Partition::by(times.iter().map(|time| time.div_euclid(micros)));
        let hours = blocks(HOUR_MICROS);
        let days = blocks(DAY_MICROS);
        let coverage = Coverage {
            days: (!times.is_empty()).then_some(days.count() as u64),
            entities: limiting.map(|key| key.entities.count() as u64),
        };
        keys.retain(|key| !key.is_segment() && key.entities.count() < rows);
        let mut periods = Vec::new();
        for (micros, blocks) in [(HOUR_MICROS, hours), (DAY_MICROS, days)] {
            if span >= micros {
                let cells = keys.iter().map(|key| key.entities.intersect(&blocks)).collect();
                periods.push(Period {
                    micros,
                    blocks,
                    cells,
                });
            }
        }
        Ok(Self {
            keys,
            periods,
            coverage,
        })
    }

    /// The clusters of queries, in ascending query order. A query has the time of its first row, and the entities that all its rows
    /// share, such as the user but not the item.
    pub(crate) fn of_queries(queries: &[u64], entities: &[u64], times: &[i64]) -> Result<Self> {
        let width = keys_per_row(queries.len(), entities, times)?;
        let mut order: Vec<usize> = (0..queries.len()).collect();
        order.sort_by_key(|row| queries[*row]);
        let mut distinct = Vec::<u64>::new();
        let mut shared = Vec::<u64>::new();
        let mut starts = Vec::<i64>::new();
        for rows in order.chunk_by(|one, other| queries[*one] == queries[*other]) {
            distinct.push(queries[rows[0]]);
            starts.extend(times.get(rows[0]));
            shared.extend((0..width).map(|key| {
                let first = entities[rows[0] * width + key];
                if rows.iter().all(|row| entities[row * width + key] == first) {
                    first
                } else {
                    NO_ENTITY
                }
            }));
        }
        Self::of_requests(distinct.len(), &shared, &starts, &distinct, &[])
    }

    pub const fn coverage(&self) -> Coverage {
        self.coverage
    }

    /// The clusters of each key and period.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = &Partition> {
        let keys = self.keys.iter().map(|key| &key.entities);
        keys.chain(self.periods.iter().map(|period| &period.blocks))
    }

    /// The variance of the sum of `terms`, which are one influence value per row. The key and the period that add the most apply.
    pub fn spread(&self, terms: &[f64]) -> Spread {
        self.widest(terms, NOISE_ERRORS, 0)
    }

    /// Like [`Self::spread`], for a statement about the sample's own period. Two or three days are its parts, not a sample of days.
    pub(crate) fn spread_within_window(&self, terms: &[f64]) -> Spread {
        self.widest(terms, NOISE_ERRORS, WINDOW_BLOCKS_MIN)
    }

    /// Like [`Self::spread`], but differences between days count even if they could be noise.
    pub(crate) fn spread_across_days(&self, terms: &[f64]) -> Spread {
        self.widest(terms, 0.0, 0)
    }

    /// How many rows count as one event, because a new entity brings that many similar rows. It is 1 if no new entities arrive.
    pub fn repetition(&self, terms: &[f64]) -> f64 {
        let independent = sum_of_squares(terms);
        let open = self.keys.iter().filter(|key| !key.is_closed);
        open.map(|key| key.excess(terms, independent))
            .map(|excess| Spread::new(independent, excess, Excess::NONE).design_effect())
            .fold(1.0, f64::max)
    }

    fn widest(&self, terms: &[f64], day_errors: f64, blocks_min: usize) -> Spread {
        let independent = sum_of_squares(terms);
        let by_time = |key: Option<usize>| {
            let periods = self
                .periods
                .iter()
                .filter(|period| period.blocks.count() >= blocks_min);
            let excesses = periods.map(|period| {
                // The products within a cell already count for its entity.
                let counted = key.map_or(independent, |key| period.cells[key].sum_of_squares(terms));
                let errors = if period.micros == DAY_MICROS { day_errors } else { NOISE_ERRORS };
                period.blocks.excess(terms, counted, errors)
            });
            excesses
                .max_by(|one, other| one.variance.total_cmp(&other.variance))
                .unwrap_or(Excess::NONE)
        };
        let two_way = self.keys.iter().enumerate().map(|(index, key)| {
            let by_entity = key.excess(terms, independent);
            Spread::new(
                independent,
                by_entity,
                by_time((by_entity.variance > 0.0).then_some(index)),
            )
        });
        two_way
            .max_by(|one, other| one.variance.total_cmp(&other.variance))
            .unwrap_or_else(|| Spread::new(independent, Excess::NONE, by_time(None)))
    }
}

fn sum_of_squares(values: &[f64]) -> f64 {
    values.iter().map(|value| value * value).sum()
}

fn keys_per_row(rows: usize, entities: &[u64], times: &[i64]) -> Result<usize> {
    let width = entities.len() / rows.max(1);
    let shape = |what: &'static str, actual: usize| Error::Shape {
        what,
        expected: rows,
        actual,
    };
    if entities.len() != width * rows {
        return Err(shape("the entity column", entities.len()));
    }
    if !times.is_empty() && times.len() != rows {
        return Err(shape("the time column", times.len()));
    }
    Ok(width)
}

/// Whether each value is in the upper half. Values at the median join the smaller side.
fn later_half<T: Ord + Copy>(values: &[T]) -> Vec<bool> {
    if values.is_empty() {
        return Vec::new();
    }
    let median = *values.to_vec().select_nth_unstable(values.len() / 2).1;
    let below = values.iter().filter(|value| **value < median).count();
    let above = values.iter().filter(|value| **value > median).count();
    values
        .iter()
        .map(|value| *value > median || (*value == median && above < below))
        .collect()
}
