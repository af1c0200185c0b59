//! Serves a recommendation with one model version, on the node of its replica.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use covey_features::consistency::ReadPoints;
use covey_features::{online, retention};
use covey_ml::Output;
use covey_proto::v1;
use covey_registry::readers::selector_reads;
use covey_registry::scorer::ModelScores;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::Value;
use covey_state::catalog::revision::ServiceRef;
use covey_state::serving::deployment::DeploymentRecord;
use covey_state::serving::retrieval::Retrieval;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::check::{in_plan, service_of, step_names};
use super::compiled::CompiledPlan;
use super::features::Features;
use super::{candidates, declared, impressions};
use crate::replicas::loaded::LoadedVersion;
use crate::replicas::queue_slot::QueueSlot;
use crate::replicas::replica_table::ServedDeployment;
use crate::request::ensemble;
use crate::request::preparation::{INPUT_BYTES, PREDICTING};
use crate::request::query::{PredictQuery, Prediction};
use crate::request::scoring::{ScoreInput, ScoreResponse};

/// Scoring that takes up to this long stays on the request's thread, like its vector search.
const INLINE_MAX: Duration = Duration::from_millis(1);

/// A recommendation in progress.
#[derive(Clone, Copy)]
pub(super) struct RankRequest<'a> {
    pub(super) context: &'a Context,
    /// Holds the memory of this attempt.
    pub(super) caller: &'a Caller,
    pub(super) query: &'a PredictQuery,
    pub(super) record: &'a DeploymentRecord,
    pub(super) retrieval: &'a Retrieval,
}

/// The best candidates, best first.
pub(super) struct Ranked {
    pub(super) items: Vec<Value>,
    pub(super) scores: Vec<f64>,
    /// The features of `plan`, followed by the step outputs.
    pub(super) features: TableRows,
    pub(super) plan: Arc<ServicePlan>,
    read_point: ReadPoints,
}

/// Ranks a request's candidates, and records the returned ones. The result's features begin with the item key.
///
/// The future is boxed, because steps are predictions themselves, and so that it does not enlarge that of a prediction.
pub(crate) fn serve<'a>(
    context: &'a Context,
    caller: &'a Caller,
    query: &'a PredictQuery,
    local: &'a ServedDeployment,
    slot: QueueSlot<'a>,
) -> BoxFuture<'a, Result<Prediction, Failure>> {
    Box::pin(async move {
        let catalog = context.control.current();
        let now = context.clock.now();
        let attempt = caller.attempt();
        let (record, retrieval) = declared(context, &catalog, &query.deployment)?;
        let request = RankRequest {
            context,
            caller: &attempt,
            query,
            record,
            retrieval,
        };
        let loaded = Arc::clone(&slot.loaded);
        let replica = Arc::clone(&slot.reservation.replica_slot);
        let ranked = request.rank(slot).await?;
        // A caller that no longer waits has retried on another replica.
        if Instant::now() < caller.deadline && !ranked.items.is_empty() {
            impressions::record(request, local, &loaded, &ranked, now)?;
            replica
                .predictions
                .fetch_add(ranked.items.len() as u64, Ordering::Relaxed);
        }
        caller.adopt(&attempt);
        let withheld = ensemble::withheld_steps(context, local);
        let (names, columns) = ensemble::withhold(ranked.features, &withheld).into_parts();
        let others = names
            .into_iter()
            .zip(columns)
            .filter(|(name, _)| *name != retrieval.item);
        let (names, columns) = std::iter::once((retrieval.item.clone(), ranked.items))
            .chain(others)
            .unzip();
        let mut prediction = Prediction {
            scores: ModelScores::single(ranked.scores),
            outputs: Vec::new(),
            classes: false,
            read_point: ranked.read_point,
            features: Some(TableRows::new("features", names, columns)?),
            ..Prediction::empty(&loaded, context.groups.node())
        };
        let rules = record.spec.rule_features();
        prediction.add_origin(Some(
            service_of(record, &loaded.version)?.with_rules(rules.as_ref()),
        ));
        Ok(prediction)
    })
}

