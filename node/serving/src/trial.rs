//! Warms up a version before it serves, by scoring a few rows as requests do. This fills CPU caches, measures call costs, and
//! detects models that cannot predict.
//!
//! The rows come from the reference profile's bins, so they are typical. Without a profile they are synthetic, and the model may
//! reject them or return no prediction: it then serves anyway, and is warmed up with the first rows that it scores.

use std::sync::Arc;
use std::time::{Duration, Instant};

use covey_ml::Frame;
use covey_ml::frame::{Column, ColumnValues};
use covey_ml::profile::{FeatureShape, ReferenceProfile};
use covey_registry::scorer::Answers;
use covey_runtime::error::{BoxError, chain};
use covey_state::registry::{FeatureKind, SignatureField};

use super::call::{contained, predict};
use super::loaded::Loaded;
use super::pace::Pace;

/// The warm-up timeout. A model that cannot score a row within it would fail every request with the default deadline.
pub(super) const LIMIT: Duration = covey_runtime::caller::DEADLINE_DEFAULT;
/// The number of warm-up rows.
const ROWS: usize = 8;
/// After this time no more calls are made just to measure them.
const ENOUGH: Duration = Duration::from_millis(200);
/// The number of calls with all rows.
const CALLS: usize = 5;
/// Numbers for models without a profile.
const INVENTED: [f64; ROWS] = [0.0, 1.0, 0.5, -1.0, 10.0, 2.0, 100.0, 0.1];

/// Warms up a version and records the measurements. The error says why it cannot serve.
pub(super) fn run(loaded: &Loaded) -> Result<(), BoxError> {
    fail::fail_point!("serving::trial", |_| Err("as the test wants".into()));
    let spec = &loaded.version.spec;
    let rows = rows(&spec.signature, loaded.profile.as_ref())?;
    let score = |rows: &Frame| Ok(predict(loaded, rows)?.0);
    // Some models accept only integers.
    let tried = measure(&rows, score).or_else(|failure| {
        whole(rows)
            .and_then(|rows| measure(&rows, score))
            .map_err(|_| failure)
    });
    let found = match (tried, &loaded.profile) {
        (Ok(found), _) => found,
        (Err(failure), Some(_)) => return Err(failure),
        (Err(reason), None) => {
            let version = loaded.name();
            tracing::info!(
                version,
                reason = chain(&*reason),
                "the model rejects synthetic rows"
            );
            return Ok(());
        }
    };
    let lacking = |row: usize| !loaded.model.has_answered(&found.answers, row);
    let tried = found.answers.predictions.len();
    if loaded.profile.is_some() && (0..tried).all(lacking) {
        return Err(format!("it returns NaN for each of {tried} typical rows").into());
    }
    note(loaded, &found);
    Ok(())
}

/// Runs a deferred warm-up on served rows in the background, if the version still needs one.
pub(super) fn learn(loaded: &Arc<Loaded>, answered: &Frame) {
    let Some(rows) = loaded.sample.add(answered, ROWS) else {
        return;
    };
    let (own, compute) = (Arc::clone(loaded), loaded.compute.clone());
    let measured = move || {
        contained(&own, |loaded| {
            match measure(&rows, |rows| Ok(predict(loaded, rows)?.0)) {
                Ok(found) => note(loaded, &found),
                Err(reason) => {
                    let (version, reason) = (loaded.name(), chain(&*reason));
                    tracing::info!(
                        version,
                        reason,
                        "the model rejects rows that it scored earlier"
                    );
                }
            }
            Ok(())
        })
    };
    // A panic is counted and logged already.
    tokio::spawn(async move { compute.run(measured).await.ok() });
}

/// Stores a version's measurements.
fn note(loaded: &Loaded, found: &Found) {
    if !found.is_row_by_row && found.answers.predictions.len() > 1 {
        let version = loaded.name();
        tracing::warn!(
            version,
            "rows affect each other's predictions, so each request is scored alone"
        );
    }
    loaded.tried(found.is_row_by_row, found.pace);
}

/// The results of a warm-up.
struct Found {
    pace: Pace,
    is_row_by_row: bool,
    /// The scores of the rows that were tried, which may be a subset for a slow model.
    answers: Answers,
}

/// Scores each row alone, then all of them together.
fn measure(rows: &Frame, predict: impl Fn(&Frame) -> Result<Answers, BoxError>) -> Result<Found, BoxError> {
    let (begun, mut pace) = (Instant::now(), Pace::default());
    let (mut alone, mut answers) = (Vec::new(), Answers::default());
    let mut fastest = Duration::MAX;
    while alone.len() < rows.rows() && (alone.is_empty() || begun.elapsed() < ENOUGH) {
        let row = rows.slice(alone.len()..alone.len() + 1)?;
        let called = Instant::now();
        let answer = predict(&row)?;
        fastest = fastest.min(called.elapsed());
        answers.append(answer);
        alone.push(row);
    }
    pace.called(1, fastest);
    let mut found = Found {
        pace,
        is_row_by_row: false,
        answers,
    };
    if alone.len() == 1 {
        return Ok(found);
    }
    let joined = Instant::now();
    let together = Frame::concat(&alone)?;
    found.pace.joined(alone.len(), joined.elapsed());
    let (mut fastest, mut calls) = (Duration::MAX, 0);
    found.is_row_by_row = true;
    while calls == 0 || (calls < CALLS && begun.elapsed() < ENOUGH) {
        let called = Instant::now();
        let answers = predict(&together)?;
        fastest = fastest.min(called.elapsed());
        found.is_row_by_row &= answers.has_bits_of(&found.answers);
        calls += 1;
    }
    found.pace.called(alone.len(), fastest);
    Ok(found)
}

