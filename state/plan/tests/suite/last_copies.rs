//! A stream takes back the events that only its views still have, and a view keeps them meanwhile.

use std::collections::BTreeSet;

use covey_plan::invariants::violations;
use covey_state::catalog::{Column, FeatureView, InstalledView};
use covey_state::entity::{EntityKey, JoinKey};
use covey_state::governance::erasure::Erasure;
use covey_state::partial::ColumnSet;
use covey_state::row::{IncomingRow, RowVersion};
use covey_state::rows::columnar_push::PackedRows;
use covey_state::rows::derivation::{DerivedRows, LogTime, StreamCommand};
use covey_state::rows::event::Event;
use covey_state::rows::last_copies::{
    Content, CopiedVersion, Copies, EventCopy, KnownValues, LostEvent, Outcome, copy_for_stream, read_copy,
};
use covey_state::rows::suppression::events::{tombstone_hash, version_hash};
use covey_state::rows::suppression::{
    HashKey, ListFile, SuppressionCommand, SuppressionLevel, confirmed_erasures,
};
use covey_state::time_span::SECOND;
use covey_state::value::DataType;
use covey_state::{ClusterVersion, Command, Key, Timestamp, Value, ViewId};

use crate::suite::samples::{self, VIEW};
use crate::suite::world::{START, TestGroup};

const BY_CARD: ViewId = ViewId::new(77);
const CARD: usize = 0;
const AMOUNT: usize = 1;
const LABEL: usize = 2;
const HISTORY: u128 = 5;
/// The log index of a lost write, and the one at which the recovered group continues.
const LOST: u64 = 100;
const RESTART: u64 = 1_000;

fn id() -> EntityKey {
    EntityKey::integer(7)
}

fn at(seconds: i64) -> Timestamp {
    START.plus_micros(seconds * SECOND)
}

fn text(value: &str) -> Value {
    Value::String(value.to_owned())
}

fn definition(name: &str, entity: &str, columns: &[(&str, DataType)]) -> FeatureView {
    let column = |(name, data_type): &(&str, DataType)| Column {
        name: (*name).to_owned(),
        data_type: *data_type,
        nullable: *name != "payment_id",
        rules: Vec::new(),
        pii: false,
        renamed_from: None,
        model_readers: Vec::new(),
    };
    FeatureView {
        name: name.to_owned(),
        entity: entity.to_owned(),
        columns: columns.iter().map(column).collect(),
        event_key: vec!["payment_id".to_owned()],
        stream: Some("payments".to_owned()),
        aggregates: Vec::new(),
        ..samples::payments()
    }
}

pub(crate) fn stream() -> InstalledView {
    let columns = [
        ("card_id", DataType::String),
        ("amount", DataType::Int32),
        ("label", DataType::Bool),
    ];
    InstalledView {
        join_keys: vec![JoinKey {
            name: "payment_id".to_owned(),
            data_type: DataType::Int64,
        }],
        ..samples::installed(definition("payments", "payment", &columns), 1)
    }
}

fn by_card() -> InstalledView {
    let columns = [("payment_id", DataType::Int64), ("amount", DataType::Int64)];
    InstalledView {
        id: BY_CARD,
        derived_in: Some(1),
        ..samples::installed(definition("by_card", "card", &columns), 1)
    }
}

pub(crate) fn push(seconds: i64, values: [Value; 3], omitted: &[usize]) -> Command {
    let mut command = samples::push(vec![IncomingRow {
        key: vec![Value::Int64(7)],
        event_time: at(seconds),
        created_time: at(seconds),
        values: values.to_vec(),
    }]);
    if let Command::PushRows {
        omitted: columns,
        partial,
        ..
    } = &mut command
    {
        columns.extend(omitted);
        *partial = !omitted.is_empty();
    }
    command
}

/// The group of a stream that has executed these commands, and was then recovered.
fn recovered(survived: impl IntoIterator<Item = Command>) -> TestGroup {
    let mut group = TestGroup::after([Command::InstallSchema(stream())].into_iter().chain(survived));
    group.index = RESTART;
    group
}

