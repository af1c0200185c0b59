//! Alert rules and alerts. An alert fires once, keeps its id, and is deleted after its resolution is reported.

use std::collections::BTreeMap;

use proptest::prelude::*;

use covey_state::monitoring::alerting::{
    ACTIVE_ALERTS_MAX, AlertCommand, AlertRule, AlertRuleState, AlertSignal, CopyKind, QualityCondition,
    Urgency,
};
use covey_state::time_span::MINUTE;
use covey_state::{Command, Key, Record, Timestamp};

use crate::suite::samples;
use crate::suite::world::TestGroup;

pub(crate) fn rule() -> AlertRule {
    AlertRule {
        name: "slow".to_owned(),
        watch: AlertSignal::Latency,
        of: "fraud*".to_owned(),
        limit: 0.05,
        lasts_micros: 0,
        urgency: Urgency::Critical,
        repeat_micros: MINUTE,
        receivers: vec!["oncall".to_owned()],
        quality: None,
        labels: BTreeMap::new(),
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
        details: BTreeMap::new(),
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

fn rule_state(world: &TestGroup) -> AlertRuleState {
    match world.get(&Key::AlertRule("slow".to_owned())) {
        Some(Record::AlertRule(state)) => *state,
        other => panic!("{other:?}"),
    }
}

/// The ids of all alerts.
fn ids(world: &TestGroup) -> Vec<String> {
    let state = rule_state(world);
    let raised = state.raised.iter();
    raised
        .map(|(subject, raised)| state.id_of(subject, raised))
        .collect()
}

#[test]
fn alert_keeps_its_id_until_deleted_and_then_gets_a_new_one() {
    let mut world = TestGroup::after([put(rule()), raise("fraud"), raise("fraud")]);
    let first = ids(&world);
    assert_eq!(first.len(), 1);
    for command in [
        put(AlertRule { limit: 0.1, ..rule() }),
        end("fraud"),
        raise("fraud"),
        forget("fraud"),
    ] {
        world.execute(command).unwrap();
        assert_eq!(
            ids(&world),
            first,
            "the alert continues, since its resolution was never reported"
        );
    }
    for command in [end("fraud"), forget("fraud")] {
        world.execute(command).unwrap();
    }
    assert_eq!(ids(&world), Vec::<String>::new());
    world.execute(raise("fraud")).unwrap();
    assert_ne!(ids(&world), first);
}

#[test]
fn silence_and_alerts_survive_a_rule_update() {
    let until = Timestamp::from_micros(7);
    let silence = Command::Alert(AlertCommand::Silence("slow".to_owned(), until));
    let changed = AlertRule {
        urgency: Urgency::Warning,
        ..rule()
    };
    let world = TestGroup::after([put(rule()), raise("fraud"), silence, put(changed.clone())]);
    let state = rule_state(&world);
    assert_eq!(
        (state.rule, state.silent_until, state.raised.len()),
        (changed, until, 1)
    );
}

#[test]
fn invalid_rules_and_excess_alerts_are_rejected_with_field_and_value() {
    let mut world = TestGroup::after([put(rule())]);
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
        let error = world.rejection(put(rule));
        assert!(error.contains(part), "{error}");
    }
    for number in 0..ACTIVE_ALERTS_MAX {
        world.execute(raise(&number.to_string())).unwrap();
    }
    assert!(world.rejection(raise("one more")).contains("alerts of one rule"));
    let unknown = Command::Alert(AlertCommand::Remove("fast".to_owned()));
    assert!(
        world
            .rejection(unknown)
            .contains("alert rule `fast` does not exist")
    );
}

#[test]
fn rule_matches_names_by_its_pattern() {
    let applies = |of: &str, name: &str| {
        let of = of.to_owned();
        AlertRule { of, ..rule() }.applies_to(name)
    };
    assert!(applies("", "any") && applies("fraud", "fraud") && applies("fraud*", "fraud-2"));
    assert!(!applies("fraud", "fraud-2") && !applies("fraud*", "risk"));
}

#[test]
fn firing_alert_follows_its_details_and_keeps_its_id() {
    let in_window = |window: &str| {
        Command::Alert(AlertCommand::Raise {
            rule: "slow".to_owned(),
            subject: "fraud".to_owned(),
            what: format!("window {window}"),
            details: [("window".to_owned(), window.to_owned())].into(),
        })
    };
    let mut world = TestGroup::after([put(rule()), in_window("1")]);
    let first = ids(&world);
    world.execute(in_window("2")).unwrap();
    world.execute(raise("fraud")).unwrap();
    assert_eq!(rule_state(&world).raised["fraud"].what, "window 2");
    assert_eq!(ids(&world), first);
}

#[test]
fn metric_needs_a_quality_rule_and_labels_need_free_prometheus_names() {
    let mut world = TestGroup::after([put(rule())]);
    let bias = AlertRule {
        limit: -2.0,
        quality: Some(QualityCondition {
            metric: "bias".to_owned(),
            is_above: false,
        }),
        ..rule()
    };
    assert!(world.rejection(put(bias.clone())).contains("`watch: quality`"));
    let watch = AlertSignal::Quality;
    world.execute(put(AlertRule { watch, ..bias })).unwrap();
    for name in ["severity", "on-call", "__name__"] {
        let labels = [(name.to_owned(), "x".to_owned())].into();
        let error = world.rejection(put(AlertRule { labels, ..rule() }));
        assert!(error.contains(name), "{error}");
    }
}

#[test]
fn recovery_point_never_moves_back_or_into_the_future() {
    let report = |kind, as_of| Command::Alert(AlertCommand::RecoveryPoint(kind, as_of));
    let world = TestGroup::after([
        samples::init(),
        report(CopyKind::Backup, Timestamp::from_micros(9)),
        report(CopyKind::Backup, Timestamp::from_micros(8)),
        report(CopyKind::Mirror, Timestamp::MAX),
    ]);
    let Some(Record::Cluster(cluster)) = world.get(&Key::Cluster) else {
        panic!("the cluster is missing");
    };
    assert_eq!(cluster.backup_as_of, Some(Timestamp::from_micros(9)));
    assert!(cluster.mirror_as_of.is_some_and(|as_of| as_of < Timestamp::MAX));
}

#[test]
fn rule_of_a_project_applies_only_to_its_own_objects() {
    let applies = |name: &str, of: &str, object: &str| {
        let name = name.to_owned();
        let of = of.to_owned();
        AlertRule { name, of, ..rule() }.applies_to(object)
    };
    assert!(applies("risk.slow", "", "risk.fraud") && applies("risk.slow", "fr*", "risk.fraud"));
    assert!(!applies("risk.slow", "", "fraud") && !applies("risk.slow", "*", "risky.fraud"));
    assert!(!applies("risk.slow", "ads.fraud", "ads.fraud"));
    assert!(applies("slow", "", "risk.fraud") && applies("slow", "risk.*", "risk.fraud"));
}
