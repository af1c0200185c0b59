//! A registered model that can score rows, whichever library trained it.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;

use covey_formats::{Format, ImportError, ImportedModel, InputKind, OutputSemantics};
use covey_ml::feature::FeatureKind as MlKind;
use covey_ml::profile::ReferenceProfile;
use covey_ml::{Frame, Model, Output};
use covey_runtime::error::Failure;
use covey_state::registry::typed::{OutputField, Score, ScoreMeaning, TypedSignature};
use covey_state::registry::{SignatureField, component};
use covey_state::value::FeatureKind;
use tokio::time::Instant;

use crate::external::{self, Description, ExternalModel};
use crate::python;
pub use crate::scores::{ModelScores, argmax};

/// Time limit for reading a model file.
pub const READ_TIMEOUT: Duration = Duration::from_secs(600);

/// The algorithm of versions that only store files and have no readable model. The first file explains why and what to do.
pub const FILES_ONLY_ALGORITHM: &str = "kept_files";

/// A native, imported or external model.
#[derive(Debug)]
pub enum Scorer {
    /// Trained by Covey.
    Native(Box<Model>),
    /// Read from the file of another library, with the positions of its masked inputs.
    Imported(Box<ImportedModel>, Vec<usize>),
    /// A process that implements the Open Inference Protocol, with the positions of its masked inputs.
    External(Box<ExternalModel>, Vec<usize>),
}

impl Scorer {
    /// If the model maps strings to a vector, the components in these row-major outputs. Drift is measured on them, because texts
    /// are not categories.
    pub fn text_embeddings(&self, outputs: &[f64]) -> Option<Frame> {
        let names = self.outputs();
        covey_state::registry::embedding::dimension(names)?;
        if self
            .inputs()
            .iter()
            .any(|(_, kind)| *kind == FeatureKind::Numeric)
        {
            return None;
        }
        let column = |(index, name): (usize, &String)| {
            let values = outputs.iter().skip(index).step_by(names.len());
            covey_ml::frame::Column::float(name, values.copied().collect())
        };
        Frame::new(names.iter().enumerate().map(column).collect()).ok()
    }

    /// The inputs as the model reads them: null where they were masked in its training set. Drift is measured on these.
    pub fn as_read(&self, inputs: Frame) -> Frame {
        match self {
            Self::Native(model) => model.masked_frame(&inputs).unwrap_or(inputs),
            Self::Imported(_, masked) | Self::External(_, masked) if masked.is_empty() => inputs,
            Self::Imported(_, masked) | Self::External(_, masked) => with_nulls(&inputs, masked).into_owned(),
        }
    }

    /// Makes the model read these features as null. `signature` has the names of its inputs.
    pub(crate) fn mask(&mut self, signature: &[SignatureField], features: &[String]) {
        let is_masked = |input: &str| features.iter().any(|name| name == component::feature(input));
        match self {
            Self::Native(model) => model.mask_inputs(is_masked),
            Self::Imported(_, masked) | Self::External(_, masked) => {
                let fields = signature.iter().enumerate();
                let fields = fields.filter(|(_, field)| is_masked(&field.name));
                *masked = fields.map(|(position, _)| position).collect();
            }
        }
    }

    /// Gives a Python model the signature of its version.
    pub(crate) fn with_signature(mut self, typed: Option<&TypedSignature>) -> Self {
        if let (Self::External(model, _), Some(typed)) = (&mut self, typed) {
            model.typed = typed.clone();
        }
        self
    }

    /// The outputs that keep their type.
    pub fn columns(&self) -> &[OutputField] {
        self.external().map_or(&[], |model| &model.typed.columns)
    }

    /// Whether the model file says what it was trained for. A number from a graph or a process may be a probability.
    fn states_objective(&self) -> bool {
        matches!(self, Self::Native(_)) || matches!(self.algorithm(), "xgboost" | "lightgbm" | "catboost")
    }