fn row(columns: &[(usize, Value)]) -> Content {
    let mut row = KnownValues::default();
    for (position, value) in columns {
        row.set(*position, value.clone());
    }
    Content::Row(row)
}

pub(crate) fn complete(card: &str, amount: i32) -> [Value; 3] {
    [text(card), Value::Int32(amount), Value::Bool(false)]
}

fn complete_row(card: &str, amount: i32) -> Content {
    row(&Vec::from_iter(complete(card, amount).into_iter().enumerate()))
}

pub(super) fn card_copy() -> Content {
    row(&[(CARD, text("c1")), (AMOUNT, Value::Int32(20))])
}

pub(super) fn returned(state: u64, versions: Vec<(i64, Content)>) -> Command {
    let version = |(seconds, content)| CopiedVersion {
        event_time: at(seconds),
        created_time: at(seconds),
        content,
    };
    let versions = versions.into_iter().map(version).collect();
    let copies = Copies {
        entity_keys: vec![vec!["card_id".to_owned()]],
        confirmed: BTreeSet::new(),
        events: vec![(
            id(),
            EventCopy {
                state,
                read_at: START,
                versions,
            },
        )],
    };
    Command::Stream(StreamCommand::Return(VIEW, Box::new(copies)))
}

pub(super) fn settled() -> Command {
    Command::Stream(StreamCommand::Settle {
        stream: VIEW,
        history: HISTORY,
        events: vec![id()],
    })
}

/// An event with one lost version that lacks a column.
pub(super) fn kept_event() -> Event {
    event(&kept())
}

fn kept() -> TestGroup {
    let mut group = recovered([]);
    run(&mut group, [returned(LOST, vec![(0, card_copy())]), settled()]);
    group
}

fn run(group: &mut TestGroup, commands: impl IntoIterator<Item = Command>) {
    for command in commands {
        group.execute(command).unwrap();
        assert_eq!(violations(&group.map), []);
    }
}

fn event(group: &TestGroup) -> Event {
    let record = group.get(&Key::Event(id(), VIEW, EntityKey(Vec::new())));
    record.map(|it| it.try_into().unwrap()).unwrap_or_default()
}

fn stored(group: &TestGroup) -> Vec<Vec<Value>> {
    group.history().into_iter().map(|(_, row)| row.values).collect()
}

fn replaced_rows(group: &TestGroup) -> usize {
    let keys = group.map.entries().map(|(key, _)| key);
    keys.filter(|key| matches!(key, Key::Replaced(..))).count()
}

/// The values of each version that a view with these columns receives, without those that the stream has.
fn for_view(group: &TestGroup, columns: &[usize]) -> Vec<Option<Vec<Value>>> {
    let lost = LostEvent::read(&group.map, VIEW, &id(), &event(group), Timestamp::MIN).unwrap();
    let columns = ColumnSet::from_iter(columns.iter().copied());
    let versions = lost.unwrap().versions_for(&[], &columns);
    versions.into_iter().map(|(_, values)| values).collect()
}

#[test]
fn the_copies_of_two_views_rebuild_a_row_once() {
    let mut group = recovered([]);
    let label = row(&[(LABEL, Value::Bool(false))]);
    let copies = [
        returned(LOST, vec![(0, card_copy())]),
        returned(LOST, vec![(0, label)]),
    ];
    run(&mut group, copies);
    assert_eq!(stored(&group), Vec::<Vec<Value>>::new());
    run(&mut group, [settled()]);
    assert!(group.get(&Key::Outbox(VIEW, group.index)).is_some());
    run(&mut group, [settled()]);
    assert_eq!(stored(&group), [complete("c1", 20)]);
    assert_eq!(event(&group).versions().len(), 1);
    assert_eq!(
        event(&group).outcome(),
        Some(Outcome::Rebuilt { history: HISTORY })
    );
    assert_eq!(replaced_rows(&group), 0);
}

