//! Profiles a view's current rows: their freshness and the value distribution of each column.

pub mod events;
mod sample;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use covey_cluster::Consistency;
use covey_proto::v1;
use covey_proto::v1::column_profile::{Bin, Frequent};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::catalog::InstalledView;
use covey_state::{DataType, Value};

use super::completeness::Gaps;
use super::consistency::ReadPoints;
use super::group::{self, Bounds, CurrentRows, Query, Reply};

/// The number of histogram bins for numeric columns.
const BINS: usize = 24;
/// The number of most frequent values reported for other columns.
const TOP_VALUES: usize = 10;
/// The fraction of values in each tail that is ignored when choosing the bin width.
const TAIL_FRACTION: f64 = 0.01;

/// Profiles a view across all its groups. Columns for which `is_hidden` is true are masked.
pub async fn compute(
    ctx: &Context,
    caller: &Caller,
    view: &str,
    is_hidden: impl Fn(&str) -> bool,
) -> Result<v1::ViewProfile, Failure> {
    let catalog = ctx.control.current();
    let installed = catalog.views.get(view);
    let installed = installed.ok_or_else(|| ctx.control.missing("view", view))?;
    let replies = loop {
        let routed = ctx.control.current();
        let mut queries = Vec::new();
        for group in routed.slots.groups(installed.span) {
            let bounds = Bounds::fresh(Consistency::Local).with_load_of(installed, group);
            queries.push((
                group,
                bounds.whole(&routed.slots, group),
                Query::Current(installed.id),
            ));
        }
        let replies = group::run_queries(ctx, caller, queries).await;
        if let Some(replies) = ctx.groups.unless_moved(caller, &routed.slots, replies).await? {
            break replies;
        }
    };
    Gaps::of_views(&ctx.control.current(), &[view]).report(ctx, caller, &mut ReadPoints::default());
    let mut groups = Vec::new();
    for (reply, _) in replies {
        let Reply::Current(rows) = reply else {
            return Err(Failure::internal(
                "profiling a view",
                "unexpected reply type from a group",
            ));
        };
        groups.push(rows);
    }
    Ok(profile(installed, &groups, is_hidden))
}

fn profile(
    view: &InstalledView,
    groups: &[CurrentRows],
    is_hidden: impl Fn(&str) -> bool,
) -> v1::ViewProfile {
    let times = || groups.iter().filter_map(|rows| rows.times);
    let columns = view.columns();
    v1::ViewProfile {
        entities: groups.iter().map(|rows| rows.entities).sum(),
        complete: groups.iter().all(|rows| rows.complete),
        oldest_micros: times().map(|(oldest, _)| oldest.micros()).min(),
        newest_micros: times().map(|(_, newest)| newest.micros()).max(),
        columns: columns
            .map(|(position, column)| {
                if is_hidden(&column.name) {
                    v1::ColumnProfile {
                        column: column.name.clone(),
                        masked: true,
                        ..v1::ColumnProfile::default()
                    }
                } else {
                    describe(&column.name, column.data_type, &weighted_values(groups, position))
                }
            })
            .collect(),
    }
}

/// A column's sampled values, each with the number of rows it represents. Rows that predate the column yield null.
fn weighted_values(groups: &[CurrentRows], position: usize) -> Vec<(&Value, u64)> {
    let mut values = Vec::new();
    for rows in groups {
        let found = rows
            .sample
            .iter()
            .map(|row| row.get(position).unwrap_or(&Value::Null));
        values.extend(found.map(|value| (value, rows.weight)));
    }
    values
}

fn describe(name: &str, data_type: DataType, values: &[(&Value, u64)]) -> v1::ColumnProfile {
    let rows = |predicate: &dyn Fn(&Value) -> bool| {
        let matching = values.iter().filter(|(value, _)| predicate(value));
        matching.map(|(_, rows)| rows).sum()
    };
    let is_numeric = data_type.is_number() || data_type == DataType::Timestamp;
    let is_categorical = !is_numeric && data_type.feature_kind().is_some();
    v1::ColumnProfile {
        column: name.to_owned(),
        rows: rows(&|_| true),
        nulls: rows(&Value::is_null),
        masked: false,
        bins: if is_numeric { bins(values) } else { Vec::new() },
        frequent: if is_categorical { top_values(values) } else { Vec::new() },
    }
}

