//! Feature view validation, including compatibility with the previous version.

use std::collections::BTreeSet;

use crate::catalog::{Column, FeatureView, JoinKey, Rule};
use crate::event::DELETED;
use crate::plan::catalog::{AGGREGATES_MAX, COLUMNS_MAX, ONE_OF_MAX};
use crate::plan::field::{check_column_name, check_finite, check_text, ensure, invalid, quoted, within};
use crate::rejection::Rejection;
use crate::tile::Layout;
use crate::value::vector::DIMENSION_MAX;
use crate::value::{DataType, Value};
use crate::window::condition::CONDITIONS_MAX;
use crate::window::{
    Aggregate, DAY, Function, LISTED_MAX, STEP_MICROS_MIN, WINDOW_MICROS_MAX, WINDOW_MICROS_MIN, window_text,
};

/// Maximum TTL and future tolerance: 100 years.
const LIFETIME_MICROS_MAX: i64 = 36_500 * DAY;

/// Validates the view in isolation.
pub(super) fn check(view: &FeatureView, join_keys: &[JoinKey]) -> Result<(), Rejection> {
    check_text("description", &view.description)?;
    ensure(!view.columns.is_empty(), "columns", || {
        "a feature view needs at least one column".to_owned()
    })?;
    within(view.columns.len(), COLUMNS_MAX, "columns of a feature view")?;
    within(
        view.aggregates.len(),
        AGGREGATES_MAX,
        "aggregates of a feature view",
    )?;
    let mut names: BTreeSet<String> = join_keys.iter().map(|key| key.name.clone()).collect();
    for (position, column) in view.columns.iter().enumerate() {
        let field = format!("columns[{position}]");
        check_column_name(&format!("{field}.name"), &column.name)?;
        check_is_new(&mut names, &format!("{field}.name"), column.name.clone())?;
        if let DataType::Vector(dimension) = column.data_type {
            ensure(
                (1..=DIMENSION_MAX).contains(&dimension),
                &format!("{field}.dimension"),
                || format!("{dimension} is not a number of dimensions from 1 to {DIMENSION_MAX}"),
            )?;
        }
        for (rule_position, rule) in column.rules.iter().enumerate() {
            check_rule(&format!("{field}.rules[{rule_position}]"), column, rule)?;
        }
        check_bounds(&format!("{field}.rules"), column)?;
    }
    for (position, aggregate) in view.aggregates.iter().enumerate() {
        let field = format!("aggregates[{position}]");
        check_aggregate(&field, view, aggregate)?;
        check_is_new(&mut names, &field, aggregate.name())?;
    }
    check_event_key(view)?;
    if let Some(ttl) = view.ttl_micros {
        ensure((1..=LIFETIME_MICROS_MAX).contains(&ttl), "ttl_micros", || {
            format!("{ttl} is not a positive length of time of at most a hundred years")
        })?;
    }
    if let Some(retention) = view.retention_micros {
        check_retention(view, retention)?;
    }
    let tolerance = view.future_tolerance_micros;
    ensure(
        (0..=LIFETIME_MICROS_MAX).contains(&tolerance),
        "future_tolerance_micros",
        || format!("{tolerance} is not a length of time of at most a hundred years"),
    )
}

/// Checks that the event key's columns can identify an event.
fn check_event_key(view: &FeatureView) -> Result<(), Rejection> {
    for (position, name) in view.event_key.iter().enumerate() {
        let field = format!("event_key[{position}]");
        let Some(column) = view.columns.iter().find(|column| column.name == *name) else {
            return Err(invalid(field, format!("there is no column `{name}`")));
        };
        let can_tell = column.data_type.can_be_key() && !column.nullable;
        ensure(can_tell, &field, || {
            format!(
                "`{name}` must be an int64 or a string, and never null, to say which event a row is about"
            )
        })?;
        ensure(!view.event_key[..position].contains(name), &field, || {
            format!("`{name}` is given twice")
        })?;
    }
    let is_taken = !view.event_key.is_empty() && view.columns.iter().any(|column| column.name == DELETED);
    ensure(!is_taken, "columns", || {
        format!(
            "`{DELETED}` is what marks deletions in a view with an event key; give the column another name"
        )
    })
}

