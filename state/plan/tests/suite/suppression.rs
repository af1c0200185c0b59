//! The suppression list drops the old rows of erased entities, and an import erases only those.

use std::collections::{BTreeMap, BTreeSet};

use covey_plan::invariants::violations;
use covey_state::access::project::ProjectOrigin;
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::Erasure;
use covey_state::machine::output::{CommandOutput, RowWarning};
use covey_state::row::IncomingRow;
use covey_state::rows::dead_letter::{Provenance, SourcePositions, SourceUnit, TracedPush};
use covey_state::rows::marks::RowMarks;
use covey_state::rows::suppression::{
    HASH_KEYS_MAX, HashKey, ListFile, SuppressionCommand, SuppressionLevel, SuppressionList,
};
use covey_state::time_span::SECOND;
use covey_state::topology::split::Shard;
use covey_state::{Change, Command, Digest, Key, Timestamp, Value};

use crate::suite::samples::{self, VIEW, payment};
use crate::suite::world::{START, TestGroup};

const KEY: HashKey = HashKey::new([7; 32]);

fn hash(project: &str, card: &str) -> Digest {
    let name = samples::card().join_keys[0].name.clone();
    KEY.hash(project, &[name], &[Value::String(card.to_owned())])
}

fn set(project: &str, card: &str, level: SuppressionLevel) -> Command {
    Command::Suppress(SuppressionCommand::Set([hash(project, card)].into(), level))
}

/// A control group in which `c1` was erased two seconds after the start.
fn control(level: SuppressionLevel) -> TestGroup {
    let key = Command::Suppress(SuppressionCommand::CreateKey(KEY));
    TestGroup::after([key, set("default", "c1", level)])
}

fn list(group: &TestGroup) -> ListFile {
    ListFile::read(&group.map).unwrap()
}

fn replicate(control: &TestGroup) -> Command {
    let ListFile { keys, entries } = list(control);
    let revision = entries.values().map(|entry| entry.revision).max().unwrap();
    Command::Suppress(SuppressionCommand::Replicate(keys, entries, revision))
}

fn data_group(control: &TestGroup) -> TestGroup {
    let schema = Command::InstallSchema(samples::installed(samples::payments(), 1));
    TestGroup::after([schema, replicate(control)])
}

fn read(rows: Vec<IncomingRow>) -> Command {
    let positions = SourcePositions {
        unit: SourceUnit {
            source: "lake".to_owned(),
            source_id: 1,
            name: "a.csv".to_owned(),
            file_version: Some("1".to_owned()),
        },
        positions: (0..rows.len() as u64).collect(),
        raw: BTreeMap::new(),
        keyless: Vec::new(),
    };
    Command::PushTraced(Box::new(TracedPush {
        view: VIEW,
        schema_version: 1,
        rows,
        faults: BTreeMap::new(),
        copies: Vec::new(),
        deleted: BTreeSet::new(),
        omitted: BTreeSet::new(),
        partial: false,
        provenance: Provenance::Source(positions),
        marks: RowMarks::default(),
    }))
}

/// Of `c1`, a valid and an invalid row up to the erasure and a row after it; and an old row of `c2`.
fn rows() -> Vec<IncomingRow> {
    let rows = [("c1", 2, 1.0), ("c1", 0, 1e7), ("c1", 3, 1.0), ("c2", 0, 1.0)];
    rows.map(|(card, seconds, amount)| payment(card, seconds, amount))
        .to_vec()
}

/// The numbers of accepted, rejected and suppressed rows.
fn write(group: &mut TestGroup, command: Command) -> (u32, usize, u32) {
    let Ok(CommandOutput::Rows {
        accepted,
        refused,
        warnings,
        ..
    }) = group.execute(command)
    else {
        panic!("the write failed");
    };
    assert_eq!(violations(&group.map), []);
    let suppressed = warnings.get(&RowWarning::Suppressed).map_or(0, |rows| rows.0);
    (accepted, refused.len(), suppressed)
}

fn erase_until(group: &mut TestGroup, seconds: i64) -> CommandOutput {
    let erasure = Erasure::RowsUntil {
        view: VIEW,
        entity: EntityKey::text("c1"),
        until: START.plus_micros(seconds * SECOND),
    };
    let output = group.execute(Command::Erase(erasure)).unwrap();
    assert_eq!(violations(&group.map), []);
    output
}

