//! Handles changes to the suppression list; see [`covey_state::rows::suppression`].

use std::collections::{BTreeMap, BTreeSet};

use covey_state::id::{Digest, Timestamp};
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_limit, ensure};
use covey_state::machine::version::ClusterFeature;
use covey_state::rows::suppression::events::is_tombstone;
use covey_state::rows::suppression::{
    HASH_KEYS_MAX, HashKey, SUPPRESSION_BATCH_MAX, Suppression, SuppressionCommand, SuppressionLevel,
    SuppressionList, snapshot_hash,
};

use crate::draft::{Draft, PlanError, PlanResult};

/// Handles a command, and returns the number of changed entries.
pub(crate) fn decide(draft: &mut Draft<'_>, command: &SuppressionCommand) -> PlanResult {
    let mut list = SuppressionList::read(draft.view())?.unwrap_or_default();
    let now = draft.now;
    let revision = draft.now.max(list.revision.plus_micros(1));
    let (changed, reached) = match command {
        SuppressionCommand::CreateKey(key) => {
            if list.keys.is_empty() {
                list.keys.push(*key);
            }
            (Vec::new(), list.revision)
        }
        SuppressionCommand::Set(hashes, level) => {
            let set = |_: &Digest, stored| set_entry(stored, *level, now, revision);
            (update(draft, hashes, set)?, revision)
        }
        SuppressionCommand::SetAfter(hashes, level, floor) => {
            let set = |_: &Digest, stored| set_entry(seen_after(stored, *floor), *level, now, revision);
            (update(draft, hashes, set)?, revision)
        }
        SuppressionCommand::Override(hashes) => {
            let remove = |_: &Digest, stored: Option<Suppression>| {
                Some(Suppression {
                    // An import erases the rows up to this time.
                    at: stored.map_or(Timestamp::default(), |stored| stored.at.plus_micros(1)),
                    level: SuppressionLevel::Removed,
                    is_pending: false,
                    revision,
                })
            };
            (update(draft, hashes, remove)?, revision)
        }
        SuppressionCommand::Import(keys, entries) => {
            add_keys(&mut list, keys)?;
            let has_tombstones = draft.version.supports(ClusterFeature::StoredStreams);
            let import = |hash: &Digest, stored: Option<Suppression>| {
                imported_entry(
                    entries[hash],
                    stored,
                    has_tombstones && is_tombstone(hash),
                    revision,
                )
            };
            (update(draft, &hashes_of(entries), import)?, revision)
        }
        SuppressionCommand::Complete(hashes) => {
            let complete = |_: &Digest, stored: Option<Suppression>| {
                stored.filter(|entry| entry.is_pending).map(|entry| Suppression {
                    is_pending: false,
                    ..entry
                })
            };
            (update(draft, hashes, complete)?, list.revision)
        }
        SuppressionCommand::Confirm(hashes, known_at) => {
            // A recovered log continues at the time in microseconds.
            let is_recovered = i128::from(draft.position.index) > i128::from(known_at.micros());
            let confirm = |_: &Digest, stored: Option<Suppression>| {
                let entry = stored.filter(|it| it.is_pending && it.revision <= *known_at && !is_recovered)?;
                Some(Suppression {
                    is_pending: false,
                    ..entry
                })
            };
            (update(draft, hashes, confirm)?, list.revision)
        }
        SuppressionCommand::Replicate(keys, entries, reached) => {
            add_keys(&mut list, keys)?;
            let copy = |hash: &Digest, stored: Option<Suppression>| {
                let entry = entries[hash];
                let is_newer = stored.is_none_or(|stored| stored.revision < entry.revision);
                is_newer.then_some(entry)
            };
            (update(draft, &hashes_of(entries), copy)?, *reached)
        }
    };
    ensure(!list.keys.is_empty(), "keys", || {
        "the suppression list has no hash key".to_owned()
    })?;
    list.revision = list.revision.max(reached);
    store(draft, list, changed)
}

/// Writes the changed entries and the list, and returns the number of those entries.
fn store(
    draft: &mut Draft<'_>,
    mut list: SuppressionList,
    changed: Vec<(Digest, Suppression)>,
) -> PlanResult {
    let count = changed.len() as u64;
    let saved = saved_entries(draft, &list.snapshots, &changed)?;
    for (hash, entry) in saved.into_iter().chain(changed) {
        if entry.is_active() {
            list.newest = list.newest.max(Some(entry.at));
        }
        if entry.level == SuppressionLevel::Pushes {
            list.newest_for_pushes = list.newest_for_pushes.max(Some(entry.at));
        }
        draft.put(Key::Suppression(hash), entry);
    }
    draft.has_suppressions = list.newest.is_some();
    draft.put(Key::SuppressionList, list);
    Ok(CommandOutput::Number(count))
}

