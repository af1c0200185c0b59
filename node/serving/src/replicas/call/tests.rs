//! Tests of calls to imported models: batching, panics, hung calls, and rows without a prediction.

use std::pin::pin;

use covey_ml::frame::Column;
use covey_registry::scorer::Scorer;
use covey_runtime::context::ComputePool;
use covey_runtime::metrics::Metrics;
use covey_state::Timestamp;
use covey_state::registry::{Lineage, ModelVersion, SignatureField, VersionSpec};
use covey_state::value::FeatureKind;
use fail::FailScenario;
use futures::poll;
use tokio::sync::Notify;

use super::*;
use crate::replicas::cost_model::CostModel;

pub(crate) const REGRESSION: &[u8] =
    include_bytes!("../../../../../ml/formats/tests/data/lightgbm/regression.txt");
const CLASSES: &[u8] = include_bytes!("../../../../../ml/formats/tests/data/lightgbm/multiclass.txt");
const LINEAR: &[u8] = include_bytes!("../../../../../ml/formats/tests/data/onnx/linear_regression.onnx");

/// A model as a deployment serves it.
pub(crate) fn load_model(file: &[u8]) -> LoadedVersion {
    let loaded = load_without_warm_up(file);
    warm_up::run(&loaded, None).unwrap();
    loaded
}

/// A model without a warm-up, like one that rejects synthetic rows.
fn load_without_warm_up(file: &[u8]) -> LoadedVersion {
    let model = Scorer::import(file).unwrap();
    let signature = (0..model.inputs().len()).map(|index| SignatureField {
        name: format!("x{index}"),
        kind: FeatureKind::Numeric,
    });
    let spec = VersionSpec {
        artifacts: Vec::new(),
        algorithm: model.algorithm().to_owned(),
        signature: signature.collect(),
        service: None,
        lineage: Lineage::default(),
        metrics: Default::default(),
        ..VersionSpec::default()
    };
    let version = ModelVersion {
        model: "m".to_owned(),
        number: 3,
        spec,
        created_at: Timestamp::from_micros(0),
        created_by: String::new(),
    };
    let resources = (
        ComputePool::new(2, covey_runtime::scheduler::Bulk::on_current_runtime()),
        Arc::new(Metrics::new().unwrap()),
    );
    LoadedVersion::new(
        version,
        model,
        None,
        covey_registry::readers::Reader::default(),
        resources,
    )
}

/// `count` rows of numbers that depend on `seed`.
fn rows(loaded: &LoadedVersion, count: usize, seed: usize) -> Arc<Frame> {
    let value =
        |index: usize, row: usize| ((seed * 31 + row * 7 + index * 3) as f64 * 0.618).fract() * 4.0 - 2.0;
    let column = |(index, field): (usize, &SignatureField)| {
        let values = (0..count).map(|row| value(index, row));
        Column::float(&field.name, values.collect())
    };
    let signature = loaded.version.spec.signature.iter().enumerate();
    Arc::new(Frame::new(signature.map(column).collect()).unwrap())
}

/// The cost of a model whose calls are long enough for the compute pool.
fn slow_pace() -> CostModel {
    let mut pace = CostModel::default();
    pace.record_call(1, Duration::from_millis(1));
    pace
}

fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

fn faults(loaded: &LoadedVersion, fault: &str) -> Option<String> {
    let start = format!("covey_model_faults_total{{fault=\"{fault}\",model=\"m\",version=\"3\"}} ");
    let text = loaded.metrics().text().unwrap();
    text.lines()
        .find_map(|line| line.strip_prefix(&start))
        .map(str::to_owned)
}

