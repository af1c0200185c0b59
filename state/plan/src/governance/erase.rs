//! Handles erasure commands.
//!
//! Invariants: a view holds all of an entity's data or none, so the current row, history and tiles stay consistent; erased data
//! is never needed to read the rest.

use std::collections::BTreeSet;

use covey_state::catalog::load::RetiredState;
use covey_state::command::Command;
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::job::{ErasureJob, ErasureProgress};
use covey_state::governance::erasure::{ERASURE_BATCH_MAX, Erasure, PredictionLogPosition, REWRITES_MAX};
use covey_state::id::{GroupId, Timestamp, ViewId};
use covey_state::jobs::dataset::{DatasetManifest, Rewrite};
use covey_state::jobs::job::Job;
use covey_state::key::Key;
use covey_state::machine::change::Change;
use covey_state::machine::clock::GroupClock;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::request::RequestId;
use covey_state::machine::validation::{check_limit, ensure, wrong_state};
use covey_state::machine::version::ClusterFeature;
use covey_state::monitoring::monitor::{DriftSummary, Outcome};
use covey_state::monitoring::prediction_log::ServedRows;
use covey_state::record::{CachedResponse, Record};
use covey_state::serving::receipt::Receipt;
use covey_state::topology::skip::{SkippedEntry, entry_name};

use crate::draft::{Draft, PlanError, PlanResult};
use crate::rows::key_ranges::ranges;

/// Erases the listed records, and returns how many existed.
pub(crate) fn erase(draft: &mut Draft<'_>, erasure: &Erasure) -> PlanResult {
    if let Some(view) = view_of_rows(erasure)
        && RetiredState::is_dropped(draft.view(), view)?
    {
        // The purge removes all dropped rows.
        draft.mark_erasure();
        return Ok(CommandOutput::Number(0));
    }
    let erased = match erasure {
        Erasure::Rows { view, entity } => rows(draft, *view, entity)?,
        Erasure::RowsUntil { view, entity, until } => {
            crate::governance::erase_until::rows(draft, *view, entity, *until)?
        }
        Erasure::Events { view, events } => {
            crate::rows::derivation::erasure::erase_events(draft, *view, events)?
        }
        Erasure::Versions { view, versions } => {
            crate::rows::derivation::erasure::erase_versions(draft, *view, versions)?
        }
        Erasure::DerivedVersions { view, versions } => {
            crate::rows::derivation::erasure::erase_derived_versions(draft, *view, versions)?
        }
        Erasure::Withhold {
            view,
            history,
            versions,
        } => {
            crate::rows::derivation::erasure::withhold(draft, *view, *history, versions)?;
            return Ok(CommandOutput::Number(0));
        }
        Erasure::DeadLetters { view, letters } => dead_letters(draft, *view, letters)?,
        Erasure::Predictions { place: position, ids } => predictions(draft, position, ids)?,
        Erasure::Outcomes { deployment, outcomes } => self::outcomes(draft, deployment, outcomes)?,
        Erasure::Dataset { name, version } => dataset(draft, name, *version)?,
        Erasure::Job { id } => job(draft, id)?,
        Erasure::Receipts { receipts } => self::receipts(draft, receipts)?,
        Erasure::Rewrite { name, versions } => rewrite(draft, name, versions)?,
        Erasure::SkippedEntry { group, index } => skipped_entry(draft, *group, *index)?,
        Erasure::Notice { projects } => return notice(draft, projects, Key::last_erasure),
        Erasure::FilteredNotice { projects } => return notice(draft, projects, Key::last_filtered_erasure),
        Erasure::Build { id, filters } => return crate::jobs::job::filter_build(draft, id, filters),
        Erasure::Begin(job) => {
            draft.put(Key::Erasure(job.id.clone()), ErasureJob::clone(job));
            0
        }
        Erasure::Progress { id, progress } => return record_progress(draft, id, progress),
        Erasure::End { id } => {
            draft.delete(Key::Erasure(id.clone()));
            0
        }
    };
    draft.mark_erasure();
    Ok(CommandOutput::Number(erased as u64))
}

/// The view whose rows an erasure reads.
const fn view_of_rows(erasure: &Erasure) -> Option<ViewId> {
    match erasure {
        Erasure::Rows { view, .. }
        | Erasure::RowsUntil { view, .. }
        | Erasure::Events { view, .. }
        | Erasure::Versions { view, .. }
        | Erasure::DerivedVersions { view, .. }
        | Erasure::Withhold { view, .. } => Some(*view),
        Erasure::DeadLetters { .. }
        | Erasure::Predictions { .. }
        | Erasure::Outcomes { .. }
        | Erasure::Dataset { .. }
        | Erasure::Job { .. }
        | Erasure::Receipts { .. }
        | Erasure::Rewrite { .. }
        | Erasure::SkippedEntry { .. }
        | Erasure::Notice { .. }
        | Erasure::FilteredNotice { .. }
        | Erasure::Build { .. }
        | Erasure::Begin(_)
        | Erasure::Progress { .. }
        | Erasure::End { .. } => None,
    }
}

