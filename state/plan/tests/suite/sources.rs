//! Sources: only one of two concurrent readers makes progress, and a recreated source starts over.

use proptest::prelude::*;

use covey_plan::invariants::violations;
use covey_state::machine::output::CommandOutput;
use covey_state::rows::source::{
    Advance, Counts, IngestPosition, Mark, MarkChange, MarkIssue, MessageFormat, Offsets, Source,
    SourceCommand, SourceRecord, SourceReport, StartPosition, TableMode,
};
use covey_state::time_span::MINUTE;
use covey_state::{ClusterVersion, Command, Key, Record};

use crate::suite::world::TestGroup;

pub(crate) fn put(name: &str, from: &str) -> Command {
    put_with(name, from, |_| {})
}

fn put_with(name: &str, from: &str, change: impl FnOnce(&mut Source)) -> Command {
    let mut source = Source {
        name: name.to_owned(),
        view: "weather".to_owned(),
        from: from.to_owned(),
        rename: Default::default(),
        every_micros: MINUTE,
        skip_lost: false,
        options: Default::default(),
    };
    change(&mut source);
    Command::Source(SourceCommand::Put(Box::new(source)))
}

fn mark_until(until: i64) -> Mark {
    let reached = IngestPosition::Offsets(Offsets {
        until,
        ..Offsets::default()
    });
    Mark::new(1, reached)
}

fn report(name: &str, revision: u64, until: i64) -> Command {
    let progress = SourceReport {
        marks: [("0".to_owned(), Some(mark_until(until)))].into(),
        rows: 7,
        ..SourceReport::default()
    };
    Command::Source(SourceCommand::Report(name.to_owned(), revision, progress))
}

fn remove(name: &str) -> Command {
    Command::Source(SourceCommand::Remove(name.to_owned()))
}

/// An arbitrary source command.
pub(crate) fn changes() -> impl Strategy<Value = Command> {
    prop_oneof![
        Just(put("lake", "/lake")),
        (0..40_u64, 1..9_i64).prop_map(|(revision, until)| report("lake", revision, until)),
        Just(remove("lake")),
    ]
}

pub(crate) fn record(world: &TestGroup, name: &str) -> SourceRecord {
    match world.get(&Key::Source(name.to_owned())) {
        Some(Record::Source(record)) => *record,
        other => panic!("{other:?}"),
    }
}

fn revision(world: &TestGroup, name: &str) -> u64 {
    record(world, name).revision
}

/// Changes one mark of the source as it was in `seen`, with seven stored rows.
fn advance(seen: &SourceRecord, mark: &str, from: Option<Mark>, to: Option<Mark>) -> Command {
    let progress = Advance {
        id: seen.id,
        declared_index: seen.status.declared_index,
        marks: [(mark.to_owned(), MarkChange { from, to })].into(),
        counts: Counts {
            stored: 7,
            ..Counts::default()
        },
        lanes: vec![0],
        ..Advance::default()
    };
    Command::Source(SourceCommand::Advance(
        seen.source.name.clone(),
        Box::new(progress),
    ))
}

/// Reports a warning about the source as it was in `seen`.
pub(crate) fn warn(seen: &SourceRecord, warning: &str) -> Command {
    let progress = Advance {
        id: seen.id,
        declared_index: seen.status.declared_index,
        warnings: vec![warning.to_owned()],
        ..Advance::default()
    };
    Command::Source(SourceCommand::Advance(
        seen.source.name.clone(),
        Box::new(progress),
    ))
}

fn mark(world: &TestGroup, name: &str) -> Option<Record> {
    world.get(&Key::SourceMark(name.to_owned(), "0".to_owned()))
}

#[test]
fn stale_reader_cannot_start_another_batch() {
    let mut world = TestGroup::after([put("lake", "/lake")]);
    let initial = revision(&world, "lake");
    let output = world.execute(report("lake", initial, 10));
    assert_eq!(output, Ok(CommandOutput::Number(revision(&world, "lake"))));
    assert!(
        world
            .rejection(report("lake", initial, 20))
            .contains("revision of source")
    );
    assert_eq!(mark(&world, "lake"), Some(mark_until(10).into()));
}

#[test]
fn changing_a_location_requires_removal_which_deletes_only_its_marks() {
    let mut world = TestGroup::after([put("lake", "/lake"), put("lake-2", "/lake")]);
    for name in ["lake", "lake-2"] {
        world.execute(report(name, revision(&world, name), 10)).unwrap();
    }
    let before = revision(&world, "lake");
    assert!(world.rejection(put("lake", "/sea")).contains("cannot change"));
    for command in [remove("lake"), put("lake", "/sea")] {
        world.execute(command).unwrap();
    }
    assert_eq!(
        (mark(&world, "lake"), mark(&world, "lake-2").is_some()),
        (None, true)
    );
    assert!(
        world
            .rejection(report("lake", before, 20))
            .contains("revision of source")
    );
}

#[test]
fn topic_keeps_its_offsets_when_brokers_change() {
    let mut world = TestGroup::after([put("lake", "kafka://a:9092/cards")]);
    world
        .execute(report("lake", revision(&world, "lake"), 10))
        .unwrap();
    world.execute(put("lake", "kafkas://b:9093/cards")).unwrap();
    assert_eq!(mark(&world, "lake"), Some(mark_until(10).into()));
    assert!(
        world
            .rejection(put("lake", "kafkas://b:9093/wages"))
            .contains("cannot change")
    );
}

const TOPIC: &str = "kafka://a:9092/cards";

