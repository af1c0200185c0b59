//! Which views of a stored stream lack events after a recovery (`docs/internals/design/recovery.md`).
//!
//! An event is stored in its stream's group and in one group of each derived view. If one of them loses writes, the others may still have
//! the event, and a background pass *reconciles* them. For example, group 2 is recovered from a backup of 09:00. Until the pass ends, the
//! stream `payments` and its view `by_card` are *incomplete* in group 2 since 09:00, and complete in group 1. A restore of the whole cluster
//! also needs the pass, but leaves no view incomplete: every group is as it was at the time of the backup.
//!
//! Invariant: the entry that begins a history also records its losses, and only [`RecoveryCommand::Reconciled`] removes them.
//!
//! [`RecoveryCommand::Reconciled`]: crate::topology::recovery::RecoveryCommand::Reconciled

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use crate::catalog::stream::{Field, derived};
use crate::catalog::{InstalledView, Phase};
use crate::id::{GroupId, Timestamp};
use crate::key::Key;
use crate::machine::planted::{Bug, is_planted};
use crate::machine::state_reader::{Fault, StateReader};
use crate::machine::version::ClusterFeature;
use crate::record::Record;
use crate::topology::Cluster;
use crate::topology::recovery::{GroupLoss, Loss, StreamLosses};
use crate::topology::split::SlotTable;

/// How long a write may take from its proposal, which sets its group's clock, to its acknowledgment. Includes clock skew.
const COMMIT_MICROS_MAX: i64 = 60_000_000;

/// A stored stream, with the views that are derived from it.
#[derive(Debug, Clone)]
pub struct StreamViews<'a> {
    pub stream: &'a InstalledView,
    pub derived: Vec<&'a InstalledView>,
}

impl<'a> StreamViews<'a> {
    /// A stored stream, and those of `views` that are derived from it.
    pub fn new(stream: &'a InstalledView, views: impl IntoIterator<Item = &'a InstalledView>) -> Self {
        let derived = derived(views, &stream.definition.name).collect();
        Self { stream, derived }
    }

    /// The stored streams among `views` that have a derived view. Other streams have no second copy of their events.
    pub fn all(views: impl Iterator<Item = &'a InstalledView> + Clone) -> Vec<Self> {
        let streams = views.clone().filter(|view| view.definition.stores_stream());
        let all = streams.map(|stream| Self::new(stream, views.clone()));
        all.filter(|it| !it.derived.is_empty()).collect()
    }

