//! The features of a recommendation: one value for those that all candidates share, and a column for the others.

use std::collections::HashMap;
use std::sync::Arc;

use covey_features::consistency::ReadPoints;
use covey_features::online;
use covey_runtime::error::Failure;
use covey_runtime::memory;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::Value;
use covey_state::retrieval::FILTER_NAME;

use super::ranking::RankRequest;
use crate::preparation::PREDICTING;

/// Features and request columns by name.
#[derive(Default)]
pub(super) struct Features {
    shared: HashMap<String, Value>,
    per_item: HashMap<String, Vec<Value>>,
    candidates: usize,
    /// The oldest log position at which each group was read, and the largest staleness.
    pub(super) read_point: ReadPoints,
}

impl Features {
    /// Reads the shared features of the request's row.
    pub(super) async fn read_shared(
        request: RankRequest<'_>,
        plan: &Arc<ServicePlan>,
    ) -> Result<Self, Failure> {
        let mut features = Self::default();
        let row = &request.query.rows;
        let (names, columns) = features.read(request, plan, row).await?.into_parts();
        let given = row.names().iter().cloned().zip(row.columns().iter().cloned());
        for (name, mut column) in given.chain(names.into_iter().zip(columns)) {
            features.share(name, column.pop().unwrap_or(Value::Null));
        }
        Ok(features)
    }

    /// Reads the other features of these candidates.
    pub(super) async fn read_per_item(
        &mut self,
        request: RankRequest<'_>,
        plan: &Arc<ServicePlan>,
        items: Vec<Value>,
    ) -> Result<(), Failure> {
        self.candidates = items.len();
        self.per_item.insert(request.retrieval.item.clone(), items);
        let all: Vec<usize> = (0..self.candidates).collect();
        let rows = self.table(request, &plan.inputs(), &all)?;
        let (names, columns) = self.read(request, plan, &rows).await?.into_parts();
        // Request features are copies of columns that are already known.
        let is_new = |name: &String| plan.request.iter().all(|feature| feature.name != *name);
        let read = names.into_iter().zip(columns);
        self.per_item.extend(read.filter(|(name, _)| is_new(name)));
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
        let found = online::read_planned(request.context, request.caller, Arc::clone(plan), read).await?;
        self.add_read_point(found.read_point);
        Ok(found.features)
    }

    /// Records the log positions of one more read.
    pub(super) fn add_read_point(&mut self, point: ReadPoints) {
        for (group, index) in point.positions {
            let oldest = self.read_point.positions.entry(group).or_insert(index);
            *oldest = index.min(*oldest);
        }
        self.read_point.staleness = self.read_point.staleness.max(point.staleness);
    }

    /// Sets a value for all candidates.
    pub(super) fn share(&mut self, name: String, value: Value) {
        self.shared.insert(name, value);
    }

    /// A shared value; null if there is none.
    pub(super) fn shared(&self, name: &str) -> &Value {
        self.shared.get(name).unwrap_or(&Value::Null)
    }

    /// The numbers of the candidates that pass the filter. As in SQL, a null does not pass.
    pub(super) fn eligible(&self) -> Vec<usize> {
        let passes = self.per_item.get(FILTER_NAME);
        let is_eligible = |row: &usize| passes.is_none_or(|passes| passes[*row] == Value::Bool(true));
        (0..self.candidates).filter(is_eligible).collect()
    }

    /// The named columns for these candidates. Unknown names are left for the table's reader to report.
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
