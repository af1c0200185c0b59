//! Restores single groups of a backup into a temporary store, from which they are read or sent to a running cluster.
//!
//! Invariant: the store is encrypted with a key that exists only in memory.

pub(super) mod streams;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use covey_backup::RestorePoint;
use covey_cluster::restore::{apply_missed_cuts, first_position};
use covey_runtime::control::ControlState;
use covey_runtime::group_client::same_kind;
use covey_state::access::project::{Succession, project_of};
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::Erasure;
use covey_state::rows::suppression::{ListFile, qualified_names};
use covey_state::topology::split::{Cut, ShardState, SlotTable};
use covey_state::{ClusterVersion, Command, GroupId, Key, Record, StateReader, Timestamp, Value, ViewId};
use covey_storage::{GroupState, OperatorKey, StateDb, StateDbConfig};
use tempfile::TempDir;
use uuid::Uuid;

use super::{local_command, restore};

/// A temporary store in `TMPDIR`.
pub(super) struct Scratch {
    pub(super) statedb: StateDb,
    directory: TempDir,
}

impl Scratch {
    pub(super) fn new() -> anyhow::Result<Self> {
        let directory = covey_private::temp_dir().context("cannot create a directory in TMPDIR")?;
        let key = [Uuid::new_v4(), Uuid::new_v4()]
            .map(|half| half.simple().to_string())
            .concat();
        let config = StateDbConfig {
            encryption: covey_storage::unlock(directory.path(), &[], &OperatorKey::parse_all(&key)?)?,
            ..StateDbConfig::default()
        };
        let statedb = StateDb::open(&directory.path().join("state"), config)?;
        Ok(Self { statedb, directory })
    }

    /// A directory for temporary files.
    pub(super) fn staging(&self) -> PathBuf {
        self.directory.path().join("staging")
    }

    /// Restores the control group, and returns its catalog and suppression list.
    pub(super) fn catalog(&self, point: &RestorePoint) -> anyhow::Result<(ControlState, ListFile)> {
        let view = self
            .restore(point, GroupId::CONTROL, &SlotTable::default())?
            .read();
        Ok((ControlState::read(&view, 0)?, ListFile::read(&view)?))
    }

    /// Restores a group with the entities that it owns after the splits in `slots`, which may be newer than the backup.
    pub(super) fn restore(
        &self,
        point: &RestorePoint,
        group: GroupId,
        slots: &SlotTable,
    ) -> anyhow::Result<GroupState> {
        self.restore_ancestor(point, group, slots, None)?;
        let state = self.statedb.group(group);
        while state.split_step()?.is_some() {}
        Ok(state)
    }

    /// Restores a group, and the state of `heir` if that is split from it.
    fn restore_ancestor(
        &self,
        point: &RestorePoint,
        group: GroupId,
        slots: &SlotTable,
        heir: Option<GroupId>,
    ) -> anyhow::Result<()> {
        ensure!(
            !point.missing_groups().contains(&group.get()),
            "backup `{}` lacks group {group}",
            point.base.name
        );
        let state = self.statedb.group(group);
        if point.base.manifest.groups.contains_key(&group.get()) {
            restore::install_group(point, &state, (&self.staging(), self.statedb.encryption()))?;
        } else if let Some(cut) = slots.origin(group) {
            self.restore_ancestor(point, cut.parent, slots, Some(group))?;
        }
        restore::advance(point, &state)?;
        let cuts: Vec<(Cut, bool)> = slots
            .cuts_of(group)
            .iter()
            .map(|cut| (*cut, Some(cut.child) == heir))
            .collect();
        apply_missed_cuts(&state, &cuts)?;
        Ok(())
    }

    /// Creates a group without data.
    pub(super) fn empty(&self, group: GroupId, slots: &SlotTable) -> anyhow::Result<GroupState> {
        let state = self.statedb.group(group);
        let mut batch = self.statedb.group(group).batch();
        if let Some(shard) = shard_state(slots, group) {
            batch.stage(covey_state::Change::Put(Key::Shard, shard.into()));
            batch.skip_child();
        }
        batch.commit(first_position())?;
        Ok(state)
    }
}

