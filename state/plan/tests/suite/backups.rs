//! Backup schedules: which attempts may record a result, and which results count.

use covey_state::time_span::{DAY, HOUR};
use covey_state::topology::Cluster;
use covey_state::topology::backup::{
    Attempt, AttemptResult, BackupCommand, BackupSchedule, Published, SCHEDULES_MAX,
};
use covey_state::topology::schedule::Schedule;
use covey_state::{Command, Key, NodeId, Record, Timestamp};

use crate::suite::samples;
use crate::suite::world::TestGroup;

const AS_OF: Timestamp = Timestamp::from_micros(9);

pub(crate) fn put(name: &str, destination: &str, keep: u32) -> Command {
    Command::Backup(Box::new(BackupCommand::Put(BackupSchedule {
        name: name.to_owned(),
        destination: destination.to_owned(),
        schedule: Schedule {
            cron: "0 3 * * *".to_owned(),
            time_zone: "UTC".to_owned(),
            since: Timestamp::MIN,
        },
        keep,
        keep_for_micros: 0,
        overdue_after_micros: HOUR,
        is_encrypted: true,
    })))
}

/// The attempts of all nodes are for the same due time, and start in the order of their nodes.
fn attempt(node: u32) -> Attempt {
    let due = Timestamp::from_micros(36_500 * DAY);
    Attempt {
        due,
        node: NodeId::new(node.into()),
        started_at: due.plus_micros(i64::from(node) * HOUR),
    }
}

fn begin(node: u32) -> Command {
    Command::Backup(Box::new(BackupCommand::Begin(
        "nightly".to_owned(),
        attempt(node),
    )))
}

/// `is_complete` is `None` for a failure.
fn finish(node: u32, is_complete: Option<bool>) -> Command {
    let result = AttemptResult {
        published: is_complete.map(|is_complete| Published {
            name: format!("by-{node}"),
            as_of: AS_OF,
            is_complete,
        }),
        problem: (is_complete != Some(true)).then(|| "it failed".to_owned()),
    };
    Command::Backup(Box::new(BackupCommand::Finish(
        "nightly".to_owned(),
        attempt(node),
        result,
    )))
}

fn running() -> TestGroup {
    TestGroup::after([samples::init(), put("nightly", "/backups", 7), begin(1)])
}

fn cluster(world: &TestGroup) -> Cluster {
    match world.get(&Key::Cluster) {
        Some(Record::Cluster(cluster)) => cluster,
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_the_latest_attempt_counts_and_only_once() {
    let mut world = running();
    assert!(world.execute(begin(2)).is_ok());
    assert!(world.rejection(finish(1, Some(true))).contains("superseded"));
    assert_eq!(cluster(&world).backup_as_of, None);
    assert!(world.execute(finish(2, Some(true))).is_ok());
    assert_eq!(cluster(&world).backup_as_of, Some(AS_OF));
    assert!(world.rejection(begin(3)).contains("not due"));
}

#[test]
fn failed_or_incomplete_backup_is_not_a_recovery_point() {
    let mut world = running();
    assert!(world.execute(finish(1, None)).is_ok());
    let failed = cluster(&world).backup_schedules["nightly"].clone();
    assert_eq!((failed.failures, failed.covers(attempt(1).due)), (1, false));
    assert!(world.execute(begin(2)).is_ok());
    assert!(world.execute(finish(2, Some(false))).is_ok());
    let after = cluster(&world);
    assert_eq!(after.backup_as_of, None);
    assert_eq!(
        after.backup_schedules["nightly"].problem.as_deref(),
        Some("it failed")
    );
}

#[test]
fn new_destination_supersedes_the_attempt_but_new_retention_does_not() {
    for (destination, is_accepted) in [("/backups", true), ("/elsewhere", false)] {
        let mut world = running();
        assert!(world.execute(put("nightly", destination, 3)).is_ok());
        assert_eq!(world.execute(finish(1, Some(true))).is_ok(), is_accepted);
    }
}

#[test]
fn invalid_or_excess_schedule_is_rejected() {
    let mut world = running();
    assert_eq!(
        world.rejection(put("nightly", "/backups", 0)),
        "keep is invalid: 0 is not a number from 1 to 10000"
    );
    for number in 1..SCHEDULES_MAX {
        assert!(world.execute(put(&format!("s{number}"), "/backups", 1)).is_ok());
    }
    assert!(
        world
            .rejection(put("more", "/backups", 1))
            .contains("backup schedules")
    );
}
