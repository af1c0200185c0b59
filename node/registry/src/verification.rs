//! Compares an imported model with the recorded outputs of its original.
//!
//! Invariants: a version with expected outputs is registered only if it reproduces them. With a typed signature, the inputs have
//! their original types, and are converted as those of a request are.

mod columns;
mod rows;

use covey_ml::{ColumnValues, Frame};
use covey_proto::v1;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::quoted;
use covey_state::registry::{Artifact, Verification, VersionSpec};

pub use self::rows::ExpectedRows;
use crate::scorer::{ModelScores, READ_TIMEOUT, Scorer, argmax};

/// The field that errors name.
const FIELD: &str = "verification";
/// Marks an output column as the probability of a class.
const CLASS_PREFIX: &str = "class:";
/// The maximum size of the rows, both as a file and decoded.
const BYTES_MAX: u64 = 64 << 20;

/// The outputs that a model must reproduce.
#[derive(Debug, Clone)]
pub struct ExpectedOutputs {
    /// A Parquet file with the inputs in order, followed by the outputs.
    pub(crate) file: Artifact,
    pub(crate) relative_tolerance: f64,
    pub(crate) absolute_tolerance: f64,
}

impl ExpectedOutputs {
    pub(crate) fn from_wire(wire: v1::ExpectedOutputs) -> Result<Self, Failure> {
        let rows = wire
            .rows
            .ok_or_else(|| Failure::invalid("expected.rows", "the file is missing"))?;
        Ok(Self {
            file: Artifact::try_from(rows)?,
            relative_tolerance: wire.relative_tolerance,
            absolute_tolerance: wire.absolute_tolerance,
        })
    }

    /// The expected outputs that are stored with a version.
    pub fn of(spec: &VersionSpec) -> Result<Option<Self>, Failure> {
        let Some(stored) = &spec.verification else {
            return Ok(None);
        };
        let file = spec.artifacts.iter().find(|file| file.digest == stored.file);
        let file = file.ok_or_else(|| invalid(format!("no artifact has the digest {}", stored.file)))?;
        Ok(Some(Self {
            file: file.clone(),
            relative_tolerance: stored.relative_tolerance,
            absolute_tolerance: stored.absolute_tolerance,
        }))
    }

    /// Reads the rows of a version with these inputs and typed columns.
    pub async fn read(&self, context: &Context, spec: &VersionSpec) -> Result<ExpectedRows, Failure> {
        check_size(self.file.bytes)?;
        let bytes = context.artifacts.load(&self.file).await?;
        let spec = spec.clone();
        context
            .compute
            .run(move || ExpectedRows::read(bytes, &spec))
            .await
    }

    /// Scores the rows with a started model and compares the outputs. `name` identifies the version. The inner error is a difference.
    pub(crate) async fn verify(
        &self,
        context: &Context,
        name: &str,
        spec: &VersionSpec,
        scorer: Scorer,
    ) -> Result<(Scorer, Result<Verification, Failure>), Failure> {
        let tolerances = (self.relative_tolerance, self.absolute_tolerance);
        for (field, value) in [
            ("relative_tolerance", tolerances.0),
            ("absolute_tolerance", tolerances.1),
        ] {
            if !value.is_finite() || value < 0.0 {
                return Err(Failure::invalid(
                    field,
                    format!("{value} is not a finite, non-negative number"),
                ));
            }
        }
        let expected = self.read(context, spec).await?;
        let file = self.file.digest;
        let is_compared = spec.typed.as_ref().is_none_or(|it| !it.is_nondeterministic);
        let verify = move || {
            let scores = scorer.predict(&expected.inputs).map_err(|failure| match failure {
                Failure::Invalid { reason, .. } => {
                    invalid(format!("rows that the original accepts are rejected: {reason}"))
                }
                failure => failure,
            });
            let verification = scores.and_then(|scores| {
                let mut verification = Verification {
                    file,
                    rows: 0,
                    relative_tolerance: tolerances.0,
                    absolute_tolerance: tolerances.1,
                    largest_difference: 0.0,
                };
                if is_compared {
                    let numbers = compare(scorer.class_names(), &scores, &expected.outputs, tolerances)?;
                    let typed =
                        columns::compare(scorer.columns(), &scores.columns, &expected.columns, tolerances.0)?;
                    verification.rows = expected.inputs.rows() as u64;
                    verification.largest_difference = numbers.max(typed);
                }
                Ok(verification)
            });
            (scorer, verification)
        };
        context
            .background
            .run(&format!("verifying {name}"), READ_TIMEOUT, verify)
            .await
    }
}

