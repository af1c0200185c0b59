//! Warms up a version before it serves, by scoring a few rows as requests do. This fills CPU caches, measures call costs, and
//! detects models that cannot predict.
//!
//! The rows come from the verification or from the reference profile's bins. Without either they are synthetic, and the model may
//! reject them or return no prediction: it then serves anyway, and is warmed up with the first rows that it scores.

use std::sync::Arc;
use std::time::{Duration, Instant};

use covey_ml::Frame;
use covey_ml::frame::{Column, ColumnValues};
use covey_ml::profile::{FeatureShape, ReferenceProfile};
use covey_registry::scorer::ModelScores;
use covey_runtime::error::{BoxError, chain};
use covey_state::registry::SignatureField;
use covey_state::value::FeatureKind;

use crate::replicas::call::{catch_panic, predict};
use crate::replicas::cost_model::CostModel;
use crate::replicas::loaded::LoadedVersion;

/// The warm-up timeout. A model that cannot score a row within it would fail every request with the default deadline.
pub(crate) const TIMEOUT: Duration = covey_runtime::caller::DEADLINE_DEFAULT;
/// The number of warm-up rows.
const ROWS: usize = 8;
/// After this time no more calls are made just to measure them.
const MEASUREMENT_BUDGET: Duration = Duration::from_millis(200);
/// The number of calls with all rows.
const BATCH_CALLS: usize = 5;
/// Numbers for models without a profile.
const SYNTHETIC_VALUES: [f64; ROWS] = [0.0, 1.0, 0.5, -1.0, 10.0, 2.0, 100.0, 0.1];

/// Warms up a version and records the measurements. The error says why it cannot serve.
pub(crate) fn run(loaded: &LoadedVersion, verified_rows: Option<&Frame>) -> Result<(), BoxError> {
    fail::fail_point!("serving::trial", |_| Err("as the test wants".into()));
    let spec = &loaded.version.spec;
    let rows = match verified_rows {
        Some(rows) => rows.slice(0..rows.rows().min(ROWS))?,
        None => warm_up_rows(&spec.signature, loaded.profile.as_ref())?,
    };
    let score = |rows: &Frame| Ok(predict(loaded, rows)?.0);
    // Some models accept only integers.
    let tried = measure(&rows, score).or_else(|failure| {
        round_values(rows)
            .and_then(|rows| measure(&rows, score))
            .map_err(|_| failure)
    });
    // The recorded rows may be out of date for a model that reads the clock.
    let must_predict =
        loaded.mismatch.is_none() && spec.typed.as_ref().is_none_or(|it| !it.is_nondeterministic);
    let measurements = match (tried, &loaded.profile) {
        (Ok(measurements), _) => measurements,
        (Err(failure), Some(_)) if must_predict => return Err(failure),
        (Err(reason), _) => {
            let version = loaded.name();
            tracing::info!(
                version,
                reason = chain(&*reason),
                "the model rejects synthetic rows"
            );
            return Ok(());
        }
    };
    let is_missing = |row: usize| !loaded.model.has_prediction(&measurements.scores, row);
    let tried = measurements.scores.predictions.len();
    if must_predict && loaded.profile.is_some() && (0..tried).all(is_missing) {
        return Err(format!("it returns NaN for each of {tried} typical rows").into());
    }
    record(loaded, &measurements);
    Ok(())
}

/// Runs a deferred warm-up on served rows in the background, if the version still needs one.
pub(crate) fn observe_rows(loaded: &Arc<LoadedVersion>, served: &Frame) {
    let Some(rows) = loaded.sample.add(served, ROWS) else {
        return;
    };
    let own = Arc::clone(loaded);
    let compute = loaded.compute.clone();
    let measured = move || {
        catch_panic(&own, |loaded| {
            match measure(&rows, |rows| Ok(predict(loaded, rows)?.0)) {
                Ok(measurements) => record(loaded, &measurements),
                Err(reason) => {
                    let version = loaded.name();
                    let reason = chain(&*reason);
                    tracing::info!(version, reason, "the model rejects rows that it scored earlier");
                }
            }
            Ok(())
        })
    };
    // A panic is counted and logged already.
    tokio::spawn(async move { compute.run(measured).await.ok() });
}

