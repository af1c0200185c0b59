//! The value of an aggregate, from the merged tile of its window.

use super::layout::{Kind, Source};
use super::term::Term;
use super::{ColumnTile, Distinct, Frequent, Layout, QuantileSketch, Recent, Squares, Tile, decay, moments};
use crate::catalog::window::{Aggregate, Function};
use crate::exact_sum::ExactSum;
use crate::id::Timestamp;
use crate::row::RowVersion;
use crate::time_span::SECOND;
use crate::value::Value;
use crate::value::list::List;
use crate::value::vector::Vector;

impl Layout<'_> {
    /// The value of an aggregate as of `at`, from the merged tile of its window.
    pub fn value(&self, aggregate: &Aggregate, merged: &Tile, at: Timestamp) -> Value {
        self.value_at(aggregate, self.index_of(aggregate), merged, at)
    }

    /// Like [`Self::value`], given [`Self::index_of`] the aggregate. A part that the tile lacks counts as empty.
    #[inline]
    pub(crate) fn value_at(
        &self,
        aggregate: &Aggregate,
        index: Option<usize>,
        merged: &Tile,
        at: Timestamp,
    ) -> Value {
        let lists = &merged.details.lists;
        let found = match (Kind::of(aggregate), index) {
            (Kind::Recent, Some(index)) => {
                let kept = lists.recent.get(index).map_or(&[][..], Recent::entries);
                of_kept(aggregate, &self.recent[index], kept, at)
            }
            (Kind::Frequent, Some(index)) => {
                let empty = Frequent::default();
                let counts = lists.frequent.get(index).unwrap_or(&empty);
                of_counts(aggregate, &self.frequent[index], counts)
            }
            (_, _) => return of_summary(aggregate, index, merged, at),
        };
        found.unwrap_or(Value::Null)
    }
}

/// The value of a function whose part does not keep values.
#[inline]
fn of_summary(aggregate: &Aggregate, index: Option<usize>, merged: &Tile, at: Timestamp) -> Value {
    let number = |number: Option<f64>| number.map_or(Value::Null, Value::Float64);
    let count = |count: u64| Value::Int64(i64::try_from(count).unwrap_or(i64::MAX));
    let column = || merged.columns.get(index?);
    let adjacent = || index.and_then(|it| merged.columns.get(it..)).unwrap_or_default();
    let squares = || merged.details.squares.get(index?);
    let distinct = || merged.details.distinct.get(index?);
    let ranked = || merged.details.ranked.get(index?);
    match aggregate.function {
        _ if aggregate.dimension > 0 => vector(aggregate, adjacent()).map_or(Value::Null, Value::Vector),
        Function::Count => count(column().map_or(0, |column| column.count)),
        Function::Sum => Value::Float64(column().map_or(0.0, |column| column.sum.value())),
        Function::Mean => number(column().and_then(ColumnTile::mean)),
        Function::Min => number(column().and_then(|column| column.min)),
        Function::Max => number(column().and_then(|column| column.max)),
        Function::Last => number(column().and_then(|column| column.last).map(|(_, last)| last)),
        Function::Variance => number(squares().and_then(Squares::variance)),
        Function::Stddev => number(squares().and_then(Squares::variance).map(f64::sqrt)),
        Function::DistinctCount => count(distinct().map_or(0, Distinct::count)),
        Function::Quantile => {
            number(ranked().and_then(|ranked| ranked.quantile(aggregate.quantile_permille)))
        }
        Function::DecayedSum => {
            let sum = decay::sum(adjacent(), aggregate.half_life_micros, at);
            number(Some(sum).filter(|it| it.is_finite()))
        }
        Function::DecayedMean => number(decay::mean(adjacent(), aggregate.half_life_micros)),
        Function::Skewness => number(moments::skewness(adjacent())),
        Function::Kurtosis => number(moments::kurtosis(adjacent())),
        Function::TopK
        | Function::TopShare
        | Function::LastN
        | Function::LastNDistinct
        | Function::FirstN
        | Function::First
        | Function::Trend
        | Function::TimeSinceLast
        | Function::TimeSinceFirst => Value::Null,
    }
}

