//! Small histories of each workload: a correct one that passes, and the same with one error that must be found.

mod stream;

use covey_jepsen::analysis::{Findings, check_workload};
use covey_jepsen::history::{Call, Event, OpResponse, Outcome, ReadConsistency};
use covey_jepsen::workload::WorkloadKind;

const LINEARIZABLE: Call = Call::Read {
    fresh: ReadConsistency::Linearizable,
};

fn ok(answer: OpResponse) -> Outcome {
    Outcome::Ok { answer }
}

fn failed() -> Outcome {
    Outcome::Failed {
        why: "not sent".to_owned(),
    }
}

fn unknown() -> Outcome {
    Outcome::Unknown {
        why: "no answer".to_owned(),
    }
}

fn value(value: u64, staleness_us: u64) -> Outcome {
    ok(OpResponse::Value { value, staleness_us })
}

/// Sequential operations that take 10 microseconds each, with 10 microseconds between them.
fn history(kind: WorkloadKind, key: &str, operations: &[(Call, Outcome)]) -> Vec<Event> {
    let begin = (100..).step_by(20);
    begin
        .zip(operations)
        .map(|(called_us, (call, outcome))| Event {
            client: "client-0".to_owned(),
            node: 1,
            workload: kind.name().to_owned(),
            key: key.to_owned(),
            call: call.clone(),
            called_us,
            ended_us: called_us + 10,
            outcome: outcome.clone(),
        })
        .collect()
}

fn analyze(kind: WorkloadKind, operations: &[(Call, Outcome)]) -> Findings {
    check_workload(kind, &history(kind, "key", operations))
}

#[test]
fn register_check_detects_stale_reads_and_applied_rejected_writes() {
    let kind = WorkloadKind::Register;
    let write = |value, outcome| (Call::Write { value }, outcome);
    let done = || ok(OpResponse::Done);
    let good = [write(1, done()), write(2, unknown()), (LINEARIZABLE, value(1, 0))];
    assert!(analyze(kind, &good).passes());
    let stale = [write(1, done()), write(2, done()), (LINEARIZABLE, value(1, 0))];
    assert_eq!(analyze(kind, &stale).stale, 1);
    let rejected = [write(1, failed()), (LINEARIZABLE, value(1, 0))];
    assert_eq!(analyze(kind, &rejected).stale, 1);
}

#[test]
fn list_check_detects_lost_and_duplicate_items_and_broken_chains() {
    let kind = WorkloadKind::Append;
    let append = |item| (Call::Append { item }, ok(OpResponse::Done));
    let read = |items: &[u64], previous: &[u64]| {
        let items = items.to_vec();
        let previous = previous.to_vec();
        (LINEARIZABLE, ok(OpResponse::Items { items, previous }))
    };
    assert!(analyze(kind, &[append(1), append(2), read(&[1, 2], &[0, 1])]).passes());
    assert_eq!(analyze(kind, &[append(1), append(2), read(&[1], &[0])]).lost, 1);
    assert_eq!(analyze(kind, &[append(1), read(&[1, 1], &[0, 1])]).duplicated, 1);
    assert_eq!(
        analyze(kind, &[append(1), append(2), read(&[1, 2], &[0, 0])]).stale,
        1
    );
}

#[test]
fn set_check_detects_lost_duplicate_and_rejected_elements() {
    let kind = WorkloadKind::Set;
    let added = |outcome: Outcome, count: u64| {
        let mut events = history(kind, "element-1", &[(Call::Add { size: 1 }, outcome)]);
        let counts = vec![("element-1".to_owned(), count)];
        events.extend(history(
            kind,
            "all",
            &[(LINEARIZABLE, ok(OpResponse::Elements { counts }))],
        ));
        check_workload(kind, &events)
    };
    for (outcome, count) in [
        (ok(OpResponse::Done), 1),
        (unknown(), 0),
        (unknown(), 1),
        (failed(), 0),
    ] {
        assert!(added(outcome.clone(), count).passes(), "{outcome:?} {count}");
    }
    assert_eq!(added(ok(OpResponse::Done), 0).lost, 1);
    assert_eq!(added(unknown(), 2).duplicated, 1);
    assert_eq!(added(failed(), 1).duplicated, 1);
    let unseen = history(
        kind,
        "element-1",
        &[(Call::Add { size: 1 }, ok(OpResponse::Done))],
    );
    assert_eq!(check_workload(kind, &unseen).undecided, 1);
}

#[test]
fn window_check_detects_missing_and_double_counted_rows() {
    let kind = WorkloadKind::Window;
    let add = |size| (Call::Add { size }, ok(OpResponse::Done));
    let read = |count, sum| (LINEARIZABLE, ok(OpResponse::Total { count, sum }));
    assert!(analyze(kind, &[add(5), add(7), read(2, 12)]).passes());
    assert_eq!(analyze(kind, &[add(5), add(7), read(1, 5)]).lost, 1);
    assert_eq!(analyze(kind, &[add(5), add(7), read(3, 17)]).duplicated, 1);
    assert!(!analyze(kind, &[add(5), add(7), read(2, 10)]).passes());
}

