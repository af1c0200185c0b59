//! Which streams await their reconciliation after a recovery or restore, and which views are incomplete meanwhile.

use std::collections::BTreeMap;

use covey_state::catalog::completeness::StreamViews;
use covey_state::catalog::{Column, Entity, FeatureView, InstalledView};
use covey_state::entity::JoinKey;
use covey_state::governance::restore::plan_restore;
use covey_state::time_span::MINUTE;
use covey_state::topology::Cluster;
use covey_state::topology::recovery::{Loss, RecoveryCommand};
use covey_state::topology::split::{Cut, Shard, SlotTable, SplitCommand};
use covey_state::{ClusterVersion, Command, DataType, GroupId, Key, NodeId, Record, Timestamp};

use crate::suite::samples;
use crate::suite::world::{START, TestGroup};

const STREAM: &str = "payments";
const VIEW: &str = "by_card";
const NOTHING: [(u64, i64); 0] = [];

/// A control group with two data groups, and a stream with one view.
pub(super) struct Control(pub(super) TestGroup);

/// This many minutes before the test.
fn ago(minutes: i64) -> Timestamp {
    START.plus_micros(-minutes * MINUTE)
}

fn minutes_ago(time: Timestamp) -> i64 {
    (START.micros() - time.micros()) / MINUTE
}

fn view(name: &str, entity: &str, stream: &str, columns: &[(&str, DataType)]) -> FeatureView {
    let column = |(name, data_type): &(&str, DataType)| Column {
        name: (*name).to_owned(),
        data_type: *data_type,
        nullable: false,
        rules: Vec::new(),
        pii: false,
        renamed_from: None,
        model_readers: Vec::new(),
    };
    FeatureView {
        name: name.to_owned(),
        entity: entity.to_owned(),
        columns: columns.iter().map(column).collect(),
        event_key: vec!["id".to_owned()],
        stream: Some(stream.to_owned()),
        aggregates: Vec::new(),
        ..samples::payments()
    }
}

impl Control {
    pub(super) fn new(version: ClusterVersion) -> Self {
        let payment = Entity {
            name: "payment".to_owned(),
            join_keys: vec![JoinKey {
                name: "id".to_owned(),
                data_type: DataType::Int64,
            }],
            ..samples::card()
        };
        let commands = [
            samples::init(),
            Command::PutEntity(samples::card()),
            Command::PutEntity(payment),
        ];
        let mut control = Self(TestGroup::at_version(version, commands));
        control.add_stream(STREAM);
        control.add_view(VIEW, STREAM);
        control
    }

    fn execute(&mut self, command: Command) {
        self.0.execute(command).expect("the command is valid");
    }

    fn declare(&mut self, view: FeatureView) {
        let name = view.name.clone();
        self.execute(Command::PutView(view));
        self.execute(Command::ActivateView {
            name,
            schema_version: 1,
        });
    }

    fn add_stream(&mut self, name: &str) {
        let columns = [("card_id", DataType::String), ("fee", DataType::Int64)];
        self.declare(view(name, "payment", name, &columns));
    }

    fn add_view(&mut self, name: &str, stream: &str) {
        self.declare(view(name, "card", stream, &[("id", DataType::Int64)]));
    }

    /// Recovers each group to its number of minutes before the test.
    pub(super) fn lose(&mut self, groups: &[(u64, i64)]) {
        self.begin(groups, None);
    }

    fn begin(&mut self, groups: &[(u64, i64)], origin: Option<(u128, Timestamp)>) {
        let groups = groups.iter().map(|(group, it)| (GroupId::new(*group), ago(*it)));
        let loss = Loss {
            groups: groups.collect(),
            history: 1_000 + u128::from(self.0.index),
            origin,
            ..Loss::default()
        };
        self.execute(Command::Recover(RecoveryCommand::Begin(loss).into()));
    }

    /// Like [`Self::lose`], as `covey recover groups` does it. Returns the minutes before the test from which the group is repaired.
    fn recover(&mut self, group: u64, minutes: i64) -> i64 {
        let group = GroupId::new(group);
        let node = NodeId::new(self.cluster().next_node);
        self.execute(Command::RegisterNode(samples::node(node.get())));
        let loss = Loss {
            nodes: [node].into(),
            groups: [(group, ago(minutes))].into(),
            history: 1_000 + u128::from(self.0.index),
            ..Loss::default()
        };
        self.execute(Command::Recover(RecoveryCommand::Begin(loss).into()));
        minutes_ago(self.cluster().recoveries.repairs[&group])
    }

    pub(super) fn repair(&mut self) {
        for (group, as_of) in self.cluster().recoveries.repairs {
            self.execute(Command::Recover(RecoveryCommand::Repaired(group, as_of).into()));
        }
    }

