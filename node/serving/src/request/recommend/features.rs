//! The features of a recommendation: one value for those that all candidates share, and a column for the others.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use covey_features::consistency::ReadPoints;
use covey_features::online;
use covey_ml::Frame;
use covey_registry::inputs;
use covey_runtime::error::Failure;
use covey_runtime::memory;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::Value;
use covey_state::registry::{SignatureField, VersionSpec};
use covey_state::serving::retrieval::FILTER_NAME;
use covey_state::value::FeatureKind;

use super::ranking::RankRequest;
use crate::request::preparation::PREDICTING;

/// Features and request columns by name.
#[derive(Default)]
pub(super) struct Features {
    shared: HashMap<String, Value>,
    /// Has one row per eligible candidate.
    per_item: HashMap<String, Vec<Value>>,
    eligible: usize,
    /// The oldest log position at which each group was read, and the largest staleness.
    pub(super) read_point: ReadPoints,
}

impl Features {
    /// Reads the shared features of the request's row.
    pub(super) async fn read_shared(
        request: RankRequest<'_>,
        plan: &Arc<ServicePlan>,
        row: &TableRows,
    ) -> Result<Self, Failure> {
        let mut features = Self::default();
        let (names, columns) = features.read(request, plan, row).await?.into_parts();
        let given = row.names().iter().cloned().zip(row.columns().iter().cloned());
        for (name, mut column) in given.chain(names.into_iter().zip(columns)) {
            features.share(name, column.pop().unwrap_or(Value::Null));
        }
        Ok(features)
    }

    /// Reads the other features of these candidates, and keeps those that pass the filter. As in SQL, a null does not pass.
    pub(super) async fn add_eligible(
        &mut self,
        request: RankRequest<'_>,
        plan: &Arc<ServicePlan>,
        items: Vec<Value>,
    ) -> Result<(), Failure> {
        let item = &request.retrieval.item;
        let count = items.len();
        let mut names = vec![item.clone()];
        let mut columns = vec![items];
        for name in plan.inputs() {
            if let Some(column) = self.repeated(request, name, count)? {
                names.push(name.to_owned());
                columns.push(column);
            }
        }
        let rows = TableRows::new("features", names, columns)?;
        let found = self.read(request, plan, &rows).await?;
        let passes: Vec<bool> = match found.column(FILTER_NAME) {
            Some(results) => results.iter().map(|it| *it == Value::Bool(true)).collect(),
            None => vec![true; count],
        };
        let passed = passes.iter().filter(|passes| **passes).count();
        let items = (item.clone(), rows.into_parts().1.swap_remove(0));
        let (names, columns) = found.into_parts();
        // Request features are copies of columns that are already known.
        let is_new = |name: &String| plan.request.iter().all(|feature| feature.name != *name);
        let read = names.into_iter().zip(columns).filter(|(name, _)| is_new(name));
        for (name, mut column) in read.chain([items]) {
            if passed < count {
                let mut passes = passes.iter();
                column.retain(|_| passes.next() == Some(&true));
            }
            let known = self.per_item.entry(name).or_default();
            if known.is_empty() {
                *known = column;
            } else {
                known.append(&mut column)
            }
        }
        self.eligible += passed;
        Ok(())
    }

    async fn read(
        &mut self,
        request: RankRequest<'_>,
        plan: &Arc<ServicePlan>,
        rows: &TableRows,
    ) -> Result<TableRows, Failure> {
        let read = (
            rows,
            request.query.as_of.clone(),
            request.query.consistency.clone(),
        );
        let context = request.context;
        let caller = request.caller;
        let mut found = online::read_planned(context, caller, Arc::clone(plan), read).await?;
        let views = || covey_features::completeness::views_of(plan);
        let entry = &request.query.deployment;
        crate::request::staleness::check(context, caller, entry, views, &mut found.read_point).await?;
        self.add_read_point(found.read_point);
        Ok(found.features)
    }

