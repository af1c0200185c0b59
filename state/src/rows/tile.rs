//! Window tiles: un-windowed partial aggregates of one entity's rows over one hop of event time.
//!
//! A *hop* is an aligned range of a day, an hour, five minutes, 15 seconds or a second. Its tile holds mergeable values, such as the
//! count and sum, so all windows of a view share it. For example, a read of a busy card's 7-day sum merges the tiles of six whole days
//! with narrower tiles at both edges. A hop with few rows has no tile (`TILE_ROWS_MIN`), and its rows are read from history instead.
//!
//! Invariant: a tile is a function of the set of rows in its hop, not of their arrival order; a tile rebuilt
//! from history equals the stored one in every value it yields.

mod decay;
mod distinct;
mod frequent;
mod layout;
mod moments;
mod quantiles;
mod recent;
mod squares;
mod stored;
mod term;
mod value;

use serde::{Deserialize, Serialize};

use crate::exact_sum::ExactSum;
use crate::id::Timestamp;
use crate::row::{Row, RowVersion};
use crate::rows::event::Replacement;
use crate::rows::tie_rank::entry_index;
use crate::value::Value;

pub use self::distinct::{DISTINCT_EXACT_MAX, Distinct};
pub use self::frequent::{FREQUENT_MAX, Frequent};
pub use self::layout::Shape;
pub use self::layout::{Layout, Source};
pub use self::quantiles::{QUANTILE_EXACT_MAX, QuantileSketch};
pub use self::recent::Recent;
pub use self::squares::Squares;
pub use self::stored::{MalformedTile, PackedTile, StoredTile};

/// Since cluster version 3, a range gets a tile only once it has this many rows. Fewer are cheaper to read from their block.
pub const TILE_ROWS_MIN: usize = 32;

/// The partial aggregates of one column over the rows of one hop. Nulls are ignored.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct ColumnTile {
    /// How many rows had a value.
    pub count: u64,
    /// The exact sum of the values.
    pub sum: ExactSum,
    /// The smallest value.
    pub min: Option<f64>,
    /// The largest value.
    pub max: Option<f64>,
    /// The value of the newest row that had one, with that row's version.
    pub last: Option<(RowVersion, f64)>,
}

/// The partial aggregates of every aggregated column over one hop.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Tile {
    /// The log index of the newest row counted here: a read as of an older index rebuilds the tile from history.
    pub through: u64,
    /// The latest created time of its rows; an earlier read rebuilds the tile from history. `None` in tiles from before cluster
    /// version 2.
    #[serde(skip)]
    pub known: Option<Timestamp>,
    /// The number of rows in the hop, including those with nulls.
    pub rows: u64,
    /// One entry per aggregated column, in the order of the [`Layout`].
    pub columns: Vec<ColumnTile>,
    /// State that only some functions need. Tiles with it use a separate storage format.
    #[serde(skip)]
    pub details: Details,
}

/// Tile state for functions added after release 0.1, in the order of the [`Layout`].
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Details {
    /// For variance and standard deviation.
    pub squares: Vec<Squares>,
    /// For distinct counts.
    pub distinct: Vec<Distinct>,
    /// For quantiles.
    pub ranked: Vec<QuantileSketch>,
    /// State for list-valued functions. Tiles with it use a separate storage format.
    #[serde(skip)]
    pub lists: Lists,
}

/// Tile state for list-valued functions, in the order of the [`Layout`].
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Lists {
    /// For the most frequent values.
    pub frequent: Vec<Frequent>,
    /// For the newest values.
    pub recent: Vec<Recent>,
}

impl Lists {
    /// Whether there are none.
    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.frequent.is_empty() && self.recent.is_empty()
    }
}

impl Details {
    /// Whether there are none.
    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.squares.is_empty() && self.distinct.is_empty() && self.ranked.is_empty() && self.lists.is_empty()
    }
}

impl ColumnTile {
    /// The mean, if there is a value.
    #[allow(clippy::cast_precision_loss)]
    fn mean(&self) -> Option<f64> {
        (self.count > 0).then(|| self.sum.value() / self.count as f64)
    }

    #[inline]
    fn observe(&mut self, version: RowVersion, number: f64) {
        self.count += 1;
        self.sum.add(number);
        self.min = Some(self.min.map_or(number, |least| least.min(number)));
        self.max = Some(self.max.map_or(number, |most| most.max(number)));
        self.update_last(Some((version, number)));
    }

    /// Replaces the last value if `last` is newer.
    fn update_last(&mut self, last: Option<(RowVersion, f64)>) {
        if last.is_some_and(|(version, _)| self.last.is_none_or(|(newest, _)| newest < version)) {
            self.last = last;
        }
    }

    fn merge(&mut self, other: &Self) {
        self.count += other.count;
        self.sum.merge(&other.sum);
        self.min = optional_min(self.min, other.min);
        self.max = optional_max(self.max, other.max);
        self.update_last(other.last);
    }
}

impl Tile {
    /// An empty sum, which grows its parts as rows and tiles are added. Stored tiles start from [`Self::empty`] instead.
    pub(crate) const EMPTY: Self = Self {
        through: 0,
        known: Some(Timestamp::MIN),
        rows: 0,
        columns: Vec::new(),
        details: Details {
            squares: Vec::new(),
            distinct: Vec::new(),
            ranked: Vec::new(),
            lists: Lists {
                frequent: Vec::new(),
                recent: Vec::new(),
            },
        },
    };

