//! A correct history of a stored stream, and the same with planted faults.

use std::collections::BTreeMap;

use covey_jepsen::history::{Call, DerivedView, Event, OpResponse, Outcome, StreamRow, StreamState};
use covey_jepsen::workload::WorkloadKind;

use super::{LINEARIZABLE, analyze, failed, history, ok, unknown};

const WINDOW_START: i64 = 100;

fn row(id: i64, amount: i64, card: &str) -> StreamRow {
    StreamRow {
        id,
        amount,
        event_time_us: WINDOW_START + 1,
        keys: BTreeMap::from([("card".to_owned(), card.to_owned())]),
    }
}

fn push(id: i64, version: i64, row: Option<StreamRow>, outcome: Outcome) -> (Call, Outcome) {
    let call = Call::PushVersion {
        id,
        version,
        row,
        has_short_deadline: false,
    };
    (call, outcome)
}

/// Event 1 moves from card `a` to `b` with this outcome. Event 3 is deleted.
fn operations(correction: Outcome, state: StreamState) -> Vec<(Call, Outcome)> {
    let done = || ok(OpResponse::Done);
    vec![
        push(1, 1, Some(row(1, 1, "a")), done()),
        push(1, 2, Some(row(1, 2, "b")), correction),
        push(3, 3, Some(row(3, 3, "a")), done()),
        push(3, 4, None, done()),
        (LINEARIZABLE, ok(OpResponse::Stream { state })),
    ]
}

fn view(rows: &[StreamRow], sum_a: i64, sum_b: i64) -> DerivedView {
    DerivedView {
        entity: "card".to_owned(),
        rows: rows.to_vec(),
        window_start_us: WINDOW_START,
        sums: BTreeMap::from([("a".to_owned(), sum_a), ("b".to_owned(), sum_b)]),
    }
}

/// The correct state with the correction.
fn corrected() -> StreamState {
    StreamState {
        rows: vec![row(1, 2, "b")],
        amounts: vec![(1, 1), (2, 2), (3, 3), (4, 0)],
        views: vec![view(&[row(1, 2, "b")], 0, 2)],
    }
}

/// The correct state without the correction.
fn uncorrected() -> StreamState {
    StreamState {
        rows: vec![row(1, 1, "a")],
        amounts: vec![(1, 1), (2, 1), (3, 3), (4, 0)],
        views: vec![view(&[row(1, 1, "a")], 1, 0)],
    }
}

/// The numbers of lost, duplicated, stale and undecided findings.
fn anomalies(correction: Outcome, state: StreamState) -> [usize; 4] {
    let findings = analyze(WorkloadKind::Stream, &operations(correction, state));
    [
        findings.lost,
        findings.duplicated,
        findings.stale,
        findings.undecided,
    ]
}

/// The anomalies after a fault is planted in the correct state.
fn with_fault(plant: impl FnOnce(&mut StreamState)) -> [usize; 4] {
    let mut state = corrected();
    plant(&mut state);
    anomalies(ok(OpResponse::Done), state)
}

#[test]
fn a_correction_is_stored_if_acknowledged_absent_if_rejected_and_either_if_unknown() {
    assert_eq!(anomalies(ok(OpResponse::Done), corrected()), [0; 4]);
    assert_eq!(anomalies(unknown(), corrected()), [0; 4]);
    assert_eq!(anomalies(unknown(), uncorrected()), [0; 4]);
    assert_eq!(anomalies(failed(), uncorrected()), [0; 4]);
    // Both the current row and the read as of the version show these.
    assert_eq!(anomalies(ok(OpResponse::Done), uncorrected()), [2, 0, 0, 0]);
    assert_eq!(anomalies(failed(), corrected()), [0, 2, 0, 0]);
}

