//! Exports Covey's boosted trees as a LightGBM text model.
//!
//! Invariant: LightGBM's raw scores are bit-identical to Covey's for finite or missing inputs. It sums the leaves in the same
//! order, and the first tree includes the base score, as in its own models.

use std::fmt::{Display, Write as _};

use covey_ml::Artifact;
use covey_ml::boosting::bins::ColumnBins;
use covey_ml::boosting::forest::GrownForest;
use covey_ml::boosting::grown::{GrownNode, GrownTree, Left};
use covey_ml::boosting::objective::Objective;
use covey_ml::forest::tree::ZERO;
use covey_ml::model::parameters::Parameters;

use crate::error::ExportError;

/// `decision_type` values: numeric with missing values going right or left, and categorical.
const MISSING_RIGHT: u8 = 8;
const MISSING_LEFT: u8 = 10;
const CATEGORY: u8 = 1;
/// Approximate total row count of a tree. LightGBM's explanations use only the proportions.
const ROWS: f64 = 1e9;

/// Writes a model.
///
/// # Errors
/// [`ExportError`] unless the model is uncalibrated boosted trees.
pub fn write_lightgbm(model: &Artifact) -> Result<String, ExportError> {
    let forest = match &model.parameters {
        Parameters::Grown(forest) if forest.averaged == 0 && forest.calibration.is_none() => forest,
        _ => {
            return Err(ExportError {
                algorithm: model.algorithm.info().name,
                library: "LightGBM",
                written: "boosted trees without calibration",
            });
        }
    };
    let trees = forest.trees.iter().enumerate();
    let trees: Vec<String> = trees
        .map(|(number, tree)| {
            let is_first = number < forest.scores.len();
            let base_score = if is_first { forest.scores[tree.output as usize] } else { 0.0 };
            format!(
                "Tree={number}\n{}\n\n",
                TreeArrays::from_tree(forest, tree, base_score).lines()
            )
        })
        .collect();
    // Names are separated by spaces.
    let names = model
        .features
        .iter()
        .map(|feature| feature.name.replace(char::is_whitespace, "_"));
    let outputs = forest.scores.len();
    let objective = objective(forest.objective);
    let infos = forest.columns.iter().map(|column| match column {
        ColumnBins::Numbers(_) => format!("[{:?}:{:?}]", f64::MIN, f64::MAX),
        ColumnBins::Texts { names, .. } if names.is_empty() => "none".to_owned(),
        ColumnBins::Texts { names, .. } => (0..names.len())
            .map(|code| code.to_string())
            .collect::<Vec<_>>()
            .join(":"),
    });
    let categories = forest.columns.iter().filter_map(|column| match column {
        ColumnBins::Texts { names, .. } => Some(serde_json::json!(names)),
        ColumnBins::Numbers(_) => None,
    });
    let categories: Vec<_> = categories.collect();
    Ok(format!(
        "tree\nversion=v4\nnum_class={outputs}\nnum_tree_per_iteration={outputs}\nlabel_index=0\nmax_feature_idx={}\nobjective={objective}\n\
         feature_names={}\nfeature_infos={}\ntree_sizes={}\n\n{}end of trees\n\nfeature_importances:\n\nparameters:\n\
         end of parameters\n\npandas_categorical:{}\n",
        forest.columns.len() - 1,
        join_with_spaces(names),
        join_with_spaces(infos),
        join_with_spaces(trees.iter().map(String::len)),
        trees.concat(),
        serde_json::Value::Array(categories),
    ))
}

/// LightGBM's name for an objective, with the settings that affect predictions.
fn objective(objective: Objective) -> String {
    match objective {
        Objective::Logistic => "binary sigmoid:1".to_owned(),
        Objective::Softmax { classes } => format!("multiclass num_class:{classes}"),
        Objective::Squared => "regression".to_owned(),
        Objective::Absolute => "regression_l1".to_owned(),
        Objective::Quantile { share } => format!("quantile alpha:{share}"),
        Objective::Poisson => "poisson".to_owned(),
        Objective::Ranked => "lambdarank".to_owned(),
        Objective::Tweedie { power } => format!("tweedie tweedie_variance_power:{power}"),
    }
}

/// One tree as LightGBM's parallel arrays.
#[derive(Default)]
struct TreeArrays {
    columns: Vec<u32>,
    thresholds: Vec<f64>,
    decisions: Vec<u8>,
    /// Splits count up from 0, leaves down from -1.
    left: Vec<i32>,
    right: Vec<i32>,
    values: Vec<f64>,
    leaf_cover: Vec<f64>,
    cover: Vec<f64>,
    /// For each categorical split, a bitset of the categories that go left.
    sets: Vec<Vec<u32>>,
}

