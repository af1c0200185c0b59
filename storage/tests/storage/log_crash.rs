//! Kills a process while it appends, and checks that acknowledged entries survive and the log has no gaps.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;

use bytes::Bytes;
use covey_state::GroupId;
use covey_storage::{LogEntry, RaftDb, RaftDbConfig};
use tempfile::TempDir;

use crate::storage::sample::noise;

/// Environment variable with the child's directory. Unset in the parent.
const DIRECTORY: &str = "COVEY_LOG_CRASH_DIRECTORY";
const GROUPS: u64 = 3;
const ROUNDS: usize = 8;
/// Jobs that the child keeps in flight.
const IN_FLIGHT: usize = 40;

fn entry(group: GroupId, index: u64) -> LogEntry {
    let length = usize::try_from(index % 13 * 97).unwrap();
    LogEntry {
        index,
        bytes: noise(group, index, length),
    }
}

/// The child process: appends until it is killed, and prints each entry that is durable.
#[test]
#[ignore = "subprocess"]
fn child_that_appends_until_it_is_killed() {
    let directory = std::env::var(DIRECTORY).unwrap();
    let db = RaftDb::open(Path::new(&directory), RaftDbConfig::default()).unwrap();
    let logs: Vec<_> = (1..=GROUPS)
        .map(|number| db.group(GroupId::new(number)))
        .collect();
    let mut next: Vec<u64> = logs.iter().map(|log| next_index(&db, log.id())).collect();
    let (sender, durable) = mpsc::channel();
    for job in 0.. {
        let which = job % logs.len();
        let log = &logs[which];
        let index = next[which];
        let sender = sender.clone();
        let group = log.id().get();
        let done = Box::new(move |outcome: Result<(), _>| {
            outcome.unwrap();
            writeln!(std::io::stdout().lock(), "durable {group} {}", index + 1).unwrap();
            sender.send(()).unwrap();
        });
        log.append(vec![entry(log.id(), index), entry(log.id(), index + 1)], done)
            .unwrap();
        next[which] += 2;
        if job % 50 == 49 && index > 30 {
            log.purge(
                index - 30,
                Bytes::from_static(b"purged"),
                Box::new(|outcome| outcome.unwrap()),
            )
            .unwrap();
        }
        if job >= IN_FLIGHT {
            durable.recv().unwrap();
        }
    }
}

fn next_index(db: &RaftDb, group: GroupId) -> u64 {
    let bounds = db.group(group).bounds().unwrap();
    bounds.last.map_or(bounds.first_index, |last| last.index + 1)
}

/// Runs the child until it has printed `lines` lines, kills it, and returns the last durable index of every group.
fn run_and_kill(directory: &Path, lines: usize) -> BTreeMap<u64, u64> {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args([
            "--ignored",
            "--exact",
            "storage::log_crash::child_that_appends_until_it_is_killed",
            "--nocapture",
        ])
        .env(DIRECTORY, directory)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut durable = BTreeMap::new();
    let mut seen = 0;
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        let line = line.unwrap();
        let mut words = line.split(' ').skip_while(|word| *word != "durable").skip(1);
        // The kill may cut the last line short; then the test does not count it as acknowledged.
        let (Some(Ok(group)), Some(Ok(index))) = (words.next().map(str::parse), words.next().map(str::parse))
        else {
            continue;
        };
        durable.insert(group, index);
        seen += 1;
        if seen == lines {
            child.kill().unwrap();
        }
    }
    assert!(!child.wait().unwrap().success(), "the child must be killed");
    assert!(seen >= lines, "the child ended after {seen} lines");
    durable
}

#[test]
fn a_killed_process_loses_nothing_that_it_acknowledged() {
    let directory = TempDir::new().unwrap();
    let mut durable = BTreeMap::new();
    for round in 0..ROUNDS {
        // The number of lines differs each time, so that the kill hits the committer at a different step.
        durable.extend(run_and_kill(directory.path(), 37 + round * 101));
        let db = RaftDb::open(directory.path(), RaftDbConfig::default()).unwrap();
        for number in 1..=GROUPS {
            let log = db.group(GroupId::new(number));
            let bounds = log.bounds().unwrap();
            let last = bounds.last.expect("every group was written").index;
            let acknowledged = durable.get(&number).copied().unwrap_or(0);
            assert!(
                last >= acknowledged,
                "round {round}: group {number} ends at {last}, not {acknowledged}"
            );
            assert_eq!(last % 2, 1, "jobs are atomic");
            let expected: Vec<_> = (bounds.first_index..=last)
                .map(|index| entry(log.id(), index))
                .collect();
            assert_eq!(log.read(0..u64::MAX, usize::MAX).unwrap(), expected);
        }
    }
}
