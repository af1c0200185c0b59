//! The features of logged decisions: as they were known then, or from today's rows.
//!
//! Invariants: a logged value is used if it has the wanted definition. A feature is computed only if all its inputs are known.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use covey_datasets::dataset::{Origin, by_fingerprint};
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::{ServicePlan, ViewPlan};
use covey_state::monitoring::prediction_log::{LoggedDefinitions, ServedRows};
use covey_state::{DataType, Timestamp, Value};

use super::events;
use super::side::Side;
use super::store::Store;

/// For each row, why it cannot be replayed. A reason has no values from the log.
pub(super) struct Gaps(pub(super) Vec<Option<String>>);

/// The values of a plan's features for some logged decisions.
#[derive(Clone)]
pub(super) struct Features<'a> {
    plan: &'a ServicePlan,
    rows: &'a ServedRows,
    /// `None` for a feature that is neither logged nor needed.
    columns: Vec<Option<Cow<'a, [Value]>>>,
    is_logged: Vec<bool>,
    /// The request columns that come from the stored events.
    supplied: BTreeMap<String, Vec<Value>>,
    /// The rows for which a logged feature of a view that was read has another value as of the same time.
    pub(super) hindsight: BTreeSet<usize>,
    /// The streams and views of the computed features whose rows may lack a created time.
    pub(super) undated: BTreeSet<String>,
}

/// A feature that has other values with today's rows.
pub(super) struct Difference {
    pub(super) feature: String,
    pub(super) views: BTreeSet<String>,
    pub(super) differs: Vec<bool>,
}

impl Gaps {
    /// Keeps the first reason of a row.
    pub(super) fn add(&mut self, row: usize, reason: impl FnOnce() -> String) {
        self.0[row].get_or_insert_with(reason);
    }

    /// Whether no row remains.
    pub(super) fn is_full(&self) -> bool {
        self.0.iter().all(Option::is_some)
    }

    /// The rows without a gap.
    pub(super) fn remaining(&self) -> Vec<usize> {
        (0..self.0.len()).filter(|row| self.0[*row].is_none()).collect()
    }
}

/// For each feature, whether it is wanted or needed to compute one. The inputs of a feature that `is_known` are not needed.
pub(super) fn needed(plan: &ServicePlan, wanted: &[String], is_known: impl Fn(usize) -> bool) -> Vec<bool> {
    let mut is_needed: Vec<bool> = plan.names.iter().map(|it| wanted.contains(it)).collect();
    let first = plan.names.len() - plan.computed.len();
    for (index, computed) in plan.computed.iter().enumerate().rev() {
        if is_needed[first + index] && !is_known(first + index) {
            computed
                .positions
                .iter()
                .for_each(|input| is_needed[*input] = true);
        }
    }
    is_needed
}

impl<'a> Features<'a> {
    /// The features that these rows have logged, with these definitions.
    pub(super) fn logged(
        side: &'a Side,
        rows: &'a ServedRows,
        definitions: Option<&LoggedDefinitions>,
    ) -> Self {
        let plan = &side.plan;
        let request = plan.stored_count()..plan.stored_count() + plan.request.len();
        let origins = by_fingerprint(plan, &side.fingerprints, rows, definitions);
        let column = |(position, origin): (usize, Origin)| {
            let name = match &origin {
                Origin::Logged(name) => name,
                // Without definitions, the request has supplied all inputs.
                Origin::Redefined if definitions.is_none() && request.contains(&position) => {
                    &plan.names[position]
                }
                Origin::Redefined | Origin::Absent => return None,
            };
            typed(logged_column(rows, name)?, plan.data_types[position])
        };
        let columns: Vec<_> = origins.into_iter().enumerate().map(column).collect();
        Self {
            plan,
            rows,
            is_logged: columns.iter().map(Option::is_some).collect(),
            columns,
            supplied: BTreeMap::new(),
            hindsight: BTreeSet::new(),
            undated: BTreeSet::new(),
        }
    }

    /// A feature by its name in the plan.
    pub(super) fn column(&self, name: &str) -> Option<&[Value]> {
        let position = self.plan.names.iter().position(|it| it == name)?;
        self.columns[position].as_deref()
    }

    /// Computes the needed features that are not logged, as of each decision.
    pub(super) async fn complete(
        &mut self,
        store: &Store<'_>,
        wanted: &[String],
        gaps: &mut Gaps,
    ) -> Result<(), Failure> {
        let is_needed = needed(self.plan, wanted, |position| self.is_logged[position]);
        self.complete_needed(store, &is_needed, gaps).await
    }