    pub(super) fn reconcile(&mut self, history: u128, kept: u64) {
        let command = RecoveryCommand::Reconciled {
            stream: self.view(STREAM).id,
            history,
            rebuilt: 3,
            kept,
        };
        self.execute(Command::Recover(command.into()));
    }

    fn restore(&mut self, minutes: i64) {
        let restored = plan_restore(&self.0.map, 99, &samples::node(9), Some(ago(minutes)));
        for change in restored.unwrap().expect("there is a cluster").changes {
            self.0.map.apply(change);
        }
    }

    /// Splits a group, and returns the command that publishes the cut.
    fn reserve_split(&mut self, parent: u64, shard: Shard) -> Command {
        let parent = GroupId::new(parent);
        let child = GroupId::new(self.cluster().next_group);
        let node = NodeId::new(1);
        self.execute(Command::FoundGroup { group: parent, node });
        self.execute(Command::Split(SplitCommand::Reserve(parent, shard)));
        Command::Split(SplitCommand::Publish(Cut {
            parent,
            child,
            shard: shard.halves().expect("it has several slots").1,
            index: 9,
        }))
    }

    fn split(&mut self, parent: u64, bits: u32, residue: u16) {
        let publish = self.reserve_split(parent, Shard { bits, residue });
        self.execute(publish);
    }

    pub(super) fn cluster(&self) -> Cluster {
        Cluster::try_from(self.0.get(&Key::Cluster).unwrap()).unwrap()
    }

    fn view(&self, name: &str) -> InstalledView {
        InstalledView::try_from(self.0.get(&Key::View(name.to_owned())).unwrap()).unwrap()
    }

