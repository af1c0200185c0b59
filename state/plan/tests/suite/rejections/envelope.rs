//! Retries, late requests and expired responses.

use covey_state::machine::clock::GroupClock;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::request::RETENTION_MICROS;
use covey_state::time_span::SECOND;
use covey_state::{ClusterVersion, Command, Key, Record, Request, RequestId};

use crate::suite::samples;
use crate::suite::world::{START, TestGroup};

fn unique(number: u128, seconds: i64, command: Command) -> Request {
    let at = START.plus_micros(seconds * SECOND);
    Request {
        id: RequestId::Unique(number, 0),
        at,
        by: "ada".to_owned(),
        command,
        version: ClusterVersion::CURRENT,
        origin: None,
    }
}

fn numbered(sequence: u64, seconds: i64) -> Request {
    let id = RequestId::Producer("sensor".to_owned(), sequence, 0);
    Request {
        id,
        ..unique(0, seconds, samples::create_version())
    }
}

/// The same request from a node that supports only cluster version 1.
fn legacy(request: Request) -> Request {
    Request {
        version: ClusterVersion::V1,
        ..request
    }
}

#[test]
fn retry_of_a_rejected_request_is_rejected_even_if_now_valid() {
    let mut world = TestGroup::default();
    let early = unique(1, 0, samples::create_version());
    let rejection = world.apply(&early).outcome;
    world
        .apply(&unique(2, 1, samples::create_model()))
        .outcome
        .expect("it is new");
    assert_eq!(world.apply(&early).outcome, rejection);
}

#[test]
fn an_unknown_request_from_before_the_retention_is_too_old() {
    let mut world = TestGroup::default();
    world
        .apply(&unique(1, 0, samples::create_model()))
        .outcome
        .expect("it is new");
    let day = RETENTION_MICROS / SECOND;
    world
        .apply(&unique(2, day + 10, samples::create_version()))
        .outcome
        .expect("the model exists");
    let outcome = world.apply(&unique(3, 9, samples::create_version())).outcome;
    assert_eq!(
        outcome.expect_err("it may be a repeat").to_string(),
        "request 00000000000000000000000000000003.0 is older than the de-duplication window and may have been carried \
         out already"
    );
    let just_young_enough = world.apply(&unique(4, 10, samples::create_version())).outcome;
    assert_eq!(just_young_enough, Ok(CommandOutput::Number(2)));
}

#[test]
fn expired_producer_sequence_is_too_old_regardless_of_timestamp() {
    for upgraded in [false, true] {
        let version = |request| if upgraded { request } else { legacy(request) };
        let mut world = TestGroup::default();
        world
            .apply(&version(unique(1, 0, samples::create_model())))
            .outcome
            .expect("it is new");
        let day = RETENTION_MICROS / SECOND;
        let mut apply = |sequence, seconds| world.apply(&version(numbered(sequence, seconds))).outcome;
        assert_eq!(apply(5, 2), Ok(CommandOutput::Number(1)));
        // Within a day it is a retry. After that, the response expires with its 12-hour bucket.
        assert_eq!(apply(5, day), Ok(CommandOutput::Number(1)));
        assert_eq!(apply(6, 2 * day), Ok(CommandOutput::Number(2)));
        for sequence in [4, 5] {
            let outcome = apply(sequence, 2 * day + 1);
            assert!(outcome.is_err(), "sequence {sequence} was applied: {outcome:?}");
        }
        assert_eq!(apply(6, 2 * day + 2), Ok(CommandOutput::Number(2)));
        assert_eq!(apply(7, 3), Ok(CommandOutput::Number(3)));
    }
}

#[test]
fn response_cache_size_stays_bounded() {
    let mut world = TestGroup::after([samples::create_model()]);
    let day = RETENTION_MICROS / SECOND;
    let mut sizes = Vec::new();
    let mut changes = 0;
    for number in 0..400 * 24 {
        let request = unique(
            1_000 + number,
            day + i64::try_from(number).unwrap() * 3_600,
            Command::CancelJob {
                id: "none".to_owned(),
            },
        );
        changes = changes.max(world.apply(&request).changes.len());
        sizes.push(world.map.entries().count());
    }
    let largest = |days: std::ops::Range<usize>| sizes[days.start * 24..days.end * 24].iter().max().copied();
    assert_eq!(largest(2..5), largest(390..400));
    assert!(changes <= 6, "{changes} changes for one request");
}

#[test]
fn responses_from_before_the_upgrade_are_cached_until_they_expire() {
    let mut world = TestGroup::default();
    world
        .apply(&legacy(unique(1, 0, samples::create_model())))
        .outcome
        .expect("it is new");
    for number in 2..2_000 {
        world.apply(&legacy(unique(number, 1, samples::create_version())));
    }
    assert_eq!(
        world.get(&Key::Clock),
        Some(Record::Time(START.plus_micros(SECOND)))
    );
    let day = RETENTION_MICROS / SECOND;
    let upgraded = world.apply(&unique(5_000, 2, samples::create_version())).outcome;
    assert_eq!(upgraded, Ok(CommandOutput::Number(1_999)));
    assert_eq!(
        world.apply(&unique(2, day, samples::create_version())).outcome,
        Ok(CommandOutput::Number(1)),
        "a retry of a request from before the upgrade"
    );
    // Each of the next entries deletes some.
    for number in 0..10 {
        let seconds = 2 * day + i64::try_from(number).unwrap();
        world.apply(&unique(6_000 + number, seconds, samples::create_model()));
    }
    let mut early = world.map.entries().map(|(key, _)| key);
    let remaining = early.find(|key| matches!(key, Key::Request(_) | Key::RequestAge(..)));
    assert_eq!(remaining, None);
    assert!(covey_plan::invariants::violations(&world.map).is_empty());
}

#[test]
fn rejected_entry_does_not_raise_the_group_version() {
    let mut world = TestGroup::default();
    let outcome = world.apply(&unique(1, 0, samples::create_version())).outcome;
    assert!(outcome.is_err());
    assert_eq!(world.get(&Key::Clock), Some(Record::Time(START)));
}

#[test]
fn clock_is_monotonic_and_timestamps_new_records() {
    let mut world = TestGroup::default();
    world
        .apply(&unique(1, 100, samples::create_model()))
        .outcome
        .expect("it is new");
    world
        .apply(&unique(2, 50, samples::create_version()))
        .outcome
        .expect("the model exists");
    let clock = world.get(&Key::Clock).map(GroupClock::try_from);
    assert_eq!(clock.unwrap().unwrap().now, START.plus_micros(100 * SECOND));
    match world.get(&Key::ModelVersion("fraud".to_owned(), 1)) {
        Some(Record::ModelVersion(version)) => {
            assert_eq!(version.created_at, START.plus_micros(100 * SECOND))
        }
        other => panic!("{other:?}"),
    }
}