    /// The meaning of the predictions, as far as the model file shows it.
    pub(crate) fn score(&self) -> Score {
        let (meaning, name, choices) = match (self.output(), self.outputs()) {
            (Output::Probability, choices @ [_, positive]) => {
                (ScoreMeaning::Probability, positive.as_str(), choices)
            }
            (Output::Probability, _) => (ScoreMeaning::Probability, "1", &[][..]),
            (_, choices) if self.has_class_outputs() => (ScoreMeaning::ClassIndex, "", choices),
            (_, choices @ [first, ..]) if covey_state::registry::embedding::dimension(choices).is_none() => {
                (ScoreMeaning::FirstOutput, first.as_str(), choices)
            }
            (Output::Number | Output::Anomaly, []) if self.states_objective() => {
                (ScoreMeaning::Value, "", &[][..])
            }
            _ => (ScoreMeaning::Unspecified, "", &[][..]),
        };
        Score {
            meaning,
            name: name.to_owned(),
            choices: choices.to_vec(),
        }
    }

    /// Reads the model file of a version. `algorithm` is the version's algorithm; for an imported model, the name of its format.
    pub fn read(algorithm: &str, bytes: &[u8]) -> Result<Self, Failure> {
        let scorer = Self::read_as(algorithm, bytes)?;
        // Requests are authorized by the algorithm, so no other one may hide a Python model.
        if scorer.is_python() != (algorithm == python::ALGORITHM) {
            let reason = format!("is `{algorithm}`, but the file is of `{}`", scorer.algorithm());
            return Err(Failure::invalid("algorithm", reason));
        }
        Ok(scorer)
    }

    /// Whether a version with this algorithm holds a model in Covey's own format.
    pub(crate) fn is_native(algorithm: &str) -> bool {
        ![external::ALGORITHM, python::ALGORITHM, FILES_ONLY_ALGORITHM].contains(&algorithm)
            && Format::from_name(algorithm).is_none()
    }

    fn read_as(algorithm: &str, bytes: &[u8]) -> Result<Self, Failure> {
        if [external::ALGORITHM, python::ALGORITHM].contains(&algorithm) {
            return Ok(Self::External(Box::new(ExternalModel::read(bytes)?), Vec::new()));
        }
        if algorithm == FILES_ONLY_ALGORITHM {
            return Err(Failure::invalid("model", String::from_utf8_lossy(bytes)));
        }
        if Self::is_native(algorithm) {
            let model = Model::from_bytes(bytes);
            let model = model.map_err(|error| Failure::invalid("model", error.to_string()))?;
            return Ok(Self::Native(Box::new(model)));
        }
        Self::import(bytes)
    }

    /// Reads another library's model file, or an external model's description without starting its process.
    pub fn import(bytes: &[u8]) -> Result<Self, Failure> {
        match ImportedModel::read(bytes) {
            Ok(model) => Ok(Self::Imported(Box::new(model), Vec::new())),
            Err(ImportError::UnknownFormat(_)) if Description::detect(bytes) => {
                Self::read_as(external::ALGORITHM, bytes)
            }
            Err(error) => Err(Failure::invalid("file", error.to_string())),
        }
    }

    /// The name under which its version is registered, by which [`Scorer::read`] finds the reader.
    pub fn algorithm(&self) -> &str {
        match self {
            Self::Native(model) => model.artifact().algorithm.info().name,
            Self::Imported(model, _) => model.format.name(),
            Self::External(..) if self.is_python() => python::ALGORITHM,
            Self::External(..) => external::ALGORITHM,
        }
    }

    /// The name, if the file has it, and the kind of every input, in order.
    pub fn inputs(&self) -> Vec<(Option<&str>, FeatureKind)> {
        match self {
            Self::Native(model) => {
                let features = model.artifact().features.iter();
                let input = |feature: &covey_ml::FeatureSpec| match feature.kind {
                    MlKind::Numeric => FeatureKind::Numeric,
                    MlKind::Categorical => FeatureKind::Categorical,
                };
                features
                    .map(|feature| (Some(feature.name.as_str()), input(feature)))
                    .collect()
            }
            Self::Imported(model, _) => {
                let inputs = model.inputs.iter();
                let kind = |kind: &InputKind| match kind {
                    InputKind::Number => FeatureKind::Numeric,
                    InputKind::Category(_) | InputKind::Text => FeatureKind::Categorical,
                };
                inputs
                    .map(|input| (input.name.as_deref(), kind(&input.kind)))
                    .collect()
            }
            Self::External(model, _) => {
                let inputs = model.description().inputs();
                inputs.map(|(name, kind)| (Some(name), kind)).collect()
            }
        }
    }