#[test]
fn an_event_without_a_column_reaches_only_the_views_that_do_not_need_it() {
    let group = kept();
    assert_eq!(event(&group).outcome(), Some(Outcome::Kept));
    assert_eq!(stored(&group), Vec::<Vec<Value>>::new());
    assert_eq!(
        for_view(&group, &[CARD]),
        [Some(vec![text("c1"), Value::Int32(20)])]
    );
    assert_eq!(for_view(&group, &[CARD, LABEL]), []);
}

#[test]
fn a_lost_deletion_is_repeated() {
    let mut group = recovered([push(0, complete("c1", 20), &[])]);
    run(
        &mut group,
        [returned(LOST, vec![(0, Content::Deletion)]), settled()],
    );
    assert_eq!(stored(&group), Vec::<Vec<Value>>::new());
    assert!(event(&group).current().unwrap().deleted);
}

#[test]
fn a_lost_move_is_not_a_deletion_in_either_order() {
    for contents in [
        [Content::Deletion, complete_row("c2", 20)],
        [complete_row("c2", 20), Content::Deletion],
        [Content::Unknown, complete_row("c2", 20)],
        [complete_row("c2", 20), Content::Unknown],
    ] {
        let mut group = recovered([push(0, complete("c1", 20), &[])]);
        run(
            &mut group,
            contents.map(|content| returned(LOST, vec![(0, content)])),
        );
        run(&mut group, [settled()]);
        assert_eq!(stored(&group), [complete("c2", 20)]);
    }
}

#[test]
fn the_latest_state_wins_and_takes_no_column_from_an_earlier_one() {
    let mut group = recovered([]);
    let earlier = returned(LOST - 1, vec![(0, complete_row("c1", 10))]);
    run(
        &mut group,
        [returned(LOST, vec![(0, card_copy())]), earlier, settled()],
    );
    assert_eq!(event(&group).outcome(), Some(Outcome::Kept));
    assert_eq!(
        for_view(&group, &[AMOUNT]),
        [Some(vec![text("c1"), Value::Int32(20)])]
    );
}

#[test]
fn an_incomplete_earlier_version_stays_available_to_views() {
    let mut group = recovered([]);
    let versions = vec![(0, card_copy()), (5, complete_row("c2", 30))];
    run(&mut group, [returned(LOST, versions), settled()]);
    assert_eq!(stored(&group), [complete("c2", 30)]);
    assert_eq!(event(&group).last_lost(), None);
    assert_eq!(
        for_view(&group, &[CARD]),
        [Some(vec![text("c1"), Value::Int32(20)])]
    );
}

#[test]
fn a_write_after_the_recovery_wins() {
    let mut group = recovered([]);
    let lost = returned(LOST, vec![(9, complete_row("c1", 20))]);
    run(&mut group, [push(0, complete("c2", 30), &[]), lost, settled()]);
    assert_eq!(stored(&group), [complete("c2", 30)]);
    assert_eq!(event(&group).outcome(), Some(Outcome::Rewritten));
    assert_eq!(for_view(&group, &[CARD]), []);
}

#[test]
fn a_late_label_keeps_the_values_of_a_kept_event() {
    let mut group = kept();
    let label = [Value::Null, Value::Null, Value::Bool(true)];
    run(&mut group, [push(0, label, &[CARD, AMOUNT])]);
    let expected = vec![text("c1"), Value::Int32(20), Value::Bool(true)];
    assert_eq!(for_view(&group, &[CARD, LABEL]), [Some(expected)]);
}

#[test]
fn a_kept_event_can_be_deleted_after_an_earlier_deletion() {
    let mut deletion = push(0, complete("c1", 20), &[]);
    if let Command::PushRows { deleted, .. } = &mut deletion {
        deleted.insert(0);
    }
    let mut group = recovered([deletion.clone()]);
    run(
        &mut group,
        [returned(LOST, vec![(0, card_copy())]), settled(), deletion],
    );
    assert_eq!(event(&group).last_lost(), None);
    assert_eq!(for_view(&group, &[CARD]), []);
}