#[tokio::test]
async fn batching_does_not_change_result_bits() {
    let _no_faults = FailScenario::setup();
    for file in [REGRESSION, CLASSES, LINEAR] {
        let batched = Arc::new(load_model(file));
        let unbatched = Arc::new(load_model(file));
        assert!(batched.is_batchable());
        let requests: Vec<Arc<Frame>> = (0..20).map(|seed| rows(&unbatched, 1 + seed % 3, seed)).collect();
        // Some of the rows are already cached.
        score(&batched, &[&requests[4], &requests[9]], deadline())
            .await
            .unwrap();
        let all: Vec<&Arc<Frame>> = requests.iter().collect();
        let scored = score(&batched, &all, deadline()).await.unwrap();
        assert_eq!(scored.iter().map(|scored| scored.executions).sum::<u64>(), 1);
        for (scored, inputs) in scored.into_iter().zip(&requests) {
            let alone = score(&unbatched, &[inputs], deadline()).await.unwrap();
            assert!(scored.scores.bitwise_eq(&alone[0].scores));
            assert_eq!(scored.scores.predictions.len(), inputs.rows());
        }
    }
}

#[tokio::test]
async fn cached_rows_are_not_recomputed() {
    let _no_faults = FailScenario::setup();
    let loaded = Arc::new(load_model(REGRESSION));
    let cached = rows(&loaded, 2, 1);
    let new = rows(&loaded, 3, 2);
    let first = score(&loaded, &[&cached], deadline()).await.unwrap();
    let scored = score(&loaded, &[&cached, &new], deadline()).await.unwrap();
    let found: Vec<(u32, u64)> = scored
        .iter()
        .map(|scored| (scored.cached, scored.executions))
        .collect();
    assert_eq!((first[0].cached, found), (0, vec![(2, 0), (0, 1)]));
    assert!(scored[0].scores.bitwise_eq(&first[0].scores));
}

#[tokio::test]
async fn a_panic_is_an_error_that_names_the_version_and_is_counted() {
    let loaded = Arc::new(load_model(REGRESSION));
    let scenario = FailScenario::setup();
    fail::cfg("serving::call", "1*panic(a bad node)").unwrap();
    let inputs = rows(&loaded, 1, 1);
    let failure = score(&loaded, &[&inputs], deadline()).await.unwrap_err();
    let text = chain(&failure);
    assert!(
        text.starts_with("version 3 of model `m` failed: it panicked"),
        "{text}"
    );
    assert_eq!(faults(&loaded, "panic").as_deref(), Some("1"));
    assert!(score(&loaded, &[&inputs], deadline()).await.is_ok());
    scenario.teardown();
}

#[tokio::test]
async fn only_the_rejected_or_panicking_row_fails() {
    let loaded = Arc::new(load_model(CLASSES));
    let scenario = FailScenario::setup();
    let inputs = rows(&loaded, 4, 1);
    // The whole batch fails first, then the second row. A rejection also fails the half that contains it.
    for (faults, expected) in [
        (
            "1*panic->1*off->1*panic->off",
            "version 3 of model `m` failed: it panicked",
        ),
        ("2*return->1*off->1*return->off", "injected failure"),
    ] {
        fail::cfg("serving::call", faults).unwrap();
        let ScoredRows { scores, reasons, .. } = score_row_by_row(&loaded, &inputs, deadline().into())
            .await
            .unwrap();
        assert!(reasons[1].starts_with(expected), "{reasons:?}");
        assert!([0, 2, 3].iter().all(|row: &usize| reasons[*row].is_empty()));
        assert!(scores.predictions[1].is_nan() && !scores.predictions[2].is_nan());
        assert_eq!(scores.outputs.len(), 4 * loaded.model.outputs().len());
    }
    scenario.teardown();
}

#[tokio::test]
async fn interdependent_rows_are_scored_separately_in_row_by_row_mode() {
    let _no_faults = FailScenario::setup();
    let loaded = Arc::new(load_model(REGRESSION));
    loaded.finish_warm_up(false, CostModel::default());
    let inputs = rows(&loaded, 3, 1);
    let scored = score_row_by_row(&loaded, &inputs, deadline().into())
        .await
        .unwrap();
    assert_eq!((scored.executions, scored.scores.predictions.len()), (3, 3));
    assert!(scored.reasons.is_empty());
}

#[tokio::test]
async fn call_does_not_start_after_its_deadline() {
    let _no_faults = FailScenario::setup();
    let loaded = Arc::new(load_model(REGRESSION));
    let late = score(&loaded, &[&rows(&loaded, 1, 1)], Instant::now()).await;
    assert!(matches!(late, Err(Failure::DeadlineExceeded { .. })), "{late:?}");
}