impl TreeArrays {
    fn from_tree(forest: &GrownForest, tree: &GrownTree, base_score: f64) -> TreeArrays {
        let mut arrays = TreeArrays::default();
        let mut splits = 0;
        let mut leaves = 0;
        let indices = tree.nodes.iter().map(|node| match node {
            GrownNode::Split { .. } => {
                splits += 1;
                splits - 1
            }
            GrownNode::Leaf { .. } => {
                leaves += 1;
                -leaves
            }
        });
        let indices: Vec<i32> = indices.collect();
        let mut cover = vec![0.0; tree.nodes.len()];
        for (index, node) in tree.nodes.iter().enumerate().rev() {
            cover[index] = match node {
                GrownNode::Leaf { cover, .. } => f64::from(*cover),
                GrownNode::Split { children, .. } => {
                    cover[*children as usize] + cover[*children as usize + 1]
                }
            };
        }
        for (index, node) in tree.nodes.iter().enumerate() {
            match node {
                GrownNode::Leaf { value, .. } => {
                    arrays.values.push(base_score + value);
                    arrays.leaf_cover.push(cover[index]);
                }
                GrownNode::Split {
                    condition: question,
                    children,
                } => {
                    arrays.columns.push(question.column);
                    arrays.push_split(question.left, &forest.columns[question.column as usize]);
                    arrays.left.push(indices[*children as usize]);
                    arrays.right.push(indices[*children as usize + 1]);
                    arrays.cover.push(cover[index]);
                }
            }
        }
        arrays
    }

    /// Appends a split's threshold and decision type.
    fn push_split(&mut self, left: Left, bins: &ColumnBins) {
        let (threshold, decision) = match (left, bins) {
            (Left::UpTo { bin, missing }, ColumnBins::Numbers(cuts)) => {
                let cut = cuts.get(usize::from(bin).saturating_sub(1));
                let decision = if missing { MISSING_LEFT } else { MISSING_RIGHT };
                (cut.map_or(f64::MAX, |cut| at_most(*cut)), decision)
            }
            (left, _) => {
                // LightGBM identifies a category by its index among the names.
                let mut words = vec![0_u32; bins.categories().count() / 32 + 1];
                for (index, (_, bin)) in bins.categories().enumerate() {
                    words[index / 32] |= u32::from(left.contains(bin.into())) << (index % 32);
                }
                self.sets.push(words);
                ((self.sets.len() - 1) as f64, CATEGORY)
            }
        };
        self.thresholds.push(threshold);
        self.decisions.push(decision);
    }

    fn lines(&self) -> String {
        let sets = self.sets.len();
        let total = self.cover.first().copied().unwrap_or(1.0).max(f64::MIN_POSITIVE);
        let counts = |cover: &[f64]| {
            join_with_spaces(cover.iter().map(|cover| (cover / total * ROWS).round().max(1.0)))
        };
        let zeros = join_with_spaces(self.columns.iter().map(|_| 0));
        let mut lines = format!("num_leaves={}\nnum_cat={sets}\n", self.values.len());
        let mut line = |name: &str, words: String| {
            writeln!(lines, "{name}={words}").expect("writing to a String cannot fail");
        };
        line("split_feature", join_with_spaces(&self.columns));
        line("split_gain", zeros.clone());
        line(
            "threshold",
            join_with_spaces(self.thresholds.iter().map(shortest)),
        );
        line("decision_type", join_with_spaces(&self.decisions));
        line("left_child", join_with_spaces(&self.left));
        line("right_child", join_with_spaces(&self.right));
        line("leaf_value", join_with_spaces(self.values.iter().map(shortest)));
        line(
            "leaf_weight",
            join_with_spaces(self.leaf_cover.iter().map(shortest)),
        );
        line("leaf_count", counts(&self.leaf_cover));
        line("internal_value", zeros);
        line(
            "internal_weight",
            join_with_spaces(self.cover.iter().map(shortest)),
        );
        line("internal_count", counts(&self.cover));
        if sets > 0 {
            let ends = self.sets.iter().scan(0, |end, words| {
                *end += words.len();
                Some(*end)
            });
            line("cat_boundaries", join_with_spaces([0].into_iter().chain(ends)));
            line("cat_threshold", join_with_spaces(self.sets.iter().flatten()));
        }
        line("is_linear", "0".to_owned());
        line("shrinkage", "1".to_owned());
        lines
    }
}

/// The largest value below a cut. LightGBM treats values near zero as 0.
fn at_most(cut: f64) -> f64 {
    if (-ZERO..=0.0).contains(&cut) {
        return -ZERO;
    }
    cut.next_down()
}

/// The shortest representation that round-trips.
fn shortest(number: &f64) -> String {
    format!("{number:?}")
}

