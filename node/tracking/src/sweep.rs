//! Deletes the runs of purged experiments. The runs are then purged after the usual restore window.

use std::collections::BTreeSet;
use std::time::Duration;

use covey_run_search::{Lifecycle, Search, find};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::GroupId;
use covey_state::registry::tracking::{Experiment, RunKind, experiments_with_runs};
use futures::future::BoxFuture;

use super::{delete_run, experiments, group};

/// How often the leader of a group looks for such runs.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3_600);
/// The number of runs deleted per search.
const RUN_BATCH_SIZE: usize = 100;

/// Deletes such runs.
pub fn run(context: Context) -> BoxFuture<'static, ()> {
    let task = context.periodic("runs of deleted experiments", SWEEP_INTERVAL);
    task.run(context, |context| Box::pin(sweep(context)))
}

async fn sweep(context: &Context) -> Result<(), Failure> {
    let mut result = Ok(());
    for group in context.groups.data_groups() {
        if !context.groups.leads(group) {
            continue;
        }
        for kind in [RunKind::Run, RunKind::Model] {
            if let Err(error) = sweep_group(context, group, kind).await {
                tracing::warn!(%group, error = chain(&error), "cannot delete the runs of purged experiments yet");
                result = result.and(Err(error));
            }
        }
    }
    result
}

async fn sweep_group(context: &Context, group: GroupId, kind: RunKind) -> Result<(), Failure> {
    let caller = Caller::internal("runs of deleted experiments");
    let inhabited = group::read(context, &caller, group, move |view| {
        experiments_with_runs(view, kind)
    })
    .await?;
    if inhabited.is_empty() {
        return Ok(());
    }
    // Read after the runs: an experiment exists before its first run.
    let existing = experiments::experiments(context, &caller).await?;
    for experiment in find_purged(inhabited, &existing) {
        let scope = [(experiment, Lifecycle::Active)];
        loop {
            let caller = Caller::internal("runs of deleted experiments");
            let search = Search {
                kind,
                ..Search::default()
            };
            let query = move |view: &dyn covey_state::StateReader| {
                find(view, &search, &scope, (None, RUN_BATCH_SIZE))
            };
            let hits = group::read(context, &caller, group, query).await?;
            if hits.is_empty() {
                break;
            }
            for hit in hits {
                delete_run(context, &caller, &hit.run).await?;
            }
        }
    }
    Ok(())
}

/// The experiments that have runs but no longer exist, even as deleted.
fn find_purged(with_runs: Vec<u64>, existing: &[Experiment]) -> Vec<u64> {
    let existing: BTreeSet<u64> = existing.iter().map(|experiment| experiment.id).collect();
    with_runs
        .into_iter()
        .filter(|id| !existing.contains(id))
        .collect()
}

#[cfg(test)]
mod tests {
    use covey_state::Timestamp;

    use super::*;

    #[test]
    fn runs_of_a_restorable_experiment_are_kept() {
        let first = Experiment::initial(Timestamp::from_micros(1));
        let deleted = Experiment {
            id: 2,
            deleted_at: Some(Timestamp::from_micros(5)),
            ..first.clone()
        };
        assert_eq!(find_purged(vec![0, 2, 3], &[first, deleted]), [3]);
    }
}