/// Updates the record of an unfinished erasure. Returns 1 if there is one.
fn record_progress(draft: &mut Draft<'_>, id: &str, progress: &ErasureProgress) -> PlanResult {
    let key = Key::Erasure(id.to_owned());
    let Some(mut job) = draft.get::<ErasureJob>(&key)? else {
        return Ok(CommandOutput::Number(0));
    };
    job.progress = progress.clone();
    draft.put(key, job);
    Ok(CommandOutput::Number(1))
}

/// Stores the entry's index under each project's key.
#[allow(clippy::unnecessary_wraps, reason = "it is the result of a command")]
fn notice(draft: &mut Draft<'_>, projects: &BTreeSet<String>, key: fn(&str) -> Key) -> PlanResult {
    let index: u64 = draft.position.index;
    for project in projects {
        draft.put(key(project), index);
    }
    Ok(CommandOutput::Number(0))
}

/// Replaces receipts with tombstones, which expire with their response bucket.
fn receipts(draft: &mut Draft<'_>, receipts: &BTreeSet<(Timestamp, u128)>) -> Result<usize, PlanError> {
    check_limit(receipts.len(), ERASURE_BATCH_MAX, "receipts in an erasure")?;
    let mut erased = 0;
    for (bucket, id) in receipts {
        let key = Key::Response(*bucket, RequestId::Unique(*id, 0));
        let receipt = draft.view().get(&key)?.and_then(Receipt::from_record);
        if receipt.is_some_and(|receipt| !receipt.is_erased) {
            let outcome = Ok(CommandOutput::Receipt(Receipt {
                is_erased: true,
                ..Receipt::default()
            }));
            draft.put(key, CachedResponse { outcome });
            erased += 1;
        }
    }
    Ok(erased)
}

/// Uses range deletes, because an entity may have any number of rows. Only the current row is counted.
fn rows(draft: &mut Draft<'_>, view: ViewId, entity: &EntityKey) -> Result<usize, PlanError> {
    let version = draft.require::<u64>(&Key::SchemaHead(view), "view", &view.to_string())?;
    if let Some(head) = crate::catalog::newest_schema(draft, view, Some(version))? {
        crate::rows::stored_rows::release(draft, entity, &head, Timestamp::MAX)?;
    }
    let current = Key::Latest(entity.clone(), view);
    let existed = draft.view().get(&current)?.is_some();
    draft.delete(current);
    draft.delete(Key::Replacement(entity.clone(), view));
    for (from, until) in ranges(view, entity) {
        draft.delete_range(from, until);
    }
    Ok(usize::from(existed))
}

fn dead_letters(
    draft: &mut Draft<'_>,
    view: ViewId,
    letters: &BTreeSet<(u64, u32)>,
) -> Result<usize, PlanError> {
    check_limit(
        letters.len(),
        ERASURE_BATCH_MAX,
        "dead letters that are erased at once",
    )?;
    Ok(crate::rows::remove_letters(draft, view, letters)?)
}

fn predictions(
    draft: &mut Draft<'_>,
    position: &PredictionLogPosition,
    ids: &BTreeSet<String>,
) -> Result<usize, PlanError> {
    check_limit(
        ids.len(),
        ERASURE_BATCH_MAX,
        "predictions that are erased at once",
    )?;
    crate::serving::comparison::erase_pairs(draft, &position.deployment, ids)?;
    let Some(mut rows) = draft.get::<ServedRows>(&position.key())? else {
        return Ok(0);
    };
    let retain: Vec<bool> = rows.ids.iter().map(|id| !ids.contains(id)).collect();
    let before = rows.len();
    for (id, _) in rows.ids.iter().zip(&retain).filter(|(_, retain)| !**retain) {
        draft.delete(Key::Prediction(position.deployment.clone(), id.clone()));
    }
    rows.retain_by_mask(&retain);
    let erased = before - rows.len();
    match rows.is_empty() {
        true => draft.delete(position.key()),
        false if erased > 0 => draft.put(position.key(), rows),
        false => {}
    }
    Ok(erased)
}

fn outcomes(
    draft: &mut Draft<'_>,
    deployment: &str,
    outcomes: &BTreeSet<(Timestamp, String)>,
) -> Result<usize, PlanError> {
    check_limit(
        outcomes.len(),
        ERASURE_BATCH_MAX,
        "outcomes that are erased at once",
    )?;
    let keys = outcomes
        .iter()
        .map(|(start, id)| Key::Outcome(deployment.to_owned(), *start, id.clone()));
    let erased = delete_existing::<Outcome>(draft, keys.collect())?;
    let key = Key::DriftSummary(deployment.to_owned());
    if let Some(summary) = draft.get::<DriftSummary>(&key)?
        && erased > 0
    {
        let outcomes = summary.outcomes - erased as u64;
        draft.put(key, DriftSummary { outcomes, ..summary });
    }
    Ok(erased)
}

fn dataset(draft: &mut Draft<'_>, name: &str, version: u64) -> Result<usize, PlanError> {
    let key = Key::Dataset(name.to_owned(), version);
    let manifest: DatasetManifest = draft.require(&key, "dataset", &format!("{name} version {version}"))?;
    if manifest.erased_at.is_some() {
        return Ok(0);
    }
    let erased_at = Some(draft.now);
    draft.put(
        key,
        DatasetManifest {
            erased_at,
            ..manifest
        },
    );
    Ok(1)
}

