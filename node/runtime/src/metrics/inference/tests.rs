//! Tests of the counts and durations of predictions.

use super::*;

fn statistics(effort: &Effort) -> ModelStatistics {
    let meter = InferenceMetrics::new().unwrap().meter("live", 3);
    meter.worked(effort);
    let outcome: Result<(), Failure> = Ok(());
    meter.ended(&outcome, Duration::from_micros(9), Timestamp::from_micros(5_000));
    meter.statistics("live", 3)
}

const EFFORT: Effort = Effort {
    rows: 3,
    cached: 1,
    executions: 1,
    queued: Duration::from_micros(1),
    prepared: Duration::from_micros(2),
    looked: Some(Duration::from_micros(3)),
    computed: Duration::from_micros(4),
};

#[test]
fn computed_rows_are_inferences_and_each_call_is_one_execution() {
    let found = statistics(&EFFORT);
    assert_eq!(
        (found.inference_count, found.execution_count, found.last_inference),
        (2, 1, 5)
    );
    let durations = found.inference_stats.unwrap();
    let of = |count, ns| Some(StatisticDuration { count, ns });
    assert_eq!(durations.success, of(1, 9_000));
    assert_eq!(durations.compute_input, of(1, 2_000));
    assert_eq!(durations.compute_infer, of(1, 4_000));
    assert_eq!(
        (durations.cache_hit, durations.cache_miss),
        (of(1, 0), of(2, 3_000))
    );
}

#[test]
fn what_the_cache_answers_is_a_request_but_no_inference() {
    let found = statistics(&Effort { cached: 3, ..EFFORT });
    assert_eq!((found.inference_count, found.execution_count), (0, 0));
    let durations = found.inference_stats.unwrap();
    let of = |count, ns| Some(StatisticDuration { count, ns });
    assert_eq!(durations.success, of(1, 9_000));
    assert_eq!(durations.queue, of(1, 1_000));
    assert_eq!(durations.compute_infer, of(0, 0));
    assert_eq!(durations.cache_hit, of(3, 3_000));
}

#[test]
fn a_failure_is_counted_by_its_reason() {
    let metrics = InferenceMetrics::new().unwrap();
    let meter = metrics.meter("live", 3);
    let outcome: Result<(), Failure> = Err(Failure::invalid("rows", "no"));
    meter.ended(&outcome, Duration::from_nanos(7), Timestamp::from_micros(0));
    let other = metrics.failure.with_label_values(&["live", "3", "OTHER"]);
    assert_eq!(other.get(), 1);
    let fail = meter
        .statistics("live", 3)
        .inference_stats
        .and_then(|stats| stats.fail);
    assert_eq!(fail, Some(StatisticDuration { count: 1, ns: 7 }));
}

#[test]
fn requests_that_were_computed_together_are_one_execution_that_each_of_them_waited_for() {
    let meter = InferenceMetrics::new().unwrap().meter("live", 3);
    for executions in [1, 0, 0] {
        meter.worked(&Effort { executions, ..EFFORT });
    }
    let found = meter.statistics("live", 3);
    assert_eq!((found.inference_count, found.execution_count), (6, 1));
    let computed = found.inference_stats.unwrap().compute_infer;
    assert_eq!(computed, Some(StatisticDuration { count: 3, ns: 12_000 }));
}

#[test]
fn a_request_that_is_given_up_counts_as_cancelled_and_an_answered_one_does_not() {
    let metrics = InferenceMetrics::new().unwrap();
    let meter = Arc::new(metrics.meter("live", 3));
    let cancelled = || {
        metrics
            .failure
            .with_label_values(&["live", "3", "CANCELED"])
            .get()
    };
    let outcome: Result<(), Failure> = Ok(());
    Answering::begin(&meter).ended(&outcome, Timestamp::from_micros(0));
    assert_eq!((cancelled(), meter.success.get()), (0, 1));
    drop(Answering::begin(&meter));
    assert_eq!((cancelled(), meter.success.get()), (1, 1));
}