#[test]
fn an_erasure_removes_a_kept_event() {
    let erasures = [
        Erasure::Events {
            view: VIEW,
            events: BTreeSet::from([(id(), EntityKey(Vec::new()))]),
        },
        Erasure::RowsUntil {
            view: VIEW,
            entity: id(),
            until: at(0),
        },
        Erasure::Versions {
            view: VIEW,
            versions: [(id(), [kept_event().lost()[0].row].into())].into(),
        },
    ];
    for erasure in erasures {
        let mut group = kept();
        assert_eq!(replaced_rows(&group), 1);
        run(&mut group, [Command::Erase(erasure)]);
        assert_eq!(replaced_rows(&group), 0);
        assert!(event(&group).lost().iter().all(|it| it.known.is_none()));
    }
}

/// Gives a group a suppression list on which `c1` was erased two seconds after the start.
fn erased_card() -> Command {
    let key = HashKey::new([7; 32]);
    let hash = key.hash("default", &["card_id".to_owned()], &[text("c1")]);
    let control = TestGroup::after([
        Command::Suppress(SuppressionCommand::CreateKey(key)),
        Command::Suppress(SuppressionCommand::Set([hash].into(), SuppressionLevel::Sources)),
    ]);
    let ListFile { keys, entries } = ListFile::read(&control.map).unwrap();
    Command::Suppress(SuppressionCommand::Replicate(keys, entries, at(2)))
}

#[test]
fn a_copy_of_an_erased_entity_does_not_return() {
    for (card, rows) in [("c1", 0), ("c2", 1)] {
        let mut group = recovered([erased_card()]);
        run(
            &mut group,
            [returned(LOST, vec![(0, complete_row(card, 20))]), settled()],
        );
        assert_eq!(stored(&group).len(), rows, "{card}");
        assert_eq!(replaced_rows(&group), 0);
    }
}

fn list(group: &TestGroup) -> ListFile {
    ListFile::read(&group.map).unwrap()
}

pub(super) fn confirm(known_at: Timestamp) -> Command {
    let hashes = list(&TestGroup::after([erased_card()])).entries.into_keys();
    Command::Suppress(SuppressionCommand::Confirm(hashes.collect(), known_at))
}

#[test]
fn an_erasure_is_confirmed_unless_its_entry_or_a_recovery_is_later() {
    let recovered_at = u64::try_from(at(6).micros()).unwrap();
    for (known_at, index, count) in [(at(5), RESTART, 1), (at(0), RESTART, 0), (at(5), recovered_at, 0)] {
        let mut group = recovered([erased_card()]);
        let request = group.request(confirm(known_at));
        group.index = index;
        group.apply(&request).outcome.unwrap();
        assert_eq!(confirmed_erasures(&list(&group).entries).len(), count);
    }
}

#[test]
fn a_copy_that_was_pushed_after_a_confirmed_erasure_returns() {
    let view = recovered([erased_card(), confirm(at(5))]);
    let mut command = returned(LOST, vec![(0, complete_row("c1", 20))]);
    if let Command::Stream(StreamCommand::Return(_, copies)) = &mut command {
        copies.confirmed = confirmed_erasures(&list(&view).entries);
    }
    let mut group = recovered([erased_card()]);
    run(&mut group, [command, settled()]);
    assert_eq!(stored(&group).len(), 1);
}

#[test]
fn a_version_with_a_tombstone_is_erased_even_if_it_has_returned() {
    let keyless = row(&[(AMOUNT, Value::Int32(10))]);
    let copy = returned(LOST, vec![(0, keyless), (1, complete_row("c2", 20))]);
    let mut group = recovered([erased_card()]);
    run(&mut group, [copy.clone()]);
    assert_eq!(replaced_rows(&group), 2);

    let ListFile { keys, entries } = list(&group);
    let names = ["card_id".to_owned()];
    let event = tombstone_hash(&keys[0], "default", &stream(), &names, &[Value::Int64(7)]);
    let tombstones = entries.into_values().map(|it| (version_hash(&event, at(0)), it));
    let replicate = SuppressionCommand::Replicate(keys, tombstones.collect(), at(3));
    run(&mut group, [Command::Suppress(replicate), copy, settled()]);
    assert_eq!(replaced_rows(&group), 0);
    assert_eq!(stored(&group).len(), 1);
}