/// Checks that retention covers every read as of now.
fn check_retention(view: &FeatureView, retention: i64) -> Result<(), Rejection> {
    let Some(reach) = view.reach_micros() else {
        let reason = "a view whose rows are current for ever keeps them for ever; declare a `ttl` too";
        return Err(invalid("retention_micros", reason.to_owned()));
    };
    ensure(
        (reach..=LIFETIME_MICROS_MAX).contains(&retention),
        "retention_micros",
        || {
            format!(
                "{} is not a length of time from {}, which the `ttl` and the windows reach back, to a hundred years",
                window_text(retention),
                window_text(reach)
            )
        },
    )
}

/// Checks that `next` is compatible with `known`: existing rows and tiles must keep their meaning.
pub(super) fn check_succession(known: &FeatureView, next: &FeatureView) -> Result<(), Rejection> {
    ensure(known.entity == next.entity, "entity", || {
        format!(
            "the view is about `{}`, which cannot change to `{}`",
            known.entity, next.entity
        )
    })?;
    ensure(known.event_key == next.event_key, "event_key", || {
        "what makes an event one event cannot change: declare a new view for it".to_owned()
    })?;
    for (position, column) in known.columns.iter().enumerate() {
        let kept = next.columns.get(position);
        let same = kept.is_some_and(|kept| kept.name == column.name && kept.data_type == column.data_type);
        ensure(same, &format!("columns[{position}]"), || {
            format!(
                "`{}` ({}) must stay where it is: columns can only be appended; declare a new view for another shape",
                column.name, column.data_type
            )
        })?;
    }
    if let Some((parts, names)) = Layout::of(known).lost_in(&Layout::of(next)) {
        let names = names.join(", ");
        let reason = format!("the {parts} were {names} in this order; others can only follow them");
        return Err(invalid("aggregates", reason));
    }
    let hops = known.hops();
    for (position, aggregate) in next.aggregates.iter().enumerate() {
        let name = aggregate.name();
        let mut before = known.aggregates.iter();
        let is_another = before.any(|known| known.name() == name && known != aggregate);
        ensure(!is_another, &format!("aggregates[{position}]"), || {
            format!("`{name}` was another window: give this one a name of its own")
        })?;
        // Stored rows are not in the tiles of a new hop size, so the window would miss them.
        ensure(
            hops.contains(&aggregate.hop()),
            &format!("aggregates[{position}].window_micros"),
            || {
                format!(
                    "{} needs tiles of {}, which this view does not keep; declare a new view for it",
                    aggregate.name(),
                    window_text(aggregate.hop().micros())
                )
            },
        )?;
    }
    Ok(())
}

fn check_is_new(names: &mut BTreeSet<String>, field: &str, name: String) -> Result<(), Rejection> {
    if names.contains(&name) {
        return Err(invalid(
            field,
            format!("`{name}` names another column, aggregate or join key too"),
        ));
    }
    names.insert(name);
    Ok(())
}

/// Checks that the bounds admit at least one value.
fn check_bounds(field: &str, column: &Column) -> Result<(), Rejection> {
    let (mut least, mut largest) = (f64::NEG_INFINITY, f64::INFINITY);
    for rule in &column.rules {
        match rule {
            Rule::Min(bound) => least = least.max(*bound),
            Rule::Max(bound) => largest = largest.min(*bound),
            Rule::OneOf(_) => {}
        }
    }
    ensure(least <= largest, field, || {
        format!(
            "`{}` could hold no value: it is to be at least {least} and at most {largest}",
            column.name
        )
    })
}

fn check_rule(field: &str, column: &Column, rule: &Rule) -> Result<(), Rejection> {
    match rule {
        Rule::Min(bound) | Rule::Max(bound) => {
            check_finite(field, *bound)?;
            ensure(column.data_type.is_number(), field, || {
                format!(
                    "`{}` is {}, only numbers have bounds",
                    column.name, column.data_type
                )
            })
        }
        Rule::OneOf(values) => {
            ensure(!values.is_empty(), field, || {
                "no value would be allowed".to_owned()
            })?;
            within(values.len(), ONE_OF_MAX, "values of a one-of rule")?;
            let stranger = values
                .iter()
                .find(|value| value.data_type() != Some(column.data_type));
            if let Some(value) = stranger {
                let value = quoted(&value.to_string());
                return Err(invalid(
                    field,
                    format!("{value} is not {}, as `{}` is", column.data_type, column.name),
                ));
            }
            values
                .iter()
                .filter_map(Value::as_number)
                .try_for_each(|number| check_finite(field, number))
        }
    }
}