    /// The same features from the rows that are known at `now`, and how they differ. A column that becomes known after its event by
    /// design, such as a label, keeps the value of the decision.
    pub(super) async fn with_current_data(
        &mut self,
        store: &Store<'_>,
        wanted: &[String],
        now: Timestamp,
        gaps: &mut Gaps,
    ) -> Result<(Self, Vec<Difference>), Failure> {
        let plan = self.plan;
        let is_needed = needed(plan, wanted, |_| false);
        self.complete_needed(store, &is_needed, gaps).await?;
        let mut is_read = vec![false; plan.names.len()];
        for view in &plan.views {
            for (position, source) in (view.first..).zip(view.sources.iter()) {
                is_read[position] = is_needed[position] && !store.is_late(view, *source);
            }
        }
        let views = views_of(plan, &is_read);
        self.supply(store, &views, &is_needed, gaps).await?;
        let times: Vec<_> = self.rows.at.iter().map(|at| (*at, now)).collect();
        let read = self.read(store, &views, &times, gaps).await?;
        let mut current = self.clone();
        for (position, values) in read.into_iter().filter(|(position, _)| is_read[*position]) {
            current.columns[position] = Some(Cow::Owned(values));
        }
        let first = plan.names.len() - plan.computed.len();
        current.columns[first..].fill(None);
        current.compute(&is_needed);
        let differences = self.differences(&current, &is_needed);
        Ok((current, differences))
    }

    async fn complete_needed(
        &mut self,
        store: &Store<'_>,
        is_needed: &[bool],
        gaps: &mut Gaps,
    ) -> Result<(), Failure> {
        let plan = self.plan;
        let is_missing: Vec<bool> = self
            .columns
            .iter()
            .zip(is_needed)
            .map(|(it, is_needed)| *is_needed && it.is_none())
            .collect();
        if !is_missing.contains(&true) {
            return Ok(());
        }
        let mut views = views_of(plan, &is_missing);
        self.undated
            .extend(views.iter().filter_map(|it| store.undated(it)));
        self.supply(store, &views, is_needed, gaps).await?;
        let rows = self.rows;
        let times: Vec<_> = rows
            .at
            .iter()
            .enumerate()
            .map(|(row, at)| (*at, rows.arrival(row).unwrap_or(*at)))
            .collect();
        self.add_witnesses(store, &mut views);
        for (position, values) in self.read(store, &views, &times, gaps).await? {
            match &self.columns[position] {
                None => self.columns[position] = Some(Cow::Owned(values)),
                Some(logged) => {
                    let remaining = gaps.remaining().into_iter();
                    self.hindsight
                        .extend(remaining.filter(|row| !logged[*row].same_bits(&values[*row])));
                }
            }
        }
        self.compute(is_needed);
        Ok(())
    }

    /// Adds the other reads of these views. Their logged values show whether the history has changed since the decisions.
    fn add_witnesses(&self, store: &Store<'_>, views: &mut Vec<&'a ViewPlan>) {
        let names: BTreeSet<&String> = views.iter().map(|it| &it.view.definition.name).collect();
        for view in &self.plan.views {
            let is_witness = names.contains(&view.view.definition.name)
                && views.iter().all(|it| it.first != view.first)
                && view.stage == 0
                && view
                    .selectors()
                    .all(|name| logged_column(self.rows, name).is_some())
                && store.has_rows(self.plan, view, &self.rows.at);
            if is_witness {
                views.push(view);
            }
        }
    }

    /// Takes the request columns that the log lacks from the stored events.
    async fn supply(
        &mut self,
        store: &Store<'_>,
        views: &[&ViewPlan],
        is_needed: &[bool],
        gaps: &mut Gaps,
    ) -> Result<(), Failure> {
        let plan = self.plan;
        let mut missing: BTreeSet<&String> = BTreeSet::new();
        for view in views {
            missing.extend(
                view.request_keys()
                    .map(|it| &it.name)
                    .filter(|it| logged_column(self.rows, it).is_none()),
            );
        }
        let is_key_input = |name: &String| views.iter().any(|view| view.key_inputs().any(|it| it == name));
        for (feature, position) in plan.request.iter().zip(plan.stored_count()..) {
            if self.columns[position].is_none() && (is_needed[position] || is_key_input(&feature.name)) {
                missing.insert(&feature.name);
            }
        }
        missing.retain(|name| !self.supplied.contains_key(*name));
        if missing.is_empty() {
            return Ok(());
        }
        let missing: Vec<&String> = missing.into_iter().collect();
        let found = events::read(store, self.rows, &missing, gaps).await?;
        for (name, values) in missing.into_iter().zip(found) {
            if let Some(index) = plan.request.iter().position(|it| it.name == *name) {
                let converted = request_values(name, &values, plan.request[index].data_type)?;
                self.columns[plan.stored_count() + index] = Some(Cow::Owned(converted));
            }
            self.supplied.insert(name.clone(), values);
        }
        Ok(())
    }

