//! Computes the features that a prediction has not logged, as of its event time and its arrival.
//!
//! Invariant: a feature is computed only if all its inputs are known, because a null in their place could give another value.

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_features::lookup::{ReadTimes, Times};
use covey_features::{retention, snapshot};
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::{ServicePlan, ViewPlan};
use covey_state::entity::JoinKey;
use covey_state::monitoring::prediction_log::ServedRows;
use covey_state::time_span::DAY;
use covey_state::{Timestamp, Value};

use super::origins::Origin;
use crate::dataset::inputs::Build;
use crate::dataset::with_step_deadline;

/// Rows that expire within this time of a build's start are not relied on.
const RETENTION_MARGIN_MICROS: i64 = DAY;

/// Why a feature of an example is null.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Gap {
    Redefined,
    /// The prediction lacks it, and the set computes nothing.
    Unlogged,
    /// It is a request feature, or needs a join key or request feature, that the prediction lacks.
    Input,
    /// Its view no longer has the rows for that time, or does not have them yet.
    Rows,
}

/// Examples whose features are being collected.
#[derive(Default)]
pub(super) struct Examples {
    /// The event time and the arrival time of each.
    pub(super) times: Vec<(Timestamp, Timestamp)>,
    /// The join keys, by name.
    pub(super) keys: BTreeMap<String, Vec<Value>>,
    /// The features in vector order; `None` for a value that must be computed.
    pub(super) features: Vec<Vec<Option<Value>>>,
}

/// Knows what a training set can compute.
pub(super) struct Recomputer {
    /// For each view of the service, a plan that reads only it, by join keys that are named after their positions.
    views: Vec<Arc<ServicePlan>>,
}

impl Recomputer {
    pub(super) fn new(plan: &ServicePlan) -> Self {
        let alone = |view: &ViewPlan| {
            let features = view.first..view.first + view.sources.len();
            let key = |(position, key): (usize, &JoinKey)| JoinKey {
                name: position.to_string(),
                data_type: key.data_type,
            };
            let keys = view.keys.iter().enumerate().map(key).collect();
            Arc::new(ServicePlan {
                service: Arc::clone(&plan.service),
                names: plan.names[features.clone()].to_vec(),
                data_types: plan.data_types[features].to_vec(),
                views: vec![ViewPlan {
                    keys,
                    computed_keys: Vec::new(),
                    first: 0,
                    stage: 0,
                    ..view.clone()
                }],
                ..ServicePlan::default()
            })
        };
        Self {
            views: plan.views.iter().map(alone).collect(),
        }
    }

    /// For each feature of a prediction for the time `at`, why it is null; `None` if it is logged or can be computed.
    pub(super) fn gaps(
        &self,
        build: Build<'_>,
        rows: &ServedRows,
        origins: &[Origin],
        at: Timestamp,
    ) -> Vec<Option<Gap>> {
        let plan = &build.inputs.plan;
        let pinned = &build.inputs.pinned;
        let gap = |origin: &Origin| match origin {
            Origin::Logged(_) => None,
            Origin::Redefined => Some(Gap::Redefined),
            Origin::Absent if build.spec.recompute => Some(Gap::Input),
            Origin::Absent => Some(Gap::Unlogged),
        };
        let mut gaps: Vec<Option<Gap>> = origins.iter().map(gap).collect();
        if !build.spec.recompute || gaps.iter().all(Option::is_none) {
            return gaps;
        }
        let Some(started) = pinned.pinned_at else {
            return gaps;
        };
        // What is computed from a request column would reveal it, also if only the serving service marks it as PII.
        let is_masked = |name: &String| pinned.masked.contains(name);
        let times = ReadTimes {
            times: Times::One(at),
            cutoff: pinned.cutoff,
        };
        for (view, alone) in plan.views.iter().zip(&self.views) {
            let is_logged = |name: &String| rows.keys.iter().chain(&rows.features).any(|it| it.name == *name);
            let has_keys = view
                .request_keys()
                .all(|key| is_logged(&key.name) && !is_masked(&key.name));
            let is_known = |name: &String| {
                let position = plan.names.iter().position(|it| it == name);
                position.is_some_and(|it| gaps[it].is_none()) && !is_masked(name)
            };
            let has_keys = has_keys && view.key_inputs().all(is_known);
            let has_rows = at <= started
                && retention::check(alone, &times, 0..1, started.plus_micros(RETENTION_MARGIN_MICROS))
                    .is_ok();
            let of_lookups = view
                .lookup_keys()
                .find_map(|key| gaps[plan.names.iter().position(|it| *it == key.name)?]);
            let cause = if !has_keys {
                Some(Gap::Input)
            } else if of_lookups.is_none() && !has_rows {
                Some(Gap::Rows)
            } else {
                of_lookups
            };
            for gap in &mut gaps[view.first..][..view.sources.len()] {
                *gap = gap.and(cause);
            }
        }
        for (position, computed) in (plan.names.len() - plan.computed.len()..).zip(&plan.computed) {
            let cause = |input: &usize| match gaps[*input] {
                None if is_masked(&plan.names[*input]) => Some(Gap::Input),
                gap => gap,
            };
            gaps[position] = gaps[position].and(computed.positions.iter().find_map(cause));
        }
        gaps
    }