/// Registers rewritten versions and erases their originals. An original that was erased or deleted meanwhile gets no successor.
fn rewrite(draft: &mut Draft<'_>, name: &str, versions: &[DatasetManifest]) -> Result<usize, PlanError> {
    check_limit(
        versions.len(),
        REWRITES_MAX,
        "dataset versions that are rewritten at once",
    )?;
    let key = |version: u64| Key::Dataset(name.to_owned(), version);
    let mut successors = Vec::new();
    let mut originals = Vec::new();
    let mut previous = 0;
    for manifest in versions {
        crate::jobs::dataset::check(manifest, draft.version)?;
        let from = manifest.rewritten.map_or(0, |rewrite| rewrite.from);
        ensure(manifest.spec.name == name && from > previous, "versions", || {
            format!("each must be rewritten from a later version of `{name}` than the one before it")
        })?;
        previous = from;
        let original = draft.get::<DatasetManifest>(&key(from))?;
        if let Some(original) = original.filter(|original| original.erased_at.is_none()) {
            originals.push(original);
            successors.push(DatasetManifest {
                erased_at: None,
                ..manifest.clone()
            });
        }
    }
    if let Some(last) = originals.last()
        && let Some((_, Record::Dataset(mut newest))) = draft.list(&key(last.version + 1))?.pop()
    {
        newest.files.exports.clear();
        newest.rewritten = Some(Rewrite {
            from: newest.version,
            removed_rows: 0,
        });
        successors.push(*newest);
    }
    let first = crate::jobs::dataset::last_version(draft, name)? + 1;
    let now = draft.now;
    let count = originals.len();
    for mut original in originals {
        original.erased_at = Some(now);
        draft.put(key(original.version), original);
    }
    for (version, mut successor) in (first..).zip(successors) {
        successor.version = version;
        successor.created_at = now;
        draft.put(key(version), successor);
    }
    Ok(count)
}

fn job(draft: &mut Draft<'_>, id: &str) -> Result<usize, PlanError> {
    let key = Key::Job(id.to_owned());
    let job: Job = draft.require(&key, "job", id)?;
    ensure(job.spec.batch.is_some(), "id", || {
        format!("job `{id}` is a training, which has no files of its own")
    })?;
    if !job.state.is_final() {
        let hint = "wait for its end, or cancel it with `covey job cancel`";
        return Err(wrong_state("job", id, "at work", hint).into());
    }
    if job.erased_at.is_some() {
        return Ok(0);
    }
    let erased_at = Some(draft.now);
    draft.put(key, Job { erased_at, ..job });
    Ok(1)
}

fn skipped_entry(draft: &mut Draft<'_>, group: GroupId, index: u64) -> Result<usize, PlanError> {
    let key = Key::Skipped(index);
    let mut skipped: SkippedEntry = draft.require(&key, "skipped entry", &entry_name(group, index))?;
    if skipped.contents.is_empty() {
        return Ok(0);
    }
    skipped.contents.clear();
    draft.put(key, skipped);
    Ok(1)
}

/// Deletes the keys that exist, and returns how many.
fn delete_existing<T>(draft: &mut Draft<'_>, keys: Vec<Key>) -> Result<usize, PlanError>
where
    T: TryFrom<Record, Error = covey_state::record::WrongKind>,
{
    let found = draft.get_many::<T>(&keys)?;
    let found = keys.into_iter().zip(found).filter(|(_, record)| record.is_some());
    let found: Vec<Key> = found.map(|(key, _)| key).collect();
    let count = found.len();
    found.into_iter().for_each(|key| draft.delete(key));
    Ok(count)
}

/// Whether a decision may leave values in the group's log or files that its state lacks; see [`GroupClock::has_discarded`].
pub(crate) fn discards(draft: &Draft<'_>, before: &GroupClock, command: &Command, is_rejected: bool) -> bool {
    if draft.version.lacks(ClusterFeature::TargetedErasure) {
        return false;
    }
    // Earlier versions did not record it.
    if before.version.lacks(ClusterFeature::TargetedErasure) && before.now > Timestamp::MIN {
        return true;
    }
    if is_rejected {
        return command.is_high_volume() || matches!(command, Command::Stream(_) | Command::UpdateLetters(_));
    }
    let deletes_letters = |change: &Change| {
        matches!(
            change,
            Change::Delete(Key::DeadLetter(..)) | Change::DeleteRange(Key::DeadLetter(..), _)
        )
    };
    draft.changes().iter().any(deletes_letters)
}

/// When a group reaches cluster version 4, records its last erasure under the empty project name: it may have concerned any project.
pub(crate) fn note_unscoped(draft: &mut Draft<'_>, before: &GroupClock) {
    let notices = ClusterFeature::StoredStreams;
    if before.erased > 0 && before.version.lacks(notices) && draft.version.supports(notices) {
        draft.put(Key::last_erasure(""), before.erased);
    }
}