#[test]
fn old_rows_of_a_source_are_dropped_without_dead_letters() {
    let mut group = data_group(&control(SuppressionLevel::Sources));
    assert_eq!(write(&mut group, read(rows())), (2, 0, 2));
    assert_eq!(group.history().len(), 2);
    assert!(
        !group
            .map
            .entries()
            .any(|(key, _)| matches!(key, Key::DeadLetter(..)))
    );
}

#[test]
fn pushes_are_suppressed_only_on_request() {
    for (level, expected) in [
        (SuppressionLevel::Sources, (3, 1, 0)),
        (SuppressionLevel::Pushes, (2, 0, 2)),
    ] {
        let mut group = data_group(&control(level));
        assert_eq!(write(&mut group, samples::push(rows())), expected);
    }
}

#[test]
fn restored_project_keeps_a_snapshot_of_its_origin_until_it_overrides_the_entry() {
    let key = Command::Suppress(SuppressionCommand::CreateKey(KEY));
    let mut control = TestGroup::after([key, set("risk", "c1", SuppressionLevel::Sources)]);
    let erased = list(&control).entries[&hash("risk", "c1")];
    let origin = ProjectOrigin {
        project: "risk".to_owned(),
        floor: None,
        restored_at: erased.at,
    };
    let written = |control: &TestGroup, floor: Option<Timestamp>| {
        let mut view = samples::installed(samples::payments(), 1);
        view.origins = vec![ProjectOrigin {
            floor,
            ..origin.clone()
        }];
        let mut group = TestGroup::after([Command::InstallSchema(view), replicate(control)]);
        write(&mut group, read(rows()))
    };
    assert_eq!(written(&control, None), (2, 0, 2));
    assert_eq!(
        written(&control, Some(erased.revision)),
        (3, 1, 0),
        "the entry is that of the origin's predecessor"
    );

    let mut header = SuppressionList::read(&control.map).unwrap().unwrap();
    header.snapshots.insert(origin.restored_at);
    control
        .map
        .apply(Change::Put(Key::SuppressionList, header.into()));
    for (card, level) in [
        ("c1", SuppressionLevel::Pushes),
        ("c1", SuppressionLevel::Removed),
        ("c2", SuppressionLevel::Pushes),
    ] {
        control.execute(set("risk", card, level)).unwrap();
        assert_eq!(written(&control, None), (2, 0, 2), "{card} {level:?}");
    }

    let own = SuppressionCommand::Override([hash("default", "c1")].into());
    control.execute(Command::Suppress(own)).unwrap();
    assert_eq!(written(&control, None), (3, 1, 0));
}

#[test]
fn entry_of_another_project_does_not_match() {
    let mut control = control(SuppressionLevel::Sources);
    control
        .execute(set("risk", "c2", SuppressionLevel::Pushes))
        .unwrap();
    let mut group = data_group(&control);
    assert_eq!(write(&mut group, read(vec![payment("c2", 0, 1.0)])), (1, 0, 0));
}

#[test]
fn removal_survives_a_late_copy_and_an_older_list() {
    let mut control = control(SuppressionLevel::Pushes);
    let mut group = data_group(&control);
    let stale = replicate(&control);
    let older = list(&control);
    for expected in [1, 0] {
        let removed = control.execute(set("default", "c1", SuppressionLevel::Removed));
        assert_eq!(removed, Ok(CommandOutput::Number(expected)));
    }
    let import = Command::Suppress(SuppressionCommand::Import(older.keys, older.entries));
    assert_eq!(control.execute(import), Ok(CommandOutput::Number(0)));
    group.execute(replicate(&control)).unwrap();
    group.execute(stale).unwrap();
    assert_eq!(write(&mut group, read(rows())), (3, 1, 0));
}

