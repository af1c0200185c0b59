//! Serves a request with the models of an ensemble.
//!
//! Invariant: rows are counted and predictions logged only once the result is complete, and only if the caller is still waiting.

mod recording;
mod steps;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use covey_ml::Frame;
use covey_registry::inputs;
use covey_registry::readers::ensemble_reads;
use covey_registry::scorer::ModelScores;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory;
use covey_runtime::metrics::InferenceGuard;
use covey_runtime::rows::TableRows;
use covey_state::registry::{ModelVersion, VersionId};
use covey_state::serving::ensemble::{Ensemble, EnsembleStrategy};
use futures::future::try_join_all;
use tokio::time::Instant;

use super::active::{LoadedEnsemble, LoadedMember};
use super::combine::{assign_rows, gather_scores, mean};
use super::embeddings::{withheld, withhold};
use crate::replicas::queue_slot::{QueueSlot, replica_of};
use crate::replicas::replica_table::{ReplicaTable, ServedDeployment};
use crate::request::adapt::{adapt_query_by_name, check_version};
use crate::request::preparation::{self, FetchedFeatures, INPUT_BYTES, PREDICTING};
use crate::request::query::{PredictQuery, Prediction};
use crate::request::scoring::ScoreInput;
use crate::request::{failed_rows, validation};
pub(crate) use steps::run_steps;
use steps::{StepResults, with_failed_rows};

struct EnsembleRequest<'a> {
    context: &'a Context,
    replica_table: &'a ReplicaTable,
    local: &'a ServedDeployment,
    models: &'a LoadedEnsemble,
    /// Holds the memory of this attempt.
    caller: Caller,
    query: &'a PredictQuery,
}

/// The result of one ensemble member.
struct MemberResult {
    /// Its position in the ensemble.
    member: usize,
    /// The rows that it scored.
    rows: Vec<usize>,
    inputs: Arc<Frame>,
    scores: ModelScores,
    cached: u32,
    /// If any row failed, one reason per row, which is empty for successful rows.
    reasons: Vec<String>,
}

/// Predicts on this node, or fails as a single replica would.
pub(crate) async fn execute(
    context: &Context,
    replica_table: &ReplicaTable,
    caller: &Caller,
    query: &PredictQuery,
    local: &ServedDeployment,
    models: &LoadedEnsemble,
) -> Result<Prediction, Failure> {
    if query.explains() {
        let reason = "explanations are not supported for an ensemble; use a deployment with a single model";
        return Err(Failure::invalid("explain", reason));
    }
    let queue_slot = QueueSlot::acquire(context, (&models.spec.name, local), query)?;
    let guard = InferenceGuard::begin(&models.members[0].meter);
    let request = EnsembleRequest {
        context,
        replica_table,
        local,
        models,
        caller: caller.attempt(),
        query,
    };
    let result = request.validate_and_predict(caller, queue_slot).await;
    guard.finish(&result, context.clock.now());
    result
}

/// The result for zero rows.
fn empty_prediction(context: &Context, models: &LoadedEnsemble) -> Prediction {
    let parameters = models
        .members
        .iter()
        .flat_map(|it| it.loaded.version.spec.parameters());
    Prediction {
        parameters: parameters.cloned().collect(),
        ..Prediction::empty(&models.members[0].loaded, context.groups.node())
    }
}

