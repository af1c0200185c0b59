//! Feature view validation, including compatibility with the previous version.

use std::collections::BTreeSet;

use covey_state::catalog::window::condition::CONDITIONS_MAX;
use covey_state::catalog::window::{
    Aggregate, Function, HALF_LIVES_MAX, KEPT_COMPONENTS_MAX, LIST_LENGTH_MAX, LONG_WINDOW_MICROS_MAX,
    STEP_MICROS_MIN, SUMMED_DIMENSION_MAX, Tumbling, WINDOW_MICROS_MAX, WINDOW_MICROS_MIN,
};
use covey_state::catalog::{Column, FeatureView, Rule};
use covey_state::entity::JoinKey;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{
    abbreviate, check_column_name, check_finite, check_limit, check_text, ensure, invalid,
};
use covey_state::machine::version::{ClusterFeature, ClusterVersion};
use covey_state::row::DELETED;
use covey_state::rows::tile::Layout;
use covey_state::time_span::{DAY, format_time_span};
use covey_state::value::vector::DIMENSION_MAX;
use covey_state::value::{DataType, Value};

use crate::catalog::{AGGREGATES_MAX, COLUMNS_MAX, ONE_OF_MAX};

/// Maximum TTL and future tolerance: 100 years.
const LIFETIME_MICROS_MAX: i64 = 36_500 * DAY;