pub(super) fn withhold(version: RowVersion) -> Command {
    Command::Erase(Erasure::Withhold {
        view: VIEW,
        history: HISTORY,
        versions: [(id(), [version].into())].into(),
    })
}

fn erase_version(version: RowVersion) -> Command {
    Command::Erase(Erasure::Versions {
        view: VIEW,
        versions: [(id(), [version].into())].into(),
    })
}

#[test]
fn an_event_is_withheld_until_each_erasure_has_removed_its_version() {
    let mut group = recovered([0, 1, 2].map(|it| push(it, complete(&format!("c{it}"), 10), &[])));
    let versions = Vec::from_iter(event(&group).versions().iter().map(|it| it.row));
    run(&mut group, [withhold(versions[0]), withhold(versions[1])]);
    run(
        &mut group,
        [push(3, complete("c3", 10), &[]), erase_version(versions[0])],
    );
    assert_eq!(event(&group).withheld_in(), Some(HISTORY));
    run(&mut group, [erase_version(versions[1])]);
    assert_eq!(event(&group).notes, None);
}

#[test]
fn a_stored_row_is_erased_alone_if_a_lost_version_has_replaced_it() {
    let mut group = recovered([push(0, complete("c1", 10), &[])]);
    let first = event(&group).versions()[0].row;
    let moved = returned(LOST, vec![(1, complete_row("c2", 20))]);
    run(&mut group, [moved, erase_version(first)]);
    assert_eq!(stored(&group).len(), 0);
    assert_eq!(group.get(&Key::Latest(id(), VIEW)), None);
    run(&mut group, [settled()]);
    assert_eq!(stored(&group), [complete("c2", 20)]);
    assert_eq!(replaced_rows(&group), 0);
}

/// One version of the event for card `c1`, read from the stream at this time and with this last write.
pub(super) fn derived(
    seconds: i64,
    index: u64,
    amount: i64,
    deletions: Option<BTreeSet<u32>>,
) -> DerivedRows {
    let row = IncomingRow {
        key: vec![text("c1")],
        event_time: at(0),
        created_time: at(0),
        values: vec![Value::Int64(7), Value::Int64(amount)],
    };
    DerivedRows {
        view: BY_CARD,
        schema_version: 1,
        catalog: LogTime::default(),
        rows: PackedRows::new(&[row], &[]).unwrap(),
        deleted: BTreeSet::new(),
        states: vec![LogTime {
            time: at(seconds),
            index,
        }],
        deletions,
    }
}

pub(super) fn derive(rows: DerivedRows) -> Command {
    Command::Stream(StreamCommand::Derive(Box::new(rows)))
}

fn copy_of(group: &TestGroup) -> Vec<Content> {
    let card = EntityKey::text("c1");
    let copy = read_copy(&group.map, BY_CARD, &card, &id()).unwrap().unwrap();
    let copy = copy_for_stream(&stream(), &by_card(), &card, copy, false);
    copy.versions.into_iter().map(|it| it.content).collect()
}

#[test]
fn one_entry_derives_several_views_or_none() {
    let other = InstalledView {
        id: ViewId::new(78),
        ..by_card()
    };
    let for_other = |schema_version| DerivedRows {
        view: other.id,
        schema_version,
        ..derived(1, 3, 20, None)
    };
    let amounts = |parts: Vec<DerivedRows>| {
        let mut group = TestGroup::after([by_card(), other.clone()].map(Command::InstallSchema));
        let is_accepted = group
            .execute(Command::Stream(StreamCommand::DeriveAll(parts)))
            .is_ok();
        let amount = |view| {
            let record = group.get(&Key::Latest(EntityKey::text("c1"), view))?;
            covey_state::Row::try_from(record).unwrap().values.pop()
        };
        (is_accepted, [BY_CARD, other.id].map(amount))
    };
    let first = derived(1, 3, 10, None);
    let both = [10, 20].map(|it| Some(Value::Int64(it)));
    assert_eq!(amounts(vec![first.clone(), for_other(1)]), (true, both));
    assert_eq!(amounts(vec![first.clone(), for_other(2)]), (false, [None, None]));
    assert_eq!(amounts(vec![first.clone(), first]), (false, [None, None]));
}

