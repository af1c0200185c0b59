//! Predictions as output tensors.
//!
//! Every model has `prediction`. A multi-output model also returns `probabilities` if its outputs are classes, or `values`
//! otherwise. `label` is the name of the most probable class.

use std::cmp::Ordering;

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
    /// Its name.
    pub name: &'static str,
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
    Texts(Vec<String>),
}

impl Output {
    /// The element type.
    pub fn datatype(&self) -> Datatype {
        match self.data {
            OutputData::Numbers(_) => Datatype::Fp64,
            OutputData::Texts(_) => Datatype::Bytes,
        }
    }

    /// Returns each row's top `count` values as `value:position` strings, with `:name` appended if named.
    fn classified(self, count: usize, names: &[String]) -> Result<Self, InferError> {
        let OutputData::Numbers(numbers) = &self.data else {
            return Err(InferError::Classification(Datatype::Bytes));
        };
        let width = self.shape.get(1).copied().unwrap_or(1);
        let mut texts = Vec::new();
        for row in numbers.chunks(width.max(1)) {
            let mut places: Vec<usize> = (0..row.len()).collect();
            places.sort_by(|one, other| greatest_first(row[*one], row[*other]));
            texts.extend(places.into_iter().take(count).map(|place| {
                // Six decimals, as in Triton.
                let text = format!("{:.6}:{place}", row[place]);
                match names.get(place).filter(|_| names.len() == width) {
                    Some(name) => format!("{text}:{name}"),
                    None => text,
                }
            }));
        }
        Ok(Self {
            shape: vec![self.shape[0], count.min(width)],
            data: OutputData::Texts(texts),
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
    if requested.is_empty() {
        return Ok([PREDICTION, PROBABILITIES, VALUES, LABEL]
            .into_iter()
            .filter_map(|name| output(reply, name))
            .collect());
    }
    let mut selected = Vec::with_capacity(requested.len());
    for wanted in requested {
        let found = output(reply, &wanted.name).ok_or_else(|| InferError::Output {
            name: wanted.name.clone(),
            model: model.to_owned(),
        })?;
        let names: &[String] = if found.name == PREDICTION {
            &[]
        } else {
            &reply.outputs
        };
        let found = match wanted.classes {
            Some(count) => found.classified(count, names)?,
            None => found,
        };
        selected.push(Output {
            binary: wanted.binary,
            ..found
        });
    }
    Ok(selected)
}

/// Returns the named output, or `None` if the model lacks it.
fn output(reply: &PredictReply, name: &str) -> Option<Output> {
    let (rows, width) = (reply.predictions.len(), reply.outputs.len());
    let (has_classes, has_values) = (width > 0 && reply.classes, width > 0 && !reply.classes);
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
        LABEL if has_classes => (LABEL, vec![rows], OutputData::Texts(labels(reply))),
        _ => return None,
    };
    Some(Output {
        name,
        shape,
        data,
        binary: None,
    })
}

/// The most probable class of each row. Ties go to the first.
fn labels(reply: &PredictReply) -> Vec<String> {
    let rows = reply.values.chunks_exact(reply.outputs.len());
    let label = |row: &[f64]| {
        let place = (0..row.len()).min_by(|one, other| greatest_first(row[*one], row[*other]));
        place.map_or_else(String::new, |place| reply.outputs[place].clone())
    };
    rows.map(label).collect()
}

/// Orders numbers descending, with NaN last.
fn greatest_first(one: f64, other: f64) -> Ordering {
    let key = |number: f64| {
        if number.is_nan() {
            f64::NEG_INFINITY
        } else {
            number
        }
    };
    key(other).total_cmp(&key(one))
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

    fn wanted(name: &str, classes: Option<usize>) -> RequestedOutput {
        RequestedOutput {
            name: name.to_owned(),
            classes,
            binary: None,
        }
    }

    #[test]
    fn a_model_has_the_outputs_that_its_answers_need() {
        let names = |reply: &PredictReply| -> Vec<&str> {
            let outputs = select(reply, "m", &[]).unwrap();
            outputs.iter().map(|output| output.name).collect()
        };
        assert_eq!(names(&classes()), ["prediction", "probabilities", "label"]);
        let targets = PredictReply {
            classes: false,
            ..classes()
        };
        assert_eq!(names(&targets), ["prediction", "values"]);
        let one = PredictReply {
            predictions: vec![0.5],
            ..PredictReply::default()
        };
        assert_eq!(names(&one), ["prediction"]);
    }

    #[test]
    fn the_label_is_the_first_of_the_most_probable_classes() {
        let outputs = select(&classes(), "m", &[wanted("label", None)]).unwrap();
        let texts = ["lost", "early"].map(str::to_owned).to_vec();
        assert_eq!(outputs[0].data, OutputData::Texts(texts));
        assert_eq!((outputs[0].shape.as_slice(), outputs.len()), (&[2_usize][..], 1));
    }

    #[test]
    fn classification_gives_the_greatest_values_with_their_names() {
        let outputs = select(&classes(), "m", &[wanted("probabilities", Some(2))]).unwrap();
        let texts = [
            "0.500000:2:lost",
            "0.300000:1:late",
            "0.400000:0:early",
            "0.400000:1:late",
        ];
        assert_eq!(
            outputs[0].data,
            OutputData::Texts(texts.map(str::to_owned).to_vec())
        );
        assert_eq!(outputs[0].shape, [2, 2]);
        let outputs = select(&classes(), "m", &[wanted("prediction", Some(9))]).unwrap();
        assert_eq!(outputs[0].shape, [2, 1]);
        assert_eq!(
            select(&classes(), "m", &[wanted("label", Some(1))])
                .unwrap_err()
                .to_string(),
            "class result not available for output due to unsupported type 'BYTES'"
        );
    }

    #[test]
    fn an_output_that_the_model_does_not_have_is_refused() {
        assert_eq!(
            select(&classes(), "m", &[wanted("values", None)])
                .unwrap_err()
                .to_string(),
            "unexpected inference output 'values' for model 'm'"
        );
    }
}