/// Stores a version's measurements.
fn record(loaded: &LoadedVersion, measurements: &Measurements) {
    // Linear algebra libraries round by batch size. Registration has shown a Python model's rows to be independent within its tolerance.
    let is_batchable = measurements.is_batchable || loaded.model.is_python();
    if !is_batchable && measurements.scores.predictions.len() > 1 {
        let version = loaded.name();
        tracing::warn!(
            version,
            "rows affect each other's predictions, so each request is scored alone"
        );
    }
    loaded.finish_warm_up(is_batchable, measurements.cost_model);
}

/// The results of a warm-up.
struct Measurements {
    cost_model: CostModel,
    is_batchable: bool,
    /// The scores of the rows that were tried, which may be a subset for a slow model.
    scores: ModelScores,
}

/// Scores each row alone, then all of them together.
fn measure(
    rows: &Frame,
    predict: impl Fn(&Frame) -> Result<ModelScores, BoxError>,
) -> Result<Measurements, BoxError> {
    let started = Instant::now();
    let mut cost_model = CostModel::default();
    let mut singles = Vec::new();
    let mut scores = ModelScores::default();
    let mut fastest = Duration::MAX;
    while singles.len() < rows.rows() && (singles.is_empty() || started.elapsed() < MEASUREMENT_BUDGET) {
        let row = rows.slice(singles.len()..singles.len() + 1)?;
        let call_started = Instant::now();
        let score = predict(&row)?;
        fastest = fastest.min(call_started.elapsed());
        scores.append(score);
        singles.push(row);
    }
    cost_model.record_call(1, fastest);
    let mut measurements = Measurements {
        cost_model,
        is_batchable: false,
        scores,
    };
    if singles.len() == 1 {
        return Ok(measurements);
    }
    let concat_started = Instant::now();
    let batch = Frame::concat(&singles)?;
    measurements
        .cost_model
        .record_batching(singles.len(), concat_started.elapsed());
    let mut fastest = Duration::MAX;
    let mut calls = 0;
    measurements.is_batchable = true;
    while calls == 0 || (calls < BATCH_CALLS && started.elapsed() < MEASUREMENT_BUDGET) {
        let call_started = Instant::now();
        let scores = predict(&batch)?;
        fastest = fastest.min(call_started.elapsed());
        measurements.is_batchable &= scores.bitwise_eq(&measurements.scores);
        calls += 1;
    }
    measurements.cost_model.record_call(singles.len(), fastest);
    Ok(measurements)
}

/// Rows that resemble the training data, or synthetic rows.
fn warm_up_rows(signature: &[SignatureField], profile: Option<&ReferenceProfile>) -> Result<Frame, BoxError> {
    let column = |(index, field): (usize, &SignatureField)| {
        let profiled = profile.and_then(|profile| {
            let mut features = profile.features.iter();
            features.find(|feature| feature.name == field.name)
        });
        let shape = profiled.map(|feature| &feature.shape);
        // Each column has a different offset, so that the columns do not increase together.
        let step = |row: usize| (row + index) % ROWS;
        match (field.kind, shape) {
            (FeatureKind::Numeric, Some(FeatureShape::Numeric(shape))) => {
                let edges = &shape.edges;
                let value = |row: usize| edges.get(step(row) * edges.len() / ROWS).copied();
                let value = |row| value(row).unwrap_or(f64::NAN);
                Column::float(&field.name, (0..ROWS).map(value).collect())
            }
            (FeatureKind::Numeric, _) => Column::float(
                &field.name,
                (0..ROWS).map(|row| SYNTHETIC_VALUES[step(row)]).collect(),
            ),
            (FeatureKind::Categorical, Some(FeatureShape::Categorical(shape))) => {
                let categories = &shape.categories;
                let value = |row: usize| categories.get(step(row) % categories.len().max(1)).cloned();
                Column::text(&field.name, (0..ROWS).map(value).collect())
            }
            (FeatureKind::Categorical, _) => Column::text(&field.name, vec![None; ROWS]),
        }
    };
    Ok(Frame::new(signature.iter().enumerate().map(column).collect())?)
}

/// Rounds the rows to integers. Profile values are bin edges, which can fall between the observed values.
fn round_values(rows: Frame) -> Result<Frame, BoxError> {
    let mut columns = Vec::from(rows);
    for column in &mut columns {
        if let ColumnValues::Float(values) = &mut column.values {
            values.iter_mut().for_each(|value| *value = value.round());
        }
    }
    Ok(Frame::new(columns)?)
}

