//! The row counts of a project's views, and the stored usage of views and models.

use covey_state::access::project::ProjectCommand;
use covey_state::access::usage::{Counters, Usage, UsageFlush, UsedObject};
use covey_state::catalog::load::LoadCommand;
use covey_state::catalog::{FeatureView, InstalledView};
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::Erasure;
use covey_state::governance::graph::Kind;
use covey_state::governance::lifecycle::{Deletion, LifecycleCommand};
use covey_state::rows::count::RowCount;
use covey_state::time_span::{DAY, SECOND};
use covey_state::{Command, Key, Record, Timestamp};

use crate::suite::samples::{self, VIEW, payment};
use crate::suite::world::{START, TestGroup};

/// A data group with three rows of card `a`, one of them five days old, and one of card `b`.
fn filled(name: &str, retention_micros: Option<i64>) -> (TestGroup, InstalledView) {
    let definition = FeatureView {
        name: name.to_owned(),
        retention_micros,
        ..samples::payments()
    };
    let view = samples::installed(definition, 1);
    let rows = [("a", -5 * 86_400), ("a", 0), ("a", 1), ("b", 1)];
    let push = samples::push(rows.map(|(card, seconds)| payment(card, seconds, 1.0)).into());
    (
        TestGroup::after([Command::InstallSchema(view.clone()), push]),
        view,
    )
}

fn counts(group: &TestGroup) -> Vec<(Key, Record)> {
    let counts = group
        .map
        .entries()
        .filter(|(key, _)| matches!(key, Key::StoredRows(..)));
    counts
        .map(|(key, record)| (key.clone(), record.clone()))
        .collect()
}

fn rows(records: &[(Key, Record)], view: &InstalledView, now: Timestamp) -> u64 {
    let sum = |count: RowCount| {
        let mut range = records.to_vec();
        range.retain(|(key, _)| *key >= count.first_key());
        count.sum(&range)
    };
    RowCount::of(view, now).map(sum).sum()
}

fn erase(card: &str) -> Command {
    let entity = EntityKey::text(card);
    Command::Erase(Erasure::Rows { view: VIEW, entity })
}

#[test]
fn rows_of_a_project_are_released_by_erasure_and_deletion() {
    assert!(counts(&filled("payments", None).0).is_empty());
    let (mut group, view) = filled("risk.payments", None);
    assert_eq!(rows(&counts(&group), &view, START), 4);
    let until = Command::Erase(Erasure::RowsUntil {
        view: VIEW,
        entity: EntityKey::text("a"),
        until: START.plus_micros(SECOND / 2),
    });
    for (command, remaining) in [(until, 2), (erase("a"), 1), (erase("a"), 1)] {
        group.execute(command).unwrap();
        assert_eq!(rows(&counts(&group), &view, START), remaining);
    }
    for command in [LoadCommand::Close(VIEW), LoadCommand::Clear(VIEW, Vec::new())] {
        group.execute(Command::Load(command)).unwrap();
    }
    assert!(counts(&group).is_empty());
}

#[test]
fn rows_of_a_project_expire_by_event_time() {
    let (group, view) = filled("risk.payments", Some(100 * DAY));
    for (day, remaining) in [(94, 4), (97, 3), (102, 0)] {
        assert_eq!(
            rows(&counts(&group), &view, START.plus_micros(day * DAY)),
            remaining
        );
    }
}

#[test]
fn child_of_a_split_releases_rows_that_its_parent_counted() {
    let (parent, view) = filled("risk.payments", None);
    let (mut child, _) = filled("risk.payments", None);
    for (key, _) in counts(&child) {
        child.map.apply(covey_state::Change::Delete(key));
    }
    child.execute(erase("a")).unwrap();
    assert_eq!(rows(&[counts(&parent), counts(&child)].concat(), &view, START), 1);
}

fn flush(version: u64) -> Command {
    let counters = Counters {
        requests: 3,
        ..Counters::default()
    };
    Command::Project(ProjectCommand::RecordUsage(UsageFlush {
        since: START,
        objects: vec![(UsedObject::Model("fraud".to_owned(), version), counters)],
    }))
}

#[test]
fn usage_counts_once_and_does_not_pass_to_a_new_model_of_the_same_name() {
    let requests = |group: &TestGroup| {
        let record = group.get(&Key::usage(Kind::Model, "fraud"));
        record.map(|it| Usage::try_from(it).unwrap().counters.requests)
    };
    let mut group = TestGroup::after([samples::create_model(), samples::create_version(), flush(1)]);
    let repeated = group.request(flush(1));
    for _ in 0..2 {
        group.apply(&repeated).outcome.unwrap();
    }
    assert_eq!(requests(&group), Some(6));
    let delete = Command::Lifecycle(LifecycleCommand::Delete(Deletion::Model(
        "fraud".to_owned(),
        None,
    )));
    for command in [
        delete,
        samples::create_model(),
        samples::create_version(),
        flush(1),
    ] {
        group.execute(command).unwrap();
    }
    assert_eq!(requests(&group), None);
    group.execute(flush(2)).unwrap();
    assert_eq!(requests(&group), Some(3));
}
