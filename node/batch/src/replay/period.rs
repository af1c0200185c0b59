//! The period of a replay, and the traffic in it.

use std::ops::Range;

use covey_features::prediction_log::{PredictionLogRange, Reader};
use covey_files::format_timestamp;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Timestamp;
use covey_state::jobs::replay::{Replay, Traffic};
use covey_state::serving::deployment::{Deployment, PREDICTION_LOG_RETENTION_MICROS};
use covey_state::serving::labels::LabelRule;
use covey_state::time_span::format_time_span;

/// The event times that a request selects. Rejects a deployment whose log cannot have them.
pub(super) fn of(
    request: &v1::SubmitReplayRequest,
    spec: &Deployment,
    now: Timestamp,
) -> Result<Range<Timestamp>, Failure> {
    if !spec.log_predictions {
        let reason = format!(
            "`{}` has no prediction log to replay; turn on `log_predictions`, and send an ID with each prediction",
            spec.name
        );
        return Err(Failure::invalid("deployment", reason));
    }
    let until = request
        .until_micros
        .map_or(Timestamp::MAX, Timestamp::from_micros);
    let from = match (request.last_micros, request.from_micros, request.until_micros) {
        (None, from, _) => from.map_or(Timestamp::MIN, Timestamp::from_micros),
        (Some(last), None, None) if last > retention(spec) => {
            return Err(beyond_retention("last", format_time_span(last), spec));
        }
        (Some(last), None, None) if last > 0 => now.plus_micros(-last),
        (Some(last), None, None) => {
            return Err(Failure::invalid(
                "last",
                format!("{last} microseconds is not above zero"),
            ));
        }
        (Some(_), ..) => {
            return Err(Failure::invalid(
                "last",
                "give either a duration or the bounds of the period",
            ));
        }
    };
    if from >= until {
        let reason = format!(
            "{} is not after the start of the period",
            format_timestamp(until.micros())
        );
        return Err(Failure::invalid("until", reason));
    }
    Ok(from..until)
}

/// The part of the log that a replay reads, with the labels as of `at`.
pub(super) fn log_range(replay: &Replay, at: Timestamp) -> PredictionLogRange {
    PredictionLogRange {
        deployment: replay.baseline.name.clone(),
        from: replay.from,
        until: replay.until,
        through: replay.log_indexes.clone(),
        rule: LabelRule::new(replay.baseline.labels.as_ref(), at),
    }
}

/// Rejects a period that begins before the retention. Predictions expire by their age in the log, so backdated ones may be older.
pub(super) async fn check_retained(
    context: &Context,
    caller: &Caller,
    replay: &Replay,
    now: Timestamp,
) -> Result<(), Failure> {
    let retained_since = now.plus_micros(-retention(&replay.baseline));
    if replay.from == Timestamp::MIN || replay.from >= retained_since {
        return Ok(());
    }
    let older = PredictionLogRange {
        until: retained_since.min(replay.until),
        ..log_range(replay, now)
    };
    match Reader::new(older).next(context, caller).await? {
        Some(_) => Ok(()),
        None => Err(beyond_retention(
            "from",
            format_timestamp(replay.from.micros()),
            &replay.baseline,
        )),
    }
}

/// The traffic of the drift windows within a period, and the number of predictions in those that overlap it.
pub(super) async fn traffic(
    context: &Context,
    caller: &Caller,
    deployment: &str,
    period: &Range<Timestamp>,
) -> Result<(Option<Traffic>, u64), Failure> {
    let windows = covey_drift::served_by_window(context, caller, deployment, period.clone()).await?;
    let mut traffic: Option<Traffic> = None;
    for (&(from, until), &served) in &windows {
        if from >= period.start && until <= period.end {
            let sum = traffic.get_or_insert(Traffic {
                from,
                until,
                served: 0,
            });
            sum.until = sum.until.max(until);
            sum.served += served;
        }
    }
    Ok((traffic, windows.values().sum()))
}

fn retention(spec: &Deployment) -> i64 {
    spec.log_retention_micros
        .unwrap_or(PREDICTION_LOG_RETENTION_MICROS)
}

fn beyond_retention(field: &str, value: String, spec: &Deployment) -> Failure {
    let reason = format!(
        "{value} is beyond the {} for which `{}` keeps its predictions; shorten the period, or raise `log_retention` for later replays",
        format_time_span(retention(spec)),
        spec.name
    );
    Failure::invalid(field, reason)
}
