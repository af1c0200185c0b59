//! Decides which rows to write, from sorted entries and the view's current versions. Pure.

use covey_state::rows::source::Counts;
use covey_state::{Digest, Timestamp};
use serde::{Deserialize, Serialize};

use super::entry::{Entry, EventId, Place, Presence, Side, UNKNOWN_ROW};
use crate::sources::files::sorter::Item;

/// Which rows a pass reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Scope {
    /// Those of the added and removed files. This is conclusive if no key occurs twice in the table.
    Changes,
    /// Also all current rows, to find the other rows with the keys that changed.
    ChangedKeys,
    /// All rows of the table, as added, and all rows of the view, as removed.
    Everything,
}

/// What a pass found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// Rows to write, including those that will be rejected.
    pub(crate) written: u64,
    /// The written rows that replace a version in the view.
    pub(crate) corrected: u64,
    /// Events to delete.
    pub(crate) deleted: u64,
    /// Added rows that the view has already.
    pub(crate) unchanged: u64,
    /// Added rows that are older than the view's retention.
    pub(crate) expired: u64,
    /// Added rows whose `deleted` column is true.
    pub(crate) flagged: u64,
    /// Rows that have the key of a higher-ranked row.
    pub(crate) duplicates: u64,
    /// The written rows that will be rejected.
    #[serde(default)]
    pub(crate) invalid: u64,
    /// Those of them whose event will therefore be deleted.
    #[serde(default)]
    pub(crate) invalidated: u64,
}

/// A key whose rows have changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Intent {
    pub(crate) id: EventId,
    /// The digest of the row that it had.
    before: Option<Digest>,
    /// The row that it has now.
    after: Option<Candidate>,
    /// Whether it certainly has or had several rows.
    is_ambiguous: bool,
    /// The size of its largest row.
    pub(crate) row_bytes: usize,
}

/// A row, ordered by rank among those with its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    times: (Option<Timestamp>, Option<Timestamp>),
    digest: Digest,
    place: Place,
    is_valid: bool,
}

/// The current version of an event in the view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StoredVersion {
    pub(crate) created_time: Timestamp,
    /// `None` if the version is a deletion, or its row has expired.
    pub(crate) digest: Option<Digest>,
}

/// A row to write or an event to delete. The rows of a file sort together, and deletions last.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Write {
    /// [`DELETION`] for a deletion.
    pub(crate) place: Place,
    /// The created time of the event's current version, if it has one.
    pub(crate) after: Option<Timestamp>,
    /// The event, if the view has a row for it.
    pub(crate) replaces: Option<EventId>,
}

/// The place of writes that delete their event.
pub(crate) const DELETION: Place = (usize::MAX, 0);

/// The maximum number of lost rows whose places a pass remembers, in order to delete their dead letters.
const LOST_PLACES_MAX: usize = 100_000;

/// Consumes entries in ascending order.
pub(crate) struct Decider {
    scope: Scope,
    /// Whether the entries lack the earlier state, so that the view may have a row for any key.
    is_one_sided: bool,
    pub(crate) summary: Summary,
    /// The changed keys whose stored versions are needed.
    pub(crate) intents: Vec<Intent>,
    pub(crate) writes: Vec<Write>,
    /// The rows of removed files that the table no longer has, up to [`LOST_PLACES_MAX`].
    pub(crate) lost: Vec<Place>,
    /// The removed rows with the current id and digest that no added row has canceled, and one of them.
    removed: Option<(u64, Entry)>,
    key: KeyTally,
}

/// The rows with the current id.
#[derive(Default)]
struct KeyTally {
    id: Option<EventId>,
    /// The rows that only the earlier state has, and the digest of one.
    lost: (u64, Option<Digest>),
    /// The live rows that only the later state has, and the highest-ranked one.
    gained: (u64, Option<Candidate>),
    /// Likewise for all live rows of the later state, unless the scope is [`Scope::Changes`].
    current: (u64, Option<Candidate>),
    row_bytes: usize,
}

impl Summary {
    /// Whether the table has had a row for the view.
    pub(crate) const fn has_rows(&self) -> bool {
        self.written + self.unchanged > 0
    }

    /// The rows that the view will lose.
    pub(crate) const fn removed(&self) -> u64 {
        self.deleted + self.invalidated
    }

    /// The counts if no row is rejected, without the rows that an earlier pass has counted.
    pub(crate) fn counts(&self, scope: Scope, is_loaded: bool) -> Counts {
        let mut counts = Counts {
            stored: self.written + self.deleted + if is_loaded { 0 } else { self.unchanged },
            deleted: self.deleted,
            corrected: self.corrected,
            ..Counts::default()
        };
        if !is_loaded || scope != Scope::Everything {
            counts.skip("beyond retention", self.expired);
            counts.skip("marked as deleted", self.flagged);
        }
        counts
    }
}

