//! Searches the runs in one group.
//!
//! A search has several possible access paths: the index of one condition, which lists all candidate runs, or an index in result
//! order, scanned until the page is full. The cheapest depends on the data, so all advance in small interleaved steps and the
//! first to finish wins. A search therefore costs a small multiple of the best path, however many runs there are. A finished
//! condition scan also lets the other paths skip runs that cannot match.

mod access_path;
mod matcher;
mod prefilter;
mod source;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use crate::{
    Attribute, Column, Comparison, Condition, DatasetField, Lifecycle, Order, RunSortKey, Search,
    ValuePredicate,
};
use covey_state::id::Timestamp;
use covey_state::machine::state_reader::{Fault, StateReader};
use covey_state::registry::tracking::{IndexValue, MetricValue, TextField};

use self::access_path::{AccessPath, Page};
use self::matcher::RunMatcher;
use self::prefilter::Prefilter;

/// The sort keys of the first `limit` matching runs after `after` in this group. Each experiment has its own lifecycle filter.
pub fn find(
    view: &dyn StateReader,
    search: &Search,
    experiments: &[(u64, Lifecycle)],
    (after, limit): (Option<&RunSortKey>, usize),
) -> Result<Vec<RunSortKey>, Fault> {
    let matcher = RunMatcher::new(view, search);
    let mut found = BTreeSet::new();
    for (experiment, lifecycle) in experiments {
        let page = Page {
            after,
            limit,
            lifecycle: *lifecycle,
        };
        found.extend(in_experiment(view, &matcher, search, *experiment, page)?);
        while found.len() > limit {
            found.pop_last();
        }
    }
    Ok(found.into_iter().collect())
}

fn in_experiment(
    view: &dyn StateReader,
    matcher: &RunMatcher<'_>,
    search: &Search,
    experiment: u64,
    page: Page<'_>,
) -> Result<BTreeSet<RunSortKey>, Fault> {
    let scope = (search.kind, experiment);
    let ranges = search.conditions.iter().filter_map(range_of);
    let mut paths: Vec<AccessPath> = ranges
        .map(|range| AccessPath::condition_scan(scope, range))
        .collect();
    let listed = search.conditions.iter().find_map(ids_in);
    paths.extend(listed.map(|runs| AccessPath::id_lookup(scope, runs)));
    if search.is_newest_first() {
        let newest = page.after.map_or(Timestamp::MAX, |after| after.started.0);
        paths.push(AccessPath::ordered_scan(
            scope,
            IndexValue::Started(Reverse(newest))..all_runs().end,
        ));
    } else if paths.is_empty() {
        paths.push(AccessPath::full_scan(scope, all_runs()));
    }
    if let Some(Order { column, descending }) = search.order.first()
        && let Column::Metric(name) = column
    {
        paths.extend(AccessPath::metric_scan(scope, name, *descending, page.after));
    }
    let mut prefilter = Prefilter::default();
    loop {
        for index in 0..paths.len() {
            if paths[index].step(view, matcher, &mut prefilter, page)? {
                return Ok(paths.swap_remove(index).into_matches());
            }
        }
    }
}

/// The ids that a condition lists.
fn ids_in(condition: &Condition) -> Option<&[String]> {
    match (&condition.column, &condition.test) {
        (Column::Attribute(Attribute::Id), ValuePredicate::Is(id)) => Some(std::slice::from_ref(id)),
        (Column::Attribute(Attribute::Id), ValuePredicate::OneOf(ids)) => Some(ids),
        (_, _) => None,
    }
}

/// Every run, newest first.
fn all_runs() -> Range<IndexValue> {
    IndexValue::Started(Reverse(Timestamp::MAX))..IndexValue::Metric(String::new(), MetricValue::MIN)
}