#[tokio::test]
async fn hung_call_blocks_only_its_own_version() {
    let hung = Arc::new(load_model(REGRESSION));
    let other = Arc::new(load_model(CLASSES));
    let scenario = FailScenario::setup();
    fail::cfg("serving::call", "1*pause->off").unwrap();
    hung.finish_warm_up(true, slow_pace());
    let inputs = rows(&hung, 1, 1);
    let until = Instant::now() + Duration::from_millis(50);
    let late = score(&hung, &[&inputs], until).await.unwrap_err();
    assert!(matches!(late, Failure::DeadlineExceeded { .. }), "{late}");
    assert_eq!(faults(&hung, "overdue").as_deref(), Some("1"));
    let error = score(&hung, &[&inputs], deadline()).await.unwrap_err();
    assert!(matches!(error, Failure::Unavailable { .. }), "{error}");
    assert!(score(&other, &[&rows(&other, 1, 1)], deadline()).await.is_ok());
    fail::remove("serving::call");
    while hung.is_stuck() {
        tokio::task::yield_now().await;
    }
    assert!(score(&hung, &[&inputs], deadline()).await.is_ok());
    scenario.teardown();
}

#[tokio::test]
async fn unusually_slow_call_is_abandoned_when_another_request_misses_its_deadline() {
    let hung = Arc::new(load_model(REGRESSION));
    let scenario = FailScenario::setup();
    fail::cfg("serving::call", "1*pause->off").unwrap();
    hung.finish_warm_up(true, slow_pace());
    let inputs = rows(&hung, 1, 1);
    let missed = Notify::new();
    let requests = [&inputs];
    let mut call = pin!(score(
        &hung,
        &requests,
        CallTimeout::from(deadline()).with_miss_signal(&missed)
    ));
    assert!(poll!(&mut call).is_pending());
    missed.notify_waiters();
    let started = Instant::now();
    let message = call.await.unwrap_err().to_string();
    assert!(message.contains("holds up other requests"), "{message}");
    assert!(started.elapsed() < Duration::from_secs(30));
    assert!(hung.is_stuck());
    fail::remove("serving::call");
    scenario.teardown();
}

#[tokio::test]
async fn version_that_rejects_synthetic_rows_is_probed_with_real_rows() {
    let _no_faults = FailScenario::setup();
    let loaded = Arc::new(load_without_warm_up(REGRESSION));
    for seed in 0..8 {
        assert!(!loaded.is_batchable(), "{seed} rows are too few");
        let scored = score(&loaded, &[&rows(&loaded, 1, seed)], deadline())
            .await
            .unwrap();
        assert_eq!(scored[0].lookup_time, None);
    }
    while !loaded.is_batchable() {
        tokio::task::yield_now().await;
    }
    assert!(loaded.cost_model().estimate(1).is_some());
    let again = rows(&loaded, 1, 3);
    score(&loaded, &[&again], deadline()).await.unwrap();
    assert_eq!(score(&loaded, &[&again], deadline()).await.unwrap()[0].cached, 1);
}

#[tokio::test]
async fn nan_is_not_a_prediction() {
    let _no_faults = FailScenario::setup();
    let loaded = Arc::new(load_model(LINEAR));
    let mut columns: Vec<Column> = rows(&loaded, 3, 1).columns().to_vec();
    let mut numbers = columns[0].floats().unwrap().to_vec();
    numbers[1] = f64::NAN;
    columns[0] = Column::float("x0", numbers);
    let inputs = Arc::new(Frame::new(columns).unwrap());
    let ScoredRows { scores, reasons, .. } = score_row_by_row(&loaded, &inputs, deadline().into())
        .await
        .unwrap();
    let expected = "version 3 of model `m` returns NaN without `x0`";
    assert_eq!(reasons, ["", expected, ""]);
    let is_nan: Vec<bool> = scores.predictions.iter().map(|score| score.is_nan()).collect();
    assert_eq!(is_nan, [false, true, false]);
    assert_eq!(faults(&loaded, "nan").as_deref(), Some("1"));
}
