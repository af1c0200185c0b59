//! Reads and validates a pipeline file.

use super::block::Step;
use super::estimator::Estimator;
use super::file::{self, Document, Kind, Meaning};
use super::table::Lookup;
use super::{CELLS_MAX, MAGIC, Origin, Pipeline};
use crate::error::ImportError;
use crate::model::{Format, ImportedModel, Input, InputKind, OutputSemantics, Scorer};

/// Maximum `forest` and `model` steps, each of which has a fixed memory cost.
const ESTIMATORS_MAX: usize = 64;

/// Reads a pipeline.
pub(crate) fn read(bytes: &[u8]) -> crate::Result<ImportedModel> {
    let (document, files) = parse(bytes)?;
    let meaning = read_meaning(&document)?;
    let mut compiler = Compiler {
        inputs: &document.inputs,
        origins: (0..document.inputs.len()).map(Origin::Input).collect(),
        files,
    };
    let mut steps = Vec::with_capacity(document.steps.len());
    for (index, step) in document.steps.into_iter().enumerate() {
        let compiled = compiler.compile(step);
        let (step, origin) = compiled.map_err(|reason| corrupt(format!("step {index}"), reason))?;
        let columns = compiler.origins.len() + step.width();
        check_limit("columns", columns, CELLS_MAX)?;
        compiler.origins.resize(columns, origin);
        steps.push(step);
    }
    if !compiler.files.is_empty() {
        return Err(corrupt(
            "end",
            format!("{} bytes belong to no step", compiler.files.len()),
        ));
    }
    let outputs: Vec<usize> = document.outputs.iter().map(|output| output.column).collect();
    compiler
        .numeric(&outputs)
        .map_err(|reason| corrupt("outputs", reason))?;
    let margins = document.margins;
    let widths = steps.iter().filter_map(Step::estimator).map(Estimator::width);
    if !margins.is_empty() && !widths.eq([margins.len()]) {
        let reason = format!(
            "{} names require exactly one tree model with as many results",
            margins.len()
        );
        return Err(corrupt("margins", reason));
    }
    let pipeline = Pipeline {
        steps,
        origins: compiler.origins,
        outputs,
        margins,
    };
    let inputs = document.inputs.into_iter().map(|input| Input {
        name: Some(input.name),
        kind: match input.kind {
            Kind::Number => InputKind::Number,
            Kind::String => InputKind::Text,
        },
    });
    Ok(ImportedModel {
        format: Format::Pipeline,
        inputs: inputs.collect(),
        outputs: document.outputs.into_iter().map(|output| output.name).collect(),
        meaning,
        scorer: Scorer::Pipeline(pipeline),
    })
}

/// Splits a file into its document and its embedded files.
fn parse(bytes: &[u8]) -> crate::Result<(Document, &[u8])> {
    let mut parts = bytes
        .strip_prefix(MAGIC)
        .unwrap_or_default()
        .splitn(3, |byte| *byte == b'\n');
    let version = parts.next().unwrap_or_default();
    if version != b"1" {
        return Err(ImportError::Unsupported {
            format: Format::Pipeline.name(),
            what: format!("format version {:?}", String::from_utf8_lossy(version)),
        });
    }
    let document = serde_json::from_slice::<Document>(parts.next().unwrap_or_default());
    let document = document.map_err(|error| corrupt("JSON", error.to_string()))?;
    if document.inputs.is_empty() {
        return Err(corrupt("inputs", "the list is empty"));
    }
    let is_estimator = |step: &&file::Step| matches!(step, file::Step::Forest(_) | file::Step::Model(_));
    check_limit(
        "tree models",
        document.steps.iter().filter(is_estimator).count(),
        ESTIMATORS_MAX,
    )?;
    Ok((document, parts.next().unwrap_or_default()))
}

fn read_meaning(document: &Document) -> crate::Result<OutputSemantics> {
    let count = document.outputs.len();
    let expected = match (document.meaning, count) {
        (Meaning::Number, 1..) => return Ok(OutputSemantics::Numbers),
        (Meaning::Probability, 1) => return Ok(OutputSemantics::Probability),
        (Meaning::Classes, 2..) => return Ok(OutputSemantics::Classes),
        (Meaning::Number, _) => "`number` requires at least 1",
        (Meaning::Probability, _) => "`probability` requires 1",
        (Meaning::Classes, _) => "`classes` requires at least 2",
    };
    Err(corrupt(
        "outputs",
        format!("the list has {count} entries, but {expected}"),
    ))
}