#[test]
fn a_lost_event_deletion_or_replaced_version_is_detected() {
    let with_rows = |rows: &[StreamRow], sum_a, sum_b| {
        with_fault(|state| {
            state.rows = rows.to_vec();
            state.views = vec![view(rows, sum_a, sum_b)];
        })
    };
    assert_eq!(with_rows(&[], 0, 0), [1, 0, 0, 0]);
    assert_eq!(with_rows(&[row(1, 2, "b"), row(3, 3, "a")], 3, 2), [1, 0, 0, 0]);
    assert_eq!(with_fault(|state| state.amounts[0] = (1, 0)), [1, 0, 0, 0]);
    assert_eq!(with_fault(|state| state.amounts[3] = (4, 3)), [1, 0, 0, 0]);
}

#[test]
fn an_unsent_or_repeated_row_in_the_stream_is_detected() {
    let keyless = |id| StreamRow {
        keys: BTreeMap::new(),
        ..row(id, 2, "b")
    };
    assert_eq!(with_fault(|state| state.rows.push(keyless(9))), [0, 1, 0, 0]);
    assert_eq!(with_fault(|state| state.rows.insert(0, keyless(1))), [0, 1, 0, 0]);
    assert_eq!(with_fault(|state| state.amounts[0] = (1, 9)), [0, 1, 0, 0]);
    let wrong_key = |state: &mut StreamState| {
        state.rows = vec![row(1, 2, "a")];
        state.views = vec![view(&state.rows, 2, 0)];
    };
    assert_eq!(with_fault(wrong_key), [0, 1, 0, 0]);
}

#[test]
fn a_view_that_differs_from_the_recount_is_detected() {
    let second_view =
        |rows: &[StreamRow], sum_a, sum_b| with_fault(|state| state.views.push(view(rows, sum_a, sum_b)));
    let moved = || row(1, 2, "b");
    let former = || row(1, 1, "a");
    let deleted = || row(3, 3, "a");
    assert_eq!(second_view(&[moved()], 0, 2), [0; 4]);
    assert_eq!(second_view(&[], 0, 0), [1, 0, 1, 0]);
    assert_eq!(second_view(&[former()], 1, 0), [1, 1, 2, 0]);
    assert_eq!(second_view(&[former(), moved()], 1, 2), [0, 1, 1, 0]);
    assert_eq!(second_view(&[deleted(), moved()], 3, 2), [0, 1, 1, 0]);
    assert_eq!(second_view(&[moved(), moved()], 0, 2), [0, 1, 0, 0]);
    assert_eq!(second_view(&[moved()], 1, 2), [0, 0, 1, 0]);
    assert_eq!(with_fault(|state| state.views[0].sums.clear()), [0, 0, 1, 0]);
}

#[test]
fn views_must_follow_a_stored_version_whose_outcome_is_unknown() {
    let state = StreamState {
        views: uncorrected().views,
        ..corrected()
    };
    assert_eq!(anomalies(unknown(), state), [1, 1, 2, 0]);
}

#[test]
fn an_event_before_the_window_is_a_row_but_not_in_the_sum() {
    let with_sum = |sum| {
        with_fault(|state| {
            state.views = vec![view(&state.rows, 0, sum)];
            state.views[0].window_start_us += 2;
        })
    };
    assert_eq!(with_sum(0), [0; 4]);
    assert_eq!(with_sum(2), [0, 0, 1, 0]);
}

#[test]
fn missing_final_reads_leave_the_stream_undecided() {
    assert_eq!(with_fault(|state| state.views.clear()), [0, 0, 0, 1]);
    assert_eq!(with_fault(|state| state.amounts.truncate(3)), [0, 0, 0, 1]);
    assert_eq!(
        analyze(WorkloadKind::Stream, &[push(1, 1, None, unknown())]).undecided,
        1
    );
}

#[test]
fn a_stream_history_can_be_read_back_from_json() {
    let events = history(WorkloadKind::Stream, "key", &operations(unknown(), corrected()));
    let json = serde_json::to_string(&events).unwrap();
    assert_eq!(serde_json::from_str::<Vec<Event>>(&json).unwrap(), events);
}
