//! Tests of counting served rows and of the prediction buffer's limits.

use covey_state::machine::validation::TEXT_BYTES_MAX;

use super::*;
use crate::counts::tests::{profile, rows};

const HOUR: i64 = 3_600_000_000;

fn at(hour: i64) -> Timestamp {
    Timestamp::from_micros(hour * HOUR + 5)
}

fn count_rows(tally: &Tally, times: &[Timestamp], ids: &[String]) {
    count_rows_for("m", tally, times, ids);
}

fn count_rows_for(model: &str, tally: &Tally, times: &[Timestamp], ids: &[String]) {
    let profile = profile();
    let inputs = rows(4, "EWR");
    let version = VersionId {
        model: model.to_owned(),
        number: 2,
    };
    let served = ScoredBatch {
        has_result: &[],
        version: &version,
        profile: Some(&profile),
        inputs: &inputs,
        predictions: &[0.1, 0.2, 0.3, 0.4],
        at: times,
        keys: &[],
        ids,
        columns: &LoggedColumns::default(),
        window_micros: HOUR,
    };
    assert!(!tally.count(&served, &[]));
}

#[test]
fn each_row_is_counted_in_the_window_of_its_time_and_once() {
    let tally = Tally::default();
    count_rows(&tally, &[at(1), at(2), at(1), at(3)], &[]);
    count_rows(&tally, &[at(2)], &[]);
    let delta = tally.take(ClusterVersion::V3).unwrap();
    let found: Vec<(i64, u64)> = delta
        .windows
        .iter()
        .map(|(_, start, counts)| (start.micros() / HOUR, counts.rows))
        .collect();
    assert_eq!(found, [(1, 2), (2, 5), (3, 1)]);
    assert_eq!(delta.rows, 8);
    assert!(tally.is_empty() && tally.take(ClusterVersion::V3).is_none());
}

#[test]
fn row_without_a_prediction_is_neither_counted_nor_logged() {
    let tally = Tally::default();
    let profile = profile();
    let inputs = rows(4, "EWR");
    let ids = ["a", "b", "c", "d"].map(str::to_owned);
    for predictions in [[0.1, f64::NAN, 0.3, 0.4], [f64::NAN; 4]] {
        let served = ScoredBatch {
            has_result: &[],
            version: &VersionId::default(),
            profile: Some(&profile),
            inputs: &inputs,
            predictions: &predictions,
            at: &[at(1)],
            keys: &[],
            ids: &ids,
            columns: &LoggedColumns::default(),
            window_micros: HOUR,
        };
        tally.count(&served, &[]);
    }
    let delta = tally.take(ClusterVersion::V3).unwrap();
    assert_eq!((delta.rows, delta.windows.len()), (3, 1));
    let logged: Vec<String> = delta.logged().into_iter().map(|logged| logged.id).collect();
    assert_eq!(logged, ["a", "c", "d"]);
}

#[test]
fn rows_are_counted_by_segment_and_window_lengths_are_kept_apart() {
    let tally = Tally::default();
    let profile = profile();
    let inputs = rows(4, "EWR");
    for (window_micros, columns) in [(HOUR, &["origin", "unknown"][..]), (2 * HOUR, &[][..])] {
        let served = ScoredBatch {
            has_result: &[],
            version: &VersionId::default(),
            profile: Some(&profile),
            inputs: &inputs,
            predictions: &[0.1, 0.2, 0.3, f64::NAN],
            at: &[at(2)],
            keys: &[],
            ids: &[],
            columns: &LoggedColumns::default(),
            window_micros,
        };
        let columns: Vec<String> = columns.iter().map(|column| (*column).to_owned()).collect();
        tally.count(&served, &columns);
    }
    let details = tally.take(ClusterVersion::V3).unwrap().details;
    let lengths: Vec<i64> = details.iter().map(|details| details.window_micros).collect();
    assert_eq!(lengths, [HOUR, 2 * HOUR]);
    let segments = details.iter().flat_map(|details| &details.segments);
    let found: Vec<(&str, u64)> = segments
        .map(|(name, counts)| (name.as_str(), counts.rows))
        .collect();
    assert_eq!(found, [("origin=(missing)", 1), ("origin=EWR", 2)]);
    assert_eq!(tally.lock().segment_counters, 0);
}

#[test]
fn empty_and_oversized_ids_are_not_logged() {
    let tally = Tally::default();
    let ids = ["a", "", &"x".repeat(TEXT_BYTES_MAX + 1), "b"].map(str::to_owned);
    count_rows(&tally, &[at(1)], &ids);
    let logged = tally.take(ClusterVersion::V3).unwrap().logged();
    let logged: Vec<&str> = logged.iter().map(|logged| logged.id.as_str()).collect();
    assert_eq!(logged, ["a", "b"]);
}

#[test]
fn equal_version_numbers_of_different_models_are_counted_separately() {
    let tally = Tally::default();
    count_rows_for("before", &tally, &[at(1)], &[]);
    count_rows_for("after", &tally, &[at(1)], &[]);
    let windows = tally.take(ClusterVersion::V3).unwrap().windows;
    let found: Vec<(&str, u64)> = windows
        .iter()
        .map(|(version, _, counts)| (version.model.as_str(), counts.rows))
        .collect();
    assert_eq!(found, [("after", 4), ("before", 4)]);
}

/// Logs this many predictions as one request.
fn log_rows(tally: &Tally, rows: usize) {
    let ids: Vec<String> = (0..rows).map(|row| row.to_string()).collect();
    let served = ScoredBatch {
        has_result: &[],
        version: &VersionId::default(),
        profile: None,
        inputs: &Frame::default(),
        predictions: &vec![0.5; rows],
        at: &[at(1)],
        keys: &[],
        ids: &ids,
        columns: &LoggedColumns::default(),
        window_micros: HOUR,
    };
    tally.count(&served, &[]);
}

#[tokio::test]
async fn full_buffer_delays_new_requests_and_loses_nothing() {
    let tally = Tally::default();
    log_rows(&tally, 60_000);
    let rejected = tally.wait_for_capacity("d", Instant::now()).await;
    assert!(matches!(rejected, Err(Failure::Busy { .. })));
    let later = Instant::now() + Duration::from_secs(60);
    let (admitted, detached) = tokio::join!(tally.wait_for_capacity("d", later), async { tally.detach() });
    assert!(admitted.is_ok() && tally.is_empty());
    let deltas = std::iter::from_fn(|| detached.take(ClusterVersion::V3));
    let logged: usize = deltas.flat_map(|delta| delta.served).map(|rows| rows.len()).sum();
    assert_eq!((logged, tally.take_lost()), (60_000, 0));
}

#[tokio::test]
async fn serving_continues_and_losses_are_counted_while_the_log_cannot_be_written() {
    let tally = Tally::default();
    tally.set_stalled(true);
    log_rows(&tally, 60_000);
    assert!(tally.wait_for_capacity("d", Instant::now()).await.is_ok());
    assert_eq!(tally.take_lost(), 10_000);
}

#[test]
fn predictions_are_logged_under_their_ids() {
    let tally = Tally::default();
    let ids = ["a", "", "c", "d"].map(str::to_owned);
    count_rows(&tally, &[at(1)], &ids);
    let logged = tally.take(ClusterVersion::V3).unwrap().logged();
    let logged: Vec<(&str, f64)> = logged
        .iter()
        .map(|logged| (logged.id.as_str(), logged.score))
        .collect();
    assert_eq!(logged, [("a", 0.1), ("c", 0.3), ("d", 0.4)]);
}
