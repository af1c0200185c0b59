//! Tests undecided candidates again as their labels arrive.
//!
//! For example, run 4 holds out 1 to 7 March and ends as `insufficient`. Once the labels since 1 March have grown by 40%, run 5
//! compares the same two versions on all of them. [`covey_ml::comparison::retests`] limits the looks and their error rate.

use covey_auth::work;
use covey_datasets::dataset::count_examples;
use covey_ml::comparison::retests::{LOOKS_MAX, new_labels_min};
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::lineage::stored_manifest;
use covey_state::jobs::dataset::{DatasetManifest, DatasetSpec};
use covey_state::jobs::pipeline::{Cause, Pipeline, PipelineRun, Retest};
use covey_state::machine::validation::wrong_state;
use covey_state::time_span::DAY;
use covey_state::{ClusterFeature, Timestamp};
use futures::future::BoxFuture;

use super::champions::{self, Champions};
use super::{deployment, ranges};

/// The longest period that a retest covers, in holdout periods.
const HORIZON_HOLDOUTS: i64 = 5;
/// The same for a short holdout.
const HORIZON_MICROS_MIN: i64 = 35 * DAY;
/// The newest undecided candidates of a pipeline that can be retested. Each costs a scan of its spine.
const CANDIDATES_MAX: usize = 8;

/// A candidate that waits for labels.
pub(super) struct Undecided {
    pub(super) retest: Retest,
    /// The holdout set of its last test.
    holdout: DatasetManifest,
    /// The size that this set must reach.
    rows_min: u64,
}

/// Retests the newest candidate that has enough new labels as of a time.
pub fn start<'a>(
    context: &'a Context,
    caller: &'a Caller,
    name: &'a str,
    as_of: Timestamp,
    trigger: String,
) -> BoxFuture<'a, Result<PipelineRun, Failure>> {
    Box::pin(async move {
        let catalog = context.groups.sync_catalog(caller).await?;
        if catalog.version().lacks(ClusterFeature::RetrainingLoop) {
            let reason = "it needs cluster version 5: finalize the upgrade first";
            return Err(Failure::invalid("retest", reason));
        }
        let pipeline = catalog
            .pipelines
            .get(name)
            .ok_or_else(|| context.control.missing("pipeline", name))?;
        work::check_pipeline(context, caller, pipeline).await?;
        let runs = super::runs(context, caller, name).await?;
        let candidates = undecided(context, caller, pipeline, &runs).await?;
        for candidate in &candidates {
            if let Some(as_of) = candidate.due(context, caller, pipeline, as_of).await? {
                let cause = Cause::Retest(candidate.retest);
                return super::start(context, caller, name, as_of, trigger, cause).await;
            }
        }
        let rejection = match candidates.first() {
            Some(newest) => {
                let state = format!("waiting for labels to retest version {}", newest.retest.candidate);
                let hint = format!(
                    "its holdout set must grow from {} to {} rows",
                    newest.holdout.rows, newest.rows_min
                );
                wrong_state("pipeline", name, state, hint)
            }
            None => wrong_state(
                "pipeline",
                name,
                "without a candidate to retest",
                "start a new run",
            ),
        };
        Err(Failure::Rejected(rejection))
    })
}

/// The candidates of these runs that can be retested, newest first. A change of the champion or the gate ends their tests.
pub(super) async fn undecided(
    context: &Context,
    caller: &Caller,
    pipeline: &Pipeline,
    runs: &[PipelineRun],
) -> Result<Vec<Undecided>, Failure> {
    let oldest = context.clock.now().plus_micros(-horizon_micros(pipeline));
    let mut open: Vec<(Retest, &PipelineRun)> = runs
        .iter()
        .filter(|run| run.updated_at >= oldest && has_same_gate(&run.pipeline, pipeline))
        .filter_map(|run| Some((run.next_retest()?, run)))
        .filter(|(retest, _)| retest.look <= LOOKS_MAX)
        .collect();
    open.sort_by_key(|(retest, _)| retest.candidate);
    let mut found = Vec::new();
    let Some(moved) = champions::last_move(context, caller, pipeline).await? else {
        return Ok(found);
    };
    let champions = Champions::of(&context.control.current(), pipeline, moved.version);
    for (retest, run) in open.into_iter().rev().take(CANDIDATES_MAX) {
        let Some(gate) = &run.gate else { continue };
        if moved.at > run.updated_at || !champions.serving.contains(&gate.champion) {
            continue;
        }
        let holdout = async {
            registry::version(context, caller, &pipeline.model, retest.candidate).await?;
            last_holdout(context, caller, pipeline, retest).await
        };
        let holdout = match holdout.await {
            Err(Failure::NotFound { .. }) => continue,
            holdout => holdout?,
        };
        let rows_min = holdout.rows + new_labels_min(gate.comparison.rows);
        found.push(Undecided {
            retest,
            holdout,
            rows_min,
        });
    }
    Ok(found)
}

impl Undecided {
    /// The time, at most `latest`, as of which a retest has enough new labels; `None` if they have not arrived.
    pub(super) async fn due(
        &self,
        context: &Context,
        caller: &Caller,
        pipeline: &Pipeline,
        latest: Timestamp,
    ) -> Result<Option<Timestamp>, Failure> {
        let catalog = context.control.current();
        let last = &self.holdout.spec;
        let maturity = maturity_micros(&catalog, pipeline, last);
        let from = self.retest.holdout.from;
        let mut until = latest
            .plus_micros(-maturity)
            .min(from.plus_micros(horizon_micros(pipeline)));
        let options = deployment::build_options(&catalog, pipeline, self.holdout.service_revision)?;
        while until > from {
            let spec = ranges::ending_at(last, until)?;
            let count = count_examples(context, caller, spec, options.clone()).await?;
            if count.rows < self.rows_min {
                break;
            }
            match count.newest_event.map(|newest| newest.plus_micros(1)) {
                // A grid labels the periods after its newest row with zeros, although their rows may only be late.
                Some(end) if end < until => until = end,
                Some(_) | None => return Ok(Some(until.plus_micros(maturity))),
            }
        }
        Ok(None)
    }
}

/// The holdout set that a retest extends, even if its file was erased.
pub(super) async fn last_holdout(
    context: &Context,
    caller: &Caller,
    pipeline: &Pipeline,
    retest: Retest,
) -> Result<DatasetManifest, Failure> {
    let name = pipeline.holdout_dataset();
    let version = retest.holdout.version;
    let found = stored_manifest(context, caller, &name, version).await?;
    // The name may have been deleted and used again.
    let found = found.filter(|it| ranges::range(&it.spec).is_ok_and(|(from, _)| from == retest.holdout.from));
    found.ok_or_else(|| Failure::not_found("dataset", format!("{name} version {version}")))
}

/// The time from the end of a holdout set to the `as_of` of its run.
pub(super) fn maturity_micros(catalog: &ControlState, pipeline: &Pipeline, holdout: &DatasetSpec) -> i64 {
    let inherited = deployment::maturity_micros(catalog, pipeline, holdout);
    inherited.max(pipeline.label_maturity_micros.unwrap_or(0))
}

fn horizon_micros(pipeline: &Pipeline) -> i64 {
    pipeline
        .holdout_micros
        .saturating_mul(HORIZON_HOLDOUTS)
        .max(HORIZON_MICROS_MIN)
}

fn has_same_gate(one: &Pipeline, other: &Pipeline) -> bool {
    one.model == other.model
        && one.alias == other.alias
        && one.dataset == other.dataset
        && one.gate_metric == other.gate_metric
        && one.gate_margin == other.gate_margin
}