    /// Evaluates `query` for the stream of a view.
    fn ask<T>(&self, name: &str, query: impl Fn(&StreamViews<'_>, &Cluster, &SlotTable) -> T) -> T {
        let mut views = Vec::new();
        for (key, record) in self.0.map.entries() {
            if let (Key::View(_), Record::View(view)) = (key, record) {
                views.push(&**view);
            }
        }
        let stream = self.view(&self.view(name).definition.stream.unwrap());
        let slots = self
            .0
            .get(&Key::SlotTable)
            .map(|it| SlotTable::try_from(it).unwrap());
        let stream = StreamViews::new(&stream, views);
        query(&stream, &self.cluster(), &slots.unwrap_or_default())
    }

    fn awaits(&self, stream: &str) -> bool {
        self.ask(stream, |stream, cluster, _| stream.awaits_reconciliation(cluster))
    }

    /// The groups in which a view is incomplete, each with its minutes before the test.
    fn incomplete(&self, name: &str) -> Vec<(u64, i64)> {
        let view = self.view(name);
        let groups: BTreeMap<_, _> = self.ask(name, |it, cluster, slots| {
            it.incomplete_groups(cluster, slots, &view)
        });
        groups
            .into_iter()
            .map(|(group, at)| (group.get(), minutes_ago(at)))
            .collect()
    }

    /// In minutes before the test. It includes one for a write's way to its acknowledgment.
    fn lost_since(&self, group: u64) -> Option<i64> {
        let since = self.ask(STREAM, |it, cluster, slots| {
            it.lost_since(cluster, slots, GroupId::new(group))
        });
        since.map(minutes_ago)
    }
}

#[test]
fn views_are_incomplete_in_the_recovered_group_until_their_stream_is_reconciled() {
    let mut control = Control::new(ClusterVersion::V5);
    assert!(!control.awaits(STREAM));
    control.lose(&[(2, 10)]);
    control.repair();
    assert!(control.awaits(STREAM));
    assert_eq!(control.incomplete(STREAM), [(2, 10)]);
    assert_eq!(control.incomplete(VIEW), [(2, 10)]);
    assert_eq!([1, 2].map(|it| control.lost_since(it)), [None, Some(11)]);
    assert_eq!(control.ask(STREAM, |it, _, _| it.missing_columns()), ["fee"]);

    for kept in [5, 4] {
        control.reconcile(control.cluster().history(), kept);
        let result = control.cluster().recoveries.streams[&control.view(STREAM).id].result;
        assert_eq!(result.map(|it| (it.rebuilt, it.kept)), Some((3, kept)));
    }
    assert!(!control.awaits(STREAM));
    assert_eq!(control.incomplete(VIEW), NOTHING);
    assert_eq!(control.lost_since(2), None);
}

#[test]
fn a_second_recovery_adds_to_the_first_and_invalidates_its_pass() {
    let mut control = Control::new(ClusterVersion::V5);
    control.lose(&[(2, 10)]);
    control.repair();
    let first = control.cluster().history();
    control.lose(&[(1, 5), (2, 3)]);
    control.repair();
    control.reconcile(first, 0);
    assert_eq!(control.incomplete(VIEW), [(1, 5), (2, 10)]);

    control.reconcile(control.cluster().history(), 0);
    control.lose(&[(1, 2)]);
    assert_eq!(control.incomplete(VIEW), [(1, 2)]);
}

#[test]
fn a_copy_from_before_the_end_of_a_repair_needs_that_repair_too() {
    for (version, since) in [(ClusterVersion::V4, 5), (ClusterVersion::V5, 600)] {
        let mut control = Control::new(version);
        assert_eq!(control.recover(2, 600), 600);
        control.repair();
        assert_eq!(control.recover(1, 5), 5);
        assert_eq!(control.recover(2, 5), since);
        control.repair();
        assert_eq!(control.recover(2, -5), -5);
    }
}

#[test]
fn a_group_that_is_listed_again_without_lost_nodes_keeps_its_earlier_time() {
    let mut control = Control::new(ClusterVersion::V5);
    assert_eq!(control.recover(2, 600), 600);
    control.lose(&[(2, 5)]);
    assert_eq!(control.cluster().recoveries.repairs[&GroupId::new(2)], ago(600));
}

#[test]
fn only_groups_that_are_split_off_after_a_loss_inherit_it() {
    let mut control = Control::new(ClusterVersion::V5);
    control.split(2, 1, 1);
    let publish = control.reserve_split(2, Shard { bits: 2, residue: 1 });
    control.lose(&[(2, 10)]);
    control.execute(publish);
    control.split(4, 3, 5);
    control.split(3, 2, 3);
    assert_eq!(control.incomplete(VIEW), [(2, 10), (4, 10), (5, 10)]);
    assert_eq!([3, 5, 6].map(|it| control.lost_since(it)), [None, Some(11), None]);
}

#[test]
fn a_later_stream_is_complete_but_a_later_view_of_an_incomplete_stream_is_not() {
    let mut control = Control::new(ClusterVersion::V5);
    control.lose(&[(2, 10)]);
    control.add_stream("refunds");
    control.add_view("refunds_by_card", "refunds");
    control.add_view("later", STREAM);
    assert!(!control.awaits("refunds"));
    assert_eq!(control.incomplete("refunds_by_card"), NOTHING);
    assert_eq!(control.incomplete("later"), [(1, 10), (2, 10)]);

    control.repair();
    control.lose(&[(2, 5)]);
    assert_eq!(control.incomplete("later"), [(1, 10), (2, 10)]);
    assert_eq!(control.incomplete(VIEW), [(2, 10)]);
}

#[test]
fn a_restore_needs_a_pass_but_leaves_no_view_incomplete_also_onto_several_nodes() {
    let mut control = Control::new(ClusterVersion::V5);
    control.restore(10);
    assert!(control.awaits(STREAM));
    assert_eq!(control.incomplete(VIEW), NOTHING);
    assert_eq!([1, 2].map(|it| control.lost_since(it)), [Some(11); 2]);

    control.begin(&[(1, 10), (2, 10)], Some((7, ago(10))));
    control.lose(&[(1, 10), (2, 10)]);
    assert_eq!(control.incomplete(VIEW), NOTHING);
    // Group 2 comes from an older backup.
    control.lose(&[(1, 10), (2, 60)]);
    assert_eq!(control.incomplete(VIEW), [(2, 60)]);
}

#[test]
fn groups_that_a_promotion_or_an_offline_recovery_leaves_behind_are_incomplete() {
    for behind in [&[(2, 10)][..], &[(1, 4), (2, 10)]] {
        let mut control = Control::new(ClusterVersion::V5);
        control.restore(10);
        control.begin(behind, Some((7, ago(10))));
        assert_eq!(control.incomplete(VIEW), behind);
    }
}

#[test]
fn a_backup_that_was_taken_while_a_view_was_incomplete_restores_it_as_such() {
    let mut control = Control::new(ClusterVersion::V5);
    control.lose(&[(2, 10)]);
    control.restore(5);
    assert_eq!(control.incomplete(VIEW), [(2, 10)]);
    assert_eq!([1, 2].map(|it| control.lost_since(it)), [Some(6), Some(11)]);
}

#[test]
fn version_4_stores_nothing_and_its_losses_are_reconciled_after_the_upgrade() {
    let mut control = Control::new(ClusterVersion::V4);
    assert_eq!(control.lost_since(2), None);
    control.lose(&[(2, 10)]);
    assert_eq!(control.incomplete(VIEW), [(2, 10)]);
    control.repair();
    control.lose(&[(1, 5)]);
    control.repair();
    assert_eq!([1, 2].map(|it| control.lost_since(it)), [Some(11); 2]);
    assert!(control.cluster().recoveries.streams.is_empty());

    control.0.version = Some(ClusterVersion::V5);
    control.execute(Command::RaiseVersion);
    assert!(control.awaits(STREAM));
    assert_eq!(control.incomplete(VIEW), NOTHING);
    control.reconcile(control.cluster().history(), 0);
    assert!(!control.awaits(STREAM));
}
