//! Handles erasure commands.
//!
//! Invariants: a view holds all of an entity's data or none, so the current row, history and tiles stay consistent; erased data
//! is never needed to read the rest.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::answer::Answer;
use crate::dataset::DatasetManifest;
use crate::entity::EntityKey;
use crate::erasure::{Erasure, ServedPlace, TRACES_MAX};
use crate::id::{Timestamp, ViewId};
use crate::job::Job;
use crate::key::Key;
use crate::monitor::{DriftBook, Outcome};
use crate::plan::draft::{Decided, Draft, Stop};
use crate::plan::field::{ensure, within, wrong_state};
use crate::record::{DeadLetter, Record};
use crate::row::RowVersion;
use crate::served::ServedRows;
use crate::window::Hop;

/// Erases the listed records, and returns how many existed.
pub(super) fn erase(draft: &mut Draft<'_>, erasure: &Erasure) -> Decided {
    let erased = match erasure {
        Erasure::Rows { view, entity } => rows(draft, *view, entity)?,
        Erasure::DeadLetters { view, letters } => dead_letters(draft, *view, letters)?,
        Erasure::Predictions { place, ids } => predictions(draft, place, ids)?,
        Erasure::Outcomes { deployment, outcomes } => self::outcomes(draft, deployment, outcomes)?,
        Erasure::Dataset { name, version } => dataset(draft, name, *version)?,
        Erasure::Job { id } => job(draft, id)?,
    };
    draft.erases();
    Ok(Answer::Number(erased as u64))
}

/// Uses range deletes, because an entity may have any number of rows. Only the current row is counted.
fn rows(draft: &mut Draft<'_>, view: ViewId, entity: &EntityKey) -> Result<usize, Stop> {
    draft.need::<u64>(&Key::SchemaHead(view), "view", &view.to_string())?;
    let current = Key::Latest(entity.clone(), view);
    let was_there = draft.view().get(&current)?.is_some();
    draft.delete(current);
    draft.delete(Key::Replacement(entity.clone(), view));
    for (from, until) in ranges(view, entity) {
        draft.delete_range(from, until);
    }
    Ok(usize::from(was_there))
}

/// The half-open key ranges of an entity's history, replaced rows, events and tiles in a view.
pub(super) fn ranges(view: ViewId, entity: &EntityKey) -> [(Key, Key); 4] {
    // Rows are stored newest first.
    let newest = Reverse(RowVersion {
        event_time: Timestamp::MAX,
        created_time: Timestamp::MAX,
        log_index: u64::MAX,
        ordinal: u32::MAX,
    });
    let firsts: [&dyn Fn(ViewId) -> Key; 4] = [
        &|view| Key::History(entity.clone(), view, newest),
        &|view| Key::Replaced(entity.clone(), view, newest),
        &|view| Key::Event(entity.clone(), view, EntityKey(Vec::new())),
        &|view| Key::Tile(entity.clone(), view, Hop::FiveMinutes, Timestamp::MIN),
    ];
    let next = ViewId::new(view.get().saturating_add(1));
    firsts.map(|first| (first(view), first(next)))
}

fn dead_letters(draft: &mut Draft<'_>, view: ViewId, letters: &BTreeSet<(u64, u32)>) -> Result<usize, Stop> {
    within(letters.len(), TRACES_MAX, "dead letters that are erased at once")?;
    let places = letters
        .iter()
        .map(|(index, ordinal)| Key::DeadLetter(view, *index, *ordinal));
    delete_found::<DeadLetter>(draft, places.collect())
}

fn predictions(draft: &mut Draft<'_>, place: &ServedPlace, ids: &BTreeSet<String>) -> Result<usize, Stop> {
    within(ids.len(), TRACES_MAX, "predictions that are erased at once")?;
    let Some(mut rows) = draft.get::<ServedRows>(&place.key())? else {
        return Ok(0);
    };
    let stays: Vec<bool> = rows.ids.iter().map(|id| !ids.contains(id)).collect();
    let before = rows.len();
    for (id, _) in rows.ids.iter().zip(&stays).filter(|(_, stays)| !**stays) {
        draft.delete(Key::Prediction(place.deployment.clone(), id.clone()));
    }
    rows.keep(&stays);
    let erased = before - rows.len();
    match rows.is_empty() {
        true => draft.delete(place.key()),
        false if erased > 0 => draft.put(place.key(), rows),
        false => {}
    }
    Ok(erased)
}

fn outcomes(
    draft: &mut Draft<'_>,
    deployment: &str,
    outcomes: &BTreeSet<(Timestamp, String)>,
) -> Result<usize, Stop> {
    within(outcomes.len(), TRACES_MAX, "outcomes that are erased at once")?;
    let places = outcomes
        .iter()
        .map(|(start, id)| Key::Outcome(deployment.to_owned(), *start, id.clone()));
    let erased = delete_found::<Outcome>(draft, places.collect())?;
    let place = Key::DriftBook(deployment.to_owned());
    if let Some(book) = draft.get::<DriftBook>(&place)?.filter(|_| erased > 0) {
        let outcomes = book.outcomes - erased as u64;
        draft.put(place, DriftBook { outcomes, ..book });
    }
    Ok(erased)
}

fn dataset(draft: &mut Draft<'_>, name: &str, version: u64) -> Result<usize, Stop> {
    let place = Key::Dataset(name.to_owned(), version);
    let manifest: DatasetManifest = draft.need(&place, "dataset", &format!("{name} version {version}"))?;
    if manifest.erased_at.is_some() {
        return Ok(0);
    }
    let erased_at = Some(draft.now);
    draft.put(
        place,
        DatasetManifest {
            erased_at,
            ..manifest
        },
    );
    Ok(1)
}

fn job(draft: &mut Draft<'_>, id: &str) -> Result<usize, Stop> {
    let place = Key::Job(id.to_owned());
    let job: Job = draft.need(&place, "job", id)?;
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
    draft.put(place, Job { erased_at, ..job });
    Ok(1)
}

/// Deletes the keys that exist, and returns how many.
fn delete_found<T>(draft: &mut Draft<'_>, places: Vec<Key>) -> Result<usize, Stop>
where
    T: TryFrom<Record, Error = crate::record::WrongKind>,
{
    let found = draft.get_many::<T>(&places)?;
    let found = places
        .into_iter()
        .zip(found)
        .filter(|(_, record)| record.is_some());
    let found: Vec<Key> = found.map(|(place, _)| place).collect();
    let count = found.len();
    found.into_iter().for_each(|place| draft.delete(place));
    Ok(count)
}
