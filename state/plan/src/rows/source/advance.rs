//! Advances a source's marks by compare-and-set, so that readers of different partitions do not conflict.

use covey_state::ClusterFeature;
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_label, check_limit, check_text, conflict, ensure};
use covey_state::rows::source::{
    Advance, LANES_MAX, LISTED_ERRORS_MAX, Lag, LaneStatus, MARK_DATA_BYTES_MAX, MARKS_MAX, Mark, MarkChange,
    MarkIssue, SourceRecord, SourceStatus,
};

use crate::draft::{Draft, PlanResult};

/// Applies a reader's progress.
pub(super) fn advance(draft: &mut Draft<'_>, name: &str, progress: &Advance) -> PlanResult {
    check(progress)?;
    let key = Key::Source(name.to_owned());
    let mut record: SourceRecord = draft.require(&key, "source", name)?;
    let expected = (progress.id, progress.declared_index);
    let found = (record.id, record.status.declared_index);
    if expected != found {
        let describe = |(id, index): (u64, u64)| format!("the one from log index {}", id.max(index));
        return Err(conflict("declaration of source", name, describe(expected), describe(found)).into());
    }
    let mark_key = |mark: &String| Key::SourceMark(name.to_owned(), mark.clone());
    let keys: Vec<Key> = progress.marks.keys().map(mark_key).collect();
    let stored = draft.get_many::<Mark>(&keys)?;
    for (((mark, change), stored), key) in progress.marks.iter().zip(stored).zip(keys) {
        if change.from != stored {
            return Err(conflict("checkpoint", mark, "the one that this reader saw", "another").into());
        }
        count_issues(&mut record.status, mark, change);
        match &change.to {
            Some(mark) => draft.put(key, mark.clone()),
            None => draft.delete(key),
        }
    }
    if let Some(change) = &progress.review {
        if change.from != record.status.review {
            return Err(conflict(
                "review of source",
                name,
                "the one that this reader saw",
                "another",
            )
            .into());
        }
        record.status.review.clone_from(&change.to);
    }
    let counts = &progress.counts;
    // A reader that still reports by revision must notice these marks.
    record.revision = draft.position.index;
    record.rows = record.rows.saturating_add(counts.stored);
    record.refused = record.refused.saturating_add(counts.dead_lettered);
    record.trouble.clear();
    if !progress.unreadable.is_empty() {
        record.unreadable.clone_from(&progress.unreadable);
    }
    if (counts.stored, counts.dead_lettered) != (0, 0) {
        record.read_at = Some(draft.now);
    }
    record.status.counts.merge(counts);
    if draft.version.supports(ClusterFeature::ValueConversion) {
        update_warnings_and_units(&mut record.status, progress)?;
    }
    record.status.declared_at = record.status.declared_at.or(Some(draft.now));
    if progress.error.is_empty() {
        record.status.polled_at = Some(draft.now);
    }
    for (position, lane) in progress.lanes.iter().enumerate() {
        let lag = match position {
            0 => progress.lag,
            _ => Lag::default(),
        };
        let status = LaneStatus {
            reported_at: draft.now,
            error: progress.error.clone(),
            lag,
        };
        record.status.lanes.insert(*lane, status);
    }
    draft.put(key, record);
    Ok(CommandOutput::Done)
}

fn update_warnings_and_units(status: &mut SourceStatus, progress: &Advance) -> Result<(), Rejection> {
    status.warnings.retain(|it| !progress.resolved.contains(it));
    for warning in &progress.warnings {
        check_text("warnings", warning)?;
        status.warn(warning);
    }
    for (column, unit) in &progress.units {
        check_text("units", column)?;
        check_text("units", unit)?;
        status.units.entry(column.clone()).or_insert_with(|| unit.clone());
    }
    Ok(())
}

fn check(progress: &Advance) -> Result<(), Rejection> {
    check_limit(progress.marks.len(), MARKS_MAX, "marks in one report")?;
    check_text("error", &progress.error)?;
    check_text("unreadable", &progress.unreadable)?;
    check_text("counts.last_unapplied", &progress.counts.last_unapplied)?;
    for reason in progress.counts.skipped.keys() {
        check_label("counts.skipped", reason)?;
    }
    for lane in &progress.lanes {
        ensure(*lane < LANES_MAX, "lanes", || {
            format!("{lane} is not below {LANES_MAX}")
        })?;
    }
    for (name, change) in &progress.marks {
        check_text("marks", name)?;
        let Some(mark) = &change.to else { continue };
        let bytes = mark.data.iter().map(|(name, value)| name.len() + value.len());
        check_limit(bytes.sum(), MARK_DATA_BYTES_MAX, "bytes of data in a mark")?;
        if let Some(MarkIssue::Failed(text) | MarkIssue::Skipped(text)) = &mark.issue {
            check_text("marks.issue", text)?;
        }
    }
    Ok(())
}

/// Updates the numbers of failed and skipped marks, and the listed errors.
fn count_issues(status: &mut SourceStatus, name: &str, change: &MarkChange) {
    let [from, to] = [&change.from, &change.to].map(|mark| mark.as_ref()?.issue.as_ref());
    match from {
        Some(MarkIssue::Failed(_)) => {
            status.failed_marks = status.failed_marks.saturating_sub(1);
            status.errors.remove(name);
        }
        Some(MarkIssue::Skipped(_)) => status.skipped_marks = status.skipped_marks.saturating_sub(1),
        None => {}
    }
    match to {
        Some(MarkIssue::Failed(error)) => {
            status.failed_marks += 1;
            if status.errors.len() < LISTED_ERRORS_MAX {
                status.errors.insert(name.to_owned(), error.clone());
            }
        }
        Some(MarkIssue::Skipped(_)) => status.skipped_marks += 1,
        None => {}
    }
}