impl EnsembleRequest<'_> {
    /// Predicts only the valid rows, if the request is in row-by-row mode.
    async fn validate_and_predict(
        self,
        caller: &Caller,
        queue_slot: QueueSlot<'_>,
    ) -> Result<Prediction, Failure> {
        let context = self.context;
        let models = self.models;
        let query = self.query;
        check_version(query, &models.combined)?;
        if !query.row_by_row {
            return self.predict(caller, queue_slot).await;
        }
        let validated = validation::validate_rows(context, caller, query, &models.combined).await?;
        let result = match validated.valid_query(query) {
            Some(valid) => {
                let request = EnsembleRequest {
                    query: &valid,
                    ..self
                };
                request.predict(caller, queue_slot).await?
            }
            None => empty_prediction(context, models),
        };
        Ok(validated.scatter(result))
    }

    async fn predict(self, caller: &Caller, queue_slot: QueueSlot<'_>) -> Result<Prediction, Failure> {
        let context = self.context;
        let now = self.context.clock.now();
        let adapted = adapt_query_by_name(context, &self.caller, self.query, &self.models.combined).await?;
        let request = EnsembleRequest {
            query: &adapted,
            ..self
        };
        let widths = request
            .models
            .members
            .iter()
            .map(|part| part.loaded.version.spec.signature.len());
        let values = request.query.rows.len() as u64 * widths.sum::<usize>() as u64;
        request
            .caller
            .reserve(&context.memory.requests, PREDICTING, values * INPUT_BYTES)?;
        let read = request.fetch_features(&request.models.combined).await?;
        let is_logged = request.is_logged();
        if is_logged {
            let copies = memory::estimate_table(request.query.rows.len(), read.features.names().len());
            request
                .caller
                .reserve(&context.memory.requests, PREDICTING, copies)?;
        }
        let slot = Arc::clone(&queue_slot.reservation.replica_slot);
        let mut primary_slot = Some(queue_slot);
        let StepResults {
            features,
            steps,
            failed,
        } = request.score_steps(read.features.into_owned()).await?;
        let finals = request.score_final_models(&features, &mut primary_slot).await?;
        drop(primary_slot);
        let finals = with_failed_rows(finals, &failed);
        let mut prediction = request.combine(&finals);
        prediction.key_digests =
            crate::recording::receipt_keys::read_by(request.query, read.plan.as_deref(), &features);
        if let Some(outputs) = &request.models.outputs {
            let features = (read.plan.as_deref(), &features);
            outputs.apply(
                context,
                &request.caller,
                (request.query, now),
                features,
                &mut prediction,
            )?;
        }
        let features = if is_logged || request.query.return_features {
            withhold(features, &withheld(context, request.models))
        } else {
            features
        };
        if Instant::now() < caller.deadline {
            let rows = failed_rows::count_succeeded(request.query.rows.len(), &prediction.reasons);
            slot.predictions.fetch_add(rows, Ordering::Relaxed);
            request.count(now, &steps, &finals, read.plan.as_deref(), &prediction.reasons);
            if is_logged {
                request.log(now, &finals, read.plan.as_deref(), &features, &mut prediction);
            }
        }
        if request.query.return_features || prediction.output_values.is_some() {
            caller.adopt(&request.caller);
            prediction.add_origin(request.models.combined.spec.pinned_service());
        }
        Ok(Prediction {
            read_point: read.read_point,
            features: request.query.return_features.then_some(features),
            ..prediction
        })
    }

    /// Reads the inputs of `version`, which is the combined version or a part of it, if the models may use them.
    async fn fetch_features(&self, version: &ModelVersion) -> Result<FetchedFeatures<'_>, Failure> {
        let read = preparation::fetch_features(self.context, &self.caller, self.query, version).await?;
        if read.plan.is_some() {
            let models = self.models;
            let service = version.spec.pinned_service();
            let name = &models.spec.name;
            models.access.check(self.context, &self.caller, name, |catalog| {
                let readers = models.members.iter().map(|it| &it.loaded.reader);
                ensemble_reads(catalog, service, self.ensemble(), readers.enumerate())
            })?;
        }
        Ok(read)
    }

    fn ensemble(&self) -> &Ensemble {
        let ensemble = self.models.spec.ensemble.as_ref();
        ensemble.expect("a loaded ensemble has an ensemble spec")
    }

    /// Scores the models that follow the steps. `primary_slot` is the queue slot of the primary model.
    async fn score_final_models(
        &self,
        features: &TableRows,
        primary_slot: &mut Option<QueueSlot<'_>>,
    ) -> Result<Vec<MemberResult>, Failure> {
        let steps = self.ensemble().steps.len();
        let rows = features.len();
        let assigned: BTreeMap<usize, Vec<usize>> = match &self.ensemble().choice {
            EnsembleStrategy::Own => [(0, (0..rows).collect())].into(),
            EnsembleStrategy::Average { others, .. } => (0..=others.len())
                .map(|model| (model, (0..rows).collect()))
                .collect(),
            EnsembleStrategy::Switch { feature, cases } => {
                let values = features.column(feature).ok_or_else(|| {
                    let reason = format!(
                        "column `{feature}` is missing; given: {}",
                        features.quoted_names()
                    );
                    Failure::invalid("rows", reason)
                })?;
                assign_rows(values, cases, &self.models.spec.primary())
            }
        };
        let scored = assigned.into_iter().map(|(model, rows)| match model {
            0 => self.score(0, primary_slot.take(), features, Some(rows)),
            model => self.score(steps + model, None, features, Some(rows)),
        });
        try_join_all(scored.collect::<Vec<_>>()).await
    }

    /// Scores the given rows, or all rows, with one model.
    async fn score(
        &self,
        member: usize,
        queue_slot: Option<QueueSlot<'_>>,
        features: &TableRows,
        rows: Option<Vec<usize>>,
    ) -> Result<MemberResult, Failure> {
        let LoadedMember { entry, loaded, meter } = &self.models.members[member];
        let local;
        let mut queue_slot = match queue_slot {
            Some(queue_slot) => queue_slot,
            None => {
                let found = self.replica_table.local(entry);
                local = found.ok_or_else(|| Failure::unavailable(replica_of(entry)))?;
                QueueSlot::acquire(self.context, (entry, &local), self.query)?
            }
        };
        // The ensemble may be older than the replica's current version.
        queue_slot.loaded = Arc::clone(loaded);
        queue_slot.meter = Arc::clone(meter);
        let spec = &loaded.version.spec;
        let started = Instant::now();
        let rows = rows.unwrap_or_else(|| (0..features.len()).collect());
        let inputs = if rows.len() == features.len() {
            inputs::frame(spec, features)?
        } else {
            inputs::frame(spec, &features.select(&rows))?
        };
        let inputs = Arc::new(loaded.model.as_read(inputs));
        let input = ScoreInput {
            inputs: Arc::clone(&inputs),
            // Later models treat a step's missing prediction as a missing input.
            row_by_row: self.query.row_by_row || self.is_step(member),
            input_time: started.elapsed(),
            metadata: None,
        };
        // The requests of the deployment itself are counted as a whole.
        let guard = (*entry != self.models.spec.name).then(|| InferenceGuard::begin(meter));
        let scored = queue_slot
            .score(&self.caller, input, self.query.parameters())
            .await;
        if let Some(guard) = guard {
            guard.finish(&scored, self.context.clock.now());
        }
        let scored = scored?;
        Ok(MemberResult {
            member,
            rows,
            inputs,
            scores: scored.scores,
            cached: scored.cached,
            reasons: scored.reasons,
        })
    }

    fn is_step(&self, member: usize) -> bool {
        (1..=self.ensemble().steps.len()).contains(&member)
    }

    /// Combines the members' results into one prediction, recording which version produced it.
    fn combine(&self, finals: &[MemberResult]) -> Prediction {
        let prediction = empty_prediction(self.context, self.models);
        let rows = self.query.rows.len();
        let width = prediction.outputs.len();
        let cached = finals.iter().map(|answered| answered.cached);
        let prediction = Prediction {
            cached: cached.sum(),
            reasons: merge_reasons(rows, finals),
            ..prediction
        };
        let id = |answered: &MemberResult| self.models.members[answered.member].loaded.id.clone();
        let versions: Vec<VersionId> = finals.iter().map(id).collect();
        if let EnsembleStrategy::Average { weight, others } = &self.ensemble().choice {
            let weights = std::iter::once(*weight).chain(others.iter().map(|other| other.weight));
            let parts: Vec<(f64, &ModelScores)> = weights
                .zip(finals.iter().map(|answered| &answered.scores))
                .collect();
            return Prediction {
                scores: mean(&parts, width, prediction.classes),
                served_by: versions,
                ..prediction
            };
        }
        let parts = finals
            .iter()
            .map(|answered| (answered.rows.as_slice(), &answered.scores));
        let scores = gather_scores(rows, width, parts);
        if let [only] = versions.as_slice() {
            return Prediction {
                scores,
                model: only.model.clone(),
                version: only.number,
                ..prediction
            };
        }
        let mut answered = vec![0; rows];
        for (index, part) in (0..).zip(finals) {
            part.rows.iter().for_each(|row| answered[*row] = index);
        }
        Prediction {
            scores,
            served_by: versions,
            row_versions: answered,
            ..prediction
        }
    }
}

/// The error reason for each row, if any row failed.
fn merge_reasons(rows: usize, results: &[MemberResult]) -> Vec<String> {
    let mut all = Vec::new();
    for result in results.iter().filter(|result| !result.reasons.is_empty()) {
        all.resize(rows, String::new());
        for (row, reason) in result.rows.iter().zip(&result.reasons) {
            if all[*row].is_empty() {
                all[*row].clone_from(reason);
            }
        }
    }
    all
}