    /// The stream, and then its derived views.
    pub fn members(&self) -> impl Iterator<Item = &'a InstalledView> {
        [self.stream].into_iter().chain(self.derived.iter().copied())
    }

    /// The groups that hold the stream or one of its views.
    pub fn groups(&self, slots: &SlotTable) -> BTreeSet<GroupId> {
        self.members().flat_map(|view| slots.groups(view.span)).collect()
    }

    /// The stream's columns, each with the derived views that have it as a join key or column.
    pub fn column_copies(&self) -> Vec<(&'a str, Vec<&'a InstalledView>)> {
        let stream = self.stream;
        let has = |view: &InstalledView, position: usize| {
            let keys = view.join_keys.iter().filter_map(|key| stream.field(&key.name));
            let columns = view
                .columns()
                .filter_map(|(_, it)| stream.source_of(&view.definition, it));
            keys.chain(columns)
                .any(|(field, _)| field == Field::Column(position))
        };
        let copies = stream.columns().map(|(position, column)| {
            let views = self.derived.iter().copied().filter(|view| has(view, position));
            (column.name.as_str(), views.collect())
        });
        copies.collect()
    }

    /// The stream's columns that no derived view has. If there is any, its lost rows cannot be rebuilt.
    pub fn missing_columns(&self) -> Vec<String> {
        let missing = self
            .column_copies()
            .into_iter()
            .filter(|(_, views)| views.is_empty());
        missing.map(|(name, _)| name.to_owned()).collect()
    }

    /// Whether the stream has losses that it has not been reconciled with. Below [`ClusterFeature::StreamRecovery`], the end of
    /// a pass is not recorded, so this remains true.
    pub fn awaits_reconciliation(&self, cluster: &Cluster) -> bool {
        self.losses(cluster).is_some()
    }

    /// The earliest time on a group's clock from which it may lack writes, through losses that the stream has not been reconciled with.
    /// Below [`ClusterFeature::StreamRecovery`], every group counts as having had every loss since the oldest view was created.
    pub fn lost_since(&self, cluster: &Cluster, slots: &SlotTable, group: GroupId) -> Option<Timestamp> {
        let losses = self.losses(cluster)?;
        let times = [losses.restored_to, losses.of_group(slots, group)];
        let earliest = times.into_iter().flatten().min()?;
        Some(earliest.plus_micros(-COMMIT_MICROS_MAX))
    }

    /// The groups in which the stream or one of its views may lack events that other groups have. Each has the events that were
    /// acknowledged before its time. Below [`ClusterFeature::StreamRecovery`], a group is known only until it has been repaired.
    pub fn incomplete_groups(
        &self,
        cluster: &Cluster,
        slots: &SlotTable,
        view: &InstalledView,
    ) -> BTreeMap<GroupId, Timestamp> {
        if is_planted(Bug::HideIncompleteViews) {
            return BTreeMap::new();
        }
        let Some(losses) = self.losses(cluster) else {
            return BTreeMap::new();
        };
        // A view that is filled from an incomplete stream lacks events in every group.
        let mut inherited = None;
        if view.is_derived() && !losses.filled.contains(&view.id) {
            let sources = slots.groups(self.stream.span).into_iter();
            inherited = sources.filter_map(|group| losses.of_group(slots, group)).min();
        }
        let since = |group| {
            [inherited, losses.of_group(slots, group)]
                .into_iter()
                .flatten()
                .min()
        };
        let groups = slots.groups(view.span).into_iter();
        groups.filter_map(|group| Some((group, since(group)?))).collect()
    }

    fn losses(&self, cluster: &Cluster) -> Option<StreamLosses> {
        if self.derived.is_empty() {
            return None;
        }
        if cluster.version.lacks(ClusterFeature::StreamRecovery) {
            return self.inferred_losses(cluster);
        }
        cluster.recoveries.streams.get(&self.stream.id)?.losses.clone()
    }

    /// The losses that a cluster may have had while it did not record them by stream.
    fn inferred_losses(&self, cluster: &Cluster) -> Option<StreamLosses> {
        let histories = self.derived.iter().filter_map(|view| view.derived_in);
        let ended = histories.filter(|history| *history != cluster.history());
        let ends = ended.map(|history| cluster.complete_until(history).unwrap_or(Timestamp::MIN));
        let earliest = ends.min()?;
        let repairs = cluster.recoveries.repairs.iter().map(|(group, since)| {
            let loss = GroupLoss {
                since: *since,
                first_heir: *group,
            };
            (*group, loss)
        });
        let older = self
            .filled()
            .filter(|view| view.derived_in != Some(cluster.history()));
        Some(StreamLosses {
            restored_to: Some(earliest),
            groups: repairs.collect(),
            filled: older.map(|view| view.id).collect(),
        })
    }

    /// The derived views whose first backfill has ended.
    fn filled(&self) -> impl Iterator<Item = &'a InstalledView> {
        let views = self.derived.iter().copied();
        views.filter(|view| view.phase == Phase::Active || view.schema_version > 1)
    }

    fn losses_mut<'c>(&self, cluster: &'c mut Cluster) -> &'c mut StreamLosses {
        let recovery = cluster.recoveries.streams.entry(self.stream.id).or_default();
        recovery.losses.get_or_insert_default()
    }

    fn record_restore(&self, cluster: &mut Cluster, as_of: Timestamp) {
        let losses = self.losses_mut(cluster);
        losses.restored_to = Some(losses.restored_to.map_or(as_of, |it| it.min(as_of)));
    }

    fn record_loss(&self, cluster: &mut Cluster, slots: &SlotTable, loss: &Loss, now: Timestamp) {
        let groups = self.groups(slots);
        let children = groups.iter().filter_map(|group| slots.pending.get(group));
        let mut lost = BTreeMap::new();
        for group in groups.iter().chain(children) {
            let Some(since) = loss.groups.get(group) else {
                continue;
            };
            // A restore onto several nodes lists its groups again when it loads them.
            let is_repeat = loss.nodes.is_empty() && cluster.recoveries.repairs.get(group) == Some(since);
            if !is_repeat {
                lost.insert(*group, *since);
            }
        }
        if lost.is_empty() {
            return;
        }
        if let Some((_, as_of)) = loss.origin
            && groups.iter().all(|group| lost.get(group) == Some(&as_of))
        {
            return self.record_restore(cluster, as_of);
        }
        let next_group = GroupId::new(cluster.next_group);
        let losses = self.losses_mut(cluster);
        let mut sources = slots.groups(self.stream.span).into_iter();
        if sources.all(|group| losses.of_group(slots, group).is_none()) {
            losses.filled = self.filled().map(|view| view.id).collect();
        }
        for (group, since) in lost {
            let first_heir = slots.pending.get(&group).copied().unwrap_or(next_group);
            let known = losses
                .groups
                .entry(group)
                .or_insert(GroupLoss { since, first_heir });
            known.since = known.since.min(since);
        }
        let recovery = cluster.recoveries.streams.entry(self.stream.id).or_default();
        recovery.recovered_at = Some(now);
    }
}

