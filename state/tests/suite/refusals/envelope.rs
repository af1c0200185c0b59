//! Retries, late requests and expired responses.

use covey_state::answer::Answer;
use covey_state::clock::GroupClock;
use covey_state::request::RETENTION_MICROS;
use covey_state::window::SECOND;
use covey_state::{ClusterVersion, Command, Key, Record, Request, RequestId};

use crate::suite::samples;
use crate::suite::world::{START, World};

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
fn early(request: Request) -> Request {
    Request {
        version: ClusterVersion::V1,
        ..request
    }
}

#[test]
fn a_refused_request_is_refused_again_also_when_it_would_be_fine_by_now() {
    let mut world = World::default();
    let early = unique(1, 0, samples::create_version());
    let refusal = world.carry_out(&early).outcome;
    world
        .carry_out(&unique(2, 1, samples::create_model()))
        .outcome
        .expect("it is new");
    assert_eq!(world.carry_out(&early).outcome, refusal);
}

#[test]
fn an_unknown_request_from_before_the_retention_is_too_old() {
    let mut world = World::default();
    world
        .carry_out(&unique(1, 0, samples::create_model()))
        .outcome
        .expect("it is new");
    let day = RETENTION_MICROS / SECOND;
    world
        .carry_out(&unique(2, day + 10, samples::create_version()))
        .outcome
        .expect("the model exists");
    let told = world.carry_out(&unique(3, 9, samples::create_version())).outcome;
    assert_eq!(
        told.expect_err("it may be a repeat").to_string(),
        "request 00000000000000000000000000000003.0 is older than the de-duplication window and may have been carried \
         out already"
    );
    let just_young_enough = world.carry_out(&unique(4, 10, samples::create_version())).outcome;
    assert_eq!(just_young_enough, Ok(Answer::Number(2)));
}

#[test]
fn a_producers_forgotten_sequence_is_too_old_whatever_time_it_carries() {
    for raised in [false, true] {
        let version = |request| if raised { request } else { early(request) };
        let mut world = World::default();
        world
            .carry_out(&version(unique(1, 0, samples::create_model())))
            .outcome
            .expect("it is new");
        let day = RETENTION_MICROS / SECOND;
        let mut ask = |sequence, seconds| world.carry_out(&version(numbered(sequence, seconds))).outcome;
        assert_eq!(ask(5, 2), Ok(Answer::Number(1)));
        // Within a day it is a retry. After that, the response expires with its 12-hour bucket.
        assert_eq!(ask(5, day), Ok(Answer::Number(1)));
        assert_eq!(ask(6, 2 * day), Ok(Answer::Number(2)));
        for sequence in [4, 5] {
            let told = ask(sequence, 2 * day + 1);
            assert!(told.is_err(), "sequence {sequence} was applied: {told:?}");
        }
        assert_eq!(ask(6, 2 * day + 2), Ok(Answer::Number(2)));
        assert_eq!(ask(7, 3), Ok(Answer::Number(3)));
    }
}

#[test]
fn what_is_remembered_of_requests_does_not_grow_with_the_days() {
    let mut world = World::after([samples::create_model()]);
    let day = RETENTION_MICROS / SECOND;
    let (mut sizes, mut changes) = (Vec::new(), 0);
    for number in 0..400 * 24 {
        let request = unique(
            1_000 + number,
            day + i64::try_from(number).unwrap() * 3_600,
            Command::CancelJob {
                id: "none".to_owned(),
            },
        );
        changes = changes.max(world.carry_out(&request).changes.len());
        sizes.push(world.map.entries().count());
    }
    let largest = |days: std::ops::Range<usize>| sizes[days.start * 24..days.end * 24].iter().max().copied();
    assert_eq!(largest(2..5), largest(390..400));
    assert!(changes <= 6, "{changes} changes for one request");
}

#[test]
fn answers_from_before_the_upgrade_are_known_for_their_time_and_then_go() {
    let mut world = World::default();
    world
        .carry_out(&early(unique(1, 0, samples::create_model())))
        .outcome
        .expect("it is new");
    for number in 2..2_000 {
        world.carry_out(&early(unique(number, 1, samples::create_version())));
    }
    assert_eq!(
        world.get(&Key::Clock),
        Some(Record::Time(START.plus_micros(SECOND)))
    );
    let day = RETENTION_MICROS / SECOND;
    let raised = world
        .carry_out(&unique(5_000, 2, samples::create_version()))
        .outcome;
    assert_eq!(raised, Ok(Answer::Number(1_999)));
    assert_eq!(
        world
            .carry_out(&unique(2, day, samples::create_version()))
            .outcome,
        Ok(Answer::Number(1)),
        "a retry of a request from before the upgrade"
    );
    // Each of the next entries deletes some.
    for number in 0..10 {
        let seconds = 2 * day + i64::try_from(number).unwrap();
        world.carry_out(&unique(6_000 + number, seconds, samples::create_model()));
    }
    let mut early = world.map.entries().map(|(key, _)| key);
    let left = early.find(|key| matches!(key, Key::Request(_) | Key::RequestAge(..)));
    assert_eq!(left, None);
    assert!(covey_state::invariants::violations(&world.map).is_empty());
}

#[test]
fn a_refused_entry_does_not_raise_the_version_of_its_group() {
    let mut world = World::default();
    let refused = world.carry_out(&unique(1, 0, samples::create_version())).outcome;
    assert!(refused.is_err());
    assert_eq!(world.get(&Key::Clock), Some(Record::Time(START)));
}

#[test]
fn the_clock_never_goes_back_and_dates_what_is_made() {
    let mut world = World::default();
    world
        .carry_out(&unique(1, 100, samples::create_model()))
        .outcome
        .expect("it is new");
    world
        .carry_out(&unique(2, 50, samples::create_version()))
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