    /// Rejects a signature whose inputs differ from the model's. Inputs can be renamed, except in native models.
    pub fn check_signature(&self, declared: &[SignatureField]) -> Result<(), Failure> {
        let actual = self.inputs();
        if declared.len() != actual.len() {
            let reason = format!("has {} fields, the model reads {}", declared.len(), actual.len());
            return Err(Failure::invalid("signature", reason));
        }
        for (position, (field, (name, kind))) in declared.iter().zip(actual).enumerate() {
            let name = match name {
                Some(name) if matches!(self, Self::Native(_)) => name,
                _ => &field.name,
            };
            if field.name != name || field.kind != kind {
                let reason = format!(
                    "is `{}` ({:?}), the model reads `{name}` ({kind:?})",
                    field.name, field.kind
                );
                return Err(Failure::invalid(format!("signature[{position}]"), reason));
            }
        }
        Ok(())
    }

    /// The meaning and names of a row's outputs. A native model without classes has one output, whose meaning is in its file.
    fn output_schema(&self) -> Option<(OutputSemantics, &[String])> {
        match self {
            Self::Native(model) => {
                let classes = model.classes();
                (!classes.is_empty()).then_some((OutputSemantics::Classes, classes))
            }
            Self::Imported(model, _) => Some((model.meaning, model.outputs.as_slice())),
            Self::External(model, _) => Some(model.description().output_schema()),
        }
    }

    /// The meaning of a row's first output.
    pub fn output(&self) -> Output {
        match (self, self.output_schema()) {
            (Self::Native(model), None) => model.artifact().output,
            (_, Some((OutputSemantics::Probability, _))) => Output::Probability,
            (_, Some((OutputSemantics::Classes, [_, _]))) => Output::Probability,
            (_, Some((OutputSemantics::Classes, _))) => Output::Cluster,
            (_, Some((OutputSemantics::Numbers, _)) | None) => Output::Number,
        }
    }

    /// The names of a row's outputs; empty if there is only one.
    pub fn outputs(&self) -> &[String] {
        let names = self.output_schema().map(|(_, names)| names);
        names.filter(|names| names.len() > 1).unwrap_or_default()
    }

    /// Whether the outputs are class probabilities.
    pub fn has_class_outputs(&self) -> bool {
        matches!(self.output_schema(), Some((OutputSemantics::Classes, names)) if names.len() > 1)
    }

    /// The class names; empty unless the outputs are class probabilities.
    pub fn class_names(&self) -> &[String] {
        if self.has_class_outputs() { self.outputs() } else { &[] }
    }

    /// Whether the model is known to be deterministic.
    pub fn is_deterministic(&self) -> bool {
        !matches!(self, Self::External(..))
    }

    /// The names of a row's margins, which explanations apply to.
    pub fn margins(&self) -> Vec<String> {
        match self {
            Self::Native(model) => match model.classes() {
                [] => vec!["prediction".to_owned()],
                // Two classes have one margin, for the positive class.
                [_, positive] => vec![positive.clone()],
                classes => classes.to_vec(),
            },
            Self::Imported(model, _) => model.margin_names().to_vec(),
            Self::External(model, _) => model.description().output_schema().1.to_vec(),
        }
    }

