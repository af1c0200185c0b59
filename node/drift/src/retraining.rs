//! Connects drift alerts with retraining: an alert starts its monitor's pipeline, and runs avoid periods with broken inputs.

use std::ops::Range;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_named;
use covey_runtime::pipeline_trigger;
use covey_state::jobs::pipeline::Cause;
use covey_state::monitoring::monitor::{Alert, AlertAction, Monitor};
use covey_state::registry::VersionId;
use covey_state::{Key, Record, Rejection, Timestamp};

/// Starts the monitor's pipeline as of the end of the alert's window, or finds the reason not to.
pub(crate) async fn act_on(
    context: &Context,
    monitor: &Monitor,
    alert: &Alert,
    window_micros: i64,
) -> Result<AlertAction, Failure> {
    let previous_window = alert.window.plus_micros(-window_micros)..alert.window;
    let drift_start = match alerts(context, &monitor.deployment, previous_window).await?.pop() {
        Some(previous) => previous
            .action
            .map_or(previous.window, |action| action.drift_start),
        None => alert.window,
    };
    let skipped = |reason: &str| {
        tracing::info!(monitor = monitor.name, reason, "drift alert starts no run");
        Ok(AlertAction {
            drift_start,
            run: Err(reason.to_owned()),
        })
    };
    let Some(pipeline) = &monitor.pipeline else {
        return skipped("the monitor has no pipeline");
    };
    let catalog = context.control.current();
    if !alert.faults.is_empty() && catalog.pipelines.get(pipeline).is_some_and(|it| it.skip_faults) {
        return skipped("inputs are broken, and the pipeline has `skip_faults`");
    }
    let as_of = alert.window.plus_micros(window_micros);
    let mut identity = format!(
        "alert {}/{}/{}",
        monitor.name,
        alert.version,
        alert.window.micros()
    );
    if let Some(incarnation) = catalog.pipelines.get(pipeline).and_then(|it| it.incarnation) {
        identity += &format!("/{}", incarnation.micros());
    }
    let caller = pipeline_trigger::deterministic_caller(&identity, "drift")
        .on_behalf_of("drift", format!("monitor {}", monitor.name));
    let trigger = format!(
        "drift of deployment {}, version {}",
        monitor.deployment, alert.version
    );
    let cause = Cause::Drift { since: drift_start };
    match pipeline_trigger::start(context, &caller, pipeline, as_of, trigger, cause).await {
        Ok(run) => {
            tracing::info!(pipeline, run, "pipeline started by drift");
            Ok(AlertAction {
                drift_start,
                run: Ok(run),
            })
        }
        Err(Failure::Rejected(Rejection::WrongState { kind, state, .. })) => {
            skipped(&format!("the {kind} is {state}"))
        }
        Err(Failure::Rejected(rejection)) => skipped(&rejection.to_string()),
        Err(Failure::NotFound { .. }) => skipped("the monitor's pipeline does not exist"),
        Err(failure) => Err(failure),
    }
}

/// The windows that overlap a period and have an alert with a broken input, oldest first.
pub async fn faulty_windows(
    context: &Context,
    deployment: &str,
    period: Range<Timestamp>,
) -> Result<Vec<Range<Timestamp>>, Failure> {
    let window_micros = crate::window_micros_of(&context.control.current(), deployment);
    let starts = period.start.plus_micros(1 - window_micros)..period.end;
    let alerts = alerts(context, deployment, starts).await?;
    let faulty = alerts.iter().filter(|alert| !alert.faults.is_empty());
    Ok(faulty
        .map(|alert| alert.window..alert.window.plus_micros(window_micros))
        .collect())
}

/// The alerts on the windows with these starts, oldest first.
async fn alerts(
    context: &Context,
    deployment: &str,
    starts: Range<Timestamp>,
) -> Result<Vec<Alert>, Failure> {
    let caller = Caller::internal("drift");
    let groups = &context.groups;
    let group = groups.group_of_name(deployment);
    let from = Key::Alert(deployment.to_owned(), starts.start, VersionId::default());
    let mut pages = groups.pages(&caller, group, from, same_named, Consistency::Linearizable);
    let mut found = Vec::new();
    while let Some(page) = pages.next().await? {
        for (_, record) in page {
            match record {
                Record::Alert(alert) if alert.window < starts.end => found.push(alert),
                _ => return Ok(found),
            }
        }
    }
    Ok(found)
}