fn check_aggregate(field: &str, view: &FeatureView, aggregate: &Aggregate) -> Result<(), Rejection> {
    let column = view.columns.iter().find(|column| column.name == aggregate.column);
    let Some(column) = column else {
        return Err(invalid(
            format!("{field}.column"),
            format!("there is no column `{}`", aggregate.column),
        ));
    };
    ensure(
        aggregate.function.takes(column.data_type),
        &format!("{field}.column"),
        || {
            format!(
                "`{}` is {}, aggregates need a number or a truth value",
                column.name, column.data_type
            )
        },
    )?;
    if let Some(title) = &aggregate.title {
        check_column_name(&format!("{field}.name"), title)?;
    }
    check_share(&format!("{field}.quantile"), aggregate)?;
    check_count(&format!("{field}.count"), aggregate)?;
    check_conditions(&format!("{field}.condition"), view, aggregate)?;
    check_window(field, aggregate)
}

/// Checks that the quantile parameter is set for quantile aggregates only.
fn check_share(field: &str, aggregate: &Aggregate) -> Result<(), Rejection> {
    let (function, share) = (aggregate.function, aggregate.quantile_permille);
    match function {
        Function::Quantile => ensure((1..1_000).contains(&share), field, || {
            format!("{share} thousandths are no quantile: give one from 0.001 to 0.999")
        }),
        _ => ensure(share == 0, field, || {
            format!("a {function} has none; the function `quantile` does")
        }),
    }
}

/// Checks that the count parameter is set for list aggregates only.
fn check_count(field: &str, aggregate: &Aggregate) -> Result<(), Rejection> {
    let (function, count) = (aggregate.function, aggregate.count);
    match function.yields_list() {
        true => ensure((1..=LISTED_MAX).contains(&count), field, || {
            format!("a {function} yields 1 to {LISTED_MAX} values, not {count}")
        }),
        false => ensure(count == 0, field, || {
            format!("a {function} has none; the functions `top_k` and `last_n` do")
        }),
    }
}

fn check_conditions(field: &str, view: &FeatureView, aggregate: &Aggregate) -> Result<(), Rejection> {
    within(
        aggregate.conditions.len(),
        CONDITIONS_MAX,
        "conditions of a window",
    )?;
    for condition in &aggregate.conditions {
        let mut columns = view.columns.iter();
        let column = columns.find(|column| column.name == condition.column);
        let column =
            column.ok_or_else(|| invalid(field, format!("there is no column `{}`", condition.column)))?;
        condition
            .check(column.data_type)
            .map_err(|reason| invalid(field, reason))?;
    }
    Ok(())
}

/// Checks that tiles and rows can support the window's length and step.
fn check_window(field: &str, aggregate: &Aggregate) -> Result<(), Rejection> {
    let (window, hop) = (aggregate.window_micros, aggregate.hop().micros());
    let shortest = aggregate.step_micros.unwrap_or(WINDOW_MICROS_MIN);
    if let Some(step) = aggregate.step_micros {
        let divides = (STEP_MICROS_MIN..=hop).contains(&step) && hop % step == 0;
        ensure(divides, &format!("{field}.step_micros"), || {
            let (finest, hop) = (window_text(STEP_MICROS_MIN), window_text(hop));
            format!(
                "{} is not a step from {finest} that divides {hop}, the width of its tiles",
                window_text(step)
            )
        })?;
    }
    let field = format!("{field}.window_micros");
    ensure((shortest..=WINDOW_MICROS_MAX).contains(&window), &field, || {
        let (shortest, longest) = (window_text(shortest), window_text(WINDOW_MICROS_MAX));
        format!(
            "{} is not a window from {shortest} to {longest}",
            window_text(window)
        )
    })?;
    let (step, what) = match aggregate.step_micros {
        Some(step) => (step, "its step"),
        None => (hop, "the width of its tiles"),
    };
    ensure(window % step == 0, &field, || {
        format!(
            "{} is not a multiple of {}, {what}",
            window_text(window),
            window_text(step)
        )
    })
}