    /// Explains every row of a frame with the inputs in order. For each row and margin, returns one contribution per input and
    /// the base value. A native linear model needs its reference profile.
    pub fn explain(&self, inputs: &Frame, profile: Option<&ReferenceProfile>) -> Result<Vec<f64>, Failure> {
        let values = match (self, profile) {
            (Self::Native(model), Some(profile)) => {
                let values = model.explain(inputs, profile);
                values.map_err(|error| error.to_string())
            }
            (Self::Native(_), None) => Err("the version has no reference profile".to_owned()),
            _ if self.is_python() => Err("the Python runtime has no exact explanations".to_owned()),
            (Self::External(..), _) => Err("an external model has no exact explanations".to_owned()),
            (Self::Imported(model, masked), _) => {
                let explained = model.explain(&with_nulls(inputs, masked));
                explained
                    .map(|explained| explained.values)
                    .map_err(|error| error.to_string())
            }
        };
        values.map_err(|reason| Failure::invalid("explain", reason))
    }

    /// Whether a row has a prediction. No format treats NaN as one. With multiple targets, some may be missing.
    pub fn has_prediction(&self, scores: &ModelScores, row: usize) -> bool {
        let width = self.outputs().len();
        let all = &scores.outputs[row * width..(row + 1) * width];
        let is_absent = |model: &ExternalModel| model.typed.score.meaning == ScoreMeaning::Absent;
        match self.has_class_outputs() {
            _ if self.external().is_some_and(is_absent) => true,
            _ if scores.columns.iter().any(|column| !column[row].is_null()) => true,
            true => !all.iter().any(|score| score.is_nan()),
            false if width > 0 => !all.iter().all(|score| score.is_nan()),
            false => !scores.predictions[row].is_nan(),
        }
    }

    /// Scores every row of a frame with the inputs in order. This blocks for an external model, so async code must use
    /// [`Self::predict_external`] instead.
    pub fn predict(&self, inputs: &Frame) -> Result<ModelScores, Failure> {
        let invalid = |reason: String| Failure::invalid("rows", reason);
        match self {
            Self::Native(model) => {
                let scores = model.predict_with_probabilities(inputs);
                let scores = scores.map_err(|error| invalid(error.to_string()))?;
                Ok(ModelScores {
                    predictions: scores.predictions,
                    outputs: scores.probabilities,
                    columns: Vec::new(),
                })
            }
            Self::Imported(model, masked) => {
                let scores = model.predict(&with_nulls(inputs, masked));
                let scores = scores.map_err(|error| invalid(error.to_string()))?;
                Ok(ModelScores::new(model.meaning, scores))
            }
            Self::External(model, masked) => model.predict_blocking(&with_nulls(inputs, masked)),
        }
    }

    /// Scores the rows in an external model's process, with a deadline. `None` for in-process models.
    pub async fn predict_external(
        &self,
        inputs: &Frame,
        deadline: Instant,
    ) -> Option<Result<ModelScores, Failure>> {
        let Self::External(model, masked) = self else {
            return None;
        };
        let inputs = with_nulls(inputs, masked);
        // Boxed, so that it does not enlarge the future for other models.
        Some(Box::pin(model.predict(&inputs, deadline)).await)
    }

    /// Whether the Python runtime serves the model.
    pub fn is_python(&self) -> bool {
        self.external()
            .is_some_and(|model| model.description().is_python())
    }

    /// The external model, if it is one.
    pub fn external(&self) -> Option<&ExternalModel> {
        match self {
            Self::External(model, _) => Some(model),
            Self::Native(_) | Self::Imported(..) => None,
        }
    }

    /// Waits until an external model's exited process is available again, or until the deadline.
    pub async fn wait_for_recovery(&self, deadline: Instant) {
        if let Self::External(model, _) = self {
            Box::pin(model.wait_for_recovery(deadline)).await;
        }
    }
}

/// A frame in which the columns at these positions are null.
fn with_nulls<'a>(inputs: &'a Frame, positions: &[usize]) -> Cow<'a, Frame> {
    if positions.is_empty() {
        return Cow::Borrowed(inputs);
    }
    let columns = positions
        .iter()
        .filter_map(|position| inputs.columns().get(*position));
    let names: BTreeSet<String> = columns.map(|column| column.name.clone()).collect();
    Cow::Owned(inputs.with_nulls(&names))
}
