//! The findings about stored streams after a recovery. Pure.

use covey_files::format_timestamp;
use covey_membership::recovery::stream_recoveries;
use covey_proto::v1::stream_recovery::Incomplete;
use covey_proto::v1::{Finding, Severity, StreamRecovery};
use covey_runtime::control::ControlState;

use super::finding;

const TOPIC: &str = "recovery";

pub(super) fn examine(catalog: &ControlState) -> Vec<Finding> {
    let mut found = Vec::new();
    for recovery in stream_recoveries(catalog) {
        found.extend(recovery.incomplete.iter().map(of_incomplete));
        found.extend(of_result(&recovery));
    }
    found
}

fn of_incomplete(incomplete: &Incomplete) -> Finding {
    let groups: Vec<String> = incomplete.groups.iter().map(|it| format!("g{it}")).collect();
    let events = match incomplete.since_micros {
        0 => "any event".to_owned(),
        since => format!("the events since {}", format_timestamp(since)),
    };
    let what = format!(
        "it is incomplete in {} after a recovery, and may lack {events}: linearizable reads and training sets wait for it",
        groups.join(", ")
    );
    let next = "wait until its stream has been reconciled with its views, which needs a leader in each of their groups";
    let subject = format!("view/{}", incomplete.view);
    finding(Severity::Warning, (TOPIC, &subject), what, next)
}

/// Only a notice, because the counts remain as they were at the end of the recovery.
fn of_result(recovery: &StreamRecovery) -> Option<Finding> {
    let rebuilt = recovery.rebuilt_events;
    let kept = recovery.kept_events;
    if recovery.in_progress || rebuilt + kept == 0 {
        return None;
    }
    let at = format_timestamp(recovery.reconciled_at_micros);
    let mut what = format!("the recovery that ended at {at} rebuilt {rebuilt} events from its views");
    let mut next = "push the events since the loss again, in case all their copies were lost";
    if kept > 0 {
        let reason = match recovery.missing_columns.as_slice() {
            [] => "the views with their other columns lost them too".to_owned(),
            columns => format!("no view has `{}`", columns.join("`, `")),
        };
        what = format!("{what}, and kept {kept} only in views, because {reason}");
        next = "push the events since the loss again; until then, the stream's own rows lack the kept ones";
    }
    let subject = format!("view/{}", recovery.stream);
    Some(finding(Severity::Notice, (TOPIC, &subject), what, next))
}
