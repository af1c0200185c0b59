//! The layout of a view's tiles: the parts that its aggregates need, and which part each aggregate uses.
//!
//! Invariant: two versions of a view can share tiles if each of the earlier version's lists is a prefix of the later one's.

use crate::catalog::FeatureView;
use crate::catalog::window::condition::{Condition, to_text};
use crate::catalog::window::{Aggregate, Function};
use crate::row::{Row, RowVersion};
use crate::rows::block::{Fields, MalformedBlock};
use crate::rows::tile::Tile;
use crate::rows::tile::term::Term;
use crate::value::Value;
use crate::value::list::Element;

/// A position at which no row has a value.
const NO_COLUMN: usize = usize::MAX;
/// A position at which every row has the value [`PRESENT`], for counting rows.
const EVERY_ROW: usize = usize::MAX - 1;
static PRESENT: Value = Value::Bool(true);

/// See [`Layout::shape`].
pub type Shape = (usize, [usize; 5]);

/// The input to one part of a tile: the values of a column in the rows that meet the conditions.
#[derive(Debug, Clone, PartialEq)]
pub struct Source<'a> {
    column: &'a str,
    conditions: &'a [Condition],
    /// The column's index in a row.
    position: usize,
    /// The indexes of the condition columns.
    condition_positions: Vec<usize>,
    /// The list element type for this column, if its values can form lists.
    pub(super) element: Option<Element>,
    pub(super) kept: KeptValues,
    pub(super) term: Term,
    /// See [`Aggregate::cleared_in`].
    cleared_in: Option<u32>,
}

/// A kind of part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Columns,
    Squares,
    Distinct,
    Ranked,
    Frequent,
    Recent,
}

/// The values that a [`super::Recent`] part keeps.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct KeptValues {
    /// 0 for other kinds of parts.
    pub(super) count: u16,
    pub(super) is_oldest: bool,
    pub(super) is_distinct: bool,
}

impl Kind {
    /// The kind that an aggregate reads.
    #[inline]
    pub(super) const fn of(aggregate: &Aggregate) -> Self {
        if aggregate.last > 0 {
            Self::Recent
        } else {
            Self::of_function(aggregate.function)
        }
    }

    /// The kind that a function reads, unless it is limited to the last values.
    #[inline]
    pub(super) const fn of_function(function: Function) -> Self {
        match function {
            Function::Count
            | Function::Sum
            | Function::Mean
            | Function::Min
            | Function::Max
            | Function::Last
            | Function::DecayedSum
            | Function::DecayedMean
            | Function::Skewness
            | Function::Kurtosis => Self::Columns,
            Function::Variance | Function::Stddev => Self::Squares,
            Function::DistinctCount => Self::Distinct,
            Function::Quantile => Self::Ranked,
            Function::TopK | Function::TopShare => Self::Frequent,
            Function::LastN
            | Function::LastNDistinct
            | Function::FirstN
            | Function::First
            | Function::Trend
            | Function::TimeSinceLast
            | Function::TimeSinceFirst => Self::Recent,
        }
    }
}

/// The parts of a tile, in the order in which aggregates first need them.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Layout<'a> {
    /// Sources for [`Tile::columns`].
    pub(super) columns: Vec<Source<'a>>,
    /// Sources for [`super::Details::squares`].
    pub(super) squares: Vec<Source<'a>>,
    /// Sources for [`super::Details::distinct`].
    pub(super) distinct: Vec<Source<'a>>,
    /// Sources for [`super::Details::ranked`].
    pub(super) ranked: Vec<Source<'a>>,
    /// Sources for [`super::Lists::frequent`].
    pub(super) frequent: Vec<Source<'a>>,
    /// Sources for [`super::Lists::recent`].
    pub(super) recent: Vec<Source<'a>>,
}

impl<'a> Layout<'a> {
    /// The layout of a view's tiles.
    pub fn of(view: &'a FeatureView) -> Self {
        let mut layout = Self::default();
        for aggregate in &view.aggregates {
            let part = layout.part(aggregate);
            if part_index(part, aggregate).is_none()
                && let Some(source) = Source::of(view, aggregate)
            {
                for position in 0..part_count(aggregate) {
                    part.push(Source {
                        term: term_at(aggregate, position),
                        ..source.clone()
                    });
                }
            }
        }
        layout
    }

