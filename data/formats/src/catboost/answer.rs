//! Derives a CatBoost model's outputs from its loss function.
//!
//! Outputs match `predict_proba` for classifiers, and `predict` otherwise.

use covey_ml::forest::transform::Transform;

use super::file::{Classes, ModelInfo};
use super::scalar::Label;
use super::{broken, unsupported};
use crate::error::{ImportError, Result};
use crate::model::Meaning;

/// Maximum outputs per row.
const ANSWERS_MAX: usize = 1 << 16;

/// Loss functions whose predictions are the raw leaf sums.
const NUMBERS: [&str; 26] = [
    "RMSE",
    "LogCosh",
    "Lq",
    "MAE",
    "Quantile",
    "MultiQuantile",
    "Expectile",
    "LogLinQuantile",
    "MAPE",
    "Huber",
    "Cox",
    "SurvivalAft",
    "RMSPE",
    "PairLogit",
    "PairLogitPairwise",
    "YetiRank",
    "YetiRankPairwise",
    "QueryRMSE",
    "GroupQuantile",
    "QuerySoftMax",
    "QueryCrossEntropy",
    "StochasticFilter",
    "StochasticRank",
    "LambdaMart",
    "MultiRMSE",
    "MultiRMSEWithMissingValues",
];

/// Describes a model's outputs.
#[derive(Debug)]
pub(super) struct Answer {
    pub transform: Transform,
    pub meaning: Meaning,
    pub names: Vec<String>,
    /// For each output of the forest, its position among the names. Classes that training never saw have no output.
    pub places: Vec<usize>,
}

impl Answer {
    /// Derives the model's outputs from those of the forest.
    ///
    /// # Errors
    /// [`ImportError::Unsupported`] for an unknown loss function, [`ImportError::Broken`] if the classes are inconsistent.
    pub(super) fn of(info: &ModelInfo, outputs: usize) -> Result<Answer> {
        check_count(outputs)?;
        let (transform, meaning) = meaning(info, outputs)?;
        let binary = meaning == Meaning::Probability;
        let labels = if binary { 2 } else { outputs };
        let (mut names, mut places) = match &info.classes {
            Some(classes) => classes.names(labels)?,
            None => (unlabelled(meaning, &transform, labels), (0..labels).collect()),
        };
        if binary {
            names = vec![names.swap_remove(places[1])];
            places = vec![0];
        }
        Ok(Answer {
            transform,
            meaning,
            names,
            places,
        })
    }
}

fn check_count(answers: usize) -> Result<()> {
    if answers > ANSWERS_MAX {
        return Err(ImportError::Limit {
            what: "outputs per row",
            actual: answers as u64,
            limit: ANSWERS_MAX as u64,
        });
    }
    Ok(())
}

fn meaning(info: &ModelInfo, outputs: usize) -> Result<(Transform, Meaning)> {
    let probability = Transform::Logistic { steepness: 1.0 };
    let found = match info.loss.as_deref() {
        Some("Logloss" | "CrossEntropy" | "Focal") => (probability, Meaning::Probability),
        Some("MultiClass") => (Transform::Softmax, Meaning::Classes),
        Some("MultiClassOneVsAll") => (probability, Meaning::Classes),
        // Each target is an independent value from 0 to 1.
        Some("MultiLogloss" | "MultiCrossEntropy") => (probability, Meaning::Numbers),
        Some("Poisson" | "Tweedie") => (Transform::Exponential, Meaning::Numbers),
        Some("RMSEWithUncertainty") => (Transform::Variance, Meaning::Numbers),
        Some(loss) if NUMBERS.contains(&loss) => (Transform::Identity, Meaning::Numbers),
        // With a custom or missing loss function, CatBoost treats a model that has classes as a built-in classifier.
        None | Some("PythonUserDefinedPerObject" | "PythonUserDefinedMultiTarget") => {
            match (&info.classes, outputs) {
                (None, _) => (Transform::Identity, Meaning::Numbers),
                (Some(_), 1) => (probability, Meaning::Probability),
                (Some(_), _) => (Transform::Softmax, Meaning::Classes),
            }
        }
        Some(loss) => {
            return Err(unsupported(format!("the loss function {loss:?}")));
        }
    };
    if found.1 == Meaning::Probability && outputs != 1 {
        return Err(broken(
            "loss function",
            format!("expected one output, found {outputs}"),
        ));
    }
    Ok(found)
}

fn unlabelled(meaning: Meaning, transform: &Transform, count: usize) -> Vec<String> {
    if *transform == Transform::Variance {
        return vec!["prediction".to_owned(), "variance".to_owned()];
    }
    match (meaning, count) {
        (Meaning::Numbers, 1) => vec!["prediction".to_owned()],
        (Meaning::Numbers, _) => (0..count).map(|place| format!("prediction_{place}")).collect(),
        (Meaning::Classes | Meaning::Probability, _) => (0..count).map(|class| class.to_string()).collect(),
    }
}

impl Classes {
    /// Returns all class names and the class index of each output.
    fn names(&self, outputs: usize) -> Result<(Vec<String>, Vec<usize>)> {
        let text = |labels: &[Label]| labels.iter().map(|Label(text)| text.clone()).collect();
        let refused = |reason: String| broken("class_params", reason);
        if self.class_to_label.len() != outputs {
            let labels = self.class_to_label.len();
            return Err(refused(format!("{labels} labels do not fit {outputs} classes")));
        }
        let count = self.class_names.len().max(self.classes_count as usize);
        check_count(count)?;
        if count == 0 {
            return Ok((text(&self.class_to_label), (0..outputs).collect()));
        }
        let names: Vec<String> = match &self.class_names[..] {
            [] => (0..count).map(|class| class.to_string()).collect(),
            names => text(names),
        };
        let place = |Label(text): &Label| {
            let place = text.parse().ok().filter(|place| *place < names.len());
            place.ok_or_else(|| refused(format!("{text:?} is not one of {} classes", names.len())))
        };
        let places = self
            .class_to_label
            .iter()
            .map(place)
            .collect::<Result<Vec<usize>>>()?;
        let mut distinct = places.clone();
        distinct.sort_unstable();
        distinct.dedup();
        if distinct.len() < places.len() {
            return Err(refused("two outputs map to the same class".to_owned()));
        }
        Ok((names, places))
    }
}
