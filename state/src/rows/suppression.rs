//! The suppression list (`docs/internals/design/privacy.md`): keyed hashes of erased entities, each with the time of its erasure.
//!
//! A row is *suppressed*, or dropped on arrival, if its entity has an entry and its event time is not after the erasure. For example,
//! `card-7` is erased on 1 March, and a source later reads February's file again: the card's rows are dropped, but its payment of 2
//! March is stored. Pushed rows are suppressed only if the entry's level is `Pushes`.
//!
//! The control group holds the list. Data groups hold copies under the same keys, so they drop suppressed rows in log order.
//!
//! Invariants: no join key value is stored; a copy has every change up to its [`SuppressionList::revision`].

pub mod events;
mod file;
mod hash;
mod scope;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::access::project::{Succession, project_of};
use crate::catalog::InstalledView;
use crate::id::{Digest, Timestamp};
use crate::key::Key;
use crate::machine::state_reader::{Fault, StateReader};
use crate::machine::version::{ClusterFeature, ClusterVersion};
use crate::record::Record;
use crate::row::IncomingRow;
use crate::rows::dead_letter::Provenance;
use crate::value::Value;

pub use self::file::{ListFile, ParseListError};
pub use self::hash::HashKey;
pub use self::scope::{SNAPSHOTS_MAX, SuppressionScope, snapshot_hash};
pub use crate::catalog::stream::{QUALIFIER_END, qualified_names};

/// Maximum number of entries in one command.
pub const SUPPRESSION_BATCH_MAX: usize = 10_000;
/// Maximum number of hash keys: the cluster's own, and those of imported lists.
pub const HASH_KEYS_MAX: usize = 16;

/// The writes that an entry suppresses. Each level includes the one before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode)]
#[cbor(index_only)]
pub enum SuppressionLevel {
    /// None. The entry remains, so that an older list cannot reinstate it, and an import still erases the older data.
    #[n(0)]
    Removed,
    /// Rows from sources and replayed dead letters.
    #[n(1)]
    Sources,
    /// Also pushed rows.
    #[n(2)]
    Pushes,
}

/// The record under [`Key::Suppression`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Suppression {
    /// When the entity was erased. Rows with a later event time are accepted. A removal adds 1 µs, to supersede the entry.
    #[n(0)]
    pub at: Timestamp,
    /// The suppressed writes.
    #[n(1)]
    pub level: SuppressionLevel,
    /// Whether this cluster has yet to finish erasing the entity. Since cluster version 5, a data group's copy is pending until the
    /// erasure is [confirmed](SuppressionCommand::Confirm) there.
    #[n(2)]
    pub is_pending: bool,
    /// The list's revision when the time or the level last changed.
    #[n(3)]
    pub revision: Timestamp,
}

/// The record under [`Key::SuppressionList`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct SuppressionList {
    /// The hash keys. New entries use the first.
    #[n(0)]
    pub keys: Vec<HashKey>,
    /// Increases with every change. It follows the clock, so a restored control group does not reuse a revision that a copy has.
    #[n(1)]
    pub revision: Timestamp,
    /// The latest erasure time of any entry. Later rows need no lookup.
    #[n(2)]
    pub newest: Option<Timestamp>,
    /// Likewise, of the entries that suppress pushes.
    #[n(3)]
    pub newest_for_pushes: Option<Timestamp>,
    /// In the control group, the times of the [snapshots](SuppressionScope) that restored projects read. A deleted project can be
    /// restored again, so they are kept.
    #[n(4)]
    #[cbor(skip_if = "BTreeSet::is_empty")]
    #[serde(skip)]
    pub snapshots: BTreeSet<Timestamp>,
}