#[cfg(test)]
mod tests {
    use covey_ml::feature::FeatureSpec;

    use super::*;

    fn signature() -> Vec<SignatureField> {
        let field = |name: &str, kind| SignatureField {
            name: name.to_owned(),
            kind,
        };
        vec![
            field("wind", FeatureKind::Numeric),
            field("gust", FeatureKind::Numeric),
            field("origin", FeatureKind::Categorical),
        ]
    }

    #[test]
    fn interdependent_rows_are_detected() {
        let rows = warm_up_rows(&signature(), None).unwrap();
        let wind = |frame: &Frame| frame.floats("wind").map(<[f64]>::to_vec);
        let own = measure(&rows, |frame| Ok(ModelScores::single(wind(frame)?))).unwrap();
        assert!(own.is_batchable);
        assert_eq!(own.scores.predictions, SYNTHETIC_VALUES);
        let mean = |frame: &Frame| {
            let wind = wind(frame)?;
            Ok(ModelScores::single(vec![
                wind.iter().sum::<f64>()
                    / wind.len() as f64;
                wind.len()
            ]))
        };
        assert!(!measure(&rows, mean).unwrap().is_batchable);
        let calls = std::cell::Cell::new(0);
        let flaky = |frame: &Frame| {
            calls.set(calls.get() + 1);
            let wind = wind(frame)?;
            let differs = calls.get() == rows.rows() + 1;
            Ok(ModelScores::single(if differs {
                vec![7.0; wind.len()]
            } else {
                wind
            }))
        };
        assert!(!measure(&rows, flaky).unwrap().is_batchable, "one call is enough");
    }

    #[test]
    fn slow_model_is_warmed_up_with_one_row() {
        let rows = warm_up_rows(&signature(), None).unwrap();
        let calls = std::cell::Cell::new(0);
        let measurements = measure(&rows, |frame| {
            calls.set(calls.get() + 1);
            let started = Instant::now();
            while started.elapsed() < MEASUREMENT_BUDGET {
                std::hint::spin_loop();
            }
            Ok(ModelScores::single(vec![1.0; frame.rows()]))
        });
        assert_eq!(calls.get(), 1);
        assert!(measurements.unwrap().cost_model.estimate(1).unwrap() >= MEASUREMENT_BUDGET);
    }

    #[test]
    fn rejection_is_propagated() {
        let rows = warm_up_rows(&signature(), None).unwrap();
        let error = measure(&rows, |_| Err("no such category".into())).err().unwrap();
        assert_eq!(error.to_string(), "no such category");
    }

    #[test]
    fn typical_rows_come_from_the_profile() {
        let features = [FeatureSpec::numeric("gust"), FeatureSpec::categorical("origin")];
        let gust = (0..100).map(|row| 500.0 + f64::from(row)).collect();
        let origin = (0..100).map(|row| Some(["EWR", "JFK"][row % 2].to_owned()));
        let training = vec![
            Column::float("gust", gust),
            Column::text("origin", origin.collect()),
        ];
        let training = Frame::new(training).unwrap();
        let profile = ReferenceProfile::build(&features, &training, &[0.5; 100]).unwrap();
        let rows = warm_up_rows(&signature(), Some(&profile)).unwrap();
        let gusts = rows.floats("gust").unwrap();
        assert!(
            gusts.iter().all(|gust| (500.0..600.0).contains(gust)),
            "{gusts:?}"
        );
        let known = |origin: Option<&str>| matches!(origin, Some("EWR" | "JFK"));
        assert!(rows.texts("origin").unwrap().iter().all(known));
        assert!(
            rows.floats("wind").unwrap().contains(&SYNTHETIC_VALUES[0]),
            "the profile lacks it"
        );
    }

    #[test]
    fn rounding_leaves_other_columns_unchanged() {
        let rows = warm_up_rows(&signature(), None).unwrap();
        let whole = round_values(rows.clone()).unwrap();
        assert_eq!(
            whole.floats("wind").unwrap(),
            [0.0, 1.0, 1.0, -1.0, 10.0, 2.0, 100.0, 0.0]
        );
        assert_eq!(whole.texts("origin").unwrap(), rows.texts("origin").unwrap());
    }
}