fn join_with_spaces(words: impl IntoIterator<Item = impl Display>) -> String {
    let words = words.into_iter().map(|word| word.to_string());
    words.collect::<Vec<String>>().join(" ")
}

#[cfg(test)]
mod tests {
    use covey_ml::{Algorithm, Column, FeatureSpec, Frame, Model, TrainingSpec, train};

    use super::*;
    use crate::{Format, ImportedModel};

    fn rows() -> Frame {
        let spread = |row: i32, factor: f64| (f64::from(row) * factor).fract();
        let towns = ["Bern", "Graz", "Kyiv", "Lima", "Oslo", "Rome", "York"];
        let x: Vec<f64> = (0..2_000).map(|row| spread(row, 0.618_033_988) - 0.5).collect();
        let y = (0..2_000).map(|row| match row % 9 {
            0 => f64::NAN,
            _ => (spread(row, 0.754_877_666) * 10.0).floor() - 5.0,
        });
        let y: Vec<f64> = y.collect();
        let town = |row: i32| towns[(spread(row, 0.569_840_291) * 7.0) as usize];
        let amount = (0..2_000_usize).map(|row| {
            let town_effect = if town(row as i32) < "Kyiv" { 0.4 } else { 0.0 };
            1.0 + x[row] + if y[row].is_nan() { 0.3 } else { y[row] / 20.0 } + town_effect
        });
        let amount: Vec<f64> = amount.collect();
        let label = amount.iter().map(|amount| f64::from(u8::from(*amount > 1.2)));
        let label: Vec<f64> = label.collect();
        let kind = label
            .iter()
            .zip(&x)
            .map(|(label, x)| label + f64::from(u8::from(*x > 0.2)));
        let kind = kind.collect();
        let towns = (0..2_000).map(|row| (row % 50 != 0).then(|| town(row).to_owned()));
        Frame::new(vec![
            Column::text("town", towns.collect()),
            Column::float("x", x),
            Column::float("y", y),
            Column::float("label", label),
            Column::float("kind", kind),
            Column::float("amount", amount),
        ])
        .unwrap()
    }

    fn trained(algorithm: &str, objective: Option<&str>) -> Artifact {
        let words = objective.map(|objective| ("objective".to_owned(), objective.to_owned()));
        let is_multiclass = objective == Some("multiclass");
        let label = match objective {
            None | Some("binary") => "label",
            Some("multiclass") => "kind",
            Some(_) => "amount",
        };
        let mut numbers = std::collections::BTreeMap::new();
        if is_multiclass {
            numbers.insert("num_class".to_owned(), 3.0);
        }
        let words = words.into_iter().collect();
        let spec = TrainingSpec {
            algorithm: Algorithm::from_parameters(algorithm, &numbers, &words, 1).unwrap(),
            features: vec![
                FeatureSpec::categorical("town"),
                FeatureSpec::numeric("x"),
                FeatureSpec::numeric("y"),
            ],
            label: Some(label.to_owned()),
            weight: None,
        };
        train(&spec, &[rows()]).unwrap().artifact
    }

    #[test]
    fn exported_model_predicts_bit_identically() {
        let objectives = [
            "binary",
            "multiclass",
            "regression",
            "regression_l1",
            "quantile",
            "poisson",
            "tweedie",
        ];
        for objective in objectives {
            let model = trained("gradient_boosting", Some(objective));
            let text = write_lightgbm(&model).unwrap();
            let read = ImportedModel::read(text.as_bytes()).unwrap();
            assert_eq!(read.format, Format::Lightgbm);
            let rows = rows();
            let predictions = Model::new(model)
                .unwrap()
                .predict_with_probabilities(&rows)
                .unwrap();
            let is_multiclass = objective == "multiclass";
            assert_eq!(is_multiclass, !predictions.probabilities.is_empty());
            let predictions = if is_multiclass { predictions.probabilities } else { predictions.predictions };
            let inputs = Frame::new(rows.columns()[..3].to_vec()).unwrap();
            let bits = |predictions: &[f64]| {
                predictions
                    .iter()
                    .map(|prediction| prediction.to_bits())
                    .collect::<Vec<_>>()
            };
            assert_eq!(
                bits(&read.predict(&inputs).unwrap().values),
                bits(&predictions),
                "{objective}"
            );
            assert!(
                predictions.iter().any(|prediction| *prediction != predictions[0]),
                "{objective}"
            );
        }
    }

    #[test]
    fn unsupported_algorithms_are_rejected_by_name() {
        let error = write_lightgbm(&trained("logistic_regression", None)).unwrap_err();
        assert!(error.to_string().contains("`logistic_regression`"), "{error}");
    }
}