    /// Drops the trailing parts that these aggregates do not need. Tiles that lack only those are then complete.
    pub fn retain<'b>(mut self, aggregates: impl IntoIterator<Item = &'b Aggregate>) -> Self {
        let mut retained = Self::default();
        for aggregate in aggregates {
            let remaining = self.part(aggregate);
            if let Some(index) = part_index(remaining, aggregate) {
                let count = part_count(aggregate);
                retained.part(aggregate).extend(remaining.drain(..index + count));
            }
        }
        retained
    }

    /// The number of parts of each kind.
    pub fn shape(&self) -> Shape {
        (self.columns.len(), self.details().map(Vec::len))
    }

    fn part(&mut self, aggregate: &Aggregate) -> &mut Vec<Source<'a>> {
        match Kind::of(aggregate) {
            Kind::Columns => &mut self.columns,
            Kind::Squares => &mut self.squares,
            Kind::Distinct => &mut self.distinct,
            Kind::Ranked => &mut self.ranked,
            Kind::Frequent => &mut self.frequent,
            Kind::Recent => &mut self.recent,
        }
    }

    /// The parts of all kinds that only some functions need.
    const fn details(&self) -> [&Vec<Source<'a>>; 5] {
        [
            &self.squares,
            &self.distinct,
            &self.ranked,
            &self.frequent,
            &self.recent,
        ]
    }

    /// Whether the layout has no parts.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.columns.is_empty() && self.has_no_details()
    }

    pub(super) fn has_no_details(&self) -> bool {
        self.details().into_iter().all(Vec::is_empty)
    }

    /// Whether a tile has all parts. A tile written before some aggregates were declared does not.
    #[inline]
    pub fn is_complete(&self, tile: &Tile) -> bool {
        tile.columns.len() >= self.columns.len()
            && tile.details.squares.len() >= self.squares.len()
            && tile.details.distinct.len() >= self.distinct.len()
            && tile.details.ranked.len() >= self.ranked.len()
            && tile.details.lists.frequent.len() >= self.frequent.len()
            && tile.details.lists.recent.len() >= self.recent.len()
    }

    /// Whether a tile with this many columns and no details has all parts.
    pub(crate) fn is_complete_with_columns(&self, columns: usize) -> bool {
        columns >= self.columns.len() && self.has_no_details()
    }

    /// The positions of the aggregated and filter columns.
    pub fn positions(&self) -> impl Iterator<Item = usize> {
        let sources = self.details().into_iter().chain([&self.columns]).flatten();
        sources.filter(|it| it.cleared_in.is_none()).flat_map(|source| {
            let aggregated = std::iter::once(source.position).filter(|position| *position != EVERY_ROW);
            source.condition_positions.iter().copied().chain(aggregated)
        })
    }

    /// The name and contents of the first list of parts that `next` does not preserve.
    pub fn incompatibility_with(&self, next: &Self) -> Option<(&'static str, Vec<String>)> {
        let parts = [
            ("aggregated columns", &self.columns, &next.columns),
            ("columns with a variance", &self.squares, &next.squares),
            ("columns with a distinct count", &self.distinct, &next.distinct),
            ("columns with quantiles", &self.ranked, &next.ranked),
            ("columns with frequent values", &self.frequent, &next.frequent),
            ("columns with last values", &self.recent, &next.recent),
        ];
        let mut incompatible = parts
            .into_iter()
            .filter(|(_, previous, next)| !next.starts_with(previous));
        incompatible
            .next()
            .map(|(name, previous, _)| (name, previous.iter().map(Source::describe).collect()))
    }

    /// The index of an aggregate's part among the parts of its kind.
    pub(crate) fn index_of(&self, aggregate: &Aggregate) -> Option<usize> {
        self.part_of(aggregate).map(|(_, index)| index)
    }

    /// The kind and the index of an aggregate's part, which are the same in all versions of a view.
    pub(crate) fn part_of(&self, aggregate: &Aggregate) -> Option<(u8, usize)> {
        let index = part_index(self.parts_for(aggregate), aggregate)?;
        Some((Kind::of(aggregate) as u8, index))
    }

    /// The input of an aggregate's part.
    pub(crate) fn source_of(&self, aggregate: &Aggregate) -> Option<&Source<'a>> {
        let parts = self.parts_for(aggregate);
        parts.get(part_index(parts, aggregate)?)
    }

    fn parts_for(&self, aggregate: &Aggregate) -> &[Source<'a>] {
        match Kind::of(aggregate) {
            Kind::Columns => &self.columns,
            Kind::Squares => &self.squares,
            Kind::Distinct => &self.distinct,
            Kind::Ranked => &self.ranked,
            Kind::Frequent => &self.frequent,
            Kind::Recent => &self.recent,
        }
    }
}

