//! Reads ONNX models: converted scikit-learn, XGBoost or LightGBM pipelines, and small neural networks.
//!
//! The reference is ONNX Runtime's result for the first row of a multi-row batch on an AVX-512 CPU. For single rows and later
//! rows, some of its operators sum in a different order, so the last bit may differ. Convolutions, recurrent layers and similar
//! are computed by `tract` (`layer`) and differ in the last digits.
//!
//! A graph is compiled to a list of tensor operators (`plan`, `operator`). On import it runs once on synthetic rows, which infers
//! its shapes and rejects an inconsistent graph.

mod activation;
mod classes;
mod conversion;
mod elementwise;
mod encode;
mod encoder;
mod function;
mod fusion;
mod indexing;
mod layer;
mod layer_table;
mod layout;
mod linear;
mod message;
mod operator;
mod plan;
mod product;
mod reduction;
mod scaling;
mod scan;
mod score;
mod search;
mod svm;
mod table;
mod tensor;
mod trees;
mod wire;
mod write;

use std::collections::HashSet;
use std::sync::Arc;

use covey_ml::Frame;

use crate::error::{ImportError, Result};
use crate::model::{Format, ImportedModel, OutputSemantics, PredictionMatrix, Scorer};
use message::{Model, ValueInfo};
use plan::{Plan, with_location};
use table::Feed;
use tensor::{Meter, Tensor};

pub use write::write_onnx;

/// Maximum live tensor elements, during both import and scoring.
const CELLS_MAX: usize = 1 << 21;
/// Maximum elementary operations for the trial run.
const WORK_MAX: usize = 1 << 27;
/// Number of synthetic rows in the trial run.
const TRIAL_ROWS: usize = 3;
/// Number of outputs traced for class names.
const OUTPUTS_TRACED: usize = 4;
/// Maximum rows scored per block.
const BLOCK_ROWS_MAX: usize = 1024;

/// Scores an ONNX model.
#[derive(Debug, Clone)]
pub(crate) struct Graph {
    plan: Arc<Plan>,
    feeds: Vec<Feed>,
    /// Rows scored per block.
    block: usize,
}

impl Graph {
    /// Predicts every row.
    pub(crate) fn predict(&self, model: &ImportedModel, frame: &Frame) -> Result<PredictionMatrix> {
        table::check(frame, &model.inputs)?;
        let width = model.outputs.len();
        let mut values = Vec::with_capacity(frame.rows() * width);
        for start in (0..frame.rows()).step_by(self.block) {
            let rows = start..frame.rows().min(start + self.block);
            let inputs: Result<Vec<Tensor>> = self
                .feeds
                .iter()
                .map(|feed| feed.fill(frame, rows.clone()))
                .collect();
            let meter = Meter::new(usize::MAX, usize::MAX, false);
            let outputs = with_location(self.plan.run(&inputs?, &meter), "the graph")?;
            values.extend(table::join(&outputs, rows.len())?);
        }
        Ok(PredictionMatrix { width, values })
    }
}

/// Whether the content looks like ONNX: an IR version, then one of the fields that writers emit next.
pub(crate) fn detect(bytes: &[u8]) -> bool {
    matches!(
        bytes,
        [0x08, 1..64, 0x12 | 0x1A | 0x22 | 0x28 | 0x32 | 0x3A | 0x42, ..]
    )
}

pub(crate) fn read(bytes: &[u8]) -> Result<ImportedModel> {
    let Model { mut graph, versions } = Model::read(bytes)?;
    // Old files name the weights among the inputs, too.
    let initializers: HashSet<&str> = graph.initializers.iter().map(|(name, _)| *name).collect();
    graph.inputs.retain(|input| !initializers.contains(input.name));
    let graph = &graph;
    let feeds = table::feeds(&graph.inputs)?;
    let answers = prediction_outputs(&graph.outputs)?;
    let names: Vec<&str> = answers.iter().map(|output| output.name).collect();
    let meter = Meter::new(CELLS_MAX, WORK_MAX, true);
    let plan = with_location(Plan::read(graph, false, &versions, &names, &meter), "the graph")?;

    let meter = Meter::new(CELLS_MAX, WORK_MAX, true);
    let fixed = feeds.iter().any(|feed| feed.single_row) || graph.nodes.iter().any(layer_table::is_layer);
    let rows = if fixed { 1 } else { TRIAL_ROWS };
    let inputs: Vec<Tensor> = feeds.iter().map(|feed| feed.synthetic_rows(rows)).collect();
    let trial = with_location(plan.run(&inputs, &meter), "the graph")?;
    let values = table::join(&trial, rows)?;
    let width = values.len() / rows;
    let cells_per_row = meter.peak(CELLS_MAX) / rows + 1;

    let mut labels = None;
    for output in answers.iter().copied().chain(&graph.outputs).take(OUTPUTS_TRACED) {
        let known = with_location(classes::trace(graph, output.name), "the classes")?;
        labels = labels.or(known.filter(|known| known.len() == width));
    }
    let meaning = match &labels {
        Some(_) if values.chunks(width).all(are_probabilities) => OutputSemantics::Classes,
        _ => OutputSemantics::Numbers,
    };
    Ok(ImportedModel {
        format: Format::Onnx,
        inputs: feeds.iter().flat_map(|feed| feed.inputs(feeds.len())).collect(),
        outputs: labels.unwrap_or_else(|| output_names(&answers, &trial, rows)),
        meaning,
        scorer: Scorer::Graph(Graph {
            plan: Arc::new(plan),
            feeds,
            block: if fixed { 1 } else { (CELLS_MAX / 4 / cells_per_row).clamp(1, BLOCK_ROWS_MAX) },
        }),
    })
}

/// Selects the prediction outputs: the floating-point ones, or else the integer ones. A classifier's label is derived from them.
fn prediction_outputs<'a, 'b>(outputs: &'b [ValueInfo<'a>]) -> Result<Vec<&'b ValueInfo<'a>>> {
    let with_types = |elements: &[i64]| -> Vec<&'b ValueInfo<'a>> {
        outputs
            .iter()
            .filter(|output| elements.contains(&output.element))
            .collect()
    };
    // 0 stands for a list of maps from classes to probabilities.
    let found = [with_types(&[0, 1, 11]), with_types(&[6, 7, 9])]
        .into_iter()
        .find(|found| !found.is_empty());
    found.ok_or_else(|| ImportError::Unsupported {
        format: "ONNX",
        what: "non-numeric outputs".to_owned(),
    })
}

fn are_probabilities(row: &[f64]) -> bool {
    let sum: f64 = row.iter().sum();
    row.iter().all(|value| (-1e-6..=1.0 + 1e-6).contains(value)) && (sum - 1.0).abs() < 1e-3
}

/// Names the outputs of a model without classes.
fn output_names(infos: &[&ValueInfo<'_>], outputs: &[Tensor], rows: usize) -> Vec<String> {
    let names = infos.iter().zip(outputs).flat_map(|(info, output)| {
        let name = if infos.len() == 1 { "prediction" } else { info.name };
        let width = output.values.len() / rows;
        (0..width).map(
            move |index| {
                if width == 1 { name.to_owned() } else { format!("{name}_{index}") }
            },
        )
    });
    names.collect()
}
