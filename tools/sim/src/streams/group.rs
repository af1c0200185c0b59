//! A group as a linearizable log: the production `plan` on a map in memory. The main simulation covers Raft.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use covey_state::catalog::InstalledView;
use covey_state::catalog::completeness::StreamViews;
use covey_state::entity::EntityKey;
use covey_state::governance::restore::group_time;
use covey_state::machine::output::CommandOutput;
use covey_state::rows::derivation::LogTime;
use covey_state::topology::Cluster;
use covey_state::topology::split::{Cut, Shard, ShardState, SlotTable, divide};
use covey_state::{
    Change, GroupId, Key, MemoryState, Position, Record, Rejection, Request, StateReader, Timestamp,
};
use covey_streams::Catalog;

use super::model::Copies;
use super::schema::View;

/// Why a read of a [`MemoryState`] cannot fail.
pub(super) const IN_MEMORY: &str = "a map in memory is readable";

/// The data of a group. A clone is a snapshot.
#[derive(Debug, Clone, Default)]
pub(super) struct Group {
    pub(super) state: MemoryState,
    /// The index of its last log entry.
    pub(super) index: u64,
    pub(super) copies: Copies,
}

/// The catalog at one index of the control group.
#[derive(Debug, Default)]
pub(super) struct Control {
    pub(super) views: BTreeMap<String, InstalledView>,
    pub(super) slots: SlotTable,
    pub(super) cluster: Option<Cluster>,
    log_time: LogTime,
}

impl Group {
    /// Appends a request to the log, and applies it.
    pub(super) fn apply(&mut self, group: GroupId, request: &Request) -> Result<CommandOutput, Rejection> {
        self.index += 1;
        let position = Position {
            group,
            index: self.index,
        };
        let decision = covey_plan::plan(&self.state, position, request).expect("no entry stops a group");
        self.change(decision.changes);
        decision.outcome
    }

    pub(super) fn change(&mut self, changes: Vec<Change>) {
        for change in changes {
            self.state.apply(change);
        }
    }

    /// The record under a key, if it has this type.
    pub(super) fn get<T: TryFrom<Record>>(&self, key: &Key) -> Option<T> {
        self.state.get(key).expect(IN_MEMORY)?.try_into().ok()
    }

    /// Up to `limit` records from a key on, while their keys are in range.
    pub(super) fn scan(
        &self,
        from: &Key,
        in_range: impl Fn(&Key) -> bool,
        limit: usize,
    ) -> Vec<(Key, Record)> {
        let mut records = Vec::new();
        let scanned = self.state.scan_borrowed(from, &mut |key, record| {
            if records.len() == limit || !in_range(key) {
                return ControlFlow::Break(());
            }
            records.push((key.clone(), record.clone()));
            ControlFlow::Continue(())
        });
        scanned.expect(IN_MEMORY);
        records
    }

    pub(super) fn shard_state(&self) -> Option<ShardState> {
        self.get(&Key::Shard)
    }

    /// The splits that it has applied, whether or not they are published.
    pub(super) fn cuts(&self) -> Vec<Cut> {
        self.shard_state().map(|it| it.children).unwrap_or_default()
    }

    /// Whether it has given one of these entities away.
    pub(super) fn has_moved<'a>(&self, mut entities: impl Iterator<Item = &'a EntityKey>) -> bool {
        self.shard_state()
            .is_some_and(|state| entities.any(|it| !state.shard.owns(it)))
    }

    /// Gives the child of its last entry, a cut, its data.
    pub(super) fn split_off(&mut self, shard: Shard) -> Self {
        let child = Self {
            state: divide(&mut self.state).expect("the group has a cut"),
            index: self.index,
            copies: self.copies.of_entities(|it| shard.owns(it)),
        };
        self.copies = self.copies.of_entities(|it| !shard.owns(it));
        child
    }

    /// Applies the splits that a snapshot of a group has missed, or a snapshot of its ancestor.
    pub(super) fn narrow(&mut self, shard_state: ShardState, is_ancestor: bool) {
        let shard = shard_state.shard;
        let keeps = |key: &Key| if is_ancestor { shard.inherits(key) } else { !shard.excludes(key) };
        let kept = self.state.entries().filter(|(key, _)| keeps(key));
        self.state = kept.map(|(key, record)| (key.clone(), record.clone())).collect();
        self.state.apply(Change::Put(Key::Shard, shard_state.into()));
        self.copies = self.copies.of_entities(|it| shard.owns(it));
    }

    /// Continues the log at the time in microseconds, as after a restore or a recovery.
    pub(super) fn restart(&mut self, now: Timestamp) {
        self.index = now.micros().unsigned_abs();
    }
}

impl Control {
    pub(super) fn read(group: &Group) -> Self {
        let is_view = |key: &Key| matches!(key, Key::View(_));
        let mut views = BTreeMap::new();
        for entry in group.scan(&Key::View(String::new()), is_view, usize::MAX) {
            if let (Key::View(name), Record::View(view)) = entry {
                views.insert(name, *view);
            }
        }
        Self {
            views,
            slots: group.get(&Key::SlotTable).unwrap_or_default(),
            cluster: group.get(&Key::Cluster),
            log_time: LogTime {
                time: group_time(&group.state).expect(IN_MEMORY),
                index: group.index,
            },
        }
    }

    pub(super) fn view(&self, view: View) -> Option<&InstalledView> {
        self.views.get(view.name())
    }

    /// The views that are declared, including the stream.
    pub(super) fn declared(&self) -> impl Iterator<Item = (View, &InstalledView)> {
        View::ALL.into_iter().filter_map(|it| Some((it, self.view(it)?)))
    }

    pub(super) fn stream(&self) -> &InstalledView {
        self.view(View::Payments).expect("the stream is declared first")
    }

    pub(super) fn cluster_record(&self) -> &Cluster {
        self.cluster.as_ref().expect("the cluster is initialized first")
    }

    pub(super) fn stream_views(&self) -> StreamViews<'_> {
        StreamViews::new(self.stream(), self.views.values())
    }

    pub(super) fn awaits_reconciliation(&self) -> bool {
        self.stream_views().awaits_reconciliation(self.cluster_record())
    }

    /// All views share one namespace, so these are the groups of each.
    pub(super) fn data_groups(&self) -> Vec<GroupId> {
        self.slots.groups(self.stream().span)
    }

    pub(super) fn group_of(&self, entity: &EntityKey) -> GroupId {
        self.slots.group_of_entity(self.stream().span, entity)
    }

    /// The index of a group's last published cut, or 0.
    pub(super) fn last_cut(&self, group: GroupId) -> u64 {
        self.slots.cuts_of(group).last().map_or(0, |cut| cut.index)
    }
}

impl Catalog for Control {
    fn views(&self) -> &BTreeMap<String, InstalledView> {
        &self.views
    }

    fn slots(&self) -> &SlotTable {
        &self.slots
    }

    fn log_time(&self) -> LogTime {
        self.log_time
    }

    fn cluster(&self) -> Option<&Cluster> {
        self.cluster.as_ref()
    }

    fn is_fenced(&self) -> bool {
        false
    }
}
