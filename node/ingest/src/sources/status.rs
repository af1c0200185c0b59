//! The status of sources for clients, metrics and alerts.

use std::collections::BTreeMap;

use covey_cluster::Consistency;
use covey_proto::v1;
use covey_proto::v1::get_source_reply::Part;
use covey_proto::v1::list_sources_reply::Listed;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_runtime::owners::paused_reason;
use covey_state::access::WorkOwner;
use covey_state::rows::dead_letter::LetterCounts;
use covey_state::rows::source::{Counts, IngestPosition, Lag, Mark, MarkIssue, SourceRecord};
use covey_state::{Key, Timestamp};

use super::files::follow::deletions;
use super::health::Health;
use super::review::{history_warning, shown_deletion};
use super::share::lane_count;
use crate::dead_letters;

/// The maximum number of files and partitions in a response.
const PARTS_MAX: usize = 1_000;

/// The numbers of all sources and views.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Measurements {
    /// The sources, in the order of their names.
    pub sources: Vec<SourceMeasurement>,
    /// The dead letters by view name, for the views that have had any since cluster version 3.
    pub dead_letters: BTreeMap<String, LetterCounts>,
}

/// The numbers of one source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceMeasurement {
    /// The source's name.
    pub source: String,
    /// The name of its view.
    pub view: String,
    /// Whether a reader has failed or no longer reports.
    pub is_stopped: bool,
    /// Whether the lag exceeds the source's `lag_max`.
    pub is_lagging: bool,
    /// The lag when the readers last reported.
    pub lag: Lag,
    /// When a reader last reported without an error.
    pub polled_at: Option<Timestamp>,
    /// The totals since the source was declared.
    pub counts: Counts,
    /// The number of files and partitions that cannot be read.
    pub failed_parts: u64,
    /// The number of files that are ignored.
    pub skipped_files: u64,
    /// Describes a read that removes most of the view, while it waits and for a day after it.
    pub mass_deletion: Option<String>,
}

/// All sources, in the order of their names.
pub async fn list(context: &Context, caller: &Caller) -> Result<Vec<Listed>, Failure> {
    let records = records(context, caller, Consistency::Linearizable).await?;
    Ok(records
        .into_iter()
        .map(|record| listed(context, record))
        .collect())
}

/// A source with its partitions, and its failed and skipped files.
pub async fn get(context: &Context, caller: &Caller, name: &str) -> Result<v1::GetSourceReply, Failure> {
    let record = super::find(context, caller, name).await?;
    let record = record.ok_or_else(|| Failure::not_found("source", name))?;
    let marks = super::marks_of(context, caller, name).await?;
    let mut parts: Vec<Part> = marks.into_iter().filter_map(part).collect();
    // Sorting by length first puts partition numbers in numeric order.
    parts.sort_by_key(|part| {
        let digits = part.offset.map(|_| part.name.len());
        (part.error.is_empty(), part.skipped.is_empty(), digits)
    });
    parts.truncate(PARTS_MAX);
    Ok(v1::GetSourceReply {
        source: Some(listed(context, record)),
        parts,
    })
}

/// The numbers for metrics and alerts, from the nearest replicas. The cost does not depend on the number of files or dead letters.
pub async fn measure(context: &Context, caller: &Caller) -> Result<Measurements, Failure> {
    let measurement = |record: SourceRecord| {
        let health = health(context, &record);
        SourceMeasurement {
            is_stopped: health.state() == v1::SourceState::Stopped,
            is_lagging: health.is_lagging(),
            mass_deletion: shown_deletion(context, &record).map(deletions::describe),
            lag: health.lag,
            polled_at: record.status.polled_at,
            failed_parts: record.status.failed_marks,
            skipped_files: record.status.skipped_marks,
            counts: Counts {
                stored: record.rows,
                dead_lettered: record.refused,
                ..record.status.counts
            },
            source: record.source.name,
            view: record.source.view,
        }
    };
    let records = records(context, caller, Consistency::Local).await?;
    Ok(Measurements {
        sources: records.into_iter().map(measurement).collect(),
        dead_letters: dead_letters::counts_by_view(context, caller).await?,
    })
}

/// The records of all sources, in the order of their names.
pub(super) async fn records(
    context: &Context,
    caller: &Caller,
    consistency: Consistency,
) -> Result<Vec<SourceRecord>, Failure> {
    let mut records = Vec::new();
    for group in context.groups.listed_groups(caller) {
        let from = Key::Source(String::new());
        let found = context
            .groups
            .scan_all(caller, group, from, same_kind, consistency);
        records.extend(super::to_source_records(found.await?));
    }
    records.sort_by(|one, other| one.source.name.cmp(&other.source.name));
    Ok(records)
}

/// The condition of a source now.
pub(super) fn health(context: &Context, record: &SourceRecord) -> Health {
    let catalog = context.control.current();
    let source = &record.source;
    let lanes = lane_count(
        source,
        catalog.version(),
        context.groups.home(&source.name).roots().count(),
    );
    let mut health = Health::of(record, lanes, context.clock.now());
    // A reader cannot report these, because it does not start.
    if let Some(reason) = paused_reason(super::check_owner(context, record)) {
        health.error = Some(format!("it is paused: {reason}"));
    }
    if !catalog
        .views
        .values()
        .any(|view| view.definition.is_fed_by(&source.view))
    {
        health.error = Some(format!("its view `{}` does not exist", source.view));
    }
    health
}

fn listed(context: &Context, record: SourceRecord) -> Listed {
    let health = health(context, &record);
    let trouble = health.trouble(&record);
    let paused = paused_reason(super::check_owner(context, &record));
    let deletion = shown_deletion(context, &record);
    let mut warnings = record.status.warnings.clone();
    warnings.extend(deletion.map(deletions::describe));
    warnings.extend(history_warning(&record));
    let status = record.status;
    Listed {
        mass_deletion: deletion.map(Into::into),
        redeclared_at_micros: status.review.redeclared_at.first().map_or(0, |at| at.micros()),
        rereading: status.review.requested.is_some(),
        reread_events: status.review.reread.map_or(0, |it| it.events),
        owner: WorkOwner::label(record.owner.as_ref()),
        paused_reason: paused.unwrap_or_default(),
        source: Some(record.source.into()),
        rows: record.rows,
        refused: record.refused,
        read_at_micros: record.read_at.map_or(0, Timestamp::micros),
        trouble,
        unreadable: record.unreadable,
        state: health.state().into(),
        polled_at_micros: status.polled_at.map_or(0, Timestamp::micros),
        pending: health.lag.pending,
        lag_unit: health.lag.unit.name().to_owned(),
        lag_micros: health.lag.micros,
        deleted: status.counts.deleted,
        corrected: status.counts.corrected,
        skipped: status.counts.skipped,
        unapplied: status.counts.unapplied,
        failed_parts: status.failed_marks,
        skipped_files: status.skipped_marks,
        warnings,
    }
}

/// Describes a partition, or a file with an issue.
fn part((name, mark): (String, Mark)) -> Option<Part> {
    let offset = match mark.reached {
        IngestPosition::Offsets(offsets) => Some(offsets.next),
        IngestPosition::File(_) => None,
    };
    let (error, skipped) = match mark.issue {
        Some(MarkIssue::Failed(error)) => (error, String::new()),
        Some(MarkIssue::Skipped(reason)) => (String::new(), reason),
        None if offset.is_some() && !name.starts_with('_') => (String::new(), String::new()),
        None => return None,
    };
    Some(Part {
        name,
        error,
        skipped,
        offset,
        end_offset: mark.end,
    })
}
