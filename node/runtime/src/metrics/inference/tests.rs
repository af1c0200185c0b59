//! Tests of the counts and durations of predictions.

use super::*;

fn statistics(stats: &InferenceStats) -> ModelStatistics {
    let meter = InferenceMetrics::new().unwrap().meter("live", 3);
    meter.record_inference(stats);
    let outcome: Result<(), Failure> = Ok(());
    meter.record_outcome(&outcome, Duration::from_micros(9), Timestamp::from_micros(5_000));
    meter.statistics("live", 3)
}

const STATS: InferenceStats = InferenceStats {
    rows: 3,
    cached: 1,
    executions: 1,
    queue_time: Duration::from_micros(1),
    input_time: Duration::from_micros(2),
    lookup_time: Some(Duration::from_micros(3)),
    compute_time: Duration::from_micros(4),
};

#[test]
fn computed_rows_are_inferences_and_each_call_is_one_execution() {
    let actual = statistics(&STATS);
    assert_eq!(
        (
            actual.inference_count,
            actual.execution_count,
            actual.last_inference
        ),
        (2, 1, 5)
    );
    let durations = actual.inference_stats.unwrap();
    let duration = |count, ns| Some(StatisticDuration { count, ns });
    assert_eq!(durations.success, duration(1, 9_000));
    assert_eq!(durations.compute_input, duration(1, 2_000));
    assert_eq!(durations.compute_infer, duration(1, 4_000));
    assert_eq!(
        (durations.cache_hit, durations.cache_miss),
        (duration(1, 0), duration(2, 3_000))
    );
}

#[test]
fn cache_hit_counts_as_request_but_not_inference() {
    let actual = statistics(&InferenceStats { cached: 3, ..STATS });
    assert_eq!((actual.inference_count, actual.execution_count), (0, 0));
    let durations = actual.inference_stats.unwrap();
    let duration = |count, ns| Some(StatisticDuration { count, ns });
    assert_eq!(durations.success, duration(1, 9_000));
    assert_eq!(durations.queue, duration(1, 1_000));
    assert_eq!(durations.compute_infer, duration(0, 0));
    assert_eq!(durations.cache_hit, duration(3, 3_000));
}

#[test]
fn a_failure_is_counted_by_its_reason() {
    let metrics = InferenceMetrics::new().unwrap();
    let meter = metrics.meter("live", 3);
    let outcome: Result<(), Failure> = Err(Failure::invalid("rows", "no"));
    meter.record_outcome(&outcome, Duration::from_nanos(7), Timestamp::from_micros(0));
    let other = metrics.failure.with_label_values(&["live", "3", "OTHER"]);
    assert_eq!(other.get(), 1);
    let fail = meter
        .statistics("live", 3)
        .inference_stats
        .and_then(|stats| stats.fail);
    assert_eq!(fail, Some(StatisticDuration { count: 1, ns: 7 }));
}

#[test]
fn batched_requests_count_as_one_execution_with_full_duration_each() {
    let meter = InferenceMetrics::new().unwrap().meter("live", 3);
    for executions in [1, 0, 0] {
        meter.record_inference(&InferenceStats { executions, ..STATS });
    }
    let actual = meter.statistics("live", 3);
    assert_eq!((actual.inference_count, actual.execution_count), (6, 1));
    let computed = actual.inference_stats.unwrap().compute_infer;
    assert_eq!(computed, Some(StatisticDuration { count: 3, ns: 12_000 }));
}

#[test]
fn only_dropped_requests_count_as_cancelled() {
    let metrics = InferenceMetrics::new().unwrap();
    let meter = Arc::new(metrics.meter("live", 3));
    let cancelled = || {
        metrics
            .failure
            .with_label_values(&["live", "3", "CANCELED"])
            .get()
    };
    let outcome: Result<(), Failure> = Ok(());
    InferenceGuard::begin(&meter).finish(&outcome, Timestamp::from_micros(0));
    assert_eq!((cancelled(), meter.success.get()), (0, 1));
    drop(InferenceGuard::begin(&meter));
    assert_eq!((cancelled(), meter.success.get()), (1, 1));
}
