//! Counts the transitions, segments and costs of a batch that both sides have decided, and collects its rows. Pure.

use std::borrow::Cow;
use std::collections::BTreeMap;

use covey_ml::Output as Task;
use covey_ml::dependence::NO_ENTITY;
use covey_runtime::error::Failure;
use covey_serving::OutputValues;
use covey_state::example_hash::ExampleHash;
use covey_state::serving::labels::{ClassIndex, EffectiveLabel, LabelSource};
use covey_state::serving::outputs::parse_logged_name;
use covey_state::value::list::List;
use covey_state::{DataType, Value};

use super::{Batch, Comparison};
use crate::replay::cost::{self, CostInputs, Costs, has_named_classes};
use crate::replay::features::{Difference, Features, logged_column, typed};
use crate::replay::layout::{FEATURE_NAME, Source, When, number, text};
use crate::replay::partition::{
    Cell, FeatureCount, Labeled, Partition, Tally, Transitions, check_transitions, widen,
};
use crate::replay::side::{Decided, Side};

/// A batch with the results of both sides.
pub(super) struct Compared<'a> {
    pub(super) comparison: &'a Comparison<'a>,
    pub(super) batch: &'a Batch,
    pub(super) before: &'a Decided,
    pub(super) after: &'a Decided,
    /// Those of the proposed side.
    pub(super) features: &'a Features<'a>,
    pub(super) differences: &'a [Difference],
    pub(super) costs: Option<Costs>,
    /// The rows that are not skipped.
    pub(super) remaining: Vec<usize>,
}

/// The labels of a batch.
struct Labels {
    /// As a cost reads them.
    values: Vec<Value>,
    /// As a class index or a number.
    encoded: Vec<Option<f64>>,
}

/// The result with one threshold.
struct Outcome {
    /// The distinct pairs of decisions, with their counts.
    pairs: Vec<((String, String), Cell)>,
    /// For each remaining row, its position in `pairs`.
    rows: Vec<usize>,
    /// For each row, the cost before and after.
    costs: Vec<Option<(f64, f64)>>,
}