/// The copies of the stored entries that these changes replace, for each snapshot that has not saved them yet.
fn saved_entries(
    draft: &Draft<'_>,
    snapshots: &BTreeSet<Timestamp>,
    changed: &[(Digest, Suppression)],
) -> Result<Vec<(Digest, Suppression)>, PlanError> {
    if snapshots.is_empty() {
        return Ok(Vec::new());
    }
    let mut saved = Vec::new();
    for (hash, entry) in changed {
        let stored = draft.get::<Suppression>(&Key::Suppression(*hash))?;
        let Some(stored) = stored.filter(|it| (it.at, it.level) != (entry.at, entry.level)) else {
            continue;
        };
        for time in snapshots.range(stored.at..) {
            let hash = snapshot_hash(hash, *time);
            if draft.view().get(&Key::Suppression(hash))?.is_none() {
                let revision = entry.revision;
                saved.push((
                    hash,
                    Suppression {
                        is_pending: false,
                        revision,
                        ..stored
                    },
                ));
            }
        }
    }
    Ok(saved)
}

/// An entry as a project with this floor sees it: that of its predecessor suppresses nothing.
fn seen_after(stored: Option<Suppression>, floor: Timestamp) -> Option<Suppression> {
    let mut entry = stored?;
    if !entry.is_after(Some(floor)) {
        entry.level = SuppressionLevel::Removed;
    }
    Some(entry)
}

/// The entry after an erasure or a removal at `now`; `None` if it does not change. An erasure never lowers the level.
fn set_entry(
    stored: Option<Suppression>,
    level: SuppressionLevel,
    now: Timestamp,
    revision: Timestamp,
) -> Option<Suppression> {
    let is_removal = level == SuppressionLevel::Removed;
    if is_removal && !stored.is_some_and(|stored| stored.is_active()) {
        return None;
    }
    Some(Suppression {
        at: match stored {
            // A cluster that missed the erasure still needs its time.
            Some(stored) if is_removal => stored.at.plus_micros(1),
            // An imported entry may come from a clock that is ahead.
            Some(stored) => now.max(stored.at.plus_micros(1)),
            None => now,
        },
        level: match stored {
            Some(stored) if !is_removal => stored.level.max(level),
            _ => level,
        },
        is_pending: !is_removal,
        revision,
    })
}

/// The entry after an import; `None` if it does not change.
fn imported_entry(
    entry: Suppression,
    stored: Option<Suppression>,
    is_event: bool,
    revision: Timestamp,
) -> Option<Suppression> {
    let is_unapplied = entry.is_active() || !stored.is_some_and(|stored| is_applied(&entry, &stored));
    entry.supersedes(stored.as_ref()).then_some(Suppression {
        is_pending: is_unapplied && !is_event,
        revision,
        ..entry
    })
}

/// Whether `stored` shows that this cluster has finished the erasure whose entry `removal` removed.
fn is_applied(removal: &Suppression, stored: &Suppression) -> bool {
    !stored.is_pending && stored.at.plus_micros(1) >= removal.at
}

/// The entries that `change` returns, given each hash and its stored entry.
fn update(
    draft: &Draft<'_>,
    hashes: &BTreeSet<Digest>,
    change: impl Fn(&Digest, Option<Suppression>) -> Option<Suppression>,
) -> Result<Vec<(Digest, Suppression)>, PlanError> {
    check_limit(
        hashes.len(),
        SUPPRESSION_BATCH_MAX,
        "suppression entries in one command",
    )?;
    let keys: Vec<Key> = hashes.iter().copied().map(Key::Suppression).collect();
    let stored = hashes.iter().zip(draft.get_many::<Suppression>(&keys)?);
    Ok(stored
        .filter_map(|(hash, stored)| Some((*hash, change(hash, stored)?)))
        .collect())
}

fn hashes_of(entries: &BTreeMap<Digest, Suppression>) -> BTreeSet<Digest> {
    entries.keys().copied().collect()
}

fn add_keys(list: &mut SuppressionList, keys: &[HashKey]) -> Result<(), Rejection> {
    for key in keys {
        if !list.keys.contains(key) {
            list.keys.push(*key);
        }
        check_limit(
            list.keys.len(),
            HASH_KEYS_MAX,
            "hash keys of the suppression list",
        )?;
    }
    Ok(())
}
