//! Reads LightGBM's text models, as `save_model` and `model_to_string` write them since version 2.0.12.
//!
//! The file is authoritative: by default `save_model` writes only the rounds up to the best one, shrinkage and DART weights are
//! already applied to the leaves, and a random forest divides by its number of rounds. Predictions match
//! `Booster(model_file=...).predict(...)`.

mod columns;
mod label;
mod objective;
mod text;
mod tree;
mod write;

use covey_ml::forest::kernel::Kernel;
use covey_ml::forest::transform::Transform;
use covey_ml::forest::{Forest, Precision};

use crate::error::Result;
use crate::model::{Format, ImportedModel, OutputSemantics, Scorer};
use text::{Sections, corrupt, unsupported, words};

pub(crate) use columns::Codes;
pub use write::write_lightgbm;

/// Whether the content looks like a LightGBM model.
pub(crate) fn detect(bytes: &[u8]) -> bool {
    bytes.starts_with(b"tree\n") || bytes.starts_with(b"tree\r\n")
}

pub(crate) fn read(bytes: &[u8]) -> Result<ImportedModel> {
    let text = std::str::from_utf8(bytes)
        .map_err(|error| corrupt(format!("byte {}", error.valid_up_to()), "it is not valid UTF-8"))?;
    let parts = Sections::parse(text)?;
    let forest = read_forest(&parts)?;
    let (transform, meaning) = objective::read(&parts.head, forest.outputs())?;
    if parts.head.get("average_output").is_some() && parts.head.get("version") == Some("v2") {
        // Versions up to 2.2 averaged either raw or transformed scores, and the file does not record which.
        if transform != Transform::Identity {
            return Err(unsupported(
                "random forests of versions before 2.3 that transform their scores",
            ));
        }
    }
    let forest = Forest { transform, ..forest };
    forest
        .check()
        .map_err(|error| corrupt("trees", error.to_string()))?;
    let columns = columns::read(&parts, forest.columns)?;
    let outputs = match (meaning, forest.outputs()) {
        (OutputSemantics::Probability | OutputSemantics::Numbers, 1) => vec!["prediction".to_owned()],
        // LightGBM requires class labels to be integers starting at 0.
        (_, outputs) => (0..outputs).map(|output| output.to_string()).collect(),
    };
    Ok(ImportedModel {
        format: Format::Lightgbm,
        inputs: columns.inputs,
        outputs,
        meaning,
        scorer: match columns.codes {
            None => Scorer::Forest(Kernel::new(forest)),
            Some(codes) => Scorer::CodedForest(codes, Kernel::new(forest)),
        },
    })
}

/// Reads the trees, which produce raw scores.
fn read_forest(parts: &Sections<'_>) -> Result<Forest> {
    let head = &parts.head;
    // Older files have no version field and use a different zero threshold.
    let version = head
        .get("version")
        .ok_or_else(|| unsupported("the format of versions before 2.0.12"))?;
    if !["v2", "v3", "v4"].contains(&version) {
        return Err(unsupported(format!("the format {}", text::excerpt(version))));
    }
    let classes: usize = head.number("num_class")?;
    let outputs: usize = match head.get("num_tree_per_iteration") {
        Some(_) => head.number("num_tree_per_iteration")?,
        None => classes,
    };
    if outputs != classes {
        return Err(head.corrupt("num_tree_per_iteration", "it differs from num_class"));
    }
    if outputs == 0 || !parts.count.is_multiple_of(outputs) {
        let reason = format!("{} trees do not make rounds of {outputs}", parts.count);
        return Err(head.corrupt("num_class", reason));
    }
    // Old versions wrote no tree where there was nothing to learn.
    if parts.count == 0 && (outputs > 1 || head.get("average_output").is_some()) {
        return Err(unsupported("several classes or an average of no trees"));
    }
    let last: u32 = head.number("max_feature_idx")?;
    let columns = last as usize + 1;
    for name in ["feature_names", "feature_infos"] {
        if words(head.text(name)?).take(columns + 1).count() != columns {
            return Err(head.corrupt(name, format!("expected {columns} entries")));
        }
    }
    let mut forest = Forest::new(Precision::Double, columns, outputs);
    for (index, fields) in parts.trees().enumerate() {
        let output = (index % outputs) as u32;
        forest.trees.push(tree::read(&fields?, columns, output)?);
    }
    if head.get("average_output").is_some() {
        forest.divisor = (parts.count / outputs) as f64;
    }
    Ok(forest)
}