#[test]
fn a_view_keeps_a_correction_that_its_stream_has_lost() {
    for (version, amount) in [(ClusterVersion::V4, 10), (ClusterVersion::V5, 20)] {
        let mut group = TestGroup::at_version(version, [Command::InstallSchema(by_card())]);
        run(
            &mut group,
            [
                derive(derived(1, LOST, 20, None)),
                derive(derived(9, 3, 10, None)),
            ],
        );
        let expected = row(&[(CARD, text("c1")), (AMOUNT, Value::Int32(amount))]);
        assert_eq!(copy_of(&group), [expected], "{version}");
    }
}

/// Erases the versions at these positions from an event that has had the amounts 10 and 20.
pub(super) fn erased_derived_versions(positions: &[usize]) -> (TestGroup, Command) {
    let mut group = TestGroup::after([Command::InstallSchema(by_card())]);
    run(
        &mut group,
        [derive(derived(1, 3, 10, None)), derive(derived(2, 4, 20, None))],
    );
    let record = group.get(&Key::Event(EntityKey::text("c1"), BY_CARD, id()));
    let event = Event::try_from(record.unwrap()).unwrap();
    let versions = positions.iter().map(|it| event.versions()[*it].row);
    let erasure = Command::Erase(Erasure::DerivedVersions {
        view: BY_CARD,
        versions: [((EntityKey::text("c1"), id()), versions.collect())].into(),
    });
    assert_eq!(replaced_rows(&group), 1);
    run(&mut group, [erasure.clone(), erasure.clone()]);
    (group, erasure)
}

#[test]
fn erasing_a_replaced_row_of_a_view_keeps_its_last_copy() {
    let (mut group, _) = erased_derived_versions(&[0]);
    assert_eq!(replaced_rows(&group), 0);
    // The earlier state stays outdated.
    run(&mut group, [derive(derived(3, 3, 10, None))]);
    assert_eq!(copy_of(&group), [card_copy()]);
}

#[test]
fn erasing_the_current_row_of_a_view_erases_its_event() {
    let (group, _) = erased_derived_versions(&[1]);
    let keys = Vec::from_iter(group.map.entries().map(|(key, _)| key));
    let is_event = |key: &&Key| {
        matches!(
            key,
            Key::Event(..) | Key::Latest(..) | Key::History(..) | Key::Replaced(..)
        )
    };
    assert!(!keys.iter().any(is_event), "{keys:?}");
}

#[test]
fn a_lost_write_wins_over_an_earlier_one_with_a_later_event_time() {
    for (content, expected) in [
        (complete_row("c2", 20), vec![complete("c2", 20)]),
        (Content::Deletion, vec![]),
    ] {
        let mut group = recovered([push(9, complete("c1", 10), &[])]);
        run(&mut group, [returned(LOST, vec![(0, content)]), settled()]);
        assert_eq!(stored(&group), expected);
    }
}

#[test]
fn a_copy_omits_the_versions_that_only_end_a_lost_one() {
    for (deleted, expected) in [(vec![], card_copy()), (vec![0], Content::Unknown)] {
        let mut lost = derived(1, LOST, 10, Some(BTreeSet::new()));
        let (mut rows, _) = lost.rows.unpack().unwrap();
        rows[0].created_time = at(9);
        lost.rows = PackedRows::new(&rows, &[]).unwrap();
        let rewritten = DerivedRows {
            deleted: deleted.into_iter().collect(),
            ..derived(2, RESTART, 20, Some(BTreeSet::new()))
        };
        let mut group = TestGroup::after([Command::InstallSchema(by_card())]);
        run(&mut group, [derive(lost), derive(rewritten)]);
        assert_eq!(copy_of(&group), [expected]);
    }
}

