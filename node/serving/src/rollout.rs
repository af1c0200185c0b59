//! Rollouts: two model versions serve one deployment while the candidate is evaluated. `covey_state::serving::rollout` makes the
//! decisions; this module splits traffic and gathers evidence, which the control group's leader proposes to the log.
//!
//! The new version has an entry of its own in the replica table, so it has the queue, the cache and the metrics of a deployment.
//!
//! Invariants:
//! - a row's version is determined by its entity, the step and the rollout number, identically on every node;
//! - a request ends with the version that it began with;
//! - the candidate's shadow predictions are compared, but never returned or counted as served.

mod assessment;
mod comparison;
mod driver;
mod evidence;
mod labeled;
mod limits;
mod pairs;
mod quality;
mod split;

use std::sync::Arc;

use covey_features::consistency::ReadPoints;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::metrics::InferenceGuard;
use covey_runtime::rows::TableRows;
use covey_state::registry::VersionId;
use covey_state::serving::rollout::{ManualAction, RolloutChange};
use covey_state::{Command, GroupId, Value};
use futures::future::join;

use self::comparison::{ServedPart, ShadowComparison};
use crate::fetch_reports;
use crate::replicas::queue_slot::QueueSlot;
use crate::replicas::replica_table::ServedDeployment;
use crate::request::ensemble::gather_scores;
use crate::request::outputs::OutputValues;
use crate::request::query::{PredictQuery, Prediction};
use crate::request::route::validate_and_score;

pub(super) use driver::check_rollout;
pub use driver::run as run_rollouts;
pub(super) use evidence::status;
pub(super) use limits::check_limits;
pub use limits::{ineffective_limits, limit_warnings};
pub(super) use pairs::PairFlusher;
pub(super) use split::{TrafficSplit, update_split};

/// The state that all rollouts on a node share.
#[derive(Default)]
pub(crate) struct SharedState {
    pairs: pairs::PairBuffer,
    assessments: assessment::Assessments,
}

/// One of the two versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    /// The version that served before the rollout.
    Stable,
    /// The version being evaluated.
    Candidate,
}

impl Side {
    const fn other(self) -> Self {
        match self {
            Self::Stable => Self::Candidate,
            Self::Candidate => Self::Stable,
        }
    }
}

/// A request to a deployment with two versions.
#[derive(Clone, Copy)]
struct RolloutRequest<'a> {
    context: &'a Context,
    caller: &'a Caller,
    local: &'a Arc<ServedDeployment>,
    split: &'a Arc<TrafficSplit>,
}

/// Predicts each row with the version that its entity is assigned to.
pub(super) async fn predict(
    context: &Context,
    caller: &Caller,
    query: &PredictQuery,
    local: &Arc<ServedDeployment>,
    split: &Arc<TrafficSplit>,
) -> Result<Prediction, Failure> {
    let request = RolloutRequest {
        context,
        caller,
        local,
        split,
    };
    let (stable, candidate) = split.assign_rows(query);
    let comparison = split.try_compare(query, candidate.len());
    let comparing = comparison.as_ref();
    let (result, served) = if candidate.is_empty() || stable.is_empty() {
        let side = if candidate.is_empty() { Side::Stable } else { Side::Candidate };
        let (result, served) = request.serve(side, query, comparing).await;
        (result, [served, None])
    } else {
        let stable_query = query.select(&stable);
        let candidate_query = query.select(&candidate);
        let ((old, served_old), (new, served_new)) = join(
            request.serve(Side::Stable, &stable_query, comparing),
            request.serve(Side::Candidate, &candidate_query, comparing),
        )
        .await;
        let merged = match (old, new) {
            (Ok(old), Ok(new)) => Ok(merge_predictions(
                query.rows.len(),
                [(stable, old), (candidate, new)],
            )),
            (Err(failure), _) | (_, Err(failure)) => Err(failure),
        };
        (merged, [served_old, served_new])
    };
    if let Some(comparison) = comparison {
        comparison.finish(request, served.into_iter().flatten().collect());
    }
    result
}

impl RolloutRequest<'_> {
    /// Predicts with one version. If the comparison covers that version's rows, also returns what the other needs to score them.
    async fn serve(
        self,
        side: Side,
        query: &PredictQuery,
        comparison: Option<&ShadowComparison>,
    ) -> (Result<Prediction, Failure>, Option<ServedPart>) {
        if !comparison.is_some_and(|comparison| comparison.covers(side)) {
            return (self.predict_with(side, query).await, None);
        }
        let (result, served) = ServedPart::predict(self, side, query).await;
        (result, Some(served))
    }

    /// Predicts with one version, without a comparison.
    async fn predict_with(self, side: Side, query: &PredictQuery) -> Result<Prediction, Failure> {
        let Self { context, caller, .. } = self;
        let (name, local) = self.split.entry_for(side, self.local);
        let slot = QueueSlot::acquire(context, (name, local), query)?;
        let guard = InferenceGuard::begin(&slot.meter);
        let result = validate_and_score(context, caller, query, local, slot).await;
        guard.finish(&result, context.clock.now());
        result
    }
}