#[test]
fn removed_entry_is_pending_only_where_its_erasure_was_not_finished() {
    let erased = || control(SuppressionLevel::Sources);
    let entry = |group: &TestGroup| list(group).entries[&hash("default", "c1")];
    let mut origin = erased();
    let mut finished = erased();
    origin
        .execute(set("default", "c1", SuppressionLevel::Removed))
        .unwrap();
    let complete = SuppressionCommand::Complete([hash("default", "c1")].into());
    finished.execute(Command::Suppress(complete)).unwrap();
    let exported = list(&origin);
    let at = entry(&finished).at.plus_micros(1);
    let import = Command::Suppress(SuppressionCommand::Import(exported.keys, exported.entries));
    let own = Command::Suppress(SuppressionCommand::CreateKey(HashKey::new([8; 32])));
    for (mut group, is_pending) in [
        (TestGroup::after([own]), true),
        (erased(), true),
        (finished, false),
    ] {
        assert_eq!(group.execute(import.clone()), Ok(CommandOutput::Number(1)));
        let imported = entry(&group);
        assert_eq!((imported.at, imported.is_pending), (at, is_pending));
        assert!(!imported.is_active());
    }
}

#[test]
fn imported_entries_keep_their_key_and_are_pending_until_completed() {
    let exported = list(&control(SuppressionLevel::Sources));
    let own = Command::Suppress(SuppressionCommand::CreateKey(HashKey::new([8; 32])));
    let import = Command::Suppress(SuppressionCommand::Import(exported.keys, exported.entries));
    let mut other = TestGroup::after([own, import.clone()]);
    let is_pending = |group: &TestGroup| list(group).entries[&hash("default", "c1")].is_pending;
    assert!(is_pending(&other));
    let complete = SuppressionCommand::Complete([hash("default", "c1")].into());
    other.execute(Command::Suppress(complete)).unwrap();
    assert_eq!(other.execute(import), Ok(CommandOutput::Number(0)));
    assert!(!is_pending(&other));
    assert_eq!(write(&mut data_group(&other), read(rows())), (2, 0, 2));
    let keys = (100u8..).take(HASH_KEYS_MAX).map(|byte| HashKey::new([byte; 32]));
    let too_many = SuppressionCommand::Import(keys.collect(), BTreeMap::new());
    assert!(other.rejection(Command::Suppress(too_many)).contains("hash keys"));
}

#[test]
fn both_halves_of_a_split_have_the_list() {
    let (kept, given) = Shard::ALL.halves().unwrap();
    for key in [Key::SuppressionList, Key::Suppression(hash("default", "c1"))] {
        assert!(given.inherits(&key) && !kept.excludes(&key));
    }
}

#[test]
fn partial_erasure_keeps_later_rows_and_other_entities() {
    let mut group = TestGroup::after(samples::catalog());
    for card in ["c0", "c1", "c2"] {
        let rows = (0..2_000).map(|number| payment(card, -number / 4, 5.0));
        group.execute(samples::push(rows.collect())).unwrap();
    }
    let times = |group: &TestGroup, card: &str| -> Vec<Timestamp> {
        let history = group.history().into_iter();
        let entity = EntityKey::text(card);
        let own = history.filter(|(owner, _)| **owner == entity);
        own.map(|(_, row)| row.event_time).collect()
    };
    assert_eq!(erase_until(&mut group, -101), CommandOutput::Number(1_596));
    assert_eq!(times(&group, "c1"), times(&group, "c2")[..404]);
    assert_eq!(erase_until(&mut group, 0), CommandOutput::Number(404));
    assert_eq!(group.get(&Key::Latest(EntityKey::text("c1"), VIEW)), None);
    assert_eq!(group.history().len(), 4_000);
}

#[test]
fn partial_erasure_removes_old_versions_of_events() {
    let mut view = samples::payments();
    view.columns[1].nullable = false;
    view.event_key = vec!["count".to_owned()];
    let mut group = TestGroup::after([Command::InstallSchema(samples::installed(view, 1))]);
    // The first event moves past the erasure, and the second one before it.
    for (event, seconds) in [(1, -20), (1, -5), (2, -5), (2, -20)] {
        let mut row = payment("c1", seconds, 1.0);
        row.values[1] = Value::Int64(event);
        group.execute(samples::push(vec![row])).unwrap();
    }
    erase_until(&mut group, -10);
    let count = |is_kind: fn(&Key) -> bool| group.map.entries().filter(|(key, _)| is_kind(key)).count();
    assert_eq!(count(|key| matches!(key, Key::Event(..))), 1);
    assert_eq!(count(|key| matches!(key, Key::Replaced(..))), 0);
    assert_eq!(group.history()[0].1.values[1], Value::Int64(1));
}