#[test]
fn a_copy_distinguishes_a_deletion_from_a_move() {
    let mut group = TestGroup::after([Command::InstallSchema(by_card())]);
    run(&mut group, [derive(derived(1, 3, 20, Some(BTreeSet::new())))]);
    for (index, deletions, expected) in [(4, vec![], Content::Unknown), (5, vec![0], Content::Deletion)] {
        let rows = DerivedRows {
            deleted: [0].into(),
            ..derived(2, index, 0, Some(deletions.into_iter().collect()))
        };
        run(&mut group, [derive(rows)]);
        assert_eq!(copy_of(&group), [expected]);
    }
}

#[test]
fn a_late_version_does_not_win_over_a_kept_one() {
    let mut late = push(0, complete("c2", 30), &[]);
    if let Command::PushRows { rows, .. } = &mut late {
        rows[0].created_time = at(3);
    }
    let mut group = recovered([]);
    run(
        &mut group,
        [returned(LOST, vec![(9, card_copy())]), settled(), late],
    );
    assert_eq!(event(&group).last_lost().unwrap().row.created_time, at(9));
    assert_eq!(
        for_view(&group, &[CARD]),
        [Some(vec![text("c1"), Value::Int32(20)])]
    );
}

#[test]
fn a_copy_that_was_read_after_an_erasure_returns() {
    let mut copy = returned(LOST, vec![(0, complete_row("c1", 20))]);
    if let Command::Stream(StreamCommand::Return(_, copies)) = &mut copy {
        copies.events[0].1.read_at = at(7_200);
    }
    let mut group = recovered([erased_card()]);
    run(&mut group, [copy, settled()]);
    assert_eq!(stored(&group), [complete("c1", 20)]);
}

#[test]
fn inputs_that_are_read_again_in_order_leave_a_rebuilt_event_at_its_last_version() {
    let mut group = recovered([]);
    let correction = returned(LOST, vec![(0, complete_row("c1", 20))]);
    run(
        &mut group,
        [correction, settled(), push(0, complete("c1", 30), &[])],
    );
    run(
        &mut group,
        [10, 20, 30].map(|amount| push(0, complete("c1", amount), &[])),
    );
    assert_eq!(stored(&group), [complete("c1", 30)]);
}

#[test]
fn a_version_that_survived_does_not_undo_a_rebuilt_correction() {
    let original = push(0, complete("c1", 10), &[]);
    let mut group = recovered([original.clone()]);
    let correction = returned(LOST, vec![(0, complete_row("c1", 20))]);
    run(&mut group, [correction, settled(), original]);
    assert_eq!(stored(&group), [complete("c1", 20)]);
}

#[test]
fn a_late_label_reaches_a_view_that_lacks_a_kept_correction() {
    let mut group = recovered([push(0, complete("c1", 10), &[])]);
    let survived = *event(&group).current().unwrap();
    let correction = returned(LOST, vec![(0, row(&[(AMOUNT, Value::Int32(20))]))]);
    let label = push(0, [Value::Null, Value::Null, Value::Bool(true)], &[CARD, AMOUNT]);
    run(&mut group, [correction, settled(), label]);
    let labeled = vec![text("c1"), Value::Int32(10), Value::Bool(true)];
    let in_stream = [
        (survived, Some(complete("c1", 10).to_vec())),
        (*event(&group).current().unwrap(), Some(labeled.clone())),
    ];
    let lost = LostEvent::read(&group.map, VIEW, &id(), &event(&group), Timestamp::MIN).unwrap();
    let versions = lost
        .unwrap()
        .versions_for(&in_stream, &[CARD, LABEL].into_iter().collect());
    let (last, values) = versions.last().unwrap();
    assert_eq!(*values, Some(labeled));
    assert_eq!(last.row.log_index, survived.row.log_index);
}