impl Item for Write {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.replaces.as_ref().map_or(0, EventId::bytes)
    }
}

impl Decider {
    pub(crate) fn new(scope: Scope) -> Self {
        Self {
            scope,
            is_one_sided: false,
            summary: Summary::default(),
            intents: Vec::new(),
            writes: Vec::new(),
            lost: Vec::new(),
            removed: None,
            key: KeyTally::default(),
        }
    }

    /// A decider for some of the current rows, as added. It checks each of their keys against the view, and no others.
    pub(crate) fn one_sided() -> Self {
        Self {
            is_one_sided: true,
            ..Self::new(Scope::Everything)
        }
    }

    pub(crate) fn add(&mut self, entry: Entry) {
        if entry.id != self.key.id {
            self.finish_key();
            self.key.id.clone_from(&entry.id);
        } else if self
            .removed
            .as_ref()
            .is_some_and(|(_, row)| row.digest != entry.digest)
        {
            self.finish_digest();
        }
        self.key.row_bytes = self.key.row_bytes.max(entry.row_bytes);
        let is_current =
            entry.side == Side::Current || (entry.side == Side::Added && self.scope == Scope::Everything);
        if is_current && entry.presence == Presence::Live {
            count(&mut self.key.current, &entry);
        }
        match (entry.side, &mut self.removed) {
            (Side::Removed, Some((rows, _))) => *rows += 1,
            (Side::Removed, None) => self.removed = Some((1, entry)),
            (Side::Added, Some((rows, _))) if *rows > 0 => {
                *rows -= 1;
                self.summary.unchanged += 1;
            }
            (Side::Added, _) => self.gain(&entry),
            (Side::Current, _) => {}
        }
    }

    /// Ends the current key. Must also be called after the last entry.
    pub(crate) fn finish_key(&mut self) {
        self.finish_digest();
        let key = std::mem::take(&mut self.key);
        let Some(id) = key.id else { return };
        self.summary.duplicates += key.current.0.saturating_sub(1);
        if self.is_one_sided || key.lost.0 + key.gained.0 > 0 {
            self.intents.push(Intent {
                id,
                before: key.lost.1,
                after: if self.scope == Scope::Changes { key.gained.1 } else { key.current.1 },
                is_ambiguous: key.lost.0 > 1 || key.gained.0 > 1,
                row_bytes: key.row_bytes,
            });
        }
    }

    /// Whether a changed key shows that [`Scope::Changes`] is not conclusive: the view has a row that no removed file explains.
    pub(crate) fn is_inconclusive(&self, intent: &Intent, stored: Option<StoredVersion>) -> bool {
        let digest = stored.and_then(|stored| stored.digest);
        self.scope == Scope::Changes && (intent.is_ambiguous || (digest.is_some() && digest != intent.before))
    }

    /// Decides the write for a changed key, if it needs one.
    pub(crate) fn resolve(&mut self, intent: Intent, stored: Option<StoredVersion>) {
        let digest = stored.and_then(|stored| stored.digest);
        if intent.after.map(|row| row.digest) == digest {
            self.summary.unchanged += u64::from(digest.is_some());
            return;
        }
        match intent.after {
            Some(row) => {
                self.summary.written += 1;
                self.summary.invalid += u64::from(!row.is_valid);
                self.summary.invalidated += u64::from(!row.is_valid && digest.is_some());
                self.summary.corrected += u64::from(digest.is_some_and(|it| it != UNKNOWN_ROW));
            }
            None => self.summary.deleted += 1,
        }
        self.writes.push(Write {
            place: intent.after.map_or(DELETION, |row| row.place),
            after: stored.map(|stored| stored.created_time),
            replaces: digest.is_some().then_some(intent.id),
        });
    }

    fn gain(&mut self, entry: &Entry) {
        match entry.presence {
            Presence::Expired => self.summary.expired += 1,
            Presence::Deleted => self.summary.flagged += 1,
            Presence::Live if entry.id.is_some() => count(&mut self.key.gained, entry),
            // Writing it makes it a dead letter.
            Presence::Live => {
                self.summary.written += 1;
                self.summary.invalid += 1;
                self.writes.push(Write {
                    place: entry.place,
                    after: None,
                    replaces: None,
                });
            }
        }
    }

    fn finish_digest(&mut self) {
        if let Some((rows, entry)) = self.removed.take()
            && rows > 0
            && entry.presence != Presence::Deleted
        {
            self.key.lost = (self.key.lost.0 + rows, Some(entry.digest));
            if self.scope != Scope::Everything && self.lost.len() < LOST_PLACES_MAX {
                self.lost.push(entry.place);
            }
        }
    }
}