/// The sum or the mean of vectors, given the parts of their components; `None` for a mean of none, and if a sum overflows.
#[allow(clippy::cast_possible_truncation, reason = "a vector has float32 components")]
fn vector(aggregate: &Aggregate, parts: &[ColumnTile]) -> Option<Vector> {
    let empty = ColumnTile::default();
    let mut components = Vec::with_capacity(usize::from(aggregate.dimension));
    for position in 0..usize::from(aggregate.dimension) {
        let part = parts.get(position).unwrap_or(&empty);
        let number = if aggregate.function == Function::Mean {
            part.mean()?
        } else {
            part.sum.value()
        };
        components.push(number as f32);
    }
    Vector::new(&components)
}

/// `None` if the window has more distinct values than are counted.
fn of_counts(aggregate: &Aggregate, source: &Source<'_>, counts: &Frequent) -> Option<Value> {
    if aggregate.function == Function::TopShare {
        return counts.top_share().map(Value::Float64);
    }
    list(source, counts.top(usize::from(aggregate.count))?.iter())
}

/// The value of a function of the newest or oldest values. The most extreme one is first in `kept`.
fn of_kept(
    aggregate: &Aggregate,
    source: &Source<'_>,
    kept: &[(RowVersion, Value)],
    at: Timestamp,
) -> Option<Value> {
    let values = || kept.iter().map(|(_, value)| value);
    match aggregate.function {
        function if function.yields_list() => list(source, values()),
        Function::First => Some(values().next_back()?.clone().read_as(source.element?.data_type())),
        Function::TimeSinceLast | Function::TimeSinceFirst => {
            let (rank, _) = kept.last()?;
            let age = at.micros().saturating_sub(source.rank(*rank).event_time.micros());
            Some(Value::Float64(age as f64 / SECOND as f64))
        }
        Function::Trend => slope(values().rev().filter_map(Value::as_number).collect()).map(Value::Float64),
        Function::Count => Some(Value::Int64(i64::try_from(kept.len()).ok()?)),
        Function::Sum | Function::Mean if aggregate.dimension == 0 => {
            let mut sum = ExactSum::default();
            sum.add_all(values().filter_map(Value::as_number));
            let divisor = if aggregate.function == Function::Mean { kept.len() } else { 1 };
            (divisor > 0).then(|| Value::Float64(sum.value() / divisor as f64))
        }
        _ => Some(of_summary(aggregate, Some(0), &summary(aggregate, kept), at)),
    }
}

/// A tile with these values, in the parts that an aggregate's function reads.
fn summary(aggregate: &Aggregate, kept: &[(RowVersion, Value)]) -> Tile {
    let mut tile = Tile::EMPTY;
    let numbers = || kept.iter().filter_map(|(_, value)| value.as_number());
    match Kind::of_function(aggregate.function) {
        Kind::Columns => {
            for position in 0..Term::count(aggregate) {
                let term = Term::at(aggregate, position);
                let mut column = ColumnTile::default();
                for (version, value) in kept {
                    term.observe(&mut column, *version, value);
                }
                tile.columns.push(column);
            }
        }
        Kind::Squares => {
            let mut squares = Squares::default();
            numbers().for_each(|it| squares.add(it));
            tile.details.squares.push(squares);
        }
        Kind::Distinct => {
            let mut distinct = Distinct::default();
            kept.iter().for_each(|(_, value)| distinct.add(value));
            tile.details.distinct.push(distinct);
        }
        Kind::Ranked => {
            let mut ranked = QuantileSketch::default();
            numbers().for_each(|it| ranked.add(it));
            tile.details.ranked.push(ranked);
        }
        Kind::Frequent | Kind::Recent => {}
    }
    tile
}

/// The least-squares slope of numbers over their positions; `None` for fewer than two.
fn slope(numbers: Vec<f64>) -> Option<f64> {
    if numbers.len() < 2 {
        return None;
    }
    let count = numbers.len() as f64;
    let middle = (count - 1.0) / 2.0;
    let mut products = ExactSum::default();
    for (position, number) in numbers.into_iter().enumerate() {
        products.add_product(position as f64 - middle, number);
    }
    Some(products.value() / (count * (count * count - 1.0) / 12.0))
}

fn list<'a>(source: &Source<'_>, values: impl Iterator<Item = &'a Value>) -> Option<Value> {
    let element = source.element?;
    let values: Vec<Value> = values.map(|it| it.clone().read_as(element.data_type())).collect();
    List::new(element, &values).map(Value::List)
}
