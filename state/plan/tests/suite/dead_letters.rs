//! Dead letters: each is written once, replayed once and in the order of its event, and counted until it is deleted.

use std::collections::BTreeMap;

use proptest::prelude::*;

use covey_plan::invariants::violations;
use covey_state::catalog::FeatureView;
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::Erasure;
use covey_state::machine::expiry::DEAD_LETTER_RETENTION_MICROS;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::validation::ROWS_MAX;
use covey_state::row::IncomingRow;
use covey_state::rows::dead_letter::{
    KeylessRow, LETTERS_MAX, LetterCounts, LetterUpdate, Provenance, RAW_BYTES_MAX, RECEIPT_BUCKET_MICROS,
    Raw, RawContent, RawMessage, ReplayedRow, SourcePositions, SourceUnit, TracedPush,
};
use covey_state::rows::marks::RowMarks;
use covey_state::time_span::DAY;
use covey_state::{ClusterVersion, Command, GroupId, Key, Record, Request, Timestamp, Value};

use crate::suite::samples::{self, VIEW};
use crate::suite::world::{START, TestGroup};

/// Above the view's maximum.
const TOO_MUCH: f64 = 1e7;

fn group(view: FeatureView) -> TestGroup {
    TestGroup::after([Command::InstallSchema(samples::installed(view, 1))])
}

/// A group whose view has `count` as its event key, so that all of [`row`] are versions of one event.
fn event_group() -> TestGroup {
    let mut view = samples::payments();
    view.columns[1].nullable = false;
    view.event_key = vec!["count".to_owned()];
    group(view)
}

fn row(amount: f64) -> IncomingRow {
    samples::payment("c1", 0, amount)
}

fn unit() -> SourceUnit {
    SourceUnit {
        source: "pay".to_owned(),
        source_id: 1,
        name: "0".to_owned(),
        file_version: None,
    }
}

fn traced(rows: Vec<IncomingRow>, copies: Vec<u32>, provenance: Provenance) -> Command {
    Command::PushTraced(Box::new(TracedPush {
        view: VIEW,
        schema_version: 1,
        rows,
        faults: BTreeMap::new(),
        copies,
        deleted: Default::default(),
        omitted: Default::default(),
        partial: false,
        provenance,
        marks: RowMarks::default(),
    }))
}

/// Reads rows with these offsets and amounts.
fn read(rows: &[(u32, f64)], keyless: Vec<KeylessRow>) -> Command {
    let positions = SourcePositions {
        unit: unit(),
        positions: rows.iter().map(|(offset, _)| u64::from(*offset)).collect(),
        raw: BTreeMap::new(),
        keyless,
    };
    let rows = rows.iter().map(|(_, amount)| row(*amount)).collect();
    traced(rows, Vec::new(), Provenance::Source(positions))
}

/// Replays the dead letters with these offsets, which another group stores, as rows with these amounts.
fn replay(rows: &[(u32, f64)], copies: Vec<u32>) -> Command {
    let replayed = |(offset, _): &(u32, f64)| ReplayedRow {
        letter: unit().letter_id(VIEW, u64::from(*offset), None),
        number: 0,
        stored_at: (GroupId::new(2), (1, *offset)),
        producer: None,
    };
    let provenance = Provenance::Replay(rows.iter().map(replayed).collect());
    traced(
        rows.iter().map(|(_, amount)| row(*amount)).collect(),
        copies,
        provenance,
    )
}

/// The numbers of accepted, present and rejected rows.
fn push(world: &mut TestGroup, command: Command) -> (u32, u32, usize) {
    match world.execute(command) {
        Ok(CommandOutput::Rows {
            accepted,
            refused,
            present,
            ..
        }) => (accepted, present, refused.len()),
        other => panic!("{other:?}"),
    }
}

fn counts(world: &TestGroup) -> LetterCounts {
    let found = violations(&world.map);
    assert!(found.is_empty(), "{found:?}");
    let record = world.get(&Key::LetterCounts(VIEW));
    record.map_or_else(LetterCounts::default, |record| record.try_into().unwrap())
}

fn current_amount(world: &TestGroup) -> Value {
    match world.get(&Key::Latest(EntityKey::text("c1"), VIEW)) {
        Some(Record::Row(row)) => row.values[0].clone(),
        other => panic!("{other:?}"),
    }
}

fn execute_at(world: &mut TestGroup, at: Timestamp, command: Command) {
    let request = Request {
        at,
        ..world.request(command)
    };
    world.apply(&request).outcome.unwrap();
}

