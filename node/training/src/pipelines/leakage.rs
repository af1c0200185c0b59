//! Determines the part of a hold-out set that a champion was not trained on. Only these rows allow a fair comparison with a
//! candidate.

use std::ops::Range;

use covey_proto::metadata::HOLDOUT;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::lineage::stored_manifest;
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::jobs::pipeline::Pipeline;
use covey_state::registry::ModelVersion;
use covey_state::{Rejection, Timestamp};

use crate::quality::evaluate::span;

/// The rows of `holdout` outside the time range of the champion's training data. `None` if that range is unknown, because the
/// version was imported without it or its training set was deleted.
pub(super) async fn unseen_rows(
    context: &Context,
    caller: &Caller,
    pipeline: &Pipeline,
    champion: &ModelVersion,
    holdout: &DatasetManifest,
) -> Result<Option<Range<u64>>, Failure> {
    let Some((name, version)) = &champion.spec.lineage.dataset else {
        let Some(until) = imported_training_end(context, caller, pipeline, champion).await? else {
            return Ok(None);
        };
        let times = crate::column(context, holdout, holdout.spec.time_column()).await?;
        return Ok(Some(rows_outside(
            &times,
            (i64::MIN, until.micros().saturating_sub(1)),
        )));
    };
    match covey_datasets::dataset::manifest(context, caller, name, Some(*version)).await {
        Ok(trained_on) => Ok(Some(
            rows_outside_stored(context, champion, &trained_on, holdout).await?,
        )),
        Err(Failure::NotFound { .. }) => Ok(None),
        Err(Failure::Rejected(Rejection::WrongState { .. })) => {
            match covey_datasets::dataset::newest_successor(context, caller, name, *version).await {
                Ok(successor) => {
                    return rows_outside_successor(context, &successor, holdout)
                        .await
                        .map(Some);
                }
                Err(failure) if failure.is_transient() => return Err(failure),
                Err(_) => {}
            }
            match stored_manifest(context, caller, name, *version).await? {
                Some(erased) => Ok(Some(rows_outside_erased(context, &erased, holdout).await?)),
                None => Ok(None),
            }
        }
        Err(failure) => Err(failure),
    }
}

/// The declared end of an imported version's training data. Without one, a pipeline with a `deployment` assumes that the version has
/// seen every training set with its features that existed at the import.
async fn imported_training_end(
    context: &Context,
    caller: &Caller,
    pipeline: &Pipeline,
    champion: &ModelVersion,
) -> Result<Option<Timestamp>, Failure> {
    let declared = champion.spec.lineage.trained_until;
    if declared.is_some() || pipeline.deployment.is_none() {
        return Ok(declared);
    }
    let mut sets = covey_datasets::dataset::list(context, caller, &pipeline.dataset).await?;
    sets.retain(|set| {
        set.created_at <= champion.created_at
            && Some(&set.spec.service) == champion.spec.service.as_ref()
            && set.service_revision == champion.spec.service_revision
    });
    Ok(sets.iter().map(|set| possible_range(set).1).max())
}

/// The declared time range of a training set, up to its creation.
fn possible_range(set: &DatasetManifest) -> (Timestamp, Timestamp) {
    // A file spine declares no range.
    let (from, until) = super::ranges::range(&set.spec).unwrap_or((Timestamp::MIN, set.created_at));
    (from, until.min(set.created_at))
}

async fn rows_outside_stored(
    context: &Context,
    champion: &ModelVersion,
    trained_on: &DatasetManifest,
    holdout: &DatasetManifest,
) -> Result<Range<u64>, Failure> {
    let all = 0..holdout.rows;
    let (Some(training_span), Some(holdout_span)) =
        (span(context, trained_on).await?, span(context, holdout).await?)
    else {
        return Ok(all);
    };
    if training_span.1 < holdout_span.0 || holdout_span.1 < training_span.0 {
        return Ok(all);
    }
    let fitted = last_fitted_time(context, champion, trained_on).await?;
    let last = fitted.unwrap_or(training_span.1);
    let times = crate::column(context, holdout, holdout.spec.time_column()).await?;
    Ok(rows_outside(&times, (training_span.0, last)))
}

/// The time of the last row before those of the champion's `holdout_fraction`, which took no part in its training. `None` if it
/// has no such rows.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "metrics and frames store counts and timestamps as floats"
)]
async fn last_fitted_time(
    context: &Context,
    champion: &ModelVersion,
    trained_on: &DatasetManifest,
) -> Result<Option<i64>, Failure> {
    let Some(held_out) = champion.spec.metrics.get(&format!("{HOLDOUT}rows")).copied() else {
        return Ok(None);
    };
    let mut times = crate::column(context, trained_on, trained_on.spec.time_column()).await?;
    let Some(last) = times.len().saturating_sub(held_out as usize).checked_sub(1) else {
        return Ok(None);
    };
    let (_, time, _) = times.select_nth_unstable_by(last, f64::total_cmp);
    Ok(Some(*time as i64))
}

/// A rewritten training set no longer shows where the champion's own holdout began, so this excludes all its times.
async fn rows_outside_successor(
    context: &Context,
    successor: &DatasetManifest,
    holdout: &DatasetManifest,
) -> Result<Range<u64>, Failure> {
    let Some(known) = span(context, successor).await? else {
        return Ok(0..holdout.rows);
    };
    let times = crate::column(context, holdout, holdout.spec.time_column()).await?;
    Ok(rows_outside(&times, known))
}

/// The exact times of an erased training set are lost with its file, so this excludes its declared range up to its creation.
async fn rows_outside_erased(
    context: &Context,
    erased: &DatasetManifest,
    holdout: &DatasetManifest,
) -> Result<Range<u64>, Failure> {
    let (from, until) = possible_range(erased);
    let last = until.micros().saturating_sub(1);
    let times = crate::column(context, holdout, holdout.spec.time_column()).await?;
    let rows = rows_outside(&times, (from.micros(), last));
    if rows.is_empty() && !times.is_empty() {
        return Err(Failure::Rejected(Rejection::WrongState {
            kind: "dataset".to_owned(),
            name: format!("{} version {}", erased.spec.name, erased.version),
            state: "erased, and the champion may have learned the whole holdout period from it".to_owned(),
            hint: "run the pipeline when there are newer rows, or move the alias to a newly trained version"
                .to_owned(),
        }));
    }
    Ok(rows)
}

/// The longer of the two ranges of rows before and after the known time range. The rows must be sorted by time.
#[allow(clippy::cast_precision_loss, reason = "frames store timestamps as floats")]
fn rows_outside(times: &[f64], (first, last): (i64, i64)) -> Range<u64> {
    let before = times.partition_point(|time| *time < first as f64) as u64;
    let after = times.partition_point(|time| *time <= last as f64) as u64;
    let all = times.len() as u64;
    if all - after >= before { after..all } else { 0..before }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rows_outside_the_champions_training_range_are_compared() {
        let times = [1.0, 2.0, 2.0, 3.0, 4.0, 5.0];
        assert_eq!(rows_outside(&times, (0, 3)), 4..6);
        assert_eq!(rows_outside(&times, (3, 9)), 0..3);
        assert_eq!(rows_outside(&times, (2, 4)), 5..6, "a tie prefers the newer rows");
        assert!(rows_outside(&times, (0, 9)).is_empty());
    }
}
