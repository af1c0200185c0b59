//! The audit log: contents, tamper detection and retention.

use covey_state::access::{Action, Method, Object, ObjectKind};
use covey_state::audit::{AuditRecord, COUNTED_MICROS, Checked, Outcome, SealedRecord, verify};
use covey_state::invariants::violations;
use covey_state::window::DAY;
use covey_state::{Change, Command, Digest, Key, Record, Request, Timestamp};

use crate::suite::generated::access::{observed, origin};
use crate::suite::samples;
use crate::suite::world::{START, World};

/// Applies an audited command.
fn tell(world: &mut World, at: Timestamp, command: Command) {
    let request = Request {
        at,
        origin: Some(origin(2)),
        ..world.request(command)
    };
    world
        .carry_out(&request)
        .outcome
        .expect("the scenario has no rejections");
    let found = violations(&world.map);
    assert!(found.is_empty(), "{found:?}");
}

fn trail(world: &World) -> Vec<(u64, SealedRecord)> {
    let entries = world
        .map
        .entries()
        .filter_map(|(key, record)| match (key, record) {
            (Key::Audit(number), Record::Audit(sealed)) => Some((*number, (**sealed).clone())),
            _ => None,
        });
    entries.collect()
}

/// A model with four versions, each change with its record.
fn story() -> World {
    let mut world = World::default();
    tell(&mut world, START, samples::create_model());
    for _ in 0..4 {
        tell(&mut world, START, samples::create_version());
    }
    world
}

#[test]
fn a_change_is_recorded_with_the_object_before_and_after_it() {
    let mut world = story();
    tell(&mut world, START, samples::set_alias(Some(1), None));
    tell(&mut world, START, samples::set_alias(Some(2), None));
    tell(&mut world, START, samples::set_alias(None, None));
    let records = trail(&world);
    let alias: Vec<AuditRecord> = records
        .into_iter()
        .skip(5)
        .map(|(_, sealed)| sealed.record)
        .collect();
    let [first, second, last] = &alias[..] else {
        panic!("{alias:?}");
    };
    assert_eq!((first.before, last.after), (None, None));
    assert!(first.after.is_some() && first.after == second.before && second.after == last.before);
    assert_ne!(first.after, second.after);
    let said = (
        first.by.as_str(),
        first.method,
        first.source.as_str(),
        first.action,
    );
    assert_eq!(said, ("ada", Method::Certificate, "10.0.0.9", Action::Alter));
    assert_eq!(first.object, Object::named(ObjectKind::Model, "fraud"));
}

#[test]
fn a_request_that_is_refused_or_repeated_or_has_no_origin_leaves_no_record() {
    let mut world = story();
    let told = |world: &mut World, command: Command| {
        let request = Request {
            origin: Some(origin(2)),
            ..world.request(command)
        };
        let first = world.carry_out(&request).outcome;
        assert_eq!(world.carry_out(&request).outcome, first);
        (first.is_ok(), trail(world).len())
    };
    assert_eq!(told(&mut world, samples::create_model()), (false, 5));
    assert_eq!(told(&mut world, samples::create_version()), (true, 6));
    world.ask(samples::create_version()).expect("the model exists");
    assert_eq!(trail(&world).len(), 6);
}

#[test]
fn the_first_record_that_was_changed_or_is_missing_is_named() {
    let world = story();
    let checked = |change: Change| {
        let mut map = world.map.clone();
        map.apply(change);
        verify(&map).expect("in-memory reads cannot fail").1
    };
    let broken = |checked| match checked {
        Checked::Broken { number, .. } => Some(number),
        Checked::Whole => None,
    };
    assert_eq!(broken(verify(&world.map).expect("in-memory reads cannot fail").1), None);
    for (number, sealed) in trail(&world) {
        let key = || Key::Audit(number);
        let mut renamed = sealed.clone();
        renamed.record.by = "bob".to_owned();
        assert_eq!(broken(checked(Change::Put(key(), renamed.into()))), Some(number));
        let mut resealed = sealed;
        resealed.seal = Digest::of(b"another");
        assert_eq!(broken(checked(Change::Put(key(), resealed.into()))), Some(number));
        assert_eq!(broken(checked(Change::Delete(key()))), Some(number));
    }
    let mut more = trail(&world)[0].1.clone();
    more.record.by = "bob".to_owned();
    assert_eq!(broken(checked(Change::Put(Key::Audit(6), more.into()))), Some(6));
}

#[test]
fn pushes_reads_and_denials_are_counted_and_get_one_record_afterwards() {
    let mut world = World::after(samples::catalog());
    let push = |seconds| samples::push(vec![samples::payment("c1", seconds, 1.0)]);
    let soon = START.floor_to(COUNTED_MICROS).plus_micros(COUNTED_MICROS);
    for seconds in 0..3 {
        tell(&mut world, soon, push(seconds));
    }
    let seen = vec![
        observed("bob", Outcome::Denied, 2),
        observed("bob", Outcome::Done, 1),
        observed("bob", Outcome::Denied, 5),
    ];
    world.ask(Command::Observe(seen)).expect("it is well formed");
    assert_eq!(trail(&world), Vec::new());
    tell(&mut world, soon.plus_micros(COUNTED_MICROS), push(4));
    let mut counted: Vec<_> = trail(&world)
        .into_iter()
        .map(|(_, sealed)| {
            (
                sealed.record.by,
                sealed.record.outcome == Outcome::Done,
                sealed.record.times,
            )
        })
        .collect();
    counted.sort();
    let wanted = [("ada", true, 3), ("bob", false, 7), ("bob", true, 1)];
    assert_eq!(
        counted,
        wanted.map(|(by, done, times)| (by.to_owned(), done, times))
    );
}

#[test]
fn records_go_by_days_after_their_time_and_the_rest_can_still_be_checked() {
    let mut world = story();
    for day in 1..6 {
        tell(
            &mut world,
            START.plus_micros(day * DAY),
            samples::create_version(),
        );
    }
    let records = trail(&world);
    let oldest = &records[0];
    assert!(
        oldest.0 > 5,
        "days beyond the two-day retention are deleted: {}",
        oldest.0
    );
    let kept = START.plus_micros(5 * DAY - 2 * DAY);
    assert!(
        records.iter().any(|(_, sealed)| sealed.record.at == kept),
        "two days are kept"
    );
    let (book, checked) = verify(&world.map).expect("in-memory reads cannot fail");
    assert_eq!((book.first, book.next, checked), (oldest.0, 11, Checked::Whole));
}

#[test]
fn what_cannot_be_written_on_one_line_is_refused() {
    let mut world = World::default();
    let mut long = observed("ada", Outcome::Denied, 1);
    long.origin.object = Object::named(ObjectKind::Model, "x".repeat(256));
    let told = world.refusal(Command::Observe(vec![observed("ada", Outcome::Done, 1), long]));
    assert!(
        told.starts_with("observations[1].object.name is invalid"),
        "{told}"
    );
    let told = world.refusal(Command::Observe(vec![observed("a\nb", Outcome::Done, 1)]));
    assert!(told.contains("`a\\nb`"), "{told}");
    let told = world.refusal(Command::Observe(vec![observed("ada", Outcome::Done, 0)]));
    assert!(told.starts_with("observations[0].times is invalid"), "{told}");
    let many = vec![observed("ada", Outcome::Done, 1); 1_001];
    let told = world.refusal(Command::Observe(many));
    assert_eq!(told, "observations in one entry would exceed its limit of 1000");
}