#[test]
fn row_that_is_read_again_is_not_a_second_dead_letter_even_after_a_discard() {
    let mut world = group(samples::payments());
    assert_eq!(push(&mut world, read(&[(7, TOO_MUCH)], Vec::new())), (0, 0, 1));
    let first = (world.index, 0);
    let both = read(&[(7, TOO_MUCH), (8, TOO_MUCH)], Vec::new());
    assert_eq!(push(&mut world, both.clone()), (0, 0, 2));
    assert_eq!(counts(&world).stored, 2);
    let second = (world.index, 1);
    let reasons = [(first, None), (second, Some("still too much".to_owned()))].into();
    let update = Command::UpdateLetters(LetterUpdate { view: VIEW, reasons });
    assert_eq!(world.execute(update), Ok(CommandOutput::Number(1)));
    push(&mut world, both);
    assert_eq!(counts(&world).stored, 1);
    let Some(Record::DeadLetter(letter)) = world.get(&Key::DeadLetter(VIEW, second.0, second.1)) else {
        panic!("the second dead letter is missing");
    };
    assert_eq!(letter.reason, "still too much");
    assert_eq!(letter.origin().map(|origin| origin.position), Some(8));
}

#[test]
fn replay_stores_each_row_once_and_creates_no_dead_letter() {
    let mut world = group(samples::payments());
    let equal_messages = [(1, 5.0), (2, 5.0), (3, TOO_MUCH)];
    assert_eq!(push(&mut world, replay(&equal_messages, Vec::new())), (2, 0, 1));
    assert_eq!(push(&mut world, replay(&equal_messages, Vec::new())), (0, 2, 1));
    assert_eq!(
        push(&mut world, replay(&[(3, 6.0), (3, 6.0)], Vec::new())),
        (1, 1, 0)
    );
    assert_eq!(counts(&world).stored, 0);
}

#[test]
fn replayed_copies_of_a_file_row_count_once() {
    let mut world = group(samples::payments());
    // Two uploads of a file with two equal rows.
    let rows = [(1, 5.0), (2, 5.0), (3, 5.0), (4, 5.0)];
    assert_eq!(push(&mut world, replay(&rows, vec![1, 2, 1, 2])), (2, 2, 0));
    assert_eq!(push(&mut world, replay(&[(5, 5.0)], vec![2])), (0, 1, 0));
}

#[test]
fn replay_is_rejected_if_the_order_of_versions_is_unknown() {
    let mut world = event_group();
    push(&mut world, read(&[(1, 1.0)], Vec::new()));
    assert_eq!(push(&mut world, replay(&[(2, 2.0)], Vec::new())), (0, 0, 1));
    assert_eq!(current_amount(&world), Value::Float64(1.0));
}

#[test]
fn message_restores_a_replaced_version() {
    for batch_size in 1..=3 {
        let mut world = event_group();
        for batch in [(1, 1.0), (2, 2.0), (3, 1.0)].chunks(batch_size) {
            push(&mut world, read(batch, Vec::new()));
        }
        assert_eq!(current_amount(&world), Value::Float64(1.0));
        assert!(violations(&world.map).is_empty());
    }
}

#[test]
fn message_that_repeats_the_current_version_supersedes_a_dead_letter() {
    let mut world = event_group();
    push(&mut world, read(&[(1, 2.0), (2, TOO_MUCH), (3, 2.0)], Vec::new()));
    assert_eq!(push(&mut world, replay(&[(2, 7.0)], Vec::new())), (0, 1, 0));
    assert_eq!(current_amount(&world), Value::Float64(2.0));
}

#[test]
fn last_message_is_still_replayed_after_a_reread() {
    let mut world = event_group();
    for _ in 0..2 {
        push(&mut world, read(&[(1, 1.0), (2, 2.0), (3, TOO_MUCH)], Vec::new()));
    }
    assert_eq!(push(&mut world, replay(&[(3, 7.0)], Vec::new())), (1, 0, 0));
    assert_eq!(current_amount(&world), Value::Float64(7.0));
}

/// What became of a message when it was first read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Stored,
    Rejected,
    Keyless,
}

/// Reads one batch of versions. The amount of each is its offset.
fn read_versions(batch: &[(u32, Fate)]) -> Command {
    let mut rows = Vec::new();
    let mut keyless = Vec::new();
    for &(offset, fate) in batch {
        match fate {
            Fate::Stored => rows.push((offset, f64::from(offset))),
            Fate::Rejected => rows.push((offset, TOO_MUCH)),
            Fate::Keyless => keyless.push(KeylessRow {
                letter: unit().letter_id(VIEW, u64::from(offset), None),
                ordinal: u32::try_from(rows.len()).unwrap(),
                rank: offset,
            }),
        }
    }
    read(&rows, keyless)
}

