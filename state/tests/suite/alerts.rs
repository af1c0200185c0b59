//! Alert rules and alerts. An alert fires once, keeps its id, and is deleted after its resolution is reported.

use proptest::prelude::*;

use covey_state::alerting::{AlertBook, AlertCommand, AlertRule, RAISED_MAX, Urgency, Watch};
use covey_state::window::MINUTE;
use covey_state::{Command, Key, Record, Timestamp};

use crate::suite::world::World;

fn rule() -> AlertRule {
    AlertRule {
        name: "slow".to_owned(),
        watch: Watch::Latency,
        of: "fraud*".to_owned(),
        limit: 0.05,
        lasts_micros: 0,
        urgency: Urgency::Critical,
        repeat_micros: MINUTE,
        receivers: vec!["oncall".to_owned()],
    }
}

fn put(rule: AlertRule) -> Command {
    Command::Alert(AlertCommand::Put(rule))
}

fn raise(subject: &str) -> Command {
    Command::Alert(AlertCommand::Raise {
        rule: "slow".to_owned(),
        subject: subject.to_owned(),
        what: "too slow".to_owned(),
    })
}

fn end(subject: &str) -> Command {
    Command::Alert(AlertCommand::End("slow".to_owned(), subject.to_owned()))
}

fn forget(subject: &str) -> Command {
    Command::Alert(AlertCommand::Forget("slow".to_owned(), subject.to_owned()))
}

/// An arbitrary change to a rule or its alerts.
pub(crate) fn changes() -> impl Strategy<Value = Command> {
    let subject = prop::sample::select(vec!["fraud", "fraud-2"]);
    let remove = Command::Alert(AlertCommand::Remove("slow".to_owned()));
    prop_oneof![
        3 => Just(put(rule())),
        3 => subject.clone().prop_map(raise),
        2 => subject.clone().prop_map(end),
        2 => subject.prop_map(forget),
        1 => Just(remove),
    ]
}

fn book(world: &World) -> AlertBook {
    match world.get(&Key::AlertRule("slow".to_owned())) {
        Some(Record::AlertRule(book)) => book,
        other => panic!("{other:?}"),
    }
}

/// The ids of all alerts.
fn ids(world: &World) -> Vec<String> {
    let book = book(world);
    let raised = book.raised.iter();
    raised
        .map(|(subject, raised)| book.id_of(subject, raised))
        .collect()
}

#[test]
fn an_alert_keeps_its_id_until_it_is_forgotten_and_gets_another_one_then() {
    let mut world = World::after([put(rule()), raise("fraud"), raise("fraud")]);
    let first = ids(&world);
    assert_eq!(first.len(), 1);
    for command in [
        put(AlertRule { limit: 0.1, ..rule() }),
        end("fraud"),
        raise("fraud"),
        forget("fraud"),
    ] {
        world.ask(command).unwrap();
        assert_eq!(
            ids(&world),
            first,
            "the alert continues, since its resolution was never reported"
        );
    }
    for command in [end("fraud"), forget("fraud")] {
        world.ask(command).unwrap();
    }
    assert_eq!(ids(&world), Vec::<String>::new());
    world.ask(raise("fraud")).unwrap();
    assert_ne!(ids(&world), first);
}

#[test]
fn a_silence_and_the_alerts_outlast_a_change_of_the_rule() {
    let until = Timestamp::from_micros(7);
    let silence = Command::Alert(AlertCommand::Silence("slow".to_owned(), until));
    let changed = AlertRule {
        urgency: Urgency::Warning,
        ..rule()
    };
    let world = World::after([put(rule()), raise("fraud"), silence, put(changed.clone())]);
    let book = book(&world);
    assert_eq!(
        (book.rule, book.silent_until, book.raised.len()),
        (changed, until, 1)
    );
}

#[test]
fn bad_rules_and_too_many_alerts_are_refused_by_field_and_value() {
    let mut world = World::after([put(rule())]);
    for (rule, part) in [
        (
            AlertRule {
                limit: f64::NAN,
                ..rule()
            },
            "limit",
        ),
        (
            AlertRule {
                repeat_micros: 1,
                ..rule()
            },
            "repeat_micros",
        ),
        (
            AlertRule {
                lasts_micros: -1,
                ..rule()
            },
            "lasts_micros",
        ),
        (
            AlertRule {
                name: "No".to_owned(),
                ..rule()
            },
            "`No`",
        ),
    ] {
        let refused = world.refusal(put(rule));
        assert!(refused.contains(part), "{refused}");
    }
    for number in 0..RAISED_MAX {
        world.ask(raise(&number.to_string())).unwrap();
    }
    assert!(world.refusal(raise("one more")).contains("alerts of one rule"));
    let unknown = Command::Alert(AlertCommand::Remove("fast".to_owned()));
    assert!(
        world
            .refusal(unknown)
            .contains("alert rule `fast` does not exist")
    );
}

#[test]
fn a_rule_is_about_names_as_it_says() {
    let about = |of: &str, name: &str| {
        let of = of.to_owned();
        AlertRule { of, ..rule() }.is_about(name)
    };
    assert!(about("", "any") && about("fraud", "fraud") && about("fraud*", "fraud-2"));
    assert!(!about("fraud", "fraud-2") && !about("fraud*", "risk"));
}