/// A change to the suppression list. Each returns the number of entries that it changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum SuppressionCommand {
    /// Control: sets the cluster's hash key, unless it has one.
    #[n(0)]
    CreateKey(#[n(0)] HashKey),
    /// Control: records that entities are being erased now, or removes their entries.
    #[n(1)]
    Set(#[n(0)] BTreeSet<Digest>, #[n(1)] SuppressionLevel),
    /// Control: adds hash keys, and the entries that are newer than the stored ones.
    #[n(2)]
    Import(#[n(0)] Vec<HashKey>, #[n(1)] BTreeMap<Digest, Suppression>),
    /// Records that these entities have been erased.
    #[n(3)]
    Complete(#[n(0)] BTreeSet<Digest>),
    /// Data: updates the group's copy, which then has every change up to this revision.
    #[n(4)]
    Replicate(
        #[n(0)] Vec<HashKey>,
        #[n(1)] BTreeMap<Digest, Suppression>,
        #[n(2)] Timestamp,
    ),
    /// Control: like [`Self::Set`], for a project with this [floor](crate::access::project::Project::suppression_floor). Requires cluster
    /// version 4.
    #[n(5)]
    SetAfter(
        #[n(0)] BTreeSet<Digest>,
        #[n(1)] SuppressionLevel,
        #[n(2)] Timestamp,
    ),
    /// Control: sets removed entries for a restored project, which override those of its origins. Requires cluster version 4.
    #[n(6)]
    Override(#[n(0)] BTreeSet<Digest>),
    /// Data: records that the group has nothing left of what these entries erased, not even a view's copy without the key. That was
    /// known at this time, so it has no effect on a later entry, or in a group that was recovered since. Requires cluster version 5.
    #[n(7)]
    Confirm(#[n(0)] BTreeSet<Digest>, #[n(1)] Timestamp),
}

impl SuppressionLevel {
    /// The lowest level that suppresses rows with this provenance.
    pub const fn of(provenance: Option<&Provenance>) -> Self {
        match provenance {
            Some(_) => Self::Sources,
            None => Self::Pushes,
        }
    }
}

impl Suppression {
    /// Whether it suppresses any write.
    pub fn is_active(&self) -> bool {
        self.level != SuppressionLevel::Removed
    }

    /// Whether it applies to a project with this [floor](crate::access::project::Project::suppression_floor).
    pub fn is_after(&self, floor: Option<Timestamp>) -> bool {
        floor.is_none_or(|floor| self.revision > floor)
    }

    /// Whether importing it changes a list whose entry for the same entity is `stored`.
    pub fn supersedes(&self, stored: Option<&Self>) -> bool {
        stored.is_none_or(|stored| (self.at, self.level) > (stored.at, stored.level))
    }
}

impl SuppressionList {
    /// The record of a group; `None` if it has no list.
    pub fn read(group: &dyn StateReader) -> Result<Option<Self>, Fault> {
        Ok(group
            .get(&Key::SuppressionList)?
            .map(Self::try_from)
            .transpose()?)
    }

    /// The keys of the entries that an entity may have: one for each hash key.
    pub fn entry_keys(&self, project: &str, names: &[String], values: &[Value]) -> Vec<Key> {
        let hashes = self.keys.iter().map(|key| key.hash(project, names, values));
        hashes.map(Key::Suppression).collect()
    }
}

impl ListFile {
    /// The whole list of a group.
    pub fn read(group: &dyn StateReader) -> Result<Self, Fault> {
        let mut file = Self {
            keys: SuppressionList::read(group)?.unwrap_or_default().keys,
            entries: BTreeMap::new(),
        };
        group.scan(&FIRST_ENTRY, &mut |key, record| {
            let (Key::Suppression(hash), Record::Suppression(entry)) = (key, record) else {
                return ControlFlow::Break(());
            };
            file.entries.insert(hash, entry);
            ControlFlow::Continue(())
        })?;
        Ok(file)
    }
}

/// The times of the erasures that are confirmed in a data group with these entries. A time also identifies the erasure's tombstones.
///
/// Repeating an erasure replaces the time of its entry. So tombstones without an entry count only if no later erasure is pending.
pub fn confirmed_erasures(entries: &BTreeMap<Digest, Suppression>) -> BTreeSet<Timestamp> {
    let mut confirmed = BTreeSet::new();
    let mut pending = BTreeSet::new();
    let mut tombstones = BTreeSet::new();
    for (hash, entry) in entries.iter().filter(|(_, it)| it.is_active()) {
        if events::is_tombstone(hash) {
            tombstones.insert(entry.at);
        } else if entry.is_pending {
            pending.insert(entry.at);
        } else {
            confirmed.insert(entry.at);
        }
    }
    confirmed.extend(tombstones.iter().filter(|at| Some(*at) > pending.last()));
    &confirmed - &pending
}

/// The key at which a scan of the entries begins.
pub const FIRST_ENTRY: Key = Key::Suppression(Digest::new([0; 32]));

fn scope_of(view: &InstalledView) -> SuppressionScope<'_> {
    let floor = match view.succession {
        Some(Succession::Successor(floor)) => Some(floor),
        Some(Succession::Predecessor) | None => None,
    };
    SuppressionScope::new(project_of(&view.definition.entity), floor, &view.origins)
}

/// The positions of the rows that a group's list suppresses, in a write that needs at least this level to be suppressed. For
/// `entity_keys`, see [`crate::rows::marks::RowMarks::entity_keys`].
pub fn suppressed_rows(
    group: &dyn StateReader,
    view: &InstalledView,
    rows: &[IncomingRow],
    level: SuppressionLevel,
    entity_keys: &[Vec<String>],
    version: ClusterVersion,
) -> Result<BTreeSet<u32>, Fault> {
    suppressed_by(group, view, rows, level, entity_keys, version, &|_| true)
}

/// Like [`suppressed_rows`], for the entries that `applies` selects.
pub fn suppressed_by(
    group: &dyn StateReader,
    view: &InstalledView,
    rows: &[IncomingRow],
    level: SuppressionLevel,
    entity_keys: &[Vec<String>],
    version: ClusterVersion,
    applies: &dyn Fn(&Suppression) -> bool,
) -> Result<BTreeSet<u32>, Fault> {
    let list = SuppressionList::read(group)?.unwrap_or_default();
    let mut suppressed = BTreeSet::new();
    let newest = match level {
        SuppressionLevel::Removed | SuppressionLevel::Sources => list.newest,
        SuppressionLevel::Pushes => list.newest_for_pushes,
    };
    if list.keys.is_empty() {
        return Ok(suppressed);
    }
    let Some(newest) = newest else {
        return Ok(suppressed);
    };
    let scope = scope_of(view);
    let names: Vec<String> = view.join_keys.iter().map(|key| key.name.clone()).collect();
    let qualified = version
        .supports(ClusterFeature::StoredStreams)
        .then(|| qualified_names(&view.definition.entity, &names));
    let mut runs = Vec::new();
    let mut keys = Vec::new();
    let mut start = 0;
    for run in rows.chunk_by(IncomingRow::has_same_key) {
        if run.iter().any(|row| row.event_time <= newest) {
            for names in qualified.iter().chain([&names]) {
                keys.extend(scope.entry_keys(&list, names, &run[0].key));
                runs.push((start, run));
            }
        }
        start += u32::try_from(run.len()).unwrap_or(u32::MAX);
    }
    for names in entity_keys {
        let Some(fields) = view.key_fields(names) else {
            continue;
        };
        for (ordinal, row) in (0..).zip(rows).filter(|(_, row)| row.event_time <= newest) {
            let values: Vec<Value> = fields
                .iter()
                .map(|it| it.value(&row.key, &row.values).clone())
                .collect();
            if !values.iter().any(Value::is_null) {
                keys.extend(scope.entry_keys(&list, names, &values));
                runs.push((ordinal, std::slice::from_ref(row)));
            }
        }
    }
    let found = group.get_many(&keys)?;
    for ((start, run), records) in runs.into_iter().zip(found.chunks(scope.key_count(&list))) {
        for entry in scope.active_entries(records)? {
            if entry.level >= level && applies(&entry) {
                let old = (start..).zip(run).filter(|(_, row)| row.event_time <= entry.at);
                suppressed.extend(old.map(|(ordinal, _)| ordinal));
            }
        }
    }
    Ok(suppressed)
}