#[test]
fn bank_check_detects_lost_money_torn_transfers_and_stale_reads() {
    let kind = WorkloadKind::Bank;
    let transfer = |step, outcome| {
        let call = Call::Transfer {
            step,
            from: 0,
            to: 1,
            amount: 10,
        };
        (call, outcome)
    };
    let read = |fresh, first: i64, second: i64, step| {
        let balances = vec![first, second, 100, 100, 100];
        let steps = vec![step, step, 0, 0, 0];
        (Call::Read { fresh }, ok(OpResponse::Accounts { balances, steps }))
    };
    let done = || ok(OpResponse::Done);
    let first = transfer(1, done());
    assert!(
        analyze(
            kind,
            &[first.clone(), read(ReadConsistency::Linearizable, 90, 110, 1)]
        )
        .passes()
    );
    assert!(analyze(kind, &[first.clone(), read(ReadConsistency::Local, 100, 100, 0)]).passes());
    assert!(
        analyze(
            kind,
            &[
                first.clone(),
                transfer(2, unknown()),
                read(ReadConsistency::Local, 80, 120, 2)
            ]
        )
        .passes()
    );
    for wrong in [
        read(ReadConsistency::Local, 90, 100, 1),
        read(ReadConsistency::Local, 100, 100, 1),
        read(ReadConsistency::Linearizable, 100, 100, 0),
    ] {
        assert_eq!(
            analyze(kind, &[first.clone(), wrong.clone()]).stale,
            1,
            "{wrong:?}"
        );
    }
    assert_eq!(analyze(kind, &[transfer(2, done())]).undecided, 1);
}

#[test]
fn follower_check_detects_reads_older_than_their_bound_or_reported_staleness() {
    let kind = WorkloadKind::Follower;
    let write = |value| (Call::Write { value }, ok(OpResponse::Done));
    let read = |fresh, seen, staleness_us| (Call::Read { fresh }, value(seen, staleness_us));
    // The second write was acknowledged 10 microseconds before the read was called.
    let after_two = |last: (Call, Outcome)| analyze(kind, &[write(1), write(2), last]);
    assert!(after_two(read(ReadConsistency::Bounded(1), 1, 50)).passes());
    assert!(after_two(read(ReadConsistency::Local, 1, 50)).passes());
    assert!(after_two(read(ReadConsistency::Local, 2, 0)).passes());
    assert_eq!(after_two(read(ReadConsistency::Bounded(1), 1, 5)).stale, 1);
    assert_eq!(after_two(read(ReadConsistency::Local, 1, 5)).stale, 1);
    assert_eq!(after_two(read(ReadConsistency::OwnWrites, 1, 50)).stale, 1);
    assert_eq!(after_two(read(ReadConsistency::Linearizable, 9, 0)).stale, 1);
}

/// The numbers of lost, duplicated and corrupt files after a file with checksum 7 was published and then downloaded.
fn artifact_anomalies(published: Outcome, downloads: &[(Call, Outcome)]) -> [usize; 3] {
    let publish = [(Call::Publish { checksum: 7 }, published)];
    let findings = analyze(WorkloadKind::Artifact, &[&publish, downloads].concat());
    assert_eq!(findings.checked, 1);
    [findings.lost, findings.duplicated, findings.stale]
}

fn file(checksum: u64) -> Outcome {
    ok(OpResponse::File { checksum })
}

#[test]
fn an_acknowledged_artifact_must_download_intact_at_the_end() {
    let check = |downloads: &[(Call, Outcome)]| artifact_anomalies(ok(OpResponse::Done), downloads);
    let early = |outcome| (Call::Download, outcome);
    let last = |outcome| (Call::FinalDownload, outcome);
    assert_eq!(
        check(&[early(failed()), last(failed()), last(file(7))]),
        [0, 0, 0]
    );
    assert_eq!(
        check(&[early(file(7)), last(failed()), last(failed())]),
        [1, 0, 0]
    );
    assert_eq!(check(&[early(file(7))]), [1, 0, 0]);
    assert_eq!(check(&[last(file(7)), last(file(7))]), [0, 1, 0]);
    assert_eq!(check(&[last(file(8))]), [0, 0, 1]);
    assert_eq!(check(&[early(file(8)), last(file(7))]), [0, 0, 1]);
}

#[test]
fn an_unacknowledged_artifact_may_be_absent_but_must_download_if_it_is_referenced() {
    let last = |outcome| [(Call::FinalDownload, outcome)];
    assert_eq!(artifact_anomalies(unknown(), &[]), [0, 0, 0]);
    assert_eq!(artifact_anomalies(unknown(), &last(file(7))), [0, 0, 0]);
    assert_eq!(artifact_anomalies(unknown(), &last(failed())), [1, 0, 0]);
    assert_eq!(artifact_anomalies(failed(), &[]), [0, 0, 0]);
    assert_eq!(artifact_anomalies(failed(), &last(file(7))), [0, 1, 0]);
    assert_eq!(analyze(WorkloadKind::Artifact, &last(file(7))).stale, 1);
}