fn count((rows, best): &mut (u64, Option<Candidate>), entry: &Entry) {
    *rows += 1;
    *best = (*best).max(Some(Candidate {
        times: entry.times,
        digest: entry.digest,
        place: entry.place,
        is_valid: entry.is_valid,
    }));
}

#[cfg(test)]
mod tests {
    use covey_state::entity::EntityKey;

    use super::*;

    /// Decides for one key, whose rows are numbers that serve as content, event time and position. Returns the row to write
    /// or the deletion, and the duplicates; `None` if the scope is not conclusive.
    fn decide(scope: Scope, sides: [&[u8]; 3], stored: Option<u8>) -> Option<(Vec<Place>, u64)> {
        let id = EventId {
            entity: EntityKey::integer(1),
            event: EntityKey::integer(2),
        };
        let mut entries = Vec::new();
        for (side, rows) in [Side::Removed, Side::Added, Side::Current].into_iter().zip(sides) {
            entries.extend(rows.iter().map(|row| Entry {
                id: Some(id.clone()),
                digest: Digest::of(&[*row]),
                side,
                presence: Presence::Live,
                times: (Some(Timestamp::from_micros(i64::from(*row))), None),
                place: (0, u64::from(*row)),
                row_bytes: 1,
                is_valid: true,
            }));
        }
        entries.sort();
        let mut decider = Decider::new(scope);
        entries.into_iter().for_each(|entry| decider.add(entry));
        decider.finish_key();
        let stored = stored.map(|row| StoredVersion {
            created_time: Timestamp::default(),
            digest: Some(Digest::of(&[row])),
        });
        for intent in std::mem::take(&mut decider.intents) {
            if decider.is_inconclusive(&intent, stored) {
                return None;
            }
            decider.resolve(intent, stored);
        }
        let places = decider.writes.iter().map(|write| write.place).collect();
        Some((places, decider.summary.duplicates))
    }

    fn changes(removed: &[u8], added: &[u8], stored: Option<u8>) -> Option<Vec<Place>> {
        decide(Scope::Changes, [removed, added, &[]], stored).map(|(places, _)| places)
    }

    #[test]
    fn only_the_net_change_of_a_key_is_written() {
        assert_eq!(changes(&[], &[1], None), Some(vec![(0, 1)]));
        assert_eq!(changes(&[1], &[2], Some(1)), Some(vec![(0, 2)]));
        assert_eq!(changes(&[1], &[], Some(1)), Some(vec![DELETION]));
        assert_eq!(changes(&[1, 2], &[2, 3], Some(1)), Some(vec![(0, 3)]));
        assert_eq!(changes(&[1], &[1], Some(1)), Some(vec![]));
    }

    #[test]
    fn erased_row_is_neither_restored_by_a_rewrite_nor_deleted_again() {
        assert_eq!(changes(&[1], &[1], None), Some(vec![]));
        assert_eq!(changes(&[1], &[], None), Some(vec![]));
    }

    #[test]
    fn changes_alone_are_inconclusive_if_a_key_may_occur_twice() {
        assert_eq!(changes(&[], &[1, 2], None), None);
        assert_eq!(changes(&[], &[1], Some(1)), None);
        assert_eq!(changes(&[1], &[1, 2], Some(1)), None);
        assert_eq!(changes(&[1], &[], Some(2)), None);
    }

    #[test]
    fn latest_duplicate_wins_and_the_next_replaces_it() {
        let keys = |sides, stored| decide(Scope::ChangedKeys, sides, Some(stored)).unwrap();
        assert_eq!(keys([&[], &[1], &[1, 2]], 2), (vec![], 1));
        assert_eq!(keys([&[], &[3], &[1, 2, 3]], 2), (vec![(0, 3)], 2));
        assert_eq!(keys([&[3], &[], &[1, 2]], 3), (vec![(0, 2)], 1));
        assert_eq!(keys([&[2], &[], &[2]], 2), (vec![], 0));
    }

    #[test]
    fn comparison_of_all_rows_writes_every_difference() {
        let all =
            |view: &[u8], table: &[u8]| decide(Scope::Everything, [view, table, &[]], view.first().copied());
        assert_eq!(all(&[1], &[1]), Some((vec![], 0)));
        assert_eq!(all(&[1], &[]), Some((vec![DELETION], 0)));
        assert_eq!(all(&[1], &[1, 2]), Some((vec![(0, 2)], 1)));
        assert_eq!(all(&[2], &[1, 2]), Some((vec![], 1)));
    }
}
