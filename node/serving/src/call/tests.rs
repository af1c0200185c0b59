//! Tests of calls to imported models: batching, panics, hung calls, and rows without a prediction.

use std::pin::pin;

use covey_ml::frame::Column;
use covey_registry::scorer::Scorer;
use covey_runtime::context::ComputePool;
use covey_runtime::metrics::Metrics;
use covey_state::Timestamp;
use covey_state::registry::{FeatureKind, Lineage, ModelVersion, SignatureField, VersionSpec};
use fail::FailScenario;
use futures::poll;
use tokio::sync::Notify;

use super::*;
use crate::pace::Pace;

pub(crate) const REGRESSION: &[u8] =
    include_bytes!("../../../../data/formats/tests/data/lightgbm/regression.txt");
const CLASSES: &[u8] = include_bytes!("../../../../data/formats/tests/data/lightgbm/multiclass.txt");
const LINEAR: &[u8] = include_bytes!("../../../../data/formats/tests/data/onnx/linear_regression.onnx");

/// A model as a deployment serves it.
pub(crate) fn loaded(file: &[u8]) -> Loaded {
    let loaded = untried(file);
    trial::run(&loaded).unwrap();
    loaded
}

/// A model without a warm-up, like one that rejects synthetic rows.
fn untried(file: &[u8]) -> Loaded {
    let model = Scorer::import(file).unwrap();
    let signature = (0..model.inputs().len()).map(|place| SignatureField {
        name: format!("x{place}"),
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
    let means = (ComputePool::new(2), Arc::new(Metrics::new().unwrap()));
    Loaded::new(version, (model, None), means)
}

/// `count` rows of numbers that depend on `seed`.
fn rows(loaded: &Loaded, count: usize, seed: usize) -> Arc<Frame> {
    let value =
        |place: usize, row: usize| ((seed * 31 + row * 7 + place * 3) as f64 * 0.618).fract() * 4.0 - 2.0;
    let column = |(place, field): (usize, &SignatureField)| {
        let values = (0..count).map(|row| value(place, row));
        Column::float(&field.name, values.collect())
    };
    let signature = loaded.version.spec.signature.iter().enumerate();
    Arc::new(Frame::new(signature.map(column).collect()).unwrap())
}

/// The cost of a model whose calls are long enough for the compute pool.
fn of_the_pool() -> Pace {
    let mut pace = Pace::default();
    pace.called(1, Duration::from_millis(1));
    pace
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

fn faults(loaded: &Loaded, fault: &str) -> Option<String> {
    let start = format!("covey_model_faults_total{{fault=\"{fault}\",model=\"m\",version=\"3\"}} ");
    let text = loaded.metrics().text().unwrap();
    text.lines()
        .find_map(|line| line.strip_prefix(&start))
        .map(str::to_owned)
}

#[tokio::test]
async fn each_request_gets_the_bits_that_it_would_get_alone() {
    let _no_faults = FailScenario::setup();
    for file in [REGRESSION, CLASSES, LINEAR] {
        let (together, apart) = (Arc::new(loaded(file)), Arc::new(loaded(file)));
        assert!(together.is_row_by_row());
        let asked: Vec<Arc<Frame>> = (0..20).map(|seed| rows(&apart, 1 + seed % 3, seed)).collect();
        // Some of the rows are already cached.
        score(&together, &[&asked[4], &asked[9]], soon()).await.unwrap();
        let all: Vec<&Arc<Frame>> = asked.iter().collect();
        let scored = score(&together, &all, soon()).await.unwrap();
        assert_eq!(scored.iter().map(|scored| scored.executions).sum::<u64>(), 1);
        for (scored, inputs) in scored.into_iter().zip(&asked) {
            let alone = score(&apart, &[inputs], soon()).await.unwrap();
            assert!(scored.answers.has_bits_of(&alone[0].answers));
            assert_eq!(scored.answers.predictions.len(), inputs.rows());
        }
    }
}

#[tokio::test]
async fn what_the_cache_knows_is_not_computed() {
    let _no_faults = FailScenario::setup();
    let loaded = Arc::new(loaded(REGRESSION));
    let (known, new) = (rows(&loaded, 2, 1), rows(&loaded, 3, 2));
    let first = score(&loaded, &[&known], soon()).await.unwrap();
    let scored = score(&loaded, &[&known, &new], soon()).await.unwrap();
    let found: Vec<(u32, u64)> = scored
        .iter()
        .map(|scored| (scored.cached, scored.executions))
        .collect();
    assert_eq!((first[0].cached, found), (0, vec![(2, 0), (0, 1)]));
    assert!(scored[0].answers.has_bits_of(&first[0].answers));
}

#[tokio::test]
async fn a_panic_is_an_error_that_names_the_version_and_is_counted() {
    let loaded = Arc::new(loaded(REGRESSION));
    let scenario = FailScenario::setup();
    fail::cfg("serving::call", "1*panic(a bad node)").unwrap();
    let inputs = rows(&loaded, 1, 1);
    let failure = score(&loaded, &[&inputs], soon()).await.unwrap_err();
    let text = chain(&failure);
    assert!(
        text.starts_with("version 3 of model `m` failed: it panicked"),
        "{text}"
    );
    assert_eq!(faults(&loaded, "panic").as_deref(), Some("1"));
    assert!(score(&loaded, &[&inputs], soon()).await.is_ok());
    scenario.teardown();
}

#[tokio::test]
async fn of_many_rows_only_the_one_that_the_model_refuses_or_panics_at_has_no_answer() {
    let loaded = Arc::new(loaded(CLASSES));
    let scenario = FailScenario::setup();
    let inputs = rows(&loaded, 4, 1);
    // The whole batch fails first, then the second row. A rejection also fails the half that contains it.
    for (faults, told) in [
        (
            "1*panic->1*off->1*panic->off",
            "version 3 of model `m` failed: it panicked",
        ),
        ("2*return->1*off->1*return->off", "injected failure"),
    ] {
        fail::cfg("serving::call", faults).unwrap();
        let Scored { answers, reasons, .. } = row_by_row(&loaded, &inputs, soon().into()).await.unwrap();
        assert!(reasons[1].starts_with(told), "{reasons:?}");
        assert!([0, 2, 3].iter().all(|row: &usize| reasons[*row].is_empty()));
        assert!(answers.predictions[1].is_nan() && !answers.predictions[2].is_nan());
        assert_eq!(answers.all.len(), 4 * loaded.model.outputs().len());
    }
    scenario.teardown();
}

#[tokio::test]
async fn rows_that_change_each_other_are_scored_alone_if_each_is_a_question_of_its_own() {
    let _no_faults = FailScenario::setup();
    let loaded = Arc::new(loaded(REGRESSION));
    loaded.tried(false, Pace::default());
    let inputs = rows(&loaded, 3, 1);
    let scored = row_by_row(&loaded, &inputs, soon().into()).await.unwrap();
    assert_eq!((scored.executions, scored.answers.predictions.len()), (3, 3));
    assert!(scored.reasons.is_empty());
}

#[tokio::test]
async fn nothing_is_begun_after_its_deadline() {
    let _no_faults = FailScenario::setup();
    let loaded = Arc::new(loaded(REGRESSION));
    let late = score(&loaded, &[&rows(&loaded, 1, 1)], Instant::now()).await;
    assert!(matches!(late, Err(Failure::DeadlineExceeded { .. })), "{late:?}");
}

#[tokio::test]
async fn a_call_that_goes_on_after_every_deadline_holds_up_its_version_only() {
    let (endless, other) = (Arc::new(loaded(REGRESSION)), Arc::new(loaded(CLASSES)));
    let scenario = FailScenario::setup();
    fail::cfg("serving::call", "1*pause->off").unwrap();
    endless.tried(true, of_the_pool());
    let inputs = rows(&endless, 1, 1);
    let until = Instant::now() + Duration::from_millis(50);
    let late = score(&endless, &[&inputs], until).await.unwrap_err();
    assert!(matches!(late, Failure::DeadlineExceeded { .. }), "{late}");
    assert_eq!(faults(&endless, "overdue").as_deref(), Some("1"));
    let refused = score(&endless, &[&inputs], soon()).await.unwrap_err();
    assert!(matches!(refused, Failure::Unavailable { .. }), "{refused}");
    assert!(score(&other, &[&rows(&other, 1, 1)], soon()).await.is_ok());
    fail::remove("serving::call");
    while endless.is_stuck() {
        tokio::task::yield_now().await;
    }
    assert!(score(&endless, &[&inputs], soon()).await.is_ok());
    scenario.teardown();
}

#[tokio::test]
async fn a_call_far_longer_than_usual_is_given_up_as_soon_as_another_request_is_late_for_it() {
    let endless = Arc::new(loaded(REGRESSION));
    let scenario = FailScenario::setup();
    fail::cfg("serving::call", "1*pause->off").unwrap();
    endless.tried(true, of_the_pool());
    let (inputs, missed) = (rows(&endless, 1, 1), Notify::new());
    let asked = [&inputs];
    let mut call = pin!(score(
        &endless,
        &asked,
        Patience::from(soon()).with_others(&missed)
    ));
    assert!(poll!(&mut call).is_pending());
    missed.notify_waiters();
    let (begun, given_up) = (Instant::now(), call.await.unwrap_err().to_string());
    assert!(given_up.contains("holds up other requests"), "{given_up}");
    assert!(begun.elapsed() < Duration::from_secs(30));
    assert!(endless.is_stuck());
    fail::remove("serving::call");
    scenario.teardown();
}

#[tokio::test]
async fn a_version_that_refuses_invented_rows_is_tried_out_with_those_that_it_answers() {
    let _no_faults = FailScenario::setup();
    let loaded = Arc::new(untried(REGRESSION));
    for seed in 0..8 {
        assert!(!loaded.is_row_by_row(), "{seed} rows are too few");
        let scored = score(&loaded, &[&rows(&loaded, 1, seed)], soon()).await.unwrap();
        assert_eq!(scored[0].looked, None);
    }
    while !loaded.is_row_by_row() {
        tokio::task::yield_now().await;
    }
    assert!(loaded.pace().expected(1).is_some());
    let again = rows(&loaded, 1, 3);
    score(&loaded, &[&again], soon()).await.unwrap();
    assert_eq!(score(&loaded, &[&again], soon()).await.unwrap()[0].cached, 1);
}

#[tokio::test]
async fn nan_is_no_answer() {
    let _no_faults = FailScenario::setup();
    let loaded = Arc::new(loaded(LINEAR));
    let mut columns: Vec<Column> = rows(&loaded, 3, 1).columns().to_vec();
    let mut numbers = columns[0].floats().unwrap().to_vec();
    numbers[1] = f64::NAN;
    columns[0] = Column::float("x0", numbers);
    let inputs = Arc::new(Frame::new(columns).unwrap());
    let Scored { answers, reasons, .. } = row_by_row(&loaded, &inputs, soon().into()).await.unwrap();
    let expected = "version 3 of model `m` returns NaN without `x0`";
    assert_eq!(reasons, ["", expected, ""]);
    let refused: Vec<bool> = answers.predictions.iter().map(|answer| answer.is_nan()).collect();
    assert_eq!(refused, [false, true, false]);
    assert_eq!(faults(&loaded, "nan").as_deref(), Some("1"));
}