    /// An empty tile with all parts of the layout.
    pub fn empty(layout: &Layout<'_>) -> Self {
        Self {
            through: 0,
            known: Some(Timestamp::MIN),
            rows: 0,
            columns: vec![ColumnTile::default(); layout.columns.len()],
            details: Details {
                squares: vec![Squares::default(); layout.squares.len()],
                distinct: vec![Distinct::default(); layout.distinct.len()],
                ranked: vec![QuantileSketch::default(); layout.ranked.len()],
                lists: Lists {
                    frequent: vec![Frequent::default(); layout.frequent.len()],
                    recent: vec![Recent::default(); layout.recent.len()],
                },
            },
        }
    }

    /// Approximate memory use, in bytes.
    pub fn bytes(&self) -> usize {
        let Details {
            squares,
            distinct,
            ranked,
            lists,
        } = &self.details;
        let sketches = distinct
            .iter()
            .map(Distinct::bytes)
            .chain(ranked.iter().map(QuantileSketch::bytes));
        let lists = lists
            .frequent
            .iter()
            .map(Frequent::bytes)
            .chain(lists.recent.iter().map(Recent::bytes));
        let sums = size_of_val(self.columns.as_slice()) + size_of_val(squares.as_slice());
        size_of::<Self>() + sums + sketches.chain(lists).sum::<usize>()
    }

    /// Adds `row`.
    pub fn observe(&mut self, row: &Row, layout: &Layout<'_>) {
        self.count_rows(entry_index(row.version()), Some(row.created_time), 1);
        pad_to(&mut self.columns, layout.columns.len());
        for (column, source) in self.columns.iter_mut().zip(&layout.columns) {
            if let Some(value) = source.value(row) {
                source.term.observe(column, row.version(), value);
            }
        }
        if !layout.has_no_details() {
            self.observe_details(row, layout);
        }
    }

    fn observe_details(&mut self, row: &Row, layout: &Layout<'_>) {
        let details = &mut self.details;
        observe_parts(&mut details.squares, &layout.squares, row, |squares, value| {
            value
                .as_number()
                .into_iter()
                .for_each(|number| squares.add(number));
        });
        observe_parts(&mut details.distinct, &layout.distinct, row, Distinct::add);
        observe_parts(&mut details.ranked, &layout.ranked, row, |ranked, value| {
            value
                .as_number()
                .into_iter()
                .for_each(|number| ranked.add(number));
        });
        let lists = &mut details.lists;
        observe_parts(&mut lists.frequent, &layout.frequent, row, Frequent::add);
        pad_to(&mut lists.recent, layout.recent.len());
        for (recent, source) in lists.recent.iter_mut().zip(&layout.recent) {
            if let Some(value) = source.value(row) {
                recent.add(source.rank(row.version()), value, source.kept);
            }
        }
    }

    /// Adds to the row count, and advances the tile's log index and known time.
    fn count_rows(&mut self, through: u64, known: Option<Timestamp>, rows: u64) {
        self.through = self.through.max(through);
        self.known = self.known.zip(known).map(|(one, other)| one.max(other));
        self.rows += rows;
    }

    /// Records that an event in this hop was replaced, so that reads from before the replacement rebuild the tile from history.
    pub fn replace(&mut self, replacement: Replacement) {
        self.through = self.through.max(replacement.log_index);
        self.known = self.known.map(|known| known.max(replacement.created_time));
    }

    /// Carries over the replacements recorded in the tile that this one was rebuilt from.
    #[inline]
    pub fn keep_replacements_of(&mut self, stored: &Self) {
        self.through = self.through.max(stored.through);
        self.known = self.known.max(stored.known);
    }

    /// Copies `other` into this tile, reusing its allocations.
    pub(crate) fn copy_from(&mut self, other: &Self) {
        self.through = other.through;
        self.known = other.known;
        self.rows = other.rows;
        self.columns.clone_from(&other.columns);
        if !(self.details.is_empty() && other.details.is_empty()) {
            self.details.clone_from(&other.details);
        }
    }

    /// Merges `other` into this tile.
    pub fn merge(&mut self, other: &Self) {
        self.count_rows(other.through, other.known, other.rows);
        merge(&mut self.columns, &other.columns, ColumnTile::merge);
        if other.details.is_empty() {
            return;
        }
        merge(&mut self.details.squares, &other.details.squares, Squares::merge);
        merge(
            &mut self.details.distinct,
            &other.details.distinct,
            Distinct::merge,
        );
        merge(
            &mut self.details.ranked,
            &other.details.ranked,
            QuantileSketch::merge,
        );
        let target = &mut self.details.lists;
        let source = &other.details.lists;
        merge(&mut target.frequent, &source.frequent, Frequent::merge);
        merge(&mut target.recent, &source.recent, Recent::merge);
    }
}

/// Adds a row to each part of one kind for which it has a matching value.
fn observe_parts<T: Default>(
    parts: &mut Vec<T>,
    sources: &[Source<'_>],
    row: &Row,
    add: impl Fn(&mut T, &Value),
) {
    pad_to(parts, sources.len());
    for (part, source) in parts.iter_mut().zip(sources) {
        if let Some(value) = source.value(row) {
            add(part, value);
        }
    }
}

fn merge<T: Default>(target: &mut Vec<T>, source: &[T], add: impl Fn(&mut T, &T)) {
    pad_to(target, source.len());
    for (target, source) in target.iter_mut().zip(source) {
        add(target, source);
    }
}

/// Pads `parts` with empty parts up to `length`.
fn pad_to<T: Default>(parts: &mut Vec<T>, length: usize) {
    if parts.len() < length {
        parts.resize_with(length, T::default);
    }
}

fn optional_min(a: Option<f64>, b: Option<f64>) -> Option<f64> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (one, None) | (None, one) => one,
    }
}

fn optional_max(a: Option<f64>, b: Option<f64>) -> Option<f64> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.max(b)),
        (one, None) | (None, one) => one,
    }
}
