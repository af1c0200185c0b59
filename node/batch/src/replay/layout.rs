//! The columns of a replay's result.

use covey_features::push::EVENT_TIME;
use covey_state::jobs::replay::{ID_COLUMN, Replay};
use covey_state::value::list::Element;
use covey_state::{DataType, Value};

use super::cost::has_named_classes;
use super::side::Sides;

/// With today's data, the column that lists the features which differ.
pub(super) const FEATURES: &str = "features";
/// Precedes the name of a key or segment that another column has.
pub(super) const GIVEN: &str = "given_";
/// The element type of [`FEATURES`].
pub(super) const FEATURE_NAME: Element = Element::new(DataType::String).expect("a list can hold strings");

/// One side of the comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum When {
    Before,
    After,
}

/// Where a column's values come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Source {
    Id,
    Time,
    Key(String),
    Changed,
    Output(When, String),
    Score(When),
    /// The name of the predicted class or cluster.
    Class(When),
    Version(When),
    Label,
    Features,
    /// The segment column at this position.
    Segment(usize),
}

pub(super) struct Column {
    pub(super) name: String,
    pub(super) data_type: DataType,
    pub(super) source: Source,
}

/// The columns for the current and the proposed version.
pub(super) fn columns(replay: &Replay, sides: &Sides) -> Vec<Column> {
    let column = |name: &str, data_type, source| Column {
        name: name.to_owned(),
        data_type,
        source,
    };
    let both = [
        (When::Before, "before", &sides.before),
        (When::After, "after", &sides.after),
    ];
    let mut all = vec![
        column(ID_COLUMN, DataType::String, Source::Id),
        column(EVENT_TIME, DataType::Timestamp, Source::Time),
    ];
    if replay.has_all_rows {
        all.push(column("changed", DataType::Bool, Source::Changed));
    }
    let mut outputs: Vec<_> = sides.after.columns().iter().collect();
    outputs.extend(
        sides
            .before
            .columns()
            .iter()
            .filter(|it| sides.after.columns().iter().all(|other| other.name != it.name)),
    );
    outputs.sort_by_key(|it| it.name != replay.decision);
    for output in outputs {
        for (when, suffix, side) in both {
            let own = side
                .columns()
                .iter()
                .find(|it| it.name == output.name)
                .unwrap_or(output);
            all.push(column(
                &format!("{}_{suffix}", output.name),
                own.data_type,
                Source::Output(when, output.name.clone()),
            ));
        }
    }
    let mut add_pair = |name: &str, data_type, source: fn(When) -> Source| {
        for (when, suffix, _) in both {
            all.push(column(&format!("{name}_{suffix}"), data_type, source(when)));
        }
    };
    add_pair("prediction", DataType::Float64, Source::Score);
    if !sides.before.is_numeric("") && !sides.after.is_numeric("") {
        add_pair("predicted_class", DataType::String, Source::Class);
    }
    add_pair("version", DataType::Int64, Source::Version);
    let label = if has_named_classes(&sides.before) {
        DataType::String
    } else {
        DataType::Float64
    };
    all.push(column("label", label, Source::Label));
    if replay.has_current_data {
        all.push(column(FEATURES, DataType::List(FEATURE_NAME), Source::Features));
    }
    let keys = sides.before.keys();
    let mut given: Vec<Column> = keys
        .iter()
        .map(|(name, data_type)| column(name, *data_type, Source::Key(name.clone())))
        .collect();
    for (index, name) in replay.segments.iter().enumerate() {
        let side = if replay.has_default_segments { &sides.before } else { &sides.after };
        if let Some(position) = side.position(name)
            && given.iter().all(|it| it.name != *name)
        {
            given.push(column(
                name,
                side.plan.data_types[position],
                Source::Segment(index),
            ));
        }
    }
    for mut column in given {
        if all.iter().any(|it| it.name == column.name) {
            column.name.insert_str(0, GIVEN);
        }
        all.push(column);
    }
    all
}

/// A score as a value. A model with typed columns may have none.
pub(super) const fn number(score: f64) -> Value {
    if score.is_nan() { Value::Null } else { Value::Float64(score) }
}

/// A decision or a segment as text. A list of reason codes is joined, and an empty one is `none`.
pub(super) fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::List(list) => match list.values().map(|it| text(&it)).collect::<Vec<_>>() {
            codes if codes.is_empty() => "none".to_owned(),
            codes => codes.join(", "),
        },
        Value::Timestamp(at) => covey_files::format_timestamp(at.micros()),
        other => other.to_string(),
    }
}
