//! Predictions as output tensors.
//!
//! Every model has `prediction`. A multi-output model also returns `probabilities` if its outputs are classes, or `values`
//! otherwise. `label` is the name of the most probable class. A model's typed columns follow, and replace outputs of the same name.

use std::cmp::Ordering;

use super::computed;
use super::datatype::Datatype;
use super::error::InferError;
use super::request::RequestedOutput;
use crate::v1::PredictReply;

/// The output with one number for each row.
pub const PREDICTION: &str = "prediction";
/// The output with the probability of each class.
pub const PROBABILITIES: &str = "probabilities";
/// The output with several numbers per row that are not probabilities.
pub const VALUES: &str = "values";
/// The output with the name of the most probable class.
pub const LABEL: &str = "label";

/// An output tensor.
#[derive(Debug, Clone, PartialEq)]
pub struct Output {
    pub name: String,
    /// The number of rows, and the number of columns unless there is only one.
    pub shape: Vec<usize>,
    /// The elements, row by row.
    pub data: OutputData,
    /// Whether to use the binary encoding, if the request specifies it.
    pub binary: Option<bool>,
}

/// The elements of an output.
#[derive(Debug, Clone, PartialEq)]
pub enum OutputData {
    /// FP64.
    Numbers(Vec<f64>),
    /// BYTES.
    Strings(Vec<String>),
    /// FP32.
    Floats(Vec<f32>),
    /// INT64.
    Integers(Vec<i64>),
    /// BOOL.
    Flags(Vec<bool>),
}

impl Output {
    /// The element type.
    pub fn datatype(&self) -> Datatype {
        match self.data {
            OutputData::Numbers(_) => Datatype::Fp64,
            OutputData::Strings(_) => Datatype::Bytes,
            OutputData::Floats(_) => Datatype::Fp32,
            OutputData::Integers(_) => Datatype::Int64,
            OutputData::Flags(_) => Datatype::Bool,
        }
    }

    /// Returns each row's top `count` values as `value:position` strings, with `:name` appended if named.
    fn top_classes(self, count: usize, names: &[String]) -> Result<Self, InferError> {
        let OutputData::Numbers(numbers) = &self.data else {
            return Err(InferError::Classification(self.datatype()));
        };
        let width = self.shape.get(1).copied().unwrap_or(1);
        let mut strings = Vec::new();
        for row in numbers.chunks(width.max(1)) {
            let mut indices: Vec<usize> = (0..row.len()).collect();
            indices.sort_by(|left, right| compare_descending(row[*left], row[*right]));
            strings.extend(indices.into_iter().take(count).map(|index| {
                // Six decimals, as in Triton.
                let text = format!("{:.6}:{index}", row[index]);
                match names.get(index) {
                    Some(name) if names.len() == width => format!("{text}:{name}"),
                    _ => text,
                }
            }));
        }
        Ok(Self {
            shape: vec![self.shape[0], count.min(width)],
            data: OutputData::Strings(strings),
            ..self
        })
    }
}

/// The requested outputs of a reply, or all of them.
pub fn select(
    reply: &PredictReply,
    model: &str,
    requested: &[RequestedOutput],
) -> Result<Vec<Output>, InferError> {
    let computed = computed::tensors(reply, requested)?;
    let is_typed = |name: &str| computed::is_from_model(reply, name);
    if requested.is_empty() {
        return Ok([PREDICTION, PROBABILITIES, VALUES, LABEL]
            .into_iter()
            .filter(|name| !is_typed(name))
            .filter_map(|name| output(reply, name))
            .chain(computed)
            .collect());
    }
    let mut selected = Vec::with_capacity(requested.len());
    for spec in requested {
        let declared = || computed.iter().find(|it| it.name == spec.name).cloned();
        let found = match output(reply, &spec.name) {
            Some(found) if !is_typed(&spec.name) => Some(found),
            _ => declared(),
        };
        let found = found.ok_or_else(|| InferError::Output {
            name: spec.name.clone(),
            model: model.to_owned(),
        })?;
        let names: &[String] = if found.name == PREDICTION { &[] } else { &reply.outputs };
        let found = match spec.classes {
            Some(count) => found.top_classes(count, names)?,
            None => found,
        };
        selected.push(Output {
            binary: spec.binary,
            ..found
        });
    }
    Ok(selected)
}