/// Merges the results of both versions, each of which scored the rows at the given indexes.
fn merge_predictions(rows: usize, parts: [(Vec<usize>, Prediction); 2]) -> Prediction {
    let width = parts[0].1.outputs.len();
    let partial = parts
        .iter()
        .map(|(indexes, part)| (indexes.as_slice(), &part.scores));
    let scores = gather_scores(rows, width, partial);
    let mut reasons = Vec::new();
    let mut row_versions = vec![0; rows];
    let mut read_point = ReadPoints::default();
    for (number, (indexes, part)) in (0..).zip(&parts) {
        if !part.reasons.is_empty() {
            reasons.resize(rows, String::new());
        }
        for (index, reason) in indexes.iter().zip(&part.reasons) {
            reasons[*index].clone_from(reason);
        }
        indexes.iter().for_each(|index| row_versions[*index] = number);
        read_point.merge(part.read_point.clone(), u64::max);
    }
    let versions = parts.iter().map(|(_, part)| VersionId {
        model: part.model.clone(),
        number: part.version,
    });
    let served_by = versions.collect();
    let cached = parts.iter().map(|(_, part)| part.cached).sum();
    let features = merge_features(rows, &parts);
    let outputs = parts
        .iter()
        .map(|(indexes, part)| (indexes.as_slice(), part.output_values.as_ref()));
    let output_values = OutputValues::gather(rows, outputs);
    let [(_, mut stable), (_, candidate)] = parts;
    stable.deferred_log.extend(candidate.deferred_log);
    stable
        .parameters
        .retain(|name| candidate.parameters.contains(name));
    stable.origins.extend(candidate.origins);
    stable.key_digests.extend(candidate.key_digests);
    Prediction {
        output_values,
        scores,
        reasons,
        served_by,
        row_versions,
        read_point,
        cached,
        features,
        ..stable
    }
}

/// Merges the features of both versions, if requested. A feature that only one reads is null in the other's rows.
fn merge_features(rows: usize, parts: &[(Vec<usize>, Prediction); 2]) -> Option<TableRows> {
    let mut names: Vec<String> = Vec::new();
    for (_, part) in parts {
        let new = part.features.as_ref()?.names().iter();
        let new: Vec<String> = new.filter(|name| !names.contains(name)).cloned().collect();
        names.extend(new);
    }
    let column = |name: &String| {
        let mut column = vec![Value::Null; rows];
        for (indexes, part) in parts {
            let values = part.features.as_ref().and_then(|features| features.column(name));
            for (index, value) in indexes.iter().zip(values.unwrap_or_default()) {
                column[*index] = value.clone();
            }
        }
        column
    };
    let columns = names.iter().map(column).collect();
    TableRows::new("features", names, columns).ok()
}

/// Applies a manual action to a deployment's rollout, and returns the resulting status.
pub async fn apply_action(
    context: &Context,
    caller: &Caller,
    name: &str,
    order: ManualAction,
    reason: String,
) -> Result<v1::RolloutStatus, Failure> {
    let catalog = context.control.current();
    let record = catalog.deployments.get(name);
    let record = record.ok_or_else(|| context.control.missing("deployment", name))?;
    if !matches!(order, ManualAction::Pause | ManualAction::Abort) {
        covey_registry::readers::check_target(context, caller, record).await?;
    }
    let steering = covey_state::serving::approval::DeploymentChange::Steer(order);
    crate::deployments::approval::refresh_protection(context, caller, name, &steering).await?;
    let reports = fetch_reports(context, caller, std::slice::from_ref(record)).await;
    let evidence = evidence::gather(context, record, &reports).await?;
    let change = RolloutChange::Steer {
        order,
        reason,
        evidence: evidence::storable(evidence, catalog.version()),
    };
    let command = Command::Rollout(name.to_owned(), change);
    let applied = context
        .groups
        .propose_unique(caller, GroupId::CONTROL, command)
        .await?;
    let is_applied = |catalog: &ControlState| catalog.index >= applied.position.index;
    let catalog = context.control.wait_for(is_applied, caller.deadline).await?;
    let progress = catalog
        .deployments
        .get(name)
        .and_then(|record| record.progress.clone());
    Ok(progress.map(v1::RolloutStatus::from).unwrap_or_default())
}
