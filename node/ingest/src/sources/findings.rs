//! The findings of `covey doctor` about sources and dead letters.
//!
//! Errors may quote ingested data, which needs permission on the view. So findings only say where to look.

use std::time::Duration;

use covey_cluster::Consistency;
use covey_proto::v1::{Finding, Severity};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_state::catalog::InstalledView;
use covey_state::rows::dead_letter::{LETTER_BYTES_MAX, LETTERS_MAX, LetterCounts};
use covey_state::rows::source::{DeletionStage, SourceRecord};
use covey_state::time_span::SECOND;
use futures::future::join;
use tokio::time::Instant;

use super::health::{Health, parts, silence};
use super::status;
use crate::dead_letters;

/// How long `covey doctor` waits for the sources. Unavailable groups have their own findings and must not delay them.
const FINDINGS_TIMEOUT: Duration = Duration::from_secs(2);

/// The findings about sources that are stopped or lagging, have left data out or have warnings, and about views with dead letters.
pub async fn findings(context: &Context, caller: &Caller) -> Vec<Finding> {
    let caller = &caller.clone().with_deadline(Instant::now() + FINDINGS_TIMEOUT);
    let records = status::records(context, caller, Consistency::Linearizable);
    let (records, letters) = join(records, dead_letters::counts_by_view(context, caller)).await;
    let catalog = context.control.current();
    let mut findings = Vec::new();
    for record in records.unwrap_or_default() {
        // A paused source has a finding about its owner instead.
        if super::check_owner(context, &record).is_err() {
            continue;
        }
        let view = super::declared_schema(&catalog, &record.source);
        findings.extend(of_source(
            &record,
            view.as_deref(),
            &status::health(context, &record),
        ));
        findings.extend(of_warnings(&record));
        findings.extend(super::review::findings(context, &record));
    }
    let letters = letters.unwrap_or_default();
    findings.extend(letters.iter().filter_map(|(view, counts)| of_view(view, counts)));
    findings
}

fn of_source(record: &SourceRecord, view: Option<&InstalledView>, health: &Health) -> Vec<Finding> {
    let source = &record.source;
    let status = &record.status;
    let show = format!("see the details with `covey source show {}`", source.name);
    let mut findings = Vec::new();
    let mut add = |severity: Severity, what: String, next: &str| {
        findings.push(Finding {
            severity: severity.into(),
            topic: "source".to_owned(),
            subject: format!("source/{}", source.name),
            what,
            next: next.to_owned(),
        });
    };
    match (
        view.map(|view| super::check_rename(source, view)),
        health.silent_since,
    ) {
        (None, _) => {
            let what = format!("its view `{}` does not exist", source.view);
            add(Severity::Warning, what, "apply the view, or remove the source");
        }
        (Some(Err(error)), _) => add(Severity::Warning, error.message, &error.hint),
        // A held deletion has a finding of its own.
        _ if status
            .review
            .deletion
            .is_some_and(|it| it.stage == DeletionStage::Held) => {}
        _ if health.error.is_some() => add(Severity::Warning, "its last poll failed".to_owned(), &show),
        (_, Some(since)) => {
            let next = "check that the groups have leaders and that their nodes can reach the source";
            add(Severity::Warning, silence(since), next);
        }
        (Some(Ok(())), None) => {}
    }
    if health.failed > 0 {
        let what = format!("{} cannot be read", parts(record, health.failed));
        add(Severity::Warning, what, &show);
    }
    if health.is_lagging() {
        let what = format!(
            "it lags by {} s and {} {}; `lag_max` is {} s",
            health.lag.micros / SECOND,
            health.lag.pending,
            health.lag.unit.name(),
            health.lag_max_micros / SECOND
        );
        add(
            Severity::Warning,
            what,
            "if the lag does not shrink, add nodes or reduce the input",
        );
    }
    if status.skipped_marks > 0 && source.is_topic() {
        let what = "its offsets cannot be published to its consumer group";
        add(Severity::Notice, what.to_owned(), &show);
    } else if status.skipped_marks > 0 {
        let what = format!("it skips {}", parts(record, status.skipped_marks));
        add(Severity::Notice, what, &show);
    }
    if status.counts.unapplied > 0 && source.is_topic() {
        let what = "its table was truncated, which the view does not reflect";
        add(Severity::Notice, what.to_owned(), &show);
    } else if status.counts.unapplied > 0 {
        let what = format!(
            "table changes that were not applied, because it only appends: {}",
            status.counts.unapplied
        );
        let next = "to apply updates and deletes, declare a source with `mode: follow`";
        add(Severity::Notice, what, next);
    }
    findings
}

fn of_warnings(record: &SourceRecord) -> Option<Finding> {
    let name = &record.source.name;
    let count = record.status.warnings.len();
    (count > 0).then(|| Finding {
        severity: Severity::Notice.into(),
        topic: "source".to_owned(),
        subject: format!("source/{name}"),
        what: format!("warnings about the rows that it stored: {count}"),
        next: format!("see them with `covey source show {name}`"),
    })
}

fn of_view(view: &str, counts: &LetterCounts) -> Option<Finding> {
    let what = match (counts.stored, counts.evicted) {
        (0, _) => return None,
        (stored, 0) => format!("dead letters: {stored}"),
        (stored, evicted) => {
            format!("dead letters: {stored}, and {evicted} older ones were evicted at the limit")
        }
    };
    let is_still_full = counts.stored >= LETTERS_MAX / 2 || counts.bytes >= LETTER_BYTES_MAX / 2;
    let severity = if counts.evicted > 0 && is_still_full {
        Severity::Warning
    } else {
        Severity::Notice
    };
    Some(Finding {
        severity: severity.into(),
        topic: "source".to_owned(),
        subject: format!("view/{view}"),
        what,
        next: format!("list them with `covey feature dead-letters {view}`, then add --replay or --discard"),
    })
}