    /// The features of the examples, with the missing values computed.
    pub(super) async fn complete(
        &self,
        build: Build<'_>,
        mut examples: Examples,
    ) -> Result<Vec<Vec<Value>>, Failure> {
        let plan = &build.inputs.plan;
        let mut complete = Vec::<Vec<Value>>::with_capacity(examples.features.len());
        let computed_keys: Vec<_> = plan
            .views
            .iter()
            .map(|it| computed_keys(plan, it, &examples))
            .collect();
        let mut pending = std::mem::take(&mut examples.features).into_iter();
        let or_null =
            |column: Vec<Option<Value>>| column.into_iter().map(|it| it.unwrap_or(Value::Null)).collect();
        for ((view, alone), computed) in plan.views.iter().zip(&self.views).zip(&computed_keys) {
            let mut columns: Vec<Vec<Option<Value>>> = pending.by_ref().take(view.sources.len()).collect();
            let values_of =
                |key: &JoinKey| match plan.names[..complete.len()].iter().position(|it| *it == key.name) {
                    Some(position) => complete[position].as_slice(),
                    None => examples.keys[&key.name].as_slice(),
                };
            let keys = view.keys.iter().enumerate();
            let keys = keys.map(|(position, key)| {
                computed
                    .get(&position)
                    .map_or_else(|| values_of(key), Vec::as_slice)
            });
            let keys: Vec<&[Value]> = keys.collect();
            read_view(build, alone, &keys, &examples.times, &mut columns).await?;
            complete.extend(columns.into_iter().map(or_null));
        }
        complete.extend(pending.by_ref().take(plan.request.len()).map(or_null));
        for (computed, column) in plan.computed.iter().zip(pending) {
            let inputs: Vec<&[Value]> = computed
                .positions
                .iter()
                .map(|it| complete[*it].as_slice())
                .collect();
            let value = |(row, logged): (usize, Option<Value>)| {
                logged.unwrap_or_else(|| computed.formula.compute(&inputs, row, examples.times[row].0))
            };
            let values = column.into_iter().enumerate().map(value).collect();
            complete.push(values);
        }
        Ok(complete)
    }
}

/// The values of a view's computed join keys, by their positions. A key is null if the log lacks one of its inputs.
fn computed_keys(plan: &ServicePlan, view: &ViewPlan, examples: &Examples) -> BTreeMap<usize, Vec<Value>> {
    let mut keys = BTreeMap::new();
    for key in &view.computed_keys {
        let value = |(row, (at, _)): (usize, &(Timestamp, Timestamp))| {
            let input = |name: &String| {
                let position = plan.names.iter().position(|it| it == name)?;
                examples.features[position][row]
                    .as_ref()
                    .map(std::slice::from_ref)
            };
            let inputs: Option<Vec<&[Value]>> = key.formula.inputs.iter().map(input).collect();
            inputs.map_or(Value::Null, |it| key.formula.compute(&it, 0, *at))
        };
        keys.insert(
            key.position,
            examples.times.iter().enumerate().map(value).collect(),
        );
    }
    keys
}

/// Reads the missing values of one view's features. They stay missing for an example with a null key.
async fn read_view(
    build: Build<'_>,
    plan: &Arc<ServicePlan>,
    keys: &[&[Value]],
    times: &[(Timestamp, Timestamp)],
    columns: &mut [Vec<Option<Value>>],
) -> Result<(), Failure> {
    let is_needed = |row: &usize| {
        columns.iter().any(|it| it[*row].is_none()) && keys.iter().all(|it| !it[*row].is_null())
    };
    let rows: Vec<usize> = (0..times.len()).filter(is_needed).collect();
    if rows.is_empty() {
        return Ok(());
    }
    let declared = &plan.views[0].keys;
    let select = |(values, key): (&&[Value], &JoinKey)| {
        let typed = |row: &usize| {
            values[*row]
                .stored_as(key.data_type)
                .unwrap_or_else(|| values[*row].clone())
        };
        rows.iter().map(typed).collect()
    };
    let names = declared.iter().map(|key| key.name.clone()).collect();
    let table = TableRows::new(
        "spine.served",
        names,
        keys.iter().zip(declared).map(select).collect(),
    )?;
    let step = with_step_deadline(build.caller);
    let times = Times::Arrivals(rows.iter().map(|row| times[*row]).collect());
    let read = snapshot::read(
        build.ctx,
        &step,
        plan,
        &build.inputs.pinned.log_indexes,
        table,
        times,
    )
    .await?;
    for (column, values) in columns.iter_mut().zip(read) {
        for (row, value) in rows.iter().zip(values) {
            column[*row].get_or_insert(value);
        }
    }
    Ok(())
}