/// The shard record that a group has after the splits in `slots`; `None` if it has had no part in any.
pub(super) fn shard_state(slots: &SlotTable, group: GroupId) -> Option<ShardState> {
    let first = slots
        .origin(group)
        .and_then(|cut| Some(shard_state(slots, cut.parent)?.of_child(cut)));
    slots
        .cuts_of(group)
        .iter()
        .fold(first, |before, cut| Some(ShardState::after(before, *cut)))
}

/// The entries of `list` that a backup with the list `applied` has not erased.
pub(super) fn unapplied(mut list: ListFile, applied: &ListFile) -> ListFile {
    list.merge(applied.clone());
    list.entries.retain(|hash, entry| {
        let stored = applied.entries.get(hash);
        entry.supersedes(stored) || stored.is_some_and(|stored| stored.is_pending)
    });
    list
}

/// Erases the rows of the listed entities up to the times of their erasures. Returns the number of entities in each view.
pub(super) fn erase_listed(state: &GroupState, list: &ListFile) -> anyhow::Result<BTreeMap<ViewId, u64>> {
    let view = state.read();
    let mut found = BTreeMap::new();
    if list.entries.is_empty() {
        return Ok(BTreeMap::new());
    }
    let mut schemas = BTreeMap::new();
    scan_kind(&view, &Key::Schema(ViewId::new(0), 0), &mut |_, record| {
        schemas.extend(
            InstalledView::try_from(record)
                .ok()
                .map(|schema| (schema.id, schema)),
        );
    })?;
    let empty = || EntityKey(Vec::new());
    let first = ViewId::new(0);
    for from in [Key::Latest(empty(), first), Key::Event(empty(), first, empty())] {
        scan_kind(&view, &from, &mut |key, _| {
            if let Key::Latest(entity, id) | Key::Event(entity, id, _) = key
                && let Some(until) = schemas.get(&id).and_then(|schema| {
                    let names: Vec<String> = schema.join_keys.iter().map(|key| key.name.clone()).collect();
                    erased_until(
                        list,
                        schema,
                        &names,
                        &entity.0.iter().map(Value::from).collect::<Vec<_>>(),
                    )
                })
            {
                found.insert((id, entity), until);
            }
        })?;
    }
    let mut counts = BTreeMap::new();
    for ((view, entity), until) in found {
        *counts.entry(view).or_default() += 1;
        apply(state, Erasure::RowsUntil { view, entity, until })?;
    }
    Ok(counts)
}

fn apply(state: &GroupState, erasure: Erasure) -> anyhow::Result<()> {
    local_command::apply(state, ClusterVersion::CURRENT, Command::Erase(erasure))?;
    Ok(())
}

/// The last erasure of the entity with these join keys, in the project of a view.
fn erased_until(
    list: &ListFile,
    view: &InstalledView,
    names: &[String],
    values: &[Value],
) -> Option<Timestamp> {
    let floor = match view.succession {
        Some(Succession::Successor(floor)) => Some(floor),
        Some(Succession::Predecessor) | None => None,
    };
    let entity = &view.definition.entity;
    let qualified = qualified_names(entity, names);
    let hashes = list
        .keys
        .iter()
        .flat_map(|key| [names, qualified.as_slice()].map(|it| key.hash(project_of(entity), it, values)));
    let entries = hashes.filter_map(|hash| list.entries.get(&hash));
    entries
        .filter(|entry| entry.is_after(floor))
        .map(|entry| entry.at)
        .max()
}

/// Visits all records of the same kind as `from`, starting there.
pub(super) fn scan_kind(
    view: &dyn StateReader,
    from: &Key,
    visit: &mut dyn FnMut(Key, Record),
) -> anyhow::Result<()> {
    Ok(view.scan(from, &mut |key, record| {
        if !same_kind(from, &key) {
            return ControlFlow::Break(());
        }
        visit(key, record);
        ControlFlow::Continue(())
    })?)
}
