//! Searches the runs in one group.
//!
//! A search has several possible access paths: the index of one condition, which lists all candidate runs, or an index in result
//! order, scanned until the page is full. The cheapest depends on the data, so all advance in small interleaved steps and the
//! first to finish wins. A search therefore costs a small multiple of the best path, however many runs there are. A finished
//! condition scan also lets the other paths skip runs that cannot match.

mod judge;
mod sieve;
mod source;
mod way;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use crate::id::Timestamp;
use crate::state_reader::{Fault, StateReader};
use crate::tracking::{
    Attribute, Column, Comparison, Condition, DatasetField, Indexed, Lifecycle, MetricValue, Order, Place,
    Search, Test, TextField,
};

use self::judge::Judge;
use self::sieve::Sieve;
use self::way::{Page, Way};

/// The sort keys of the first `limit` matching runs after `after` in this group. Each experiment has its own lifecycle filter.
pub fn find(
    view: &dyn StateReader,
    search: &Search,
    experiments: &[(u64, Lifecycle)],
    (after, limit): (Option<&Place>, usize),
) -> Result<Vec<Place>, Fault> {
    let judge = Judge::new(view, search);
    let mut found = BTreeSet::new();
    for (experiment, lifecycle) in experiments {
        let page = Page {
            after,
            limit,
            lifecycle: *lifecycle,
        };
        found.extend(in_experiment(view, &judge, (search, *experiment), page)?);
        while found.len() > limit {
            found.pop_last();
        }
    }
    Ok(found.into_iter().collect())
}

fn in_experiment(
    view: &dyn StateReader,
    judge: &Judge<'_>,
    (search, experiment): (&Search, u64),
    page: Page<'_>,
) -> Result<BTreeSet<Place>, Fault> {
    let scope = (search.kind, experiment);
    let ranges = search.conditions.iter().filter_map(range_of);
    let mut ways: Vec<Way> = ranges.map(|range| Way::through(scope, range)).collect();
    let listed = search.conditions.iter().find_map(ids_in);
    ways.extend(listed.map(|runs| Way::through_these(scope, runs)));
    if search.is_newest_first() {
        let newest = page.after.map_or(Timestamp::MAX, |after| after.started.0);
        ways.push(Way::along(
            scope,
            Indexed::Started(Reverse(newest))..all_runs().end,
        ));
    } else if ways.is_empty() {
        ways.push(Way::through_all(scope, all_runs()));
    }
    if let Some(Order { column, descending }) = search.order.first()
        && let Column::Metric(name) = column
    {
        ways.extend(Way::along_metric(scope, (name, *descending), page.after));
    }
    let mut sieve = Sieve::default();
    loop {
        for place in 0..ways.len() {
            if ways[place].step(view, (judge, &mut sieve), page)? {
                return Ok(ways.swap_remove(place).found());
            }
        }
    }
}

/// The ids that a condition lists.
fn ids_in(condition: &Condition) -> Option<&[String]> {
    match (&condition.column, &condition.test) {
        (Column::Attribute(Attribute::Id), Test::Is(id)) => Some(std::slice::from_ref(id)),
        (Column::Attribute(Attribute::Id), Test::OneOf(ids)) => Some(ids),
        (_, _) => None,
    }
}

/// Every run, newest first.
fn all_runs() -> Range<Indexed> {
    Indexed::Started(Reverse(Timestamp::MAX))..Indexed::Metric(String::new(), MetricValue::MIN)
}

/// An index range that contains every run that may match a condition; `None` if no index applies.
fn range_of(condition: &Condition) -> Option<Range<Indexed>> {
    let Condition { column, test } = condition;
    if *test == Test::Missing {
        return None;
    }
    match column {
        Column::Metric(name) => Some(metrics(name, test)),
        Column::Param(name) => Some(texts(TextField::Param, name, test)),
        Column::Tag(name) => Some(texts(TextField::Tag, name, test)),
        Column::Attribute(Attribute::Name) => Some(texts(TextField::Attribute, "name", test)),
        Column::Attribute(Attribute::User) => Some(texts(TextField::Attribute, "user", test)),
        Column::Attribute(Attribute::Status) => Some(texts(TextField::Attribute, "status", test)),
        Column::Attribute(Attribute::Started) => started(test),
        Column::Attribute(
            Attribute::Id
            | Attribute::Source
            | Attribute::ModelType
            | Attribute::Ended
            | Attribute::Created
            | Attribute::Updated,
        ) => None,
        Column::Dataset(DatasetField::Name) => Some(texts(TextField::Dataset, "name", test)),
        Column::Dataset(DatasetField::Digest) => Some(texts(TextField::Dataset, "digest", test)),
        Column::Dataset(DatasetField::Context) => Some(texts(TextField::Dataset, "context", test)),
    }
}

/// The smallest string greater than `text`.
fn after(text: &str) -> String {
    format!("{text}\0")
}

fn metrics(name: &str, test: &Test) -> Range<Indexed> {
    let of = |value| Indexed::Metric(name.to_owned(), value);
    let end = Indexed::Metric(after(name), MetricValue::MIN);
    let Test::Number(comparison, than) = test else {
        return of(MetricValue::MIN)..end;
    };
    let value = MetricValue::new(*than);
    let behind = match value {
        MetricValue::NAN => end.clone(),
        value => of(MetricValue::from_bits(value.bits() + 1)),
    };
    match comparison {
        Comparison::Less | Comparison::AtMost => of(MetricValue::MIN)..behind,
        Comparison::Equal => of(value)..behind,
        Comparison::Unequal => of(MetricValue::MIN)..end,
        Comparison::AtLeast | Comparison::More => of(value)..end,
    }
}

fn texts(field: TextField, name: &str, test: &Test) -> Range<Indexed> {
    let wanted = match test {
        Test::Is(text) => std::slice::from_ref(text),
        Test::OneOf(texts) => texts.as_slice(),
        Test::Number(..)
        | Test::IsNot(_)
        | Test::Like { .. }
        | Test::NoneOf(_)
        | Test::Missing
        | Test::Present => &[],
    };
    let indexed = wanted.iter().map(|text| Indexed::text(field, name, text));
    let indexed: BTreeSet<Indexed> = indexed.collect();
    match (indexed.first(), indexed.last()) {
        (Some(first), Some(Indexed::Text(_, _, last))) => {
            first.clone()..Indexed::Text(field, name.to_owned(), after(last))
        }
        (_, _) => {
            Indexed::Text(field, name.to_owned(), String::new())
                ..Indexed::Text(field, after(name), String::new())
        }
    }
}

#[allow(
    clippy::cast_possible_truncation,
    reason = "saturating an out-of-range time finds the same runs"
)]
fn started(test: &Test) -> Option<Range<Indexed>> {
    let Test::Number(comparison, than) = test else {
        return None;
    };
    let at = Timestamp::from_micros(*than as i64);
    let from = |at| Indexed::Started(Reverse(at));
    // Widening the range slightly on either side is harmless.
    let (newer, older) = (from(at.plus_micros(1)), from(at.plus_micros(-2)));
    Some(match comparison {
        Comparison::Less | Comparison::AtMost => newer..all_runs().end,
        Comparison::Equal => newer..older,
        Comparison::AtLeast | Comparison::More => all_runs().start..older,
        Comparison::Unequal => return None,
    })
}