/// Builds an equal-width histogram whose first and last bins extend to the minimum and maximum.
fn bins(values: &[(&Value, u64)]) -> Vec<Bin> {
    let number = |value: &Value| match value {
        // Present-day timestamps in microseconds are exact in an f64.
        #[allow(clippy::cast_precision_loss, reason = "see above")]
        Value::Timestamp(at) => Some(at.micros() as f64),
        other => other.as_number(),
    };
    let numbers = values
        .iter()
        .filter_map(|(value, rows)| Some((number(value)?, *rows)));
    let mut numbers: Vec<(f64, u64)> = numbers.filter(|(number, _)| number.is_finite()).collect();
    numbers.sort_by(|(one, _), (other, _)| one.total_cmp(other));
    let (Some((min, _)), Some((max, _))) = (numbers.first().copied(), numbers.last().copied()) else {
        return Vec::new();
    };
    #[allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::cast_precision_loss,
        reason = "1% of a list's length"
    )]
    let tail = (numbers.len() as f64 * TAIL_FRACTION) as usize;
    let low = numbers[tail].0;
    let high = numbers[numbers.len() - 1 - tail].0;
    if low >= high {
        let rows = numbers.iter().map(|(_, rows)| rows).sum();
        return vec![Bin {
            from: min,
            to: max,
            rows,
        }];
    }
    #[allow(clippy::cast_precision_loss, reason = "there are few bins")]
    let edge = |index: usize| match index {
        0 => min,
        BINS => max,
        _ => low + (high - low) * index as f64 / BINS as f64,
    };
    let mut bins: Vec<Bin> = (0..BINS)
        .map(|index| Bin {
            from: edge(index),
            to: edge(index + 1),
            rows: 0,
        })
        .collect();
    for (number, rows) in numbers {
        let index = bins.partition_point(|bin| bin.to <= number);
        bins[index.min(BINS - 1)].rows += rows;
    }
    bins
}

fn top_values(values: &[(&Value, u64)]) -> Vec<Frequent> {
    let mut counts: BTreeMap<String, (&Value, u64)> = BTreeMap::new();
    for (value, rows) in values.iter().filter(|(value, _)| !value.is_null()) {
        counts.entry(value.to_string()).or_insert((value, 0)).1 += rows;
    }
    let mut counts: Vec<(&Value, u64)> = counts.into_values().collect();
    counts.sort_by_key(|(_, rows)| Reverse(*rows));
    counts.truncate(TOP_VALUES);
    let top = counts.into_iter().map(|(value, rows)| Frequent {
        value: Some(value.clone().into()),
        rows,
    });
    top.collect()
}

#[cfg(test)]
mod tests {
    use covey_state::Timestamp;
    use covey_testkit::sample;

    use super::*;

    fn rows(times: (i64, i64), weight: u64, sample: Vec<Vec<Value>>) -> CurrentRows {
        CurrentRows {
            entities: sample.len() as u64 * weight,
            complete: true,
            times: Some((Timestamp::from_micros(times.0), Timestamp::from_micros(times.1))),
            sample,
            weight,
        }
    }

    #[test]
    fn profile_weights_rows_of_all_groups_and_masks_hidden_columns() {
        let wind = |wind: f64| vec![Value::Float64(wind)];
        let groups = [
            rows((5, 30), 1, vec![wind(1.0), vec![Value::Null]]),
            rows((10, 40), 3, vec![wind(2.0)]),
        ];
        let view = sample::weather();
        let found = profile(&view, &groups, |_| false);
        assert_eq!(
            (found.entities, found.oldest_micros, found.newest_micros),
            (5, Some(5), Some(40))
        );
        let column = &found.columns[0];
        assert_eq!((column.rows, column.nulls), (5, 1));
        let counts: Vec<u64> = column
            .bins
            .iter()
            .map(|bin| bin.rows)
            .filter(|rows| *rows > 0)
            .collect();
        assert_eq!(counts, [1, 3]);
        let hidden = profile(&view, &groups, |column| column == view.definition.columns[0].name);
        assert!(hidden.columns[0].masked && hidden.columns[0].bins.is_empty() && hidden.columns[0].rows == 0);
    }

    #[test]
    fn outlier_does_not_collapse_the_histogram() {
        let mut numbers: Vec<Value> = (0..1_000).map(|number| Value::Int64(number % 100)).collect();
        numbers.push(Value::Int64(1_000_000));
        let weighted: Vec<(&Value, u64)> = numbers.iter().map(|value| (value, 1)).collect();
        let bins = bins(&weighted);
        assert!(bins.iter().all(|bin| bin.rows > 20), "{bins:?}");
        assert_eq!(bins.iter().map(|bin| bin.rows).sum::<u64>(), 1_001);
        assert!((bins[BINS - 1].to - 1e6).abs() < 1e-9);
    }

    #[test]
    fn strings_are_ranked_by_frequency() {
        let strings = ["b", "a", "b"].map(|text| Value::String(text.to_owned()));
        let weighted: Vec<(&Value, u64)> = strings.iter().map(|value| (value, 2)).collect();
        let found = top_values(&weighted);
        assert_eq!(found.iter().map(|found| found.rows).collect::<Vec<_>>(), [4, 2]);
        assert_eq!(found[0].value, Some(strings[0].clone().into()));
    }
}