/// An index range that contains every run that may match a condition; `None` if no index applies.
fn range_of(condition: &Condition) -> Option<Range<IndexValue>> {
    let Condition {
        column,
        test: predicate,
    } = condition;
    if *predicate == ValuePredicate::Missing {
        return None;
    }
    match column {
        Column::Metric(name) => Some(metric_range(name, predicate)),
        Column::Param(name) => Some(string_range(TextField::Param, name, predicate)),
        Column::Tag(name) => Some(string_range(TextField::Tag, name, predicate)),
        Column::Attribute(Attribute::Name) => Some(string_range(TextField::Attribute, "name", predicate)),
        Column::Attribute(Attribute::User) => Some(string_range(TextField::Attribute, "user", predicate)),
        Column::Attribute(Attribute::Status) => Some(string_range(TextField::Attribute, "status", predicate)),
        Column::Attribute(Attribute::Started) => start_time_range(predicate),
        Column::Attribute(
            Attribute::Id
            | Attribute::Source
            | Attribute::ModelType
            | Attribute::Ended
            | Attribute::Created
            | Attribute::Updated,
        ) => None,
        Column::Dataset(DatasetField::Name) => Some(string_range(TextField::Dataset, "name", predicate)),
        Column::Dataset(DatasetField::Digest) => Some(string_range(TextField::Dataset, "digest", predicate)),
        Column::Dataset(DatasetField::Context) => {
            Some(string_range(TextField::Dataset, "context", predicate))
        }
    }
}

/// The smallest string greater than `text`.
fn next_string(text: &str) -> String {
    format!("{text}\0")
}

fn metric_range(name: &str, predicate: &ValuePredicate) -> Range<IndexValue> {
    let key_for = |value| IndexValue::Metric(name.to_owned(), value);
    let end = IndexValue::Metric(next_string(name), MetricValue::MIN);
    let ValuePredicate::Number(comparison, operand) = predicate else {
        return key_for(MetricValue::MIN)..end;
    };
    let value = MetricValue::new(*operand);
    let successor = match value {
        MetricValue::NAN => end.clone(),
        value => key_for(MetricValue::from_bits(value.bits() + 1)),
    };
    match comparison {
        Comparison::Less | Comparison::AtMost => key_for(MetricValue::MIN)..successor,
        Comparison::Equal => key_for(value)..successor,
        Comparison::Unequal => key_for(MetricValue::MIN)..end,
        Comparison::AtLeast | Comparison::More => key_for(value)..end,
    }
}

fn string_range(field: TextField, name: &str, predicate: &ValuePredicate) -> Range<IndexValue> {
    let values = match predicate {
        ValuePredicate::Is(text) => std::slice::from_ref(text),
        ValuePredicate::OneOf(texts) => texts.as_slice(),
        ValuePredicate::Number(..)
        | ValuePredicate::IsNot(_)
        | ValuePredicate::Like { .. }
        | ValuePredicate::NoneOf(_)
        | ValuePredicate::Missing
        | ValuePredicate::Present => &[],
    };
    let indexed = values.iter().map(|text| IndexValue::text(field, name, text));
    let indexed: BTreeSet<IndexValue> = indexed.collect();
    match (indexed.first(), indexed.last()) {
        (Some(first), Some(IndexValue::Text(_, _, last))) => {
            first.clone()..IndexValue::Text(field, name.to_owned(), next_string(last))
        }
        (_, _) => {
            IndexValue::Text(field, name.to_owned(), String::new())
                ..IndexValue::Text(field, next_string(name), String::new())
        }
    }
}

#[allow(
    clippy::cast_possible_truncation,
    reason = "saturating an out-of-range time finds the same runs"
)]
fn start_time_range(predicate: &ValuePredicate) -> Option<Range<IndexValue>> {
    let ValuePredicate::Number(comparison, operand) = predicate else {
        return None;
    };
    let at = Timestamp::from_micros(*operand as i64);
    let from = |at| IndexValue::Started(Reverse(at));
    // Widening the range slightly on either side is harmless.
    let newer = from(at.plus_micros(1));
    let older = from(at.plus_micros(-2));
    Some(match comparison {
        Comparison::Less | Comparison::AtMost => newer..all_runs().end,
        Comparison::Equal => newer..older,
        Comparison::AtLeast | Comparison::More => all_runs().start..older,
        Comparison::Unequal => return None,
    })
}