/// Ranks a request's candidates for a rollout's comparison, without recording them.
pub(crate) fn shadow<'a>(
    context: &'a Context,
    caller: &'a Caller,
    query: &'a PredictQuery,
    slot: QueueSlot<'a>,
) -> BoxFuture<'a, Result<ScoreResponse, Failure>> {
    Box::pin(async move {
        let catalog = context.control.current();
        let (record, retrieval) = declared(context, &catalog, &query.deployment)?;
        let request = RankRequest {
            context,
            caller,
            query,
            record,
            retrieval,
        };
        Ok(ScoreResponse {
            scores: ModelScores::single(request.rank(slot).await?.scores),
            cached: 0,
            reasons: Vec::new(),
        })
    })
}

impl RankRequest<'_> {
    async fn rank(self, slot: QueueSlot<'_>) -> Result<Ranked, Failure> {
        let loaded = Arc::clone(&slot.loaded);
        let rules = self.record.spec.rule_features();
        let service = service_of(self.record, &loaded.version)?.with_rules(rules.as_ref());
        let mut renamed = None;
        if rules.is_some() {
            let plan = Box::pin(covey_features::plan::resolve(self.context, self.caller, service)).await?;
            renamed = Some(in_plan(self.retrieval, &plan));
        }
        let retrieval = renamed.as_ref().unwrap_or(self.retrieval);
        RankRequest { retrieval, ..self }.rank_with(service, slot).await
    }

    async fn rank_with(self, service: ServiceRef<'_>, slot: QueueSlot<'_>) -> Result<Ranked, Failure> {
        let started = Instant::now();
        let loaded = Arc::clone(&slot.loaded);
        check_output(&loaded)?;
        let steps = step_names(&self.record.spec);
        let row = self.row_with_steps(&steps).await?;
        let compiled = self.plan(service, &loaded, &steps, &row).await?;
        self.authorize(&loaded, &steps)?;
        let plan = Arc::clone(&compiled.pruned);
        let split = &compiled.split;
        let mut features = Features::read_shared(self, &split.shared, &row).await?;
        // A step's output replaces a stored feature of the same name.
        for step in &steps {
            let value = row.column(step).and_then(<[Value]>::first);
            features.share((*step).to_owned(), value.cloned().unwrap_or(Value::Null));
        }
        let count = match self.query.ranking().map_or(0, |ranking| ranking.count) {
            0 => self.retrieval.count,
            count => count,
        };
        candidates::retrieve(self, &mut features, split, count as usize).await?;
        let scores = self.score(&mut features, slot, started).await?;
        let rows = best_first(&scores, count as usize);
        let mut names: Vec<&str> = plan.names.iter().map(String::as_str).collect();
        names.extend(
            steps
                .iter()
                .copied()
                .filter(|step| !plan.names.iter().any(|name| name.as_str() == *step)),
        );
        let (_, mut keys) = features
            .table(self, &[self.retrieval.item.as_str()], &rows)?
            .into_parts();
        let served = features.table(self, &names, &rows)?;
        Ok(Ranked {
            items: keys.pop().unwrap_or_default(),
            scores: rows.iter().map(|row| scores[*row]).collect(),
            features: served,
            plan,
            read_point: features.read_point,
        })
    }

    /// Authorizes and audits the PII columns that rank and select the items.
    fn authorize(self, loaded: &LoadedVersion, steps: &[&str]) -> Result<(), Failure> {
        let service = Some(service_of(self.record, &loaded.version)?);
        let declaration = (self.record.spec.name.as_str(), self.record.revision);
        loaded
            .ranking_access
            .check_revision(self.context, declaration, None, |catalog| {
                let mut reads = loaded.reader.reads(catalog, service, steps);
                reads.extend(selector_reads(catalog, service, &self.record.spec));
                reads
            })
    }

    /// The request's plan, which must be readable at the request's time.
    async fn plan(
        self,
        service: ServiceRef<'_>,
        loaded: &LoadedVersion,
        steps: &[&str],
        row: &TableRows,
    ) -> Result<Arc<CompiledPlan>, Failure> {
        let Self { context, query, .. } = self;
        let service = Box::pin(covey_features::plan::resolve(context, self.caller, service)).await?;
        let signature = &loaded.version.spec.signature;
        let plan = loaded
            .ranking_plan
            .get_or_compile(service, signature, self.retrieval, steps, row)?;
        // A model cannot tell incomplete history from a null.
        let times = online::resolve_read_times(context, query.as_of.clone(), 1)?;
        retention::check(&plan.pruned, &times, 0..1, context.clock.now())?;
        covey_features::future::check(&plan.pruned, &plan.inputs, &times, 0..1, context.clock.now())?;
        Ok(plan)
    }

    /// The request's row with the outputs of the steps, which the service may declare as request features.
    async fn row_with_steps(self, steps: &[&str]) -> Result<TableRows, Failure> {
        let mut row = self.query.rows.clone();
        if steps.is_empty() {
            return Ok(row);
        }
        let request = v1::PredictRequest {
            ranking: None,
            ids: Vec::new(),
            ..self.query.to_wire()
        };
        let query = PredictQuery::from_wire(request, self.context.groups.cluster_tag())?;
        let outputs = ensemble::run_steps(self.context, self.caller, &query).await?;
        for step in steps {
            if row.column(step).is_some() {
                let reason = format!("it has the column `{step}`, which is the output of a step");
                return Err(Failure::invalid("context", reason));
            }
            let value = outputs.column(step).and_then(<[Value]>::first);
            row = row.with_column(step, vec![value.cloned().unwrap_or(Value::Null)])?;
        }
        Ok(row)
    }

    /// Scores the eligible candidates in one call, without counting them as served.
    async fn score(
        self,
        features: &mut Features,
        slot: QueueSlot<'_>,
        started: Instant,
    ) -> Result<Vec<f64>, Failure> {
        if features.eligible() == 0 {
            return Ok(Vec::new());
        }
        let loaded = Arc::clone(&slot.loaded);
        let signature = &loaded.version.spec.signature;
        let bytes = features.eligible() as u64 * signature.len() as u64 * INPUT_BYTES;
        self.caller
            .reserve(&self.context.memory.requests, PREDICTING, bytes)?;
        let inputs = features.frame(self, &loaded.version.spec)?;
        let input = ScoreInput {
            inputs: Arc::new(inputs),
            row_by_row: false,
            input_time: started.elapsed(),
            metadata: None,
        };
        Ok(slot
            .inline_up_to(INLINE_MAX)
            .score(self.caller, input, &BTreeMap::new())
            .await?
            .scores
            .predictions)
    }
}