    /// Records the log positions of one more read.
    pub(super) fn add_read_point(&mut self, point: ReadPoints) {
        self.read_point.merge(point, u64::min);
    }

    /// Sets a value for all candidates.
    pub(super) fn share(&mut self, name: String, value: Value) {
        self.shared.insert(name, value);
    }

    /// A shared value; null if there is none.
    pub(super) fn shared(&self, name: &str) -> &Value {
        self.shared.get(name).unwrap_or(&Value::Null)
    }

    /// The number of candidates that passed the filter.
    pub(super) const fn eligible(&self) -> usize {
        self.eligible
    }

    /// A shared value as a column; `None` if there is no such value.
    fn repeated(
        &self,
        request: RankRequest<'_>,
        name: &str,
        rows: usize,
    ) -> Result<Option<Vec<Value>>, Failure> {
        let Some(value) = self.shared.get(name) else {
            return Ok(None);
        };
        let bytes = memory::estimate_table(rows, 1) + memory::estimate_strings([value]) * rows as u64;
        request
            .caller
            .reserve(&request.context.memory.requests, PREDICTING, bytes)?;
        Ok(Some(vec![value.clone(); rows]))
    }

    /// A model's inputs for the eligible candidates. Their columns are moved into a table and back instead of being copied.
    pub(super) fn frame(&mut self, request: RankRequest<'_>, spec: &VersionSpec) -> Result<Frame, Failure> {
        let mut known = BTreeSet::new();
        let mut names = Vec::new();
        let mut columns = Vec::new();
        let constant = |field: &SignatureField| {
            let is_shared_number = field.kind == FeatureKind::Numeric
                && field.feature() == field.name
                && !self.per_item.contains_key(&field.name);
            if is_shared_number { self.shared.get(&field.name) } else { None }
        };
        let constants: Vec<Option<&Value>> = spec.signature.iter().map(constant).collect();
        let varying = spec
            .signature
            .iter()
            .zip(&constants)
            .filter(|(_, constant)| constant.is_none());
        let features = varying.map(|(field, _)| field.feature());
        for name in features.filter(|name| known.insert(*name)) {
            let column = match self.per_item.get_mut(name) {
                Some(column) => Some(std::mem::take(column)),
                None => self.repeated(request, name, self.eligible)?,
            };
            if let Some(column) = column {
                names.push(name.to_owned());
                columns.push(column);
            }
        }
        let table = TableRows::new("features", names, columns)?;
        let frame = inputs::frame_with_constants(spec, &table, self.eligible, &constants);
        let (names, columns) = table.into_parts();
        for (name, column) in names.iter().zip(columns) {
            if let Some(moved) = self.per_item.get_mut(name) {
                *moved = column;
            }
        }
        frame
    }

    /// The named columns for these eligible candidates. Unknown names are left for the table's reader to report.
    pub(super) fn table(
        &self,
        request: RankRequest<'_>,
        names: &[&str],
        rows: &[usize],
    ) -> Result<TableRows, Failure> {
        let mut bytes = memory::estimate_table(rows.len(), names.len());
        for name in names {
            bytes += match self.per_item.get(*name) {
                Some(column) => memory::estimate_strings(rows.iter().map(|row| &column[*row])),
                None => memory::estimate_strings([self.shared(name)]) * rows.len() as u64,
            };
        }
        request
            .caller
            .reserve(&request.context.memory.requests, PREDICTING, bytes)?;
        let column = |name: &&str| {
            let values: Vec<Value> = match self.per_item.get(*name) {
                Some(column) => rows.iter().map(|row| column[*row].clone()).collect(),
                None => vec![self.shared.get(*name)?.clone(); rows.len()],
            };
            Some(((*name).to_owned(), values))
        };
        let (names, columns) = names.iter().filter_map(column).unzip();
        TableRows::new("features", names, columns)
    }
}