/// Returns the named output, or `None` if the model lacks it.
fn output(reply: &PredictReply, name: &str) -> Option<Output> {
    let rows = reply.predictions.len();
    let width = reply.outputs.len();
    let has_classes = width > 0 && reply.classes;
    let has_values = width > 0 && !reply.classes;
    let (name, shape, data) = match name {
        PREDICTION => (
            PREDICTION,
            vec![rows],
            OutputData::Numbers(reply.predictions.clone()),
        ),
        PROBABILITIES if has_classes => (
            PROBABILITIES,
            vec![rows, width],
            OutputData::Numbers(reply.values.clone()),
        ),
        VALUES if has_values => (
            VALUES,
            vec![rows, width],
            OutputData::Numbers(reply.values.clone()),
        ),
        LABEL if has_classes => (LABEL, vec![rows], OutputData::Strings(labels(reply))),
        _ => return None,
    };
    Some(Output {
        name: name.to_owned(),
        shape,
        data,
        binary: None,
    })
}

/// The most probable class of each row. Ties go to the first.
fn labels(reply: &PredictReply) -> Vec<String> {
    let rows = reply.values.chunks_exact(reply.outputs.len());
    let label = |row: &[f64]| {
        let index = (0..row.len()).min_by(|left, right| compare_descending(row[*left], row[*right]));
        index.map_or_else(String::new, |index| reply.outputs[index].clone())
    };
    rows.map(label).collect()
}

/// Orders numbers descending, with NaN last.
fn compare_descending(left: f64, right: f64) -> Ordering {
    let key = |number: f64| {
        if number.is_nan() { f64::NEG_INFINITY } else { number }
    };
    key(right).total_cmp(&key(left))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn classes() -> PredictReply {
        PredictReply {
            predictions: vec![2.0, 0.0],
            outputs: ["early", "late", "lost"].map(str::to_owned).to_vec(),
            values: vec![0.2, 0.3, 0.5, 0.4, 0.4, 0.2],
            classes: true,
            ..PredictReply::default()
        }
    }

    fn requested_output(name: &str, classes: Option<usize>) -> RequestedOutput {
        RequestedOutput {
            name: name.to_owned(),
            classes,
            binary: None,
        }
    }

    #[test]
    fn default_outputs_depend_on_the_model_type() {
        let names = |reply: &PredictReply| -> Vec<String> {
            let outputs = select(reply, "m", &[]).unwrap();
            outputs.into_iter().map(|output| output.name).collect()
        };
        assert_eq!(names(&classes()), ["prediction", "probabilities", "label"]);
        let targets = PredictReply {
            classes: false,
            ..classes()
        };
        assert_eq!(names(&targets), ["prediction", "values"]);
        let single = PredictReply {
            predictions: vec![0.5],
            ..PredictReply::default()
        };
        assert_eq!(names(&single), ["prediction"]);
    }

    #[test]
    fn the_label_is_the_first_of_the_most_probable_classes() {
        let outputs = select(&classes(), "m", &[requested_output("label", None)]).unwrap();
        let strings = ["lost", "early"].map(str::to_owned).to_vec();
        assert_eq!(outputs[0].data, OutputData::Strings(strings));
        assert_eq!((outputs[0].shape.as_slice(), outputs.len()), (&[2_usize][..], 1));
    }

    #[test]
    fn classification_returns_top_values_with_names() {
        let outputs = select(&classes(), "m", &[requested_output("probabilities", Some(2))]).unwrap();
        let strings = [
            "0.500000:2:lost",
            "0.300000:1:late",
            "0.400000:0:early",
            "0.400000:1:late",
        ];
        assert_eq!(
            outputs[0].data,
            OutputData::Strings(strings.map(str::to_owned).to_vec())
        );
        assert_eq!(outputs[0].shape, [2, 2]);
        let outputs = select(&classes(), "m", &[requested_output("prediction", Some(9))]).unwrap();
        assert_eq!(outputs[0].shape, [2, 1]);
        assert_eq!(
            select(&classes(), "m", &[requested_output("label", Some(1))])
                .unwrap_err()
                .to_string(),
            "class result not available for output due to unsupported type 'BYTES'"
        );
    }

    #[test]
    fn unknown_output_is_rejected() {
        assert_eq!(
            select(&classes(), "m", &[requested_output("values", None)])
                .unwrap_err()
                .to_string(),
            "unexpected inference output 'values' for model 'm'"
        );
    }
}
