//! Sources: only one of two concurrent readers makes progress, and a recreated source starts over.

use proptest::prelude::*;

use covey_state::output::CommandOutput;
use covey_state::source::{IngestPosition, Mark, Offsets, Source, SourceCommand, SourceReport};
use covey_state::window::MINUTE;
use covey_state::{Command, Key, Record};

use crate::suite::world::TestGroup;

fn put(name: &str, from: &str) -> Command {
    Command::Source(SourceCommand::Put(Source {
        name: name.to_owned(),
        view: "weather".to_owned(),
        from: from.to_owned(),
        rename: Default::default(),
        every_micros: MINUTE,
        skip_lost: false,
    }))
}

fn mark_until(until: i64) -> Mark {
    let reached = IngestPosition::Offsets(Offsets {
        until,
        ..Offsets::default()
    });
    Mark { cluster: 1, reached }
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

fn revision(world: &TestGroup, name: &str) -> u64 {
    match world.get(&Key::Source(name.to_owned())) {
        Some(Record::Source(record)) => record.revision,
        other => panic!("{other:?}"),
    }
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