/// Rows that resemble the training data, or synthetic rows.
fn rows(signature: &[SignatureField], profile: Option<&ReferenceProfile>) -> Result<Frame, BoxError> {
    let column = |(place, field): (usize, &SignatureField)| {
        let known = profile.and_then(|profile| {
            let mut features = profile.features.iter();
            features.find(|feature| feature.name == field.name)
        });
        let shape = known.map(|feature| &feature.shape);
        // Each column has a different offset, so that the columns do not increase together.
        let step = |row: usize| (row + place) % ROWS;
        match (field.kind, shape) {
            (FeatureKind::Numeric, Some(FeatureShape::Numeric(shape))) => {
                let edges = &shape.edges;
                let value = |row: usize| edges.get(step(row) * edges.len() / ROWS).copied();
                let value = |row| value(row).unwrap_or(f64::NAN);
                Column::float(&field.name, (0..ROWS).map(value).collect())
            }
            (FeatureKind::Numeric, _) => {
                Column::float(&field.name, (0..ROWS).map(|row| INVENTED[step(row)]).collect())
            }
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

/// Rounds the rows to integers. Profile values are bin edges, which fall between the observed values.
fn whole(rows: Frame) -> Result<Frame, BoxError> {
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
    use covey_ml::Output;
    use covey_ml::feature::FeatureSpec;

    use super::*;

    fn answers(predictions: Vec<f64>) -> Answers {
        Answers {
            predictions,
            all: Vec::new(),
        }
    }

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
    fn rows_that_change_each_other_are_found() {
        let rows = rows(&signature(), None).unwrap();
        let wind = |frame: &Frame| frame.floats("wind").map(<[f64]>::to_vec);
        let own = measure(&rows, |frame| Ok(answers(wind(frame)?))).unwrap();
        assert!(own.is_row_by_row);
        assert_eq!(own.answers.predictions, INVENTED);
        let mean = |frame: &Frame| {
            let wind = wind(frame)?;
            Ok(answers(vec![
                wind.iter().sum::<f64>() / wind.len() as f64;
                wind.len()
            ]))
        };
        assert!(!measure(&rows, mean).unwrap().is_row_by_row);
        let calls = std::cell::Cell::new(0);
        let fickle = |frame: &Frame| {
            calls.set(calls.get() + 1);
            let wind = wind(frame)?;
            let differs = calls.get() == rows.rows() + 1;
            Ok(answers(if differs { vec![7.0; wind.len()] } else { wind }))
        };
        assert!(
            !measure(&rows, fickle).unwrap().is_row_by_row,
            "one call is enough"
        );
    }

    #[test]
    fn a_slow_model_is_asked_for_one_row_only() {
        let rows = rows(&signature(), None).unwrap();
        let calls = std::cell::Cell::new(0);
        let found = measure(&rows, |frame| {
            calls.set(calls.get() + 1);
            let begun = Instant::now();
            while begun.elapsed() < ENOUGH {
                std::hint::spin_loop();
            }
            Ok(answers(vec![1.0; frame.rows()]))
        });
        assert_eq!(calls.get(), 1);
        assert!(found.unwrap().pace.expected(1).unwrap() >= ENOUGH);
    }

    #[test]
    fn a_refusal_is_passed_on() {
        let rows = rows(&signature(), None).unwrap();
        let refused = measure(&rows, |_| Err("no such category".into())).err().unwrap();
        assert_eq!(refused.to_string(), "no such category");
    }

    #[test]
    fn ordinary_rows_are_made_from_the_profile() {
        let features = [FeatureSpec::numeric("gust"), FeatureSpec::categorical("origin")];
        let gust = (0..100).map(|row| 500.0 + f64::from(row)).collect();
        let origin = (0..100).map(|row| Some(["EWR", "JFK"][row % 2].to_owned()));
        let seen = vec![
            Column::float("gust", gust),
            Column::text("origin", origin.collect()),
        ];
        let seen = Frame::new(seen).unwrap();
        let profile = ReferenceProfile::build(&features, &seen, Output::Number, &[0.5; 100]).unwrap();
        let rows = rows(&signature(), Some(&profile)).unwrap();
        let gusts = rows.floats("gust").unwrap();
        assert!(
            gusts.iter().all(|gust| (500.0..600.0).contains(gust)),
            "{gusts:?}"
        );
        let known = |origin: Option<&str>| matches!(origin, Some("EWR" | "JFK"));
        assert!(rows.texts("origin").unwrap().iter().all(known));
        assert!(
            rows.floats("wind").unwrap().contains(&INVENTED[0]),
            "the profile lacks it"
        );
    }

    #[test]
    fn rows_for_models_of_whole_numbers_keep_the_rest() {
        let rows = rows(&signature(), None).unwrap();
        let whole = whole(rows.clone()).unwrap();
        assert_eq!(
            whole.floats("wind").unwrap(),
            [0.0, 1.0, 1.0, -1.0, 10.0, 2.0, 100.0, 0.0]
        );
        assert_eq!(whole.texts("origin").unwrap(), rows.texts("origin").unwrap());
    }
}