/// The index of an aggregate's part among parts of its kind.
fn part_index(sources: &[Source<'_>], aggregate: &Aggregate) -> Option<usize> {
    let is_match = |source: &Source<'_>| {
        source.column == aggregate.column
            && source.conditions == aggregate.conditions
            && source.kept == kept_values(aggregate)
            && source.term == term_at(aggregate, 0)
            && source.cleared_in == aggregate.cleared_in
    };
    sources.iter().position(is_match)
}

/// The number of an aggregate's adjacent parts.
fn part_count(aggregate: &Aggregate) -> usize {
    if Kind::of(aggregate) == Kind::Columns { Term::count(aggregate) } else { 1 }
}

fn term_at(aggregate: &Aggregate, position: usize) -> Term {
    if Kind::of(aggregate) == Kind::Columns {
        Term::at(aggregate, position)
    } else {
        Term::Value
    }
}

const fn kept_values(aggregate: &Aggregate) -> KeptValues {
    let (count, is_oldest) = match aggregate.function {
        _ if aggregate.last > 0 => (aggregate.last, false),
        Function::LastN | Function::LastNDistinct => (aggregate.count, false),
        Function::FirstN => (aggregate.count, true),
        Function::TimeSinceLast => (1, false),
        Function::First | Function::TimeSinceFirst => (1, true),
        _ => (0, false),
    };
    KeptValues {
        count,
        is_oldest,
        is_distinct: matches!(aggregate.function, Function::LastNDistinct),
    }
}

impl<'a> Source<'a> {
    /// `None` if the view has no such column.
    fn of(view: &FeatureView, aggregate: &'a Aggregate) -> Option<Self> {
        let condition_positions = aggregate.conditions.iter();
        let condition_positions =
            condition_positions.map(|condition| view.column_position(&condition.column));
        let position = if aggregate.counts_rows() {
            EVERY_ROW
        } else {
            view.column_position(&aggregate.column)?
        };
        Some(Self {
            column: &aggregate.column,
            conditions: &aggregate.conditions,
            position: aggregate.cleared_in.map_or(position, |_| NO_COLUMN),
            condition_positions: condition_positions.collect::<Option<_>>()?,
            element: view
                .columns
                .get(position)
                .and_then(|it| Element::new(it.data_type)),
            kept: kept_values(aggregate),
            term: term_at(aggregate, 0),
            cleared_in: aggregate.cleared_in,
        })
    }

    /// Converts between a row's version and the version under which a [`super::Recent`] part keeps its value.
    pub(super) const fn rank(&self, version: RowVersion) -> RowVersion {
        if self.kept.is_oldest { version.inverted() } else { version }
    }

    /// The value to aggregate; `None` if the row has none or does not meet the conditions.
    #[inline]
    pub(super) fn value<'r>(&self, row: &'r Row) -> Option<&'r Value> {
        let value = match row.values.get(self.position) {
            Some(value) if !value.is_null() => value,
            None if self.position == EVERY_ROW => &PRESENT,
            _ => return None,
        };
        if self.conditions.is_empty() {
            return Some(value);
        }
        let mut conditions = self.conditions.iter().zip(&self.condition_positions);
        // A row of an earlier schema version may lack the column.
        let is_met = |(condition, position): (&Condition, &usize)| {
            row.values
                .get(*position)
                .is_some_and(|value| condition.matches(value))
        };
        conditions.all(is_met).then_some(value)
    }

    /// [`Self::value`] as a number: NaN if there is none, and 0 for a value of another type.
    pub(crate) fn number(&self, row: &Row) -> f64 {
        self.value(row)
            .map_or(f64::NAN, |value| value.as_number().unwrap_or(0.0))
    }

    /// Appends [`Self::number`] for each row of a block.
    pub(crate) fn append_numbers(
        &self,
        block: &Fields<'_>,
        out: &mut Vec<f64>,
    ) -> Result<(), MalformedBlock> {
        let start = out.len();
        match block.column(self.position) {
            Some(column) => column.append_numbers(block.rows, out)?,
            None => out.resize(
                start + block.rows,
                if self.position == EVERY_ROW { 1.0 } else { f64::NAN },
            ),
        }
        for (condition, position) in self.conditions.iter().zip(&self.condition_positions) {
            let Some(column) = block.column(*position) else {
                out[start..].fill(f64::NAN);
                break;
            };
            for (index, number) in out[start..].iter_mut().enumerate() {
                column.get(index, |value| {
                    if !condition.matches(&value) {
                        *number = f64::NAN;
                    }
                })?;
            }
        }
        Ok(())
    }

    fn describe(&self) -> String {
        match self.conditions {
            [] => self.column.to_owned(),
            conditions => format!("{} where {}", self.column, to_text(conditions)),
        }
    }
}
