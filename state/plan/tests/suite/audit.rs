//! The audit log: contents, tamper detection and retention.

use covey_plan::invariants::violations;
use covey_state::access::{AccessCommand, Action, Method, Object, ObjectKind};
use covey_state::governance::audit::{
    AGGREGATION_WINDOW_MICROS, AuditIntegrity, AuditRecord, Definition, Operation, Origin, Outcome,
    SealedRecord, verify,
};
use covey_state::governance::restore::{RestoreEvent, audit_restore};
use covey_state::time_span::DAY;
use covey_state::{Change, ClusterVersion, Command, Digest, Key, Record, Request, Timestamp};

use crate::suite::generated::access::{observed, origin, token};
use crate::suite::samples;
use crate::suite::world::{START, TestGroup};

fn restrict(regions: &[&str]) -> Command {
    Command::PutNamespace {
        name: "eu".to_owned(),
        policy: covey_state::topology::namespace::Policy::default(),
        groups: None,
        regions: Some(regions.iter().map(|name| (*name).to_owned()).collect()),
    }
}

/// Applies an audited command.
fn apply_audited(world: &mut TestGroup, at: Timestamp, command: Command) {
    let request = Request {
        at,
        origin: Some(origin(2)),
        ..world.request(command)
    };
    world
        .apply(&request)
        .outcome
        .expect("the scenario has no rejections");
    let found = violations(&world.map);
    assert!(found.is_empty(), "{found:?}");
}