/// Returns the largest difference. Errors omit the inputs, which may be PII.
fn compare(
    classes: &[String],
    scores: &ModelScores,
    outputs: &Frame,
    (relative, absolute): (f64, f64),
) -> Result<f64, Failure> {
    let columns = comparable_columns(classes, outputs)?;
    let width = columns.len();
    let served = if width == 1 { &scores.predictions } else { &scores.outputs };
    if served.len() != width * outputs.rows() {
        let actual = (scores.outputs.len() / outputs.rows()).max(1);
        return Err(invalid(format!(
            "the model has {actual} outputs, but the original has {width}"
        )));
    }
    let mut largest = 0.0_f64;
    for (row, served) in served.chunks_exact(width).enumerate() {
        let expected: Vec<f64> = columns.iter().map(|column| column[row]).collect();
        for (output, (served, expected)) in served.iter().zip(&expected).enumerate() {
            // A model with typed columns may have no score, and one with several outputs may omit some.
            if served.is_nan() && expected.is_nan() {
                continue;
            }
            let difference = (served - expected).abs();
            if !difference.is_finite() || difference > absolute + relative * expected.abs() {
                return Err(invalid(format!(
                    "row {row}: output {output} is {served}, but the original returns {expected}"
                )));
            }
            largest = largest.max(difference);
        }
        // Votes tie exactly, and rounding must not decide the label then.
        let label = argmax(served) as usize;
        let expected_label = argmax(&expected) as usize;
        if classes.len() == width && label != expected_label && expected[label] >= expected[expected_label] {
            let label = &classes[label];
            let expected = &classes[expected_label];
            return Err(invalid(format!(
                "row {row}: the label is `{label}`, but the original returns `{expected}`"
            )));
        }
    }
    Ok(largest)
}

/// Checks the class names, and selects the expected columns that correspond to the model's outputs.
fn comparable_columns<'a>(classes: &[String], outputs: &'a Frame) -> Result<Vec<&'a [f64]>, Failure> {
    let columns = outputs.columns().iter();
    let expected: Vec<&str> = columns
        .clone()
        .filter_map(|column| column.name.strip_prefix(CLASS_PREFIX))
        .collect();
    let skipped = match expected[..] {
        // A binary model may return only the probability of the positive class.
        ["0", "1"] | ["0.0", "1.0"] | ["False", "True"] if classes.is_empty() => 1,
        _ if expected.is_empty() || expected == classes => 0,
        _ => {
            return Err(invalid(format!(
                "the classes are {}, but the original has {}",
                quoted(classes),
                quoted(&expected)
            )));
        }
    };
    let numbers = columns.skip(skipped).map(|column| match &column.values {
        ColumnValues::Float(values) => Ok(values.as_slice()),
        ColumnValues::Text(_) => Err(invalid(format!("output `{}` is not numeric", column.name))),
    });
    numbers.collect()
}

fn check_size(bytes: u64) -> Result<(), Failure> {
    if bytes > BYTES_MAX {
        Err(invalid(format!(
            "the rows have {bytes} bytes; the limit is {BYTES_MAX}"
        )))
    } else {
        Ok(())
    }
}

fn invalid(reason: impl std::fmt::Display) -> Failure {
    Failure::invalid(FIELD, reason.to_string())
}

#[cfg(test)]
mod tests {
    use covey_ml::Column;

    use super::*;

    /// Compares one row.
    fn compared(classes: &[&str], served: &[f64], expected: &[(&str, f64)]) -> Result<f64, String> {
        let classes: Vec<String> = classes.iter().map(|name| (*name).to_owned()).collect();
        let scores = ModelScores {
            predictions: vec![served[0]],
            outputs: if served.len() > 1 { served.to_vec() } else { Vec::new() },
            columns: Vec::new(),
        };
        let columns = expected
            .iter()
            .map(|(name, value)| Column::float(*name, vec![*value]));
        compare(
            &classes,
            &scores,
            &Frame::new(columns.collect()).unwrap(),
            (0.01, 0.001),
        )
        .map_err(|failure| failure.to_string())
    }

    #[test]
    fn values_must_be_within_the_tolerance() {
        assert_eq!(compared(&[], &[101.0], &[("y", 100.0)]), Ok(1.0));
        for (served, expected) in [
            (101.5, 100.0),
            (0.002, 0.0),
            (f64::NAN, 1.0),
            (1.0, f64::INFINITY),
        ] {
            assert!(
                compared(&[], &[served], &[("y", expected)])
                    .unwrap_err()
                    .contains("row 0")
            );
        }
        assert!(
            compared(&[], &[1.0], &[("a", 1.0), ("b", 1.0)])
                .unwrap_err()
                .contains("has 2")
        );
    }

    #[test]
    fn class_names_and_tied_labels_must_match() {
        let tie = [("class:1", 0.5), ("class:2", 0.5)];
        assert_eq!(compared(&["1", "2"], &[0.5, 0.5], &tie), Ok(0.0));
        assert!(
            compared(&["0", "1"], &[0.5, 0.5], &tie)
                .unwrap_err()
                .contains("classes")
        );
        assert!(compared(&[], &[0.5], &tie).unwrap_err().contains("classes"));
        assert!(
            compared(&["1", "2"], &[0.4999, 0.5001], &tie)
                .unwrap_err()
                .contains("label is `2`")
        );
        assert_eq!(
            compared(&[], &[0.75], &[("class:0", 0.25), ("class:1", 0.75)]),
            Ok(0.0)
        );
    }
}