/// Validates the view in isolation, by the rules of a cluster version.
pub(super) fn check(
    view: &FeatureView,
    join_keys: &[JoinKey],
    version: ClusterVersion,
) -> Result<(), Rejection> {
    check_text("description", &view.description)?;
    ensure(!view.columns.is_empty(), "columns", || {
        "a feature view needs at least one column".to_owned()
    })?;
    check_limit(view.columns.len(), COLUMNS_MAX, "columns of a feature view")?;
    check_limit(
        view.aggregates.len(),
        AGGREGATES_MAX,
        "aggregates of a feature view",
    )?;
    let mut names: BTreeSet<String> = join_keys.iter().map(|key| key.name.clone()).collect();
    for (position, column) in view.columns.iter().enumerate() {
        let field = format!("columns[{position}]");
        check_column_name(version, &format!("{field}.name"), &column.name)?;
        check_unique(&mut names, &format!("{field}.name"), column.name.clone())?;
        if let Some(name) = &column.renamed_from {
            check_column_name(version, &format!("{field}.renamed_from"), name)?;
            ensure(
                join_keys.iter().all(|key| key.name != *name),
                &format!("{field}.renamed_from"),
                || format!("`{name}` is a join key"),
            )?;
        }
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
        check_aggregate(&field, view, aggregate, version)?;
        check_window(&field, aggregate, version)?;
        check_unique(&mut names, &field, aggregate.name())?;
    }
    super::computed::check(view, join_keys)?;
    super::joined::check(view, join_keys)?;
    let identifying = if version.supports(ClusterFeature::EventIdentity) { join_keys } else { &[] };
    check_event_key(view, identifying)?;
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

/// Checks that the event key's columns can identify an event. It may also have these join keys.
fn check_event_key(view: &FeatureView, join_keys: &[JoinKey]) -> Result<(), Rejection> {
    for (position, name) in view.event_key.iter().enumerate() {
        let field = format!("event_key[{position}]");
        let can_identify = match view.columns.iter().find(|column| column.name == *name) {
            Some(column) => column.data_type.can_be_key() && !column.nullable,
            None if join_keys.iter().any(|key| key.name == *name) => true,
            None => return Err(invalid(field, format!("there is no column `{name}`"))),
        };
        ensure(can_identify, &field, || {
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
    if let Some(aggregate) = view.aggregates.iter().find(|it| it.is_lifetime()) {
        let reason = format!(
            "`{}` needs all rows; remove the retention or shorten the window",
            aggregate.name()
        );
        return Err(invalid("retention_micros", reason));
    }
    let Some(lookback) = view.lookback_micros() else {
        let reason = "a view whose rows are current for ever keeps them for ever; declare a `ttl` too";
        return Err(invalid("retention_micros", reason.to_owned()));
    };
    ensure(
        (lookback..=LIFETIME_MICROS_MAX).contains(&retention),
        "retention_micros",
        || {
            format!(
                "{} is not a length of time from {}, which the `ttl` and the windows reach back, to a hundred years",
                format_time_span(retention),
                format_time_span(lookback)
            )
        },
    )
}

/// The rule for changes before cluster version 3: existing rows and tiles must keep their meaning.
pub(super) fn check_compatible(previous: &FeatureView, next: &FeatureView) -> Result<(), Rejection> {
    ensure(previous.entity == next.entity, "entity", || {
        format!(
            "the view is about `{}`, which cannot change to `{}`",
            previous.entity, next.entity
        )
    })?;
    ensure(previous.event_key == next.event_key, "event_key", || {
        "what makes an event one event cannot change: declare a new view for it".to_owned()
    })?;
    for (position, column) in previous.columns.iter().enumerate() {
        let counterpart = next.columns.get(position);
        let same = counterpart.is_some_and(|counterpart| {
            counterpart.name == column.name && counterpart.data_type == column.data_type
        });
        ensure(same, &format!("columns[{position}]"), || {
            format!(
                "`{}` ({}) must stay where it is: columns can only be appended; declare a new view for another shape",
                column.name, column.data_type
            )
        })?;
    }
    if let Some((parts, names)) = Layout::of(previous).incompatibility_with(&Layout::of(next)) {
        let names = names.join(", ");
        let reason = format!("the {parts} were {names} in this order; others can only follow them");
        return Err(invalid("aggregates", reason));
    }
    let hops = previous.hops();
    for (position, aggregate) in next.aggregates.iter().enumerate() {
        let name = aggregate.name();
        let mut before = previous.aggregates.iter();
        let is_redefined = before.any(|previous| previous.name() == name && previous != aggregate);
        ensure(!is_redefined, &format!("aggregates[{position}]"), || {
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
                    format_time_span(aggregate.hop().micros())
                )
            },
        )?;
    }
    Ok(())
}

fn check_unique(names: &mut BTreeSet<String>, field: &str, name: String) -> Result<(), Rejection> {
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
    let mut min = f64::NEG_INFINITY;
    let mut max = f64::INFINITY;
    for rule in &column.rules {
        match rule {
            Rule::Min(bound) => min = min.max(*bound),
            Rule::Max(bound) => max = max.min(*bound),
            Rule::OneOf(_) => {}
        }
    }
    ensure(min <= max, field, || {
        format!(
            "`{}` could hold no value: it is to be at least {min} and at most {max}",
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
            check_limit(values.len(), ONE_OF_MAX, "values of a one-of rule")?;
            let mistyped = values
                .iter()
                .find(|value| value.data_type() != Some(column.data_type));
            if let Some(value) = mistyped {
                let value = abbreviate(&value.to_string());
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

/// Checks that the aggregated column exists, and has a type that the function accepts.
fn check_input(
    field: &str,
    view: &FeatureView,
    aggregate: &Aggregate,
    version: ClusterVersion,
) -> Result<(), Rejection> {
    let counts_anything =
        aggregate.function == Function::Count && version.supports(ClusterFeature::RowCounts);
    if counts_anything && aggregate.counts_rows() {
        return Ok(());
    }
    let column = view.columns.iter().find(|column| column.name == aggregate.column);
    let Some(column) = column else {
        return Err(invalid(
            format!("{field}.column"),
            format!("there is no column `{}`", aggregate.column),
        ));
    };
    let dimension = aggregate.function.summed_dimension(column.data_type);
    if dimension > 0 && version.supports(ClusterFeature::ComputedFeatures) {
        return ensure(
            dimension <= SUMMED_DIMENSION_MAX,
            &format!("{field}.column"),
            || {
                let name = &column.name;
                format!(
                    "`{name}` has {dimension} dimensions, but a window adds up at most {SUMMED_DIMENSION_MAX}"
                )
            },
        );
    }
    ensure(
        counts_anything || aggregate.function.accepts(column.data_type),
        &format!("{field}.column"),
        || {
            format!(
                "`{}` is {}, aggregates need a number or a truth value",
                column.name, column.data_type
            )
        },
    )
}

fn check_aggregate(
    field: &str,
    view: &FeatureView,
    aggregate: &Aggregate,
    version: ClusterVersion,
) -> Result<(), Rejection> {
    check_input(field, view, aggregate, version)?;
    if let Some(title) = &aggregate.title {
        check_column_name(version, &format!("{field}.name"), title)?;
    }
    check_quantile(&format!("{field}.quantile"), aggregate)?;
    check_count(&format!("{field}.count"), aggregate)?;
    check_last(&format!("{field}.count"), view, aggregate)?;
    check_half_life(&format!("{field}.half_life_micros"), aggregate)?;
    check_conditions(&format!("{field}.condition"), view, aggregate)
}

/// Checks that the quantile parameter is set for quantile aggregates only.
fn check_quantile(field: &str, aggregate: &Aggregate) -> Result<(), Rejection> {
    let function = aggregate.function;
    let permille = aggregate.quantile_permille;
    match function {
        Function::Quantile => ensure((1..1_000).contains(&permille), field, || {
            format!("{permille} thousandths are no quantile: give one from 0.001 to 0.999")
        }),
        _ => ensure(permille == 0, field, || {
            format!("a {function} has none; the function `quantile` does")
        }),
    }
}

/// Checks that the count parameter is set for list aggregates only.
fn check_count(field: &str, aggregate: &Aggregate) -> Result<(), Rejection> {
    let function = aggregate.function;
    let count = aggregate.count;
    if function.yields_list() {
        ensure((1..=LIST_LENGTH_MAX).contains(&count), field, || {
            format!("a {function} yields 1 to {LIST_LENGTH_MAX} values, not {count}")
        })
    } else {
        ensure(count == 0, field, || {
            format!("a {function} has none; the functions `top_k` and `last_n` do")
        })
    }
}

/// Checks the limit on the number of values.
fn check_last(field: &str, view: &FeatureView, aggregate: &Aggregate) -> Result<(), Rejection> {
    let function = aggregate.function;
    let last = aggregate.last;
    if last == 0 {
        return ensure(function != Function::Trend, field, || {
            format!("a trend needs the number of values, from 2 to {LIST_LENGTH_MAX}")
        });
    }
    ensure(function.takes_last(), field, || {
        format!("a {function} cannot be limited to the last {last} values")
    })?;
    ensure(last <= LIST_LENGTH_MAX, field, || {
        format!("a window can be limited to the last 1 to {LIST_LENGTH_MAX} values, not {last}")
    })?;
    let column = view.columns.iter().find(|it| it.name == aggregate.column);
    let dimension = column.map_or(0, |it| function.summed_dimension(it.data_type));
    if dimension > 0 {
        let most = KEPT_COMPONENTS_MAX / usize::from(dimension);
        return ensure(usize::from(last) <= most, field, || {
            format!("a window can keep the last {most} vectors of {dimension} dimensions, not {last}")
        });
    }
    ensure(column.is_none_or(|it| !it.data_type.is_sequence()), field, || {
        format!(
            "`{}` has lists or vectors, of which a window cannot keep the last",
            aggregate.column
        )
    })
}

/// Checks that a decayed window has a half-life, and fits in one epoch of its tiles.
fn check_half_life(field: &str, aggregate: &Aggregate) -> Result<(), Rejection> {
    let function = aggregate.function;
    let half_life = aggregate.half_life_micros;
    if !function.decays() {
        return ensure(half_life == 0, field, || {
            format!("a {function} has none; the functions `decayed_sum` and `decayed_mean` do")
        });
    }
    let text = format_time_span(half_life);
    ensure(
        (STEP_MICROS_MIN..=LONG_WINDOW_MICROS_MAX).contains(&half_life),
        field,
        || {
            let [shortest, longest] = [STEP_MICROS_MIN, LONG_WINDOW_MICROS_MAX].map(format_time_span);
            format!("{text} is not a half-life from {shortest} to {longest}")
        },
    )?;
    let reach = aggregate.window_micros.saturating_add(aggregate.step());
    ensure(reach <= HALF_LIVES_MAX * half_life, field, || {
        format!(
            "the window, {}, and its step are longer than {HALF_LIVES_MAX} half-lives of {text}; shorten the window, because older values \
             have no weight",
            aggregate.length()
        )
    })
}

fn check_conditions(field: &str, view: &FeatureView, aggregate: &Aggregate) -> Result<(), Rejection> {
    check_limit(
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

/// Checks that tiles and rows can support the window's length, step and offset.
fn check_window(field: &str, aggregate: &Aggregate, version: ClusterVersion) -> Result<(), Rejection> {
    if let Some(tumbling) = &aggregate.tumbling {
        return check_periods(field, aggregate, tumbling);
    }
    let window = aggregate.window_micros;
    let hop = aggregate.hop().micros();
    let shortest = aggregate.step_micros.unwrap_or(WINDOW_MICROS_MIN);
    if let Some(step) = aggregate.step_micros {
        let divides = (STEP_MICROS_MIN..=hop).contains(&step) && hop % step == 0;
        ensure(divides, &format!("{field}.step_micros"), || {
            let finest = format_time_span(STEP_MICROS_MIN);
            let hop = format_time_span(hop);
            format!(
                "{} is not a step from {finest} that divides {hop}, the width of its tiles",
                format_time_span(step)
            )
        })?;
    }
    let offset = aggregate.offset_micros;
    let step = aggregate.step();
    let is_valid = (0..=LONG_WINDOW_MICROS_MAX).contains(&offset) && offset % step == 0;
    ensure(is_valid, &format!("{field}.offset_micros"), || {
        let [offset, step, longest] = [offset, step, LONG_WINDOW_MICROS_MAX].map(format_time_span);
        format!("{offset} must be from 0s to {longest}, and a multiple of the window's step, {step}")
    })?;
    let field = format!("{field}.window_micros");
    let longest = if version.lacks(ClusterFeature::ExtendedWindows) {
        WINDOW_MICROS_MAX
    } else {
        LONG_WINDOW_MICROS_MAX
    };
    ensure(
        (shortest..=longest).contains(&window) || aggregate.is_lifetime(),
        &field,
        || {
            let shortest = format_time_span(shortest);
            let longest = format_time_span(longest);
            format!(
                "{} is not a window from {shortest} to {longest}",
                format_time_span(window)
            )
        },
    )?;
    let what = aggregate
        .step_micros
        .map_or("the width of its tiles", |_| "its step");
    ensure(window % step == 0, &field, || {
        format!(
            "{} is not a multiple of {}, {what}",
            format_time_span(window),
            format_time_span(step)
        )
    })
}

/// Checks a window over periods. The gateway has validated its calendar.
fn check_periods(field: &str, aggregate: &Aggregate, tumbling: &Tumbling) -> Result<(), Rejection> {
    ensure(
        aggregate.step_micros.is_none(),
        &format!("{field}.step_micros"),
        || "a window over periods has no step; set an `anchor` instead".to_owned(),
    )?;
    let reach = aggregate.window_micros.saturating_add(aggregate.offset_micros);
    ensure(
        reach <= 2 * LONG_WINDOW_MICROS_MAX,
        &format!("{field}.periods"),
        || {
            let Tumbling {
                calendar,
                periods,
                lag,
            } = tumbling;
            format!(
                "{periods} periods of {} with a lag of {lag} reach back more than 20 years",
                calendar.length()
            )
        },
    )
}