#[test]
fn partitions_advance_independently_and_continue_from_released_marks() {
    let mut world = TestGroup::at_version(ClusterVersion::V2, [put("lake", TOPIC)]);
    world
        .execute(report("lake", revision(&world, "lake"), 10))
        .unwrap();
    world.version = Some(ClusterVersion::V3);
    let seen = record(&world, "lake");
    let first = advance(&seen, "0", Some(mark_until(10)), Some(mark_until(20)));
    world.execute(first.clone()).unwrap();
    world
        .execute(advance(&seen, "1", None, Some(mark_until(5))))
        .unwrap();
    assert!(world.rejection(first).contains("checkpoint `0` has changed"));
    assert!(
        world
            .rejection(report("lake", seen.revision, 30))
            .contains("revision of source")
    );
    assert_eq!(mark(&world, "lake"), Some(mark_until(20).into()));
    assert_eq!(record(&world, "lake").rows, 21);
}

#[test]
fn new_rename_keeps_the_marks_and_stops_readers_of_the_old_one() {
    let renamed = put_with("lake", TOPIC, |source| {
        source.rename.insert("at".to_owned(), "event_time".to_owned());
    });
    let mut old = TestGroup::at_version(ClusterVersion::V2, [put("lake", TOPIC)]);
    assert!(
        old.rejection(renamed.clone())
            .contains("rename is invalid: it cannot change")
    );
    let mut world = TestGroup::after([put("lake", TOPIC)]);
    let seen = record(&world, "lake");
    world
        .execute(advance(&seen, "0", None, Some(mark_until(10))))
        .unwrap();
    world.execute(renamed).unwrap();
    let next = |seen: &SourceRecord| advance(seen, "0", Some(mark_until(10)), Some(mark_until(20)));
    assert!(world.rejection(next(&seen)).contains("declaration of source"));
    world.execute(next(&record(&world, "lake"))).unwrap();
}

#[test]
fn the_latest_distinct_warnings_are_kept_until_the_declaration_changes() {
    let mut world = TestGroup::at_version(ClusterVersion::V4, [put("lake", "/lake")]);
    for number in (0..12).chain([5]) {
        let command = warn(&record(&world, "lake"), &number.to_string());
        world.execute(command).unwrap();
    }
    let warnings = record(&world, "lake").status.warnings;
    assert_eq!(warnings.join(" "), "2 3 4 6 7 8 9 10 11 5");
    let slower = put_with("lake", "/lake", |source| source.every_micros += 1);
    world.execute(slower).unwrap();
    assert!(record(&world, "lake").status.warnings.is_empty());
}

#[test]
fn issues_are_counted_until_their_marks_change() {
    let mut world = TestGroup::after([put("lake", "/lake")]);
    let seen = record(&world, "lake");
    let with = |issue: MarkIssue| Mark {
        issue: Some(issue),
        ..mark_until(0)
    };
    let failed = with(MarkIssue::Failed("corrupt".to_owned()));
    let skipped = with(MarkIssue::Skipped("ORC".to_owned()));
    world
        .execute(advance(&seen, "a", None, Some(failed.clone())))
        .unwrap();
    world.execute(advance(&seen, "b", None, Some(skipped))).unwrap();
    let status = record(&world, "lake").status;
    assert_eq!((status.failed_marks, status.skipped_marks), (1, 1));
    assert_eq!(status.errors["a"], "corrupt");
    world.execute(advance(&seen, "a", Some(failed), None)).unwrap();
    let status = record(&world, "lake").status;
    assert_eq!((status.failed_marks, status.errors.len()), (0, 0));
    assert!(violations(&world.map).is_empty());
}

#[test]
fn options_need_version_3_and_their_kind_of_source_and_some_are_immutable() {
    let avro = |from: &str| put_with("lake", from, |it| it.options.format = Some(MessageFormat::Avro));
    let follow = |from: &str| put_with("lake", from, |it| it.options.mode = Some(TableMode::Follow));
    let keyed = put_with("lake", TOPIC, |source| {
        source.rename.insert("$key.id".to_owned(), "origin".to_owned());
    });
    let old = TestGroup::at_version(ClusterVersion::V2, []);
    assert!(old.request(avro(TOPIC)).check_version().is_err());
    assert!(old.request(keyed).check_version().is_err());
    let mut world = TestGroup::after([]);
    assert!(
        world
            .rejection(avro("/lake"))
            .contains("format is invalid: it applies only to Kafka topics")
    );
    assert!(
        world
            .rejection(follow(TOPIC))
            .contains("mode is invalid: it applies only to files and tables")
    );
    world.execute(put("lake", TOPIC)).unwrap();
    world.execute(avro(TOPIC)).unwrap();
    let latest = put_with("lake", TOPIC, |it| it.options.start = Some(StartPosition::Latest));
    assert!(
        world
            .rejection(latest)
            .contains("start is invalid: it cannot change")
    );
}

#[test]
fn database_source_needs_version_4_and_either_a_cursor_or_follow_mode() {
    let declare = |cursor: Option<&str>, mode: Option<TableMode>| {
        put_with("lake", "postgresql://db/shop", |source| {
            let sql = source.options.sql.get_or_insert_default();
            sql.table = Some("orders".to_owned());
            sql.cursor = cursor.map(str::to_owned);
            source.options.mode = mode;
        })
    };
    let old = TestGroup::at_version(ClusterVersion::V3, []);
    assert!(old.request(declare(Some("id"), None)).check_version().is_err());
    let mut world = TestGroup::after([]);
    for command in [declare(None, None), declare(Some("id"), Some(TableMode::Follow))] {
        assert!(world.rejection(command).contains("set either `cursor`"));
    }
    world.execute(declare(Some("id"), None)).unwrap();
}