    /// Reads the features of these views, by their positions.
    async fn read(
        &self,
        store: &Store<'_>,
        views: &[&ViewPlan],
        times: &[(Timestamp, Timestamp)],
        gaps: &mut Gaps,
    ) -> Result<BTreeMap<usize, Vec<Value>>, Failure> {
        if views.is_empty() {
            return Ok(BTreeMap::new());
        }
        let nulls = vec![Value::Null; self.rows.len()];
        let mut inputs: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        for (feature, position) in self.plan.request.iter().zip(self.plan.stored_count()..) {
            let values = self.columns[position].as_deref().unwrap_or(&nulls);
            inputs.insert(feature.name.clone(), values.to_vec());
        }
        for key in views.iter().flat_map(|it| it.request_keys()) {
            let supplied = self.supplied.get(&key.name).map(Vec::as_slice);
            let values = supplied
                .or_else(|| logged_column(self.rows, &key.name))
                .unwrap_or(&nulls);
            inputs.insert(
                key.name.clone(),
                request_values(&key.name, values, key.data_type)?,
            );
        }
        // A view without keys still needs the number of rows.
        inputs.entry(String::from("covey.row")).or_insert(nulls);
        let (names, columns) = inputs.into_iter().unzip();
        let table = TableRows::new("replay", names, columns)?;
        store.read(self.plan, views, &table, times, gaps).await
    }

    /// Evaluates the needed transformations that have no values yet.
    fn compute(&mut self, is_needed: &[bool]) {
        let first = self.plan.names.len() - self.plan.computed.len();
        for (position, computed) in (first..).zip(&self.plan.computed) {
            if !is_needed[position] || self.columns[position].is_some() {
                continue;
            }
            let inputs = computed
                .positions
                .iter()
                .map(|input| self.columns[*input].as_deref());
            let inputs: Vec<&[Value]> = inputs
                .collect::<Option<_>>()
                .expect("the inputs of a needed feature are needed");
            let times = self.rows.at.iter().enumerate();
            let values = times
                .map(|(row, at)| computed.formula.compute(&inputs, row, *at))
                .collect();
            self.columns[position] = Some(Cow::Owned(values));
        }
    }

    /// The stored features that differ, and the transformations whose stored inputs were not logged.
    fn differences(&self, current: &Self, is_needed: &[bool]) -> Vec<Difference> {
        let plan = self.plan;
        let mut found = Vec::new();
        for position in (0..plan.names.len()).filter(|it| is_needed[*it]) {
            let (Some(then), Some(now)) = (&self.columns[position], &current.columns[position]) else {
                continue;
            };
            let differs: Vec<bool> = then
                .iter()
                .zip(now.iter())
                .map(|(then, now)| !then.same_bits(now))
                .collect();
            if !differs.contains(&true) {
                continue;
            }
            let mut is_input = needed(plan, &plan.names[position..=position], |_| false);
            is_input[plan.stored_count()..].fill(false);
            let has_unlogged = is_input
                .iter()
                .zip(&self.is_logged)
                .any(|(is_input, is_logged)| *is_input && !is_logged);
            if position < plan.stored_count() || (self.is_logged[position] && has_unlogged) {
                let views = views_of(plan, &is_input).into_iter();
                found.push(Difference {
                    feature: plan.names[position].clone(),
                    views: views.map(|it| it.view.definition.name.clone()).collect(),
                    differs,
                });
            }
        }
        found
    }
}

/// The views that have a selected feature, and those that supply their join keys.
fn views_of<'a>(plan: &'a ServicePlan, is_selected: &[bool]) -> Vec<&'a ViewPlan> {
    let mut keys: BTreeSet<&String> = BTreeSet::new();
    let mut views = Vec::new();
    for view in plan.views.iter().rev() {
        let mut positions = view.first..view.first + view.sources.len();
        if positions.any(|it| is_selected[it] || keys.contains(&plan.names[it])) {
            keys.extend(view.lookup_keys().map(|it| &it.name));
            views.push(view);
        }
    }
    views.reverse();
    views
}

/// A logged join key or feature.
pub(super) fn logged_column<'a>(rows: &'a ServedRows, name: &str) -> Option<&'a [Value]> {
    let mut columns = rows.keys.iter().chain(&rows.features);
    columns.find(|it| it.name == name).map(|it| it.values.as_slice())
}

/// The values in this type; `None` if one does not have it exactly. A model's own inputs are logged as numbers and strings.
pub(super) fn typed(values: &[Value], data_type: DataType) -> Option<Cow<'_, [Value]>> {
    if values
        .iter()
        .filter_map(Value::data_type)
        .all(|it| it == data_type)
    {
        return Some(Cow::Borrowed(values));
    }
    values
        .iter()
        .map(|it| it.as_type(data_type).or_else(|| it.stored_as(data_type)))
        .collect()
}

fn request_values(name: &str, values: &[Value], data_type: DataType) -> Result<Vec<Value>, Failure> {
    let mismatch = || {
        Failure::invalid(
            "replay",
            format!("`{name}` was stored with another type than {data_type}"),
        )
    };
    typed(values, data_type).map(Cow::into_owned).ok_or_else(mismatch)
}