impl Compared<'_> {
    pub(super) fn count(&self, tally: &mut Tally, partition: &mut Partition) -> Result<(), Failure> {
        let replay = self.comparison.store.replay;
        let sides = self.comparison.sides;
        let rows = &self.batch.rows;
        let before = self.decisions(&sides.before, self.before, 0);
        let logged = self.logged_decisions();
        let labels = self.labels(logged.as_deref().unwrap_or(&before), tally);
        let outcomes = (0..self.after.outputs.len()).map(|variant| self.outcome(&before, variant, &labels));
        let outcomes: Vec<Outcome> = outcomes.collect::<Result<_, _>>()?;
        let first = &outcomes[0];
        let mut is_changed = vec![false; rows.len()];
        for (row, pair) in self.remaining.iter().zip(&first.rows) {
            is_changed[*row] = first.pairs[*pair].1.is_changed;
            widen(&mut tally.span, Some((rows.at[*row], rows.at[*row])));
        }
        let is_current = output(&self.before.outputs[0], &replay.decision).is_some();
        let is_unlike = |row: &&usize| {
            logged
                .as_ref()
                .map_or(is_current, |it| !it[**row].same_bits(&before[**row]))
        };
        tally.unlike_logged = self.remaining.iter().filter(is_unlike).count() as u64;
        if sides.before.version != rows.version {
            tally.other_version = self.remaining.len() as u64;
        }
        tally.changed_reasons = self.changed_reasons(&is_changed);
        tally.other_outputs = self.other_outputs(&is_changed);
        tally.segments = (0..replay.segments.len())
            .map(|it| Some(self.segments(it, &is_changed)))
            .collect();
        tally.features = self
            .differences
            .iter()
            .filter_map(|it| self.feature_count(it, &is_changed))
            .collect();
        self.add_labeled(first, &labels, partition);
        self.add_rows(&is_changed, &labels, partition)?;
        for outcome in outcomes {
            let mut transitions = Transitions::new();
            for (pair, cell) in outcome.pairs {
                transitions.entry(pair).or_default().merge(&cell);
            }
            tally.outcomes.push(transitions);
        }
        Ok(())
    }

    /// The compared values of one side. The prediction of a model with several classes is the name of its class.
    fn decisions<'d>(&self, side: &Side, decided: &'d Decided, variant: usize) -> Cow<'d, [Value]> {
        match self.comparison.store.replay.decision.as_str() {
            "" => predictions(side, &decided.scores).into(),
            name => self.output_or_absent(&decided.outputs[variant], name),
        }
    }

    /// An output of one side. If only the other side has it, it is null, or empty if it is a list such as reason codes.
    fn output_or_absent<'d>(&self, outputs: &'d OutputValues, name: &str) -> Cow<'d, [Value]> {
        if let Some(values) = output(outputs, name) {
            return Cow::Borrowed(values);
        }
        let sides = self.comparison.sides;
        let mut columns = sides.before.columns().iter().chain(sides.after.columns());
        let absent = match columns.find(|it| it.name == name).map(|it| it.data_type) {
            Some(DataType::List(element)) => List::new(element, &[]).map_or(Value::Null, Value::List),
            _ => Value::Null,
        };
        vec![absent; self.batch.rows.len()].into()
    }

    /// The decisions that were really made, if the log has them.
    fn logged_decisions(&self) -> Option<Cow<'_, [Value]>> {
        let rows = &self.batch.rows;
        let decision = &self.comparison.store.replay.decision;
        if decision.is_empty() {
            return Some(predictions(&self.comparison.sides.before, &rows.scores).into());
        }
        let mut columns = rows.features.iter();
        let found =
            columns.find(|it| parse_logged_name(&it.name).is_some_and(|(name, _)| name == decision))?;
        Some(Cow::Borrowed(&found.values))
    }

    /// A decision whose outcome is not observed, such as a declined payment, gets no default label.
    fn labels(&self, decisions: &[Value], tally: &mut Tally) -> Labels {
        let side = &self.comparison.sides.before;
        let observed = &self.comparison.store.replay.observed;
        let classes = ClassIndex::new(&side.task.classes);
        let is_named = has_named_classes(side);
        let encode = |label: &EffectiveLabel| match (&label.class, side.task.output) {
            (Some(name), _) => side
                .task
                .classes
                .iter()
                .position(|it| it == name)
                .map(|it| it as f64),
            (None, Task::Probability | Task::Class | Task::Anomaly) => {
                classes.get(label.number).map(|it| it as f64)
            }
            (None, Task::Number | Task::Cluster) => Some(label.number),
        };
        let mut labels = Labels {
            values: vec![Value::Null; decisions.len()],
            encoded: vec![None; decisions.len()],
        };
        for &row in &self.remaining {
            let Some(label) = &self.batch.labels[row] else {
                continue;
            };
            let is_observed = || is_number(&decisions[row]) || observed.contains(&text(&decisions[row]));
            if label.source == LabelSource::Default && !is_observed() {
                tally.unobserved += 1;
                continue;
            }
            let Some(encoded) = encode(label) else { continue };
            labels.encoded[row] = Some(encoded);
            labels.values[row] = if is_named {
                Value::String(side.task.classes[encoded as usize].clone())
            } else {
                Value::Float64(label.number)
            };
            tally.has_other_labels |= side.task.output == Task::Class || ![0.0, 1.0].contains(&encoded);
        }
        labels
    }

    fn outcome(&self, before: &[Value], variant: usize, labels: &Labels) -> Result<Outcome, Failure> {
        let after = self.decisions(&self.comparison.sides.after, self.after, variant);
        let costs = |labels: &[Value]| self.costs_with((before, &after), variant, labels);
        let mut outcome = Outcome {
            pairs: Vec::new(),
            rows: Vec::with_capacity(self.remaining.len()),
            costs: costs(&labels.values),
        };
        let possible = self.costs.iter().flat_map(|it| &it.possible_labels);
        let possible: Vec<_> = possible
            .map(|label| costs(&vec![label.clone(); before.len()]))
            .collect();
        let mut seen: Vec<(&Value, &Value)> = Vec::new();
        for &row in &self.remaining {
            let pair = if is_number(&before[row]) || is_number(&after[row]) {
                let (names, cell) = direction(&before[row], &after[row]);
                position_of(
                    &mut outcome.pairs,
                    |_, it| it.0.1 == names.1 && it.0.0 == names.0,
                    || ((names.0.to_owned(), names.1.to_owned()), cell),
                )
            } else {
                let is_pair = |position: usize, _: &_| {
                    seen[position].0.same_bits(&before[row]) && seen[position].1.same_bits(&after[row])
                };
                position_of(&mut outcome.pairs, is_pair, || {
                    transition(&before[row], &after[row])
                })
            };
            if pair == seen.len() {
                seen.push((&before[row], &after[row]));
                check_transitions(seen.len())?;
            }
            outcome.rows.push(pair);
            let cell = &mut outcome.pairs[pair].1;
            cell.decisions += 1;
            cell.labeled += u64::from(labels.encoded[row].is_some());
            cell.positives += u64::from(labels.encoded[row] == Some(1.0));
            if let Some((before, after)) = outcome.costs.get(row).copied().flatten() {
                cell.costed += 1;
                cell.cost.0 += before;
                cell.cost.1 += after;
            } else if labels.encoded[row].is_none() {
                let changes = || {
                    possible
                        .iter()
                        .filter_map(|it| it[row])
                        .map(|(before, after)| after - before)
                };
                cell.unlabeled_change.0 += changes().reduce(f64::min).unwrap_or(0.0);
                cell.unlabeled_change.1 += changes().reduce(f64::max).unwrap_or(0.0);
            }
        }
        Ok(outcome)
    }

    /// The cost of each row before and after; empty without a cost expression.
    fn costs_with(
        &self,
        decisions: (&[Value], &[Value]),
        variant: usize,
        labels: &[Value],
    ) -> Vec<Option<(f64, f64)>> {
        let Some(costs) = &self.costs else {
            return Vec::new();
        };
        let evaluate = |program, decided: &Decided, variant: usize, decisions: &[Value]| {
            let inputs = CostInputs {
                scores: &decided.scores,
                outputs: &decided.outputs[variant],
                decisions: &|row| text(&decisions[row]),
                features: (&self.comparison.sides.after, self.features),
                times: &self.batch.rows.at,
            };
            cost::evaluate(program, &inputs, labels)
        };
        let before = evaluate(&costs.before, self.before, 0, decisions.0);
        let after = evaluate(&costs.after, self.after, variant, decisions.1);
        before
            .into_iter()
            .zip(after)
            .map(|(before, after)| before.zip(after))
            .collect()
    }

    /// The unchanged decisions whose reason codes differ.
    fn changed_reasons(&self, is_changed: &[bool]) -> u64 {
        let after = &self.after.outputs[0];
        let lists = after
            .columns
            .iter()
            .zip(&after.values)
            .filter(|(it, _)| matches!(it.data_type, DataType::List(_)));
        let lists: Vec<_> = lists
            .map(|(it, values)| (self.output_or_absent(&self.before.outputs[0], &it.name), values))
            .collect();
        let differs = |row: usize| {
            lists
                .iter()
                .any(|(before, after)| !before[row].same_bits(&after[row]))
        };
        self.remaining
            .iter()
            .filter(|row| !is_changed[**row] && differs(**row))
            .count() as u64
    }

    fn other_outputs(&self, is_changed: &[bool]) -> BTreeMap<String, u64> {
        let after = &self.after.outputs[0];
        let mut counts = BTreeMap::new();
        for (column, after) in after.columns.iter().zip(&after.values) {
            let Some(before) = output(&self.before.outputs[0], &column.name) else {
                continue;
            };
            let differs = |row: &&usize| !is_changed[**row] && !before[**row].same_bits(&after[**row]);
            let count = self.remaining.iter().filter(differs).count() as u64;
            if count > 0 && !matches!(column.data_type, DataType::List(_)) {
                counts.insert(column.name.clone(), count);
            }
        }
        counts
    }

    fn segment_column(&self, index: usize) -> Option<&[Value]> {
        let replay = self.comparison.store.replay;
        let name = &replay.segments[index];
        let logged = logged_column(&self.batch.rows, name);
        if replay.has_default_segments {
            return logged;
        }
        self.features
            .column(self.comparison.sides.after.plan.rule_column(name))
            .or(logged)
    }

    /// The decisions and changes by the value of a segment column.
    fn segments(&self, index: usize, is_changed: &[bool]) -> BTreeMap<String, (u64, u64)> {
        let Some(values) = self.segment_column(index) else {
            return BTreeMap::new();
        };
        let mut counts: BTreeMap<Cow<'_, str>, (u64, u64)> = BTreeMap::new();
        for &row in &self.remaining {
            let value = match &values[row] {
                Value::String(value) => Cow::Borrowed(value.as_str()),
                other => Cow::Owned(text(other)),
            };
            let count = counts.entry(value).or_default();
            count.0 += 1;
            count.1 += u64::from(is_changed[row]);
        }
        counts
            .into_iter()
            .map(|(value, count)| (value.into_owned(), count))
            .collect()
    }

    fn feature_count(&self, difference: &Difference, is_changed: &[bool]) -> Option<(String, FeatureCount)> {
        let mut count = FeatureCount {
            views: difference.views.clone(),
            ..FeatureCount::default()
        };
        for &row in self.remaining.iter().filter(|row| difference.differs[**row]) {
            let at = self.batch.rows.at[row];
            count.decisions += 1;
            count.changed += u64::from(is_changed[row]);
            widen(&mut count.span, Some((at, at)));
        }
        (count.decisions > 0).then(|| (difference.feature.clone(), count))
    }

    fn add_labeled(&self, outcome: &Outcome, labels: &Labels, partition: &mut Partition) {
        let rows = &self.batch.rows;
        let hash = |text: &str| ExampleHash::default().with_text(text).get();
        let keys = self.comparison.sides.before.keys();
        let keys: Vec<&[Value]> = keys
            .iter()
            .filter_map(|(name, _)| logged_column(rows, name))
            .collect();
        let entity = |key: usize, row: usize| {
            let value = keys.get(key).map(|it| &it[row]).filter(|it| !it.is_null());
            value.map_or(NO_ENTITY, |it| hash(&text(it)))
        };
        let decisions: Vec<_> = outcome
            .pairs
            .iter()
            .map(|((before, after), _)| (hash(before), hash(after)))
            .collect();
        for (&row, &pair) in self.remaining.iter().zip(&outcome.rows) {
            if let Some(label) = labels.encoded[row]
                && self.comparison.labels.is_mature(rows.at[row])
            {
                partition.labeled.push(Labeled {
                    label,
                    scores: (self.before.scores[row], self.after.scores[row]),
                    decisions: decisions[pair],
                    costs: outcome.costs.get(row).copied().flatten(),
                    entities: [entity(0, row), entity(1, row)],
                    at: rows.at[row],
                    id: hash(&rows.ids[row]),
                });
            }
        }
    }

    fn add_rows(
        &self,
        is_changed: &[bool],
        labels: &Labels,
        partition: &mut Partition,
    ) -> Result<(), Failure> {
        let has_all_rows = self.comparison.store.replay.has_all_rows;
        let selected: Vec<usize> = self
            .remaining
            .iter()
            .copied()
            .filter(|row| has_all_rows || is_changed[*row])
            .collect();
        let columns = self.comparison.columns;
        let mut added = vec![Vec::with_capacity(columns.len()); selected.len()];
        for column in columns {
            let values = self.values(&column.source, &selected, is_changed, labels);
            let values = typed(&values, column.data_type).ok_or_else(|| {
                let version = self.batch.rows.version.number;
                let reason = format!(
                    "`{}` is not {} for version {version}; choose a period after that version",
                    column.name, column.data_type
                );
                Failure::invalid("replay", reason)
            })?;
            added
                .iter_mut()
                .zip(values.iter())
                .for_each(|(row, value)| row.push(value.clone()));
        }
        partition.rows.extend(added);
        Ok(())
    }

    /// A column of the result, for the selected rows.
    fn values(
        &self,
        source: &Source,
        selected: &[usize],
        is_changed: &[bool],
        labels: &Labels,
    ) -> Vec<Value> {
        let rows = &self.batch.rows;
        let side = |when: &When| match when {
            When::Before => (&self.comparison.sides.before, self.before),
            When::After => (&self.comparison.sides.after, self.after),
        };
        let each = |value: &dyn Fn(usize) -> Value| selected.iter().map(|row| value(*row)).collect();
        let of = |column: Option<&[Value]>| each(&|row| column.map_or(Value::Null, |it| it[row].clone()));
        match source {
            Source::Id => each(&|row| Value::String(rows.ids[row].clone())),
            Source::Time => each(&|row| Value::Timestamp(rows.at[row])),
            Source::Key(name) => of(logged_column(rows, name)),
            Source::Changed => each(&|row| Value::Bool(is_changed[row])),
            Source::Output(when, name) => of(Some(&self.output_or_absent(&side(when).1.outputs[0], name))),
            Source::Class(when) => of(Some(&predictions(side(when).0, &side(when).1.scores))),
            Source::Score(when) => each(&|row| number(side(when).1.scores[row])),
            Source::Version(when) => each(&|_| Value::Int64(side(when).0.version.number.cast_signed())),
            Source::Label => of(Some(&labels.values)),
            Source::Segment(index) => of(self.segment_column(*index)),
            Source::Features => each(&|row| {
                let differing = self.differences.iter().filter(|it| it.differs[row]);
                let names: Vec<Value> = differing.map(|it| Value::String(it.feature.clone())).collect();
                List::new(FEATURE_NAME, &names).map_or(Value::Null, Value::List)
            }),
        }
    }
}