proptest! {
    #[test]
    fn last_version_of_an_event_wins_in_any_order_of_replay(
        fates in prop::collection::vec(prop::sample::select(vec![Fate::Stored, Fate::Rejected, Fate::Keyless]), 1..8),
        order in Just((1..8).collect::<Vec<u32>>()).prop_shuffle(),
        (batch_size, page_size) in (1..5_usize, 1..5_usize),
    ) {
        let mut world = event_group();
        let messages: Vec<(u32, Fate)> = (1..).zip(fates).collect();
        for batch in messages.chunks(batch_size) {
            push(&mut world, read_versions(batch));
        }
        let is_letter = |offset: &u32| messages.iter().any(|it| it.0 == *offset && it.1 != Fate::Stored);
        let letters: Vec<(u32, f64)> = order.into_iter().filter(is_letter).map(|it| (it, f64::from(it))).collect();
        for page in letters.chunks(page_size).chain(letters.chunks(1)) {
            prop_assert_eq!(push(&mut world, replay(page, Vec::new())).2, 0);
        }
        let last = messages[messages.len() - 1].0;
        prop_assert_eq!(current_amount(&world), Value::Float64(f64::from(last)));
        prop_assert!(violations(&world.map).is_empty());
    }
}

#[test]
fn oldest_dead_letters_are_evicted_at_the_limit_and_counted() {
    let mut world = group(samples::payments());
    let empty = IncomingRow {
        key: Vec::new(),
        values: Vec::new(),
        ..row(0.0)
    };
    let oldest = world.index + 1;
    for _ in 0..LETTERS_MAX / ROWS_MAX as u64 {
        push(&mut world, samples::push(vec![empty.clone(); ROWS_MAX]));
    }
    push(&mut world, samples::push(vec![empty; 3]));
    let counts = counts(&world);
    assert_eq!((counts.stored, counts.evicted), (LETTERS_MAX, 3));
    let exists = |ordinal| world.get(&Key::DeadLetter(VIEW, oldest, ordinal)).is_some();
    assert_eq!([2, 3].map(exists), [false, true]);
}

#[test]
fn counts_follow_erasure_and_expiry_and_receipts_expire_later() {
    let mut world = group(samples::payments());
    push(
        &mut world,
        read(&[(1, TOO_MUCH), (2, TOO_MUCH), (3, TOO_MUCH)], Vec::new()),
    );
    let letters = [(world.index, 0)].into();
    world
        .execute(Command::Erase(Erasure::DeadLetters { view: VIEW, letters }))
        .unwrap();
    // This entry both adds a dead letter and expires the others.
    let later = START.plus_micros(DEAD_LETTER_RETENTION_MICROS + DAY);
    execute_at(&mut world, later, samples::push(vec![row(TOO_MUCH)]));
    let counts = counts(&world);
    assert_eq!((counts.stored, counts.expired), (1, 2));
    let has_receipts = |world: &TestGroup| {
        world
            .map
            .entries()
            .any(|(key, _)| matches!(key, Key::Receipt(..)))
    };
    for _ in 0..2 {
        let at = START.plus_micros(2 * RECEIPT_BUCKET_MICROS + DAY);
        execute_at(&mut world, at, samples::push(Vec::new()));
    }
    assert!(!has_receipts(&world));
}

#[test]
fn cluster_version_2_stores_dead_letters_without_details_or_counts() {
    let install = Command::InstallSchema(samples::installed(samples::payments(), 1));
    let world = TestGroup::at_version(ClusterVersion::V2, [install, samples::push(vec![row(TOO_MUCH)])]);
    let letter = world.get(&Key::DeadLetter(VIEW, world.index, 0));
    assert!(matches!(letter, Some(Record::DeadLetter(letter)) if letter.detail.is_none()));
    assert_eq!(world.get(&Key::LetterCounts(VIEW)), None);
    assert!(world.request(read(&[], Vec::new())).check_version().is_err());
}

#[test]
fn raw_content_is_limited_and_survives_the_log() {
    let raw = Raw::new(RawContent::Message(RawMessage {
        key: Some(vec![1; 10]),
        value: Some(vec![2; RAW_BYTES_MAX]),
        headers: vec![("trace".to_owned(), None)],
        ..RawMessage::default()
    }));
    assert_eq!((raw.content.size(), raw.is_truncated), (RAW_BYTES_MAX, true));
    let positions = SourcePositions {
        unit: unit(),
        positions: vec![7],
        raw: [(0, raw.clone())].into(),
        keyless: Vec::new(),
    };
    let mut world = group(samples::payments());
    let request = world.request(traced(
        vec![row(TOO_MUCH)],
        Vec::new(),
        Provenance::Source(positions),
    ));
    world.apply(&Request::decode(&request.encode()).unwrap());
    let stored = minicbor::to_vec(world.get(&Key::DeadLetter(VIEW, world.index, 0)).unwrap()).unwrap();
    let Record::DeadLetter(letter) = minicbor::decode::<Record>(&stored).unwrap() else {
        panic!("the record is not a dead letter");
    };
    assert_eq!(letter.origin().and_then(|origin| origin.raw.as_ref()), Some(&raw));
}
