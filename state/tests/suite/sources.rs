//! Sources: only one of two concurrent readers makes progress, and a recreated source starts over.

use proptest::prelude::*;

use covey_state::answer::Answer;
use covey_state::source::{Mark, Offsets, Reached, Source, SourceCommand, SourceReport};
use covey_state::window::MINUTE;
use covey_state::{Command, Key, Record};

use crate::suite::world::World;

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

fn reaching(until: i64) -> Mark {
    let reached = Reached::Offsets(Offsets {
        until,
        ..Offsets::default()
    });
    Mark { cluster: 1, reached }
}

fn report(name: &str, revision: u64, until: i64) -> Command {
    let news = SourceReport {
        marks: [("0".to_owned(), Some(reaching(until)))].into(),
        rows: 7,
        ..SourceReport::default()
    };
    Command::Source(SourceCommand::Report(name.to_owned(), revision, news))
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

fn revision(world: &World, name: &str) -> u64 {
    match world.get(&Key::Source(name.to_owned())) {
        Some(Record::Source(book)) => book.revision,
        other => panic!("{other:?}"),
    }
}

fn mark(world: &World, name: &str) -> Option<Record> {
    world.get(&Key::SourceMark(name.to_owned(), "0".to_owned()))
}

#[test]
fn a_reader_that_was_replaced_cannot_cut_another_batch() {
    let mut world = World::after([put("lake", "/lake")]);
    let begun = revision(&world, "lake");
    let answer = world.ask(report("lake", begun, 10));
    assert_eq!(answer, Ok(Answer::Number(revision(&world, "lake"))));
    assert!(
        world
            .refusal(report("lake", begun, 20))
            .contains("revision of source")
    );
    assert_eq!(mark(&world, "lake"), Some(reaching(10).into()));
}

#[test]
fn a_source_moves_only_by_being_removed_with_its_marks_and_no_others() {
    let mut world = World::after([put("lake", "/lake"), put("lake-2", "/lake")]);
    for name in ["lake", "lake-2"] {
        world.ask(report(name, revision(&world, name), 10)).unwrap();
    }
    let before = revision(&world, "lake");
    assert!(world.refusal(put("lake", "/sea")).contains("cannot change"));
    for command in [remove("lake"), put("lake", "/sea")] {
        world.ask(command).unwrap();
    }
    assert_eq!(
        (mark(&world, "lake"), mark(&world, "lake-2").is_some()),
        (None, true)
    );
    assert!(
        world
            .refusal(report("lake", before, 20))
            .contains("revision of source")
    );
}

#[test]
fn a_topic_keeps_its_offsets_at_other_brokers() {
    let mut world = World::after([put("lake", "kafka://a:9092/cards")]);
    world.ask(report("lake", revision(&world, "lake"), 10)).unwrap();
    world.ask(put("lake", "kafkas://b:9093/cards")).unwrap();
    assert_eq!(mark(&world, "lake"), Some(reaching(10).into()));
    assert!(
        world
            .refusal(put("lake", "kafkas://b:9093/wages"))
            .contains("cannot change")
    );
}