fn audit_records(world: &TestGroup) -> Vec<(u64, SealedRecord)> {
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
fn audited_model() -> TestGroup {
    let mut world = TestGroup::default();
    apply_audited(&mut world, START, samples::create_model());
    for _ in 0..4 {
        apply_audited(&mut world, START, samples::create_version());
    }
    world
}

#[test]
fn a_change_is_recorded_with_the_object_before_and_after_it() {
    let mut world = audited_model();
    apply_audited(&mut world, START, samples::set_alias(Some(1), None));
    apply_audited(&mut world, START, samples::set_alias(Some(2), None));
    apply_audited(&mut world, START, samples::set_alias(None, None));
    let records = audit_records(&world);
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
    let fields = (
        first.by.as_str(),
        first.method,
        first.source.as_str(),
        first.action,
    );
    assert_eq!(fields, ("ada", Method::Certificate, "10.0.0.9", Action::Alter));
    assert_eq!(first.object, Object::named(ObjectKind::Model, "fraud"));
}

#[test]
fn rejected_duplicate_and_unaudited_requests_leave_no_record() {
    let mut world = audited_model();
    let apply_twice = |world: &mut TestGroup, command: Command| {
        let request = Request {
            origin: Some(origin(2)),
            ..world.request(command)
        };
        let first = world.apply(&request).outcome;
        assert_eq!(world.apply(&request).outcome, first);
        (first.is_ok(), audit_records(world).len())
    };
    assert_eq!(apply_twice(&mut world, samples::create_model()), (false, 5));
    assert_eq!(apply_twice(&mut world, samples::create_version()), (true, 6));
    world
        .execute(samples::create_version())
        .expect("the model exists");
    assert_eq!(audit_records(&world).len(), 6);
}

#[test]
fn verification_reports_the_first_modified_or_missing_record() {
    let world = audited_model();
    let checked = |change: Change| {
        let mut map = world.map.clone();
        map.apply(change);
        verify(&map).expect("in-memory reads cannot fail").1
    };
    let broken = |checked| match checked {
        AuditIntegrity::Broken { number, .. } => Some(number),
        AuditIntegrity::Intact => None,
    };
    assert_eq!(
        broken(verify(&world.map).expect("in-memory reads cannot fail").1),
        None
    );
    for (number, sealed) in audit_records(&world) {
        let key = || Key::Audit(number);
        let mut renamed = sealed.clone();
        renamed.record.by = "bob".to_owned();
        assert_eq!(broken(checked(Change::Put(key(), renamed.into()))), Some(number));
        let mut resealed = sealed;
        resealed.seal = Digest::of(b"another");
        assert_eq!(broken(checked(Change::Put(key(), resealed.into()))), Some(number));
        assert_eq!(broken(checked(Change::Delete(key()))), Some(number));
    }
    let mut more = audit_records(&world)[0].1.clone();
    more.record.by = "bob".to_owned();
    assert_eq!(broken(checked(Change::Put(Key::Audit(6), more.into()))), Some(6));
}

#[test]
fn pushes_reads_and_denials_are_aggregated_into_one_record() {
    let mut world = TestGroup::after(samples::catalog());
    let push = |seconds| samples::push(vec![samples::payment("c1", seconds, 1.0)]);
    let soon = START
        .floor_to(AGGREGATION_WINDOW_MICROS)
        .plus_micros(AGGREGATION_WINDOW_MICROS);
    for seconds in 0..3 {
        apply_audited(&mut world, soon, push(seconds));
    }
    let observations = vec![
        observed("bob", Outcome::Denied, 2),
        observed("bob", Outcome::Done, 1),
        observed("bob", Outcome::Denied, 5),
    ];
    world
        .execute(Command::Observe(observations))
        .expect("it is well formed");
    assert_eq!(audit_records(&world), Vec::new());
    apply_audited(&mut world, soon.plus_micros(AGGREGATION_WINDOW_MICROS), push(4));
    let mut counted: Vec<_> = audit_records(&world)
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
    let expected = [("ada", true, 3), ("bob", false, 7), ("bob", true, 1)];
    assert_eq!(
        counted,
        expected.map(|(by, done, times)| (by.to_owned(), done, times))
    );
}

#[test]
fn records_expire_by_day_and_the_rest_still_verify() {
    let mut world = audited_model();
    for day in 1..6 {
        apply_audited(
            &mut world,
            START.plus_micros(day * DAY),
            samples::create_version(),
        );
    }
    let records = audit_records(&world);
    let oldest = &records[0];
    assert!(
        oldest.0 > 5,
        "days beyond the two-day retention are deleted: {}",
        oldest.0
    );
    let cutoff = START.plus_micros(5 * DAY - 2 * DAY);
    assert!(
        records.iter().any(|(_, sealed)| sealed.record.at == cutoff),
        "two days are kept"
    );
    let (bounds, checked) = verify(&world.map).expect("in-memory reads cannot fail");
    assert_eq!(
        (bounds.first, bounds.next, checked),
        (oldest.0, 11, AuditIntegrity::Intact)
    );
}

#[test]
fn commands_name_their_operation_and_object() {
    let create_token = Command::Access(AccessCommand::CreateToken(token("ci", "admin", 1)));
    for (command, expected) in [
        (
            samples::set_alias(Some(2), None),
            "set alias|model/fraud|champion to version 2",
        ),
        (samples::create_version(), "create version|model/fraud|"),
        (create_token, "create token|access/token:ci|role admin"),
        (
            Command::PutDeployment(samples::deployment(1)),
            "apply deployment|deployment/fraud-live|fraud@champion",
        ),
        (
            restrict(&["eu"]),
            "put namespace|namespace/eu|restricted to region eu",
        ),
        (
            restrict(&[]),
            "put namespace|namespace/eu|not restricted to regions",
        ),
    ] {
        let effect = command.effect().expect("users send it");
        let Operation { name, detail } = effect.operation;
        let object = effect.object.expect("it is named");
        assert_eq!(format!("{name}|{object}|{detail}"), expected);
    }
    assert_eq!(
        Operation::new("export", &"é\n".repeat(200)).detail,
        "é?".repeat(85)
    );
}

#[test]
fn operation_and_submitter_are_recorded_only_since_cluster_version_3() {
    let operation = Operation::new("create model", "(by job train-1)");
    let recorded = |version, origin| {
        let mut world = TestGroup::at_version(version, []);
        let request = Request {
            origin: Some(origin),
            ..world.request(samples::create_model())
        };
        assert!(world.apply(&request).outcome.is_ok());
        audit_records(&world).remove(0).1
    };
    let newer = Origin {
        operation: Some(operation.clone()),
        on_behalf_of: Some("bob".to_owned()),
        ..origin(2)
    };
    let record = recorded(ClusterVersion::V3, newer.clone()).record;
    assert_eq!((record.by.as_str(), record.operation), ("bob", Some(operation)));
    let old = recorded(ClusterVersion::V2, origin(2));
    assert_eq!(recorded(ClusterVersion::V2, newer), old);
    assert_eq!(old.record.operation_or_permission().name, "alter model");
}

#[test]
fn different_operations_on_one_object_are_aggregated_apart() {
    let observe = |name: &str| {
        let mut observation = observed("bob", Outcome::Done, 1);
        observation.origin.operation = Some(Operation::new(name, ""));
        observation
    };
    let world = TestGroup::after([Command::Observe(
        ["export", "download", "export"].map(observe).into(),
    )]);
    let counts = world.map.entries().filter_map(|(_, record)| match record {
        Record::AuditCount(record) => Some((record.operation_or_permission().name, record.times)),
        _ => None,
    });
    let mut counts: Vec<(String, u64)> = counts.collect();
    counts.sort();
    assert_eq!(counts, [("download".to_owned(), 1), ("export".to_owned(), 2)]);
}

#[test]
fn restore_extends_the_chain() {
    let mut world = audited_model();
    let event = RestoreEvent {
        operation: Operation::new("restore", "backup b1"),
        by: "ops".to_owned(),
        at: START,
    };
    for change in audit_restore(&world.map, 9, &event).expect("in-memory reads cannot fail") {
        world.map.apply(change);
    }
    apply_audited(&mut world, START, samples::create_version());
    let records = audit_records(&world);
    assert_eq!(
        (records.len(), &records[5].1.record.operation),
        (7, &Some(event.operation))
    );
}

#[test]
fn invalid_observations_are_rejected() {
    let mut world = TestGroup::default();
    let mut long = observed("ada", Outcome::Denied, 1);
    long.origin.object = Object::named(ObjectKind::Model, "x".repeat(256));
    let error = world.rejection(Command::Observe(vec![observed("ada", Outcome::Done, 1), long]));
    assert!(
        error.starts_with("observations[1].object.name is invalid"),
        "{error}"
    );
    let error = world.rejection(Command::Observe(vec![observed("a\nb", Outcome::Done, 1)]));
    assert!(error.contains("`a\\nb`"), "{error}");
    let error = world.rejection(Command::Observe(vec![observed("ada", Outcome::Done, 0)]));
    assert!(error.starts_with("observations[0].times is invalid"), "{error}");
    let many = vec![observed("ada", Outcome::Done, 1); 1_001];
    let error = world.rejection(Command::Observe(many));
    assert_eq!(error, "observations in one entry would exceed its limit of 1000");
}

#[test]
fn definitions_are_recorded_from_cluster_version_4_and_are_sealed() {
    let setup = [
        samples::create_model(),
        samples::create_version(),
        samples::create_version(),
    ];
    let mut world = TestGroup::at_version(ClusterVersion::V3, setup);
    apply_audited(&mut world, START, samples::set_alias(Some(1), None));
    world.version = Some(ClusterVersion::V4);
    apply_audited(&mut world, START, samples::set_alias(Some(2), None));
    let [(_, old), (_, mut new)]: [(u64, SealedRecord); 2] = audit_records(&world).try_into().unwrap();
    assert_eq!(old.record.change, None);
    let versions = new.record.change.take().unwrap().versions().unwrap();
    assert!(matches!(
        versions,
        [Some(Definition::Alias(_, 1)), Some(Definition::Alias(_, 2))]
    ));

    let mut verifier = covey_state::governance::audit::AuditVerifier::new(None);
    assert!(verifier.verify_record(1, &old).is_continue());
    assert!(verifier.verify_record(2, &new).is_break());
}