fn output<'a>(outputs: &'a OutputValues, name: &str) -> Option<&'a [Value]> {
    let position = outputs.columns.iter().position(|it| it.name == name)?;
    Some(&outputs.values[position])
}

fn predictions(side: &Side, scores: &[f64]) -> Vec<Value> {
    let value = |score: &f64| match side.task.output {
        Task::Class | Task::Cluster if !score.is_nan() => Value::String(
            side.task
                .classes
                .get(*score as usize)
                .cloned()
                .unwrap_or_else(|| score.to_string()),
        ),
        _ => number(*score),
    };
    scores.iter().map(value).collect()
}

/// Whether a decision is a measurement, whose values are not counted one by one.
const fn is_number(value: &Value) -> bool {
    matches!(value, Value::Float64(_) | Value::Float32(_))
}

fn transition(before: &Value, after: &Value) -> ((String, String), Cell) {
    let pair = (text(before), text(after));
    let cell = Cell {
        is_changed: pair.0 != pair.1,
        ..Cell::default()
    };
    (pair, cell)
}

/// The transition of a numeric decision.
fn direction(before: &Value, after: &Value) -> ((&'static str, &'static str), Cell) {
    let after = match before.as_number().zip(after.as_number()) {
        Some((before, after)) if after > before => "higher",
        Some((before, after)) if after < before => "lower",
        Some(_) => "same",
        None => "other",
    };
    let cell = Cell {
        is_changed: after != "same",
        ..Cell::default()
    };
    (("any", after), cell)
}

/// The position of the first item that matches, which is added if there is none.
fn position_of<T>(items: &mut Vec<T>, matches: impl Fn(usize, &T) -> bool, new: impl FnOnce() -> T) -> usize {
    let found = items
        .iter()
        .enumerate()
        .position(|(position, it)| matches(position, it));
    found.unwrap_or_else(|| {
        items.push(new());
        items.len() - 1
    })
}