/// Rejects a model whose prediction is not a score, such as the index of a class.
fn check_output(loaded: &LoadedVersion) -> Result<(), Failure> {
    let outputs = loaded.model.outputs().len();
    match loaded.model.output() {
        Output::Probability if outputs <= 2 => Ok(()),
        Output::Number if outputs <= 1 && loaded.version.spec.has_score() => Ok(()),
        _ => {
            let reason = format!(
                "{} predicts no single score to rank by; use a ranker, a regressor or a binary classifier",
                loaded.name()
            );
            Err(Failure::invalid("deployment", reason))
        }
    }
}

/// The indexes of the `count` highest scores, highest first. Equal scores keep their order.
fn best_first(scores: &[f64], count: usize) -> Vec<usize> {
    // Adding zero turns -0.0 into 0.0.
    let score = |index: &usize| scores[*index] + 0.0;
    let order = |one: &usize, other: &usize| score(other).total_cmp(&score(one)).then(one.cmp(other));
    let mut indexes: Vec<usize> = (0..scores.len()).collect();
    if count < indexes.len() {
        indexes.select_nth_unstable_by(count, order);
        indexes.truncate(count);
    }
    indexes.sort_unstable_by(order);
    indexes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn highest_scores_come_first_and_ties_keep_the_retrieval_order() {
        let scores = [-0.0, 2.0, 0.0, 5.0, 2.0, -1.0];
        assert_eq!(best_first(&scores, 2), [3, 1]);
        assert_eq!(best_first(&scores, 4), [3, 1, 4, 0]);
        assert_eq!(best_first(&scores, 9), [3, 1, 4, 0, 2, 5]);
        assert!(best_first(&[], 3).is_empty());
    }
}
