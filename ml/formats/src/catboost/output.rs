//! Derives a CatBoost model's outputs from its loss function.
//!
//! Outputs match `predict_proba` for classifiers, and `predict` otherwise.

use covey_ml::forest::transform::Transform;

use super::file::{Classes, ModelInfo};
use super::scalar::Label;
use super::{corrupt, unsupported};
use crate::error::{ImportError, Result};
use crate::model::OutputSemantics;

/// Maximum outputs per row.
const OUTPUTS_MAX: usize = 1 << 16;

/// Loss functions whose predictions are the raw leaf sums.
const IDENTITY_LOSSES: [&str; 26] = [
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
pub(super) struct OutputSpec {
    pub transform: Transform,
    pub meaning: OutputSemantics,
    pub names: Vec<String>,
    /// For each output of the forest, its position among the names. Classes that training never saw have no output.
    pub indices: Vec<usize>,
}

impl OutputSpec {
    /// Derives the model's outputs from those of the forest.
    ///
    /// # Errors
    /// [`ImportError::Unsupported`] for an unknown loss function, [`ImportError::Corrupt`] if the classes are inconsistent.
    pub(super) fn from_model_info(info: &ModelInfo, outputs: usize) -> Result<OutputSpec> {
        check_count(outputs)?;
        let (transform, meaning) = interpret_loss(info, outputs)?;
        let binary = meaning == OutputSemantics::Probability;
        let labels = if binary { 2 } else { outputs };
        let (mut names, mut indices) = match &info.classes {
            Some(classes) => classes.names(labels)?,
            None => (default_names(meaning, &transform, labels), (0..labels).collect()),
        };
        if binary {
            names = vec![names.swap_remove(indices[1])];
            indices = vec![0];
        }
        Ok(OutputSpec {
            transform,
            meaning,
            names,
            indices,
        })
    }
}

fn check_count(outputs: usize) -> Result<()> {
    if outputs > OUTPUTS_MAX {
        return Err(ImportError::Limit {
            what: "outputs per row",
            actual: outputs as u64,
            limit: OUTPUTS_MAX as u64,
        });
    }
    Ok(())
}

fn interpret_loss(info: &ModelInfo, outputs: usize) -> Result<(Transform, OutputSemantics)> {
    let probability = Transform::Logistic { steepness: 1.0 };
    let found = match info.loss.as_deref() {
        Some("Logloss" | "CrossEntropy" | "Focal") => (probability, OutputSemantics::Probability),
        Some("MultiClass") => (Transform::Softmax, OutputSemantics::Classes),
        Some("MultiClassOneVsAll") => (probability, OutputSemantics::Classes),
        // Each target is an independent value from 0 to 1.
        Some("MultiLogloss" | "MultiCrossEntropy") => (probability, OutputSemantics::Numbers),
        Some("Poisson" | "Tweedie") => (Transform::Exponential, OutputSemantics::Numbers),
        Some("RMSEWithUncertainty") => (Transform::Variance, OutputSemantics::Numbers),
        Some(loss) if IDENTITY_LOSSES.contains(&loss) => (Transform::Identity, OutputSemantics::Numbers),
        // With a custom or missing loss function, CatBoost treats a model that has classes as a built-in classifier.
        None | Some("PythonUserDefinedPerObject" | "PythonUserDefinedMultiTarget") => {
            match (&info.classes, outputs) {
                (None, _) => (Transform::Identity, OutputSemantics::Numbers),
                (Some(_), 1) => (probability, OutputSemantics::Probability),
                (Some(_), _) => (Transform::Softmax, OutputSemantics::Classes),
            }
        }
        Some(loss) => {
            return Err(unsupported(format!("the loss function {loss:?}")));
        }
    };
    if found.1 == OutputSemantics::Probability && outputs != 1 {
        return Err(corrupt(
            "loss function",
            format!("expected one output, found {outputs}"),
        ));
    }
    Ok(found)
}

fn default_names(meaning: OutputSemantics, transform: &Transform, count: usize) -> Vec<String> {
    if *transform == Transform::Variance {
        return vec!["prediction".to_owned(), "variance".to_owned()];
    }
    match (meaning, count) {
        (OutputSemantics::Numbers, 1) => vec!["prediction".to_owned()],
        (OutputSemantics::Numbers, _) => (0..count).map(|index| format!("prediction_{index}")).collect(),
        (OutputSemantics::Classes | OutputSemantics::Probability, _) => {
            (0..count).map(|class| class.to_string()).collect()
        }
    }
}

impl Classes {
    /// Returns all class names and the class index of each output.
    fn names(&self, outputs: usize) -> Result<(Vec<String>, Vec<usize>)> {
        let text = |labels: &[Label]| labels.iter().map(|Label(text)| text.clone()).collect();
        let invalid = |reason: String| corrupt("class_params", reason);
        if self.class_to_label.len() != outputs {
            let labels = self.class_to_label.len();
            return Err(invalid(format!("{labels} labels do not fit {outputs} classes")));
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
        let index = |Label(text): &Label| {
            let index = text.parse().ok().filter(|index| *index < names.len());
            index.ok_or_else(|| invalid(format!("{text:?} is not one of {} classes", names.len())))
        };
        let indices = self
            .class_to_label
            .iter()
            .map(index)
            .collect::<Result<Vec<usize>>>()?;
        let mut distinct = indices.clone();
        distinct.sort_unstable();
        distinct.dedup();
        if distinct.len() < indices.len() {
            return Err(invalid("two outputs map to the same class".to_owned()));
        }
        Ok((names, indices))
    }
}
