//! Runs the steps of an ensemble, and adds their outputs to the features.
//!
//! Invariant: a vector is null only if all inputs of its step are. If the step fails for any other row, that row fails, because a
//! later model would otherwise return the same prediction for every text.

use std::borrow::Cow;
use std::collections::BTreeSet;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::Value;
use covey_state::registry::{SignatureField, embedding};

use super::{EnsembleRequest, MemberResult};
use crate::replicas::queue_slot::replica_of;
use crate::request::failed_rows;
use crate::request::query::PredictQuery;

pub(super) struct StepResults {
    /// The features, with one column per step.
    pub(super) features: TableRows,
    pub(super) steps: Vec<MemberResult>,
    /// If a vector step failed for any row, one reason per row, which is empty for the others.
    pub(super) failed: Vec<String>,
}

/// Runs only the steps of a deployment, with its replica on this node. Returns the features that they read, and one column per step.
/// The rows need only the inputs of the steps. Nothing is counted or logged.
pub(crate) async fn run_steps(
    context: &Context,
    caller: &Caller,
    query: &PredictQuery,
) -> Result<TableRows, Failure> {
    let replica_table = crate::replica_table(context).await?;
    let unavailable = || Failure::unavailable(replica_of(&query.deployment));
    let local = replica_table
        .current(&context.control.current(), &query.deployment)
        .ok_or_else(unavailable)?;
    let models = local.routing.ensemble().ok_or_else(unavailable)?;
    let request = EnsembleRequest {
        context,
        replica_table: &replica_table,
        local: &local,
        models: &models,
        caller: caller.attempt(),
        query,
    };
    let steps = &models.members[1..=request.ensemble().steps.len()];
    let is_read = |field: &SignatureField| {
        let mut versions = steps.iter().map(|step| &step.loaded.version);
        versions.any(|version| version.spec.signature.contains(field))
    };
    let mut version = models.combined.clone();
    version.spec.signature.retain(is_read);
    let features = match version.spec.service {
        Some(_) => request.fetch_features(&version).await?.features,
        None => Cow::Borrowed(&query.rows),
    };
    let results = request.score_steps(features.into_owned()).await?;
    match failed_rows::first_error(&results.failed) {
        Some(error) => Err(error),
        None => Ok(results.features),
    }
}

impl EnsembleRequest<'_> {
    /// Scores the steps in order. Unless the request is in row-by-row mode, a failed vector step fails it.
    pub(super) async fn score_steps(&self, mut features: TableRows) -> Result<StepResults, Failure> {
        let mut steps = Vec::new();
        let mut failed = Vec::new();
        for (index, step) in self.ensemble().steps.iter().enumerate() {
            let loaded = &self.models.members[index + 1].loaded;
            let Some(dimension) = embedding::dimension(loaded.model.outputs()) else {
                let result = self.score(index + 1, None, &features, None).await?;
                let values = result.scores.predictions.iter();
                let values =
                    values.map(|score| if score.is_nan() { Value::Null } else { Value::Float64(*score) });
                features = features.with_column(&step.input, values.collect())?;
                steps.push(result);
                continue;
            };
            let inputs = input_columns(&loaded.version.spec.signature, &features);
            let rows = distinct_rows(&inputs, features.len());
            let result = self.score(index + 1, None, &features, Some(rows)).await?;
            let vectors = embedding::values(&result.scores.outputs, dimension);
            let mut values = Vec::with_capacity(features.len());
            for row in 0..features.len() {
                let scored = result.rows.partition_point(|first| *first <= row) - 1;
                if vectors[scored].is_null() && inputs.iter().any(|column| !column[row].is_null()) {
                    let reason = result.reasons.get(scored).filter(|reason| !reason.is_empty());
                    let reason = reason.map_or("the vector is not finite", String::as_str);
                    failed.resize(features.len(), String::new());
                    failed[row] = format!("step `{}` failed: {reason}", step.input);
                }
                values.push(vectors[scored].clone());
            }
            features = replace_column(features, &step.input, values)?;
            steps.push(result);
        }
        if !self.query.row_by_row
            && let Some(error) = failed_rows::first_error(&failed)
        {
            return Err(error);
        }
        Ok(StepResults {
            features,
            steps,
            failed,
        })
    }
}

/// Removes the predictions of the rows that have a reason in `failed`.
pub(super) fn with_failed_rows(mut results: Vec<MemberResult>, failed: &[String]) -> Vec<MemberResult> {
    if failed.is_empty() {
        return results;
    }
    for result in &mut results {
        let count = result.rows.len();
        let width = result.scores.outputs.len() / count.max(1);
        result.reasons.resize(count, String::new());
        for (index, row) in result.rows.iter().enumerate() {
            if !failed[*row].is_empty() {
                result.reasons[index].clone_from(&failed[*row]);
                result.scores.predictions[index] = f64::NAN;
                result.scores.outputs[index * width..(index + 1) * width].fill(f64::NAN);
            }
        }
    }
    results
}

/// The columns that a model reads.
fn input_columns<'a>(signature: &[SignatureField], features: &'a TableRows) -> Vec<&'a [Value]> {
    let names = signature
        .iter()
        .flat_map(|field| [field.name.as_str(), field.feature()]);
    let names: BTreeSet<&str> = names.collect();
    let columns = names.into_iter().filter_map(|name| features.column(name));
    columns.collect()
}

/// The rows that differ from their predecessor. The candidates of a recommendation share one query, which is embedded once.
fn distinct_rows(columns: &[&[Value]], rows: usize) -> Vec<usize> {
    let differs = |row: &usize| *row == 0 || columns.iter().any(|column| column[*row] != column[*row - 1]);
    (0..rows).filter(differs).collect()
}

/// Adds a column, or replaces the stored vector of that name.
fn replace_column(features: TableRows, name: &str, values: Vec<Value>) -> Result<TableRows, Failure> {
    let Some(position) = features.names().iter().position(|existing| existing == name) else {
        return features.with_column(name, values);
    };
    let (names, mut columns) = features.into_parts();
    columns[position] = values;
    TableRows::new("rows", names, columns)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_skipped_only_if_all_inputs_repeat() {
        let first = [1, 1, 1, 2, 1].map(Value::Int64);
        let second = [7, 7, 8, 8, 8].map(Value::Int64);
        assert_eq!(distinct_rows(&[&first[..], &second[..]], 5), [0, 2, 3, 4]);
    }
}
