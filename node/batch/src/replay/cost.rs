//! Evaluates a replay's cost expression on either side. Pure.

use std::borrow::Cow;
use std::collections::BTreeMap;

use covey_ml::Output as Task;
use covey_runtime::error::Failure;
use covey_serving::OutputValues;
use covey_state::jobs::replay::Replay;
use covey_state::serving::labels::class_values;
use covey_state::serving::outputs::{Output, Program, Scope};
use covey_state::{DataType, Timestamp, Value};

use super::edits::DECISION;
use super::features::Features;
use super::side::{Side, Sides};

/// The name under which a cost reads the label.
pub(super) const LABEL: &str = "label";
/// The name under which it reads the score.
const PREDICTION: &str = "prediction";

/// The cost expression, checked against the outputs of each side.
pub(super) struct Costs {
    pub(super) before: Program,
    pub(super) after: Program,
    /// The two values that a missing label could have; none if labels are not binary, or the cost does not read them.
    pub(super) possible_labels: Vec<Value>,
}

/// What a cost reads of one side's decisions.
pub(super) struct CostInputs<'a> {
    pub(super) scores: &'a [f64],
    pub(super) outputs: &'a OutputValues,
    /// The compared output, as text.
    pub(super) decisions: &'a dyn Fn(usize) -> String,
    /// The proposed side and its features, which both sides read.
    pub(super) features: (&'a Side, &'a Features<'a>),
    pub(super) times: &'a [Timestamp],
}

/// Whether the labels of a side's model are class names.
pub(super) fn has_named_classes(side: &Side) -> bool {
    class_values(&side.task.classes).is_none()
}

impl Costs {
    /// `None` if the replay has no cost.
    pub(super) fn new(replay: &Replay, sides: &Sides) -> Result<Option<Self>, Failure> {
        let Some(cost) = &replay.cost else {
            return Ok(None);
        };
        let task = &sides.before.task;
        let is_named = has_named_classes(&sides.before);
        let compile = |side: &Side, which: &str| {
            let mut features = BTreeMap::from([(DECISION.to_owned(), DataType::String)]);
            for name in cost.expression.features() {
                features.extend(
                    sides
                        .after
                        .position(name)
                        .map(|it| (name.to_owned(), sides.after.plan.data_types[it])),
                );
            }
            features.extend(side.columns().iter().map(|it| (it.name.clone(), it.data_type)));
            features.insert(
                LABEL.to_owned(),
                if is_named { DataType::String } else { DataType::Float64 },
            );
            features.insert(PREDICTION.to_owned(), DataType::Float64);
            let scope = Scope {
                features,
                ..Scope::default()
            };
            let program =
                Program::new(&[Output::Expression(cost.clone())], &scope).map_err(|(_, reason)| {
                    let reason = reason.split_once(": ").map_or(reason.as_str(), |(_, rest)| rest);
                    Failure::invalid("cost", format!("with the {which} outputs, {reason}"))
                })?;
            match program.columns[0].data_type {
                data_type if data_type.is_number() || data_type == DataType::Bool => Ok(program),
                other => Err(Failure::invalid(
                    "cost",
                    format!("it is {other}, and must be a number"),
                )),
            }
        };
        let after = compile(&sides.after, "proposed")?;
        let possible_labels = match class_values(&task.classes) {
            _ if !reads_label(&after) || !matches!(task.output, Task::Probability | Task::Anomaly) => {
                Vec::new()
            }
            None => task.classes.iter().cloned().map(Value::String).collect(),
            Some(values) if values.is_empty() => vec![Value::Float64(0.0), Value::Float64(1.0)],
            Some(values) => values.into_iter().map(Value::Float64).collect(),
        };
        Ok(Some(Self {
            before: compile(&sides.before, "current")?,
            after,
            possible_labels,
        }))
    }
}

/// The cost of each row with these labels; `None` where it is unknown. A missing label is never taken for any value.
pub(super) fn evaluate(program: &Program, inputs: &CostInputs<'_>, labels: &[Value]) -> Vec<Option<f64>> {
    let (side, features) = inputs.features;
    let column = |name: &str| -> Cow<'_, [Value]> {
        let output = inputs.outputs.columns.iter().position(|it| it.name == name);
        match (name, output) {
            (LABEL, _) => Cow::Borrowed(labels),
            (PREDICTION, _) => inputs.scores.iter().copied().map(super::layout::number).collect(),
            (_, Some(position)) => Cow::Borrowed(&inputs.outputs.values[position]),
            _ => match features.column(side.plan.rule_column(name)) {
                Some(values) => Cow::Borrowed(values),
                None => (0..labels.len())
                    .map(|row| Value::String((inputs.decisions)(row)))
                    .collect(),
            },
        }
    };
    let columns: Vec<_> = program.inputs.iter().map(|(name, _)| column(name)).collect();
    let columns: Vec<&[Value]> = columns.iter().map(|it| &**it).collect();
    let costs = program
        .evaluate(&columns, inputs.times, labels.len())
        .swap_remove(0);
    let needs_label = reads_label(program);
    let known = |(cost, label): (&Value, &Value)| {
        if needs_label && label.is_null() {
            None
        } else {
            cost.as_input().filter(|it| it.is_finite())
        }
    };
    costs.iter().zip(labels).map(known).collect()
}

fn reads_label(program: &Program) -> bool {
    program.inputs.iter().any(|(name, _)| name == LABEL)
}
