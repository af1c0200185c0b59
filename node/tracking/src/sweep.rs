//! Deletes the runs of purged experiments. The runs are then purged after the usual restore window.

use std::collections::BTreeSet;
use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::GroupId;
use covey_state::tracking::{Experiment, Lifecycle, RunKind, Search, find, inhabited};
use tokio_util::sync::CancellationToken;

use super::{delete_run, experiments, group};

/// How often the leader of a group looks for such runs.
const SWEEP_EVERY: Duration = Duration::from_secs(3_600);
/// The number of runs deleted per search.
const RUNS_AT_ONCE: usize = 100;

/// Deletes such runs until `stop` is cancelled.
pub async fn keep_swept(context: Context, stop: CancellationToken) {
    let mut sweep = tokio::time::interval(SWEEP_EVERY);
    sweep.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while stop.run_until_cancelled(sweep.tick()).await.is_some() {
        let groups = context.groups.data_groups();
        for group in groups.filter(|group| context.groups.leads(*group)) {
            for kind in [RunKind::Run, RunKind::Model] {
                if let Err(error) = swept(&context, group, kind).await {
                    tracing::warn!(%group, error = chain(&error), "cannot delete the runs of purged experiments yet");
                }
            }
        }
    }
}

async fn swept(context: &Context, group: GroupId, kind: RunKind) -> Result<(), Failure> {
    let caller = Caller::internal("runs of deleted experiments");
    let inhabited = group::ask(context, &caller, group, move |view| inhabited(view, kind)).await?;
    if inhabited.is_empty() {
        return Ok(());
    }
    // Read after the runs: an experiment exists before its first run.
    let known = experiments::experiments(context, &caller).await?;
    for experiment in gone(inhabited, &known) {
        let scope = [(experiment, Lifecycle::Active)];
        loop {
            let caller = Caller::internal("runs of deleted experiments");
            let search = Search {
                kind,
                ..Search::default()
            };
            let question =
                move |view: &dyn covey_state::StateReader| find(view, &search, &scope, (None, RUNS_AT_ONCE));
            let places = group::ask(context, &caller, group, question).await?;
            if places.is_empty() {
                break;
            }
            for place in places {
                delete_run(context, &caller, &place.run).await?;
            }
        }
    }
    Ok(())
}

/// The experiments that have runs but no longer exist, even as deleted.
fn gone(inhabited: Vec<u64>, known: &[Experiment]) -> Vec<u64> {
    let known: BTreeSet<u64> = known.iter().map(|experiment| experiment.id).collect();
    inhabited.into_iter().filter(|id| !known.contains(id)).collect()
}

#[cfg(test)]
mod tests {
    use covey_state::Timestamp;

    use super::*;

    #[test]
    fn the_runs_of_an_experiment_that_can_be_restored_stay() {
        let first = Experiment::first(Timestamp::from_micros(1));
        let deleted = Experiment {
            id: 2,
            deleted_at: Some(Timestamp::from_micros(5)),
            ..first.clone()
        };
        assert_eq!(gone(vec![0, 2, 3], &[first, deleted]), [3]);
    }
}