/// Validates each step against the columns before it.
struct Compiler<'a> {
    inputs: &'a [file::Input],
    origins: Vec<Origin>,
    /// The embedded files that no step has read yet.
    files: &'a [u8],
}

impl Compiler<'_> {
    fn compile(&mut self, step: file::Step) -> Result<(Step, Origin), String> {
        Ok(match step {
            file::Step::Constant(value) => (Step::Constant(value.unwrap_or(f64::NAN)), Origin::Constant),
            file::Step::Unary(function, column) => (Step::Unary(function, column), self.numeric(&[column])?),
            file::Step::Binary(function, left, right) => {
                (Step::Binary(function, left, right), self.numeric(&[left, right])?)
            }
            file::Step::Select(condition, then, otherwise) => {
                let origin = self.numeric(&[condition, then, otherwise])?;
                (Step::Select(condition, then, otherwise), origin)
            }
            file::Step::RequireFinite(columns) => {
                let origin = self.numeric(&columns)?;
                (Step::RequireFinite(columns), origin)
            }
            file::Step::Lookup(lookup) => self.lookup(*lookup)?,
            file::Step::Interpolate(curve) => {
                curve.check()?;
                let origin = self.numeric(&[curve.column])?;
                (Step::Interpolate(curve), origin)
            }
            file::Step::Linear(linear) => {
                let columns: Vec<usize> = linear.terms.iter().map(|(column, _)| *column).collect();
                (Step::Linear(linear), self.numeric(&columns)?)
            }
            file::Step::Forest(forest) => self.estimator(Estimator::from_forest(*forest)?)?,
            file::Step::Model(model) => {
                let Some((bytes, rest)) = self.files.split_at_checked(model.bytes) else {
                    return Err(format!(
                        "`bytes` is {}, but only {} remain",
                        model.bytes,
                        self.files.len()
                    ));
                };
                self.files = rest;
                self.estimator(Estimator::from_file(*model, bytes)?)?
            }
        })
    }

    fn lookup(&self, lookup: file::Lookup) -> Result<(Step, Origin), String> {
        let column = lookup.column;
        let origin = if self.is_string(column) && lookup.numbers.is_empty() {
            Origin::Input(column)
        } else {
            self.numeric(&[column])?
        };
        if !self.is_string(column) && !lookup.strings.is_empty() {
            return Err(format!("column {column} holds numbers, not strings"));
        }
        Ok((Step::Lookup(Box::new(Lookup::new(lookup)?)), origin))
    }

    fn estimator(&self, estimator: Estimator) -> Result<(Step, Origin), String> {
        if estimator.columns.is_empty() {
            return Err("`columns` is empty".to_owned());
        }
        for (column, input) in estimator.columns.iter().zip(&estimator.model.inputs) {
            if input.kind == InputKind::Number || !self.is_string(*column) {
                self.numeric(&[*column])?;
            }
        }
        for position in estimator.fill.keys() {
            let column = estimator.columns.get(*position);
            if !column.is_some_and(|column| self.is_string(*column)) {
                return Err(format!(
                    "`fill` names position {position}, which is not a string column"
                ));
            }
        }
        Ok((Step::Estimator(Box::new(estimator)), Origin::Several))
    }

    fn is_string(&self, column: usize) -> bool {
        self.inputs
            .get(column)
            .is_some_and(|input| input.kind == Kind::String)
    }

    /// Checks that the columns exist and are numeric, and returns their combined origin.
    fn numeric(&self, columns: &[usize]) -> Result<Origin, String> {
        let mut combined = Origin::Constant;
        for column in columns {
            let Some(origin) = self.origins.get(*column) else {
                return Err(format!(
                    "column {column} is not among the {} columns so far",
                    self.origins.len()
                ));
            };
            if self.is_string(*column) {
                return Err(format!("column {column} holds strings, not numbers"));
            }
            combined = match (combined, *origin) {
                (Origin::Constant, other) | (other, Origin::Constant) => other,
                (one, other) if one == other => one,
                _ => Origin::Several,
            };
        }
        Ok(combined)
    }
}

fn check_limit(what: &'static str, actual: usize, limit: usize) -> crate::Result<()> {
    if actual <= limit {
        return Ok(());
    }
    let actual = actual as u64;
    let limit = limit as u64;
    Err(ImportError::Limit { what, actual, limit })
}

fn corrupt(location: impl Into<String>, reason: impl Into<String>) -> ImportError {
    ImportError::Corrupt {
        format: Format::Pipeline.name(),
        place: location.into(),
        reason: reason.into(),
    }
}
