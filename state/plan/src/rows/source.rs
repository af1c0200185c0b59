//! Handles commands for sources and their read offsets.
//!
//! Invariant: if two readers start from the same revision, or from the same mark, only one report is accepted.

mod advance;
mod options;
mod review;

use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{
    check_field_name, check_limit, check_object_name, check_text, conflict, ensure,
};
use covey_state::machine::version::{ClusterFeature, ClusterVersion};
use covey_state::rows::source::{MARKS_MAX, Source, SourceCommand, SourceRecord, SourceReport, SourceStatus};
use covey_state::time_span::DAY;

use crate::catalog::COLUMNS_MAX;
use crate::draft::{Draft, PlanResult};

/// The allowed poll intervals, in microseconds.
const POLL_INTERVAL_MICROS: std::ops::RangeInclusive<i64> = 1_000_000..=30 * DAY;

pub(crate) fn decide(draft: &mut Draft<'_>, command: &SourceCommand) -> PlanResult {
    match command {
        SourceCommand::Put(source) => put(draft, source),
        SourceCommand::Remove(name) => remove(draft, name),
        SourceCommand::Report(name, revision, progress) => report(draft, name, *revision, progress),
        SourceCommand::Advance(name, progress) => advance::advance(draft, name, progress),
        SourceCommand::Decide(name, decision) => review::decide(draft, name, *decision),
    }
}

fn put(draft: &mut Draft<'_>, source: &Source) -> PlanResult {
    check(source, draft.version)?;
    let key = Key::Source(source.name.clone());
    let index = draft.position.index;
    let mut state = match draft.get::<SourceRecord>(&key)? {
        Some(existing) if existing.source == *source => return Ok(CommandOutput::Done),
        Some(existing) => {
            check_compatible(&existing.source, source, draft.version)?;
            SourceRecord {
                source: source.clone(),
                revision: index,
                ..existing
            }
        }
        None => SourceRecord {
            source: source.clone(),
            id: index,
            revision: index,
            rows: 0,
            refused: 0,
            read_at: None,
            trouble: String::new(),
            unreadable: String::new(),
            status: SourceStatus::default(),
            owner: draft.owner.cloned(),
        },
    };
    if draft.version.supports(ClusterFeature::SourceOptions) {
        state.status.declared_index = index;
        state.status.declared_at = Some(draft.now);
        state.status.warnings.clear();
        state.status.review.deletion = None;
    }
    draft.put(key, state);
    Ok(CommandOutput::Done)
}

fn check(source: &Source, version: ClusterVersion) -> Result<(), Rejection> {
    check_object_name(version, "name", &source.name)?;
    check_object_name(version, "view", &source.view)?;
    check_text("from", &source.from)?;
    check_limit(source.rename.len(), COLUMNS_MAX, "columns that a source renames")?;
    for (from, to) in &source.rename {
        check_text("rename", from)?;
        check_field_name(version, "rename", to)?;
    }
    let interval = source.every_micros;
    ensure(POLL_INTERVAL_MICROS.contains(&interval), "every_micros", || {
        format!("{interval} is not from a second to 30 days")
    })?;
    options::check(source, version)
}

/// Rejects changes that would invalidate the stored offsets.
fn check_compatible(existing: &Source, next: &Source, version: ClusterVersion) -> Result<(), Rejection> {
    let is_v3 = version.supports(ClusterFeature::SourceOptions);
    let old = &existing.options;
    let new = &next.options;
    let [old_table, new_table] = [old, new].map(|it| it.catalog.as_ref().map(|catalog| &catalog.table));
    let fixed = [
        ("view", existing.view == next.view),
        ("from", strip_brokers(&existing.from) == strip_brokers(&next.from)),
        ("rename", is_v3 || existing.rename == next.rename),
        (
            "mode",
            old.mode.unwrap_or_default() == new.mode.unwrap_or_default(),
        ),
        (
            "start",
            old.start.unwrap_or_default() == new.start.unwrap_or_default(),
        ),
        (
            "catalog.table",
            old_table.zip(new_table).is_none_or(|(old, new)| old == new),
        ),
    ];
    fixed.into_iter().try_for_each(|(field, is_same)| {
        ensure(is_same, field, || {
            format!(
                "it cannot change; remove source `{}` and declare it anew, which reads everything again",
                existing.name
            )
        })
    })
}

/// Strips the brokers from a topic address.
fn strip_brokers(address: &str) -> (bool, &str) {
    match address.trim_end_matches('/').rsplit_once('/') {
        Some((_, topic)) if address.starts_with("kafka") => (true, topic),
        _ => (false, address),
    }
}

fn remove(draft: &mut Draft<'_>, name: &str) -> PlanResult {
    let key = Key::Source(name.to_owned());
    draft.require::<SourceRecord>(&key, "source", name)?;
    draft.delete(key);
    let marks_of = |name: String| Key::SourceMark(name, String::new());
    draft.delete_range(marks_of(name.to_owned()), marks_of(format!("{name}\0")));
    Ok(CommandOutput::Done)
}

fn report(draft: &mut Draft<'_>, name: &str, revision: u64, progress: &SourceReport) -> PlanResult {
    check_limit(progress.marks.len(), MARKS_MAX, "marks in one report")?;
    check_text("trouble", &progress.trouble)?;
    check_text("unreadable", &progress.unreadable)?;
    let key = Key::Source(name.to_owned());
    let mut state: SourceRecord = draft.require(&key, "source", name)?;
    if state.revision != revision {
        let expected = revision.to_string();
        let found = state.revision.to_string();
        return Err(conflict("revision of source", name, expected, found).into());
    }
    for (partition, mark) in &progress.marks {
        check_text("marks", partition)?;
        let key = Key::SourceMark(name.to_owned(), partition.clone());
        match mark {
            Some(mark) => draft.put(key, mark.clone()),
            None => draft.delete(key),
        }
    }
    state.revision = draft.position.index;
    state.rows = state.rows.saturating_add(progress.rows);
    state.refused = state.refused.saturating_add(progress.refused);
    state.trouble.clone_from(&progress.trouble);
    if (progress.rows, progress.refused) != (0, 0) {
        state.read_at = Some(draft.now);
    }
    if !progress.unreadable.is_empty() {
        state.unreadable.clone_from(&progress.unreadable);
    }
    draft.put(key, state);
    Ok(CommandOutput::Number(draft.position.index))
}