/// Records a recovery's losses for each stream of the control group. Call it before the groups are listed for their repair.
///
/// # Errors
/// When the group cannot be read.
pub fn record_loss(
    control: &dyn StateReader,
    cluster: &mut Cluster,
    loss: &Loss,
    now: Timestamp,
) -> Result<(), Fault> {
    if cluster.version.lacks(ClusterFeature::StreamRecovery) {
        return Ok(());
    }
    let slots = control.get(&Key::SlotTable)?.map(SlotTable::try_from);
    let slots = slots.transpose()?.unwrap_or_default();
    let views = read_views(control)?;
    let exists = |id: &_| views.iter().any(|view| view.id == *id);
    cluster.recoveries.streams.retain(|id, _| exists(id));
    for stream in StreamViews::all(views.iter()) {
        stream.record_loss(cluster, &slots, loss, now);
    }
    Ok(())
}

/// Records for each stream of the control group that all groups have returned to the same time.
///
/// # Errors
/// When the group cannot be read.
pub fn record_restore(
    control: &dyn StateReader,
    cluster: &mut Cluster,
    as_of: Timestamp,
) -> Result<(), Fault> {
    if cluster.version.lacks(ClusterFeature::StreamRecovery) {
        return Ok(());
    }
    for stream in StreamViews::all(read_views(control)?.iter()) {
        stream.record_restore(cluster, as_of);
    }
    Ok(())
}

/// Records the losses from before [`ClusterFeature::StreamRecovery`], so that the events that views have kept return to their streams.
///
/// # Errors
/// When the group cannot be read.
pub fn record_earlier_losses(control: &dyn StateReader, cluster: &mut Cluster) -> Result<(), Fault> {
    for stream in StreamViews::all(read_views(control)?.iter()) {
        if let Some(losses) = stream.inferred_losses(cluster) {
            *stream.losses_mut(cluster) = losses;
        }
    }
    Ok(())
}

fn read_views(control: &dyn StateReader) -> Result<Vec<InstalledView>, Fault> {
    let mut views = Vec::new();
    control.scan(&Key::View(String::new()), &mut |key, record| {
        let (Key::View(_), Record::View(view)) = (key, record) else {
            return ControlFlow::Break(());
        };
        views.push(*view);
        ControlFlow::Continue(())
    })?;
    Ok(views)
}
