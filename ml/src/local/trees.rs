//! linfa's decision tree and random forest, converted to our flat trees.
//!
//! Invariant: parents come before children in the array; a leaf holds the fraction of label 1 among the training
//! rows that reach it, so a forest's mean over trees is a probability and no vote can be tied.

use linfa::traits::Fit;
use linfa::{ParamGuard, prelude::Records};
use linfa_trees::{DecisionTree, DecisionTreeParams, TreeNode};
use rand::SeedableRng;
use rand_xoshiro::Xoshiro256Plus;

use crate::error::{Error, Result};
use crate::model::parameters::Parameters;
use crate::model::tree::{Node, Tree};

use super::{BinaryDataset, FitProgress};

/// The fraction of the rows and columns on which each tree of a forest is fitted.
pub(super) struct ForestSampling {
    pub(super) row_share: f64,
    pub(super) column_share: f64,
    pub(super) seed: u64,
}

pub(super) fn fit_tree(data: &BinaryDataset, depth_max: u32, leaf_rows_min: u32) -> Result<Parameters> {
    let settings: DecisionTreeParams<f64, bool> = DecisionTree::params()
        .max_depth(Some(depth_max as usize))
        .min_weight_split(2.0)
        .min_weight_leaf(leaf_rows_min as f32);
    let settings = settings
        .check()
        .map_err(|error| fit_error("decision_tree", &error))?;
    let fitted = settings
        .fit(data)
        .map_err(|error| fit_error("decision_tree", &error))?;
    Ok(Parameters::Tree(flatten(
        fitted.root_node(),
        |column| column,
        data,
    )))
}

/// Fits a forest one tree at a time, with the same samples and trees as linfa's ensemble.
pub(super) fn fit_forest(
    data: &BinaryDataset,
    trees: u32,
    depth_max: u32,
    sampling: ForestSampling,
    on_progress: &mut dyn FnMut(FitProgress),
) -> Result<Parameters> {
    let settings: DecisionTreeParams<f64, bool> = DecisionTree::params()
        .max_depth(Some(depth_max as usize))
        .min_weight_split(2.0);
    let settings = settings
        .check()
        .map_err(|error| fit_error("random_forest", &error))?;
    let mut rng = Xoshiro256Plus::seed_from_u64(sampling.seed);
    let share = |count: usize, share: f64| (count as f64 * share).ceil() as usize;
    let size = (
        share(data.nsamples(), sampling.row_share),
        share(data.nfeatures(), sampling.column_share),
    );
    let samples = data.bootstrap_with_indices(size, &mut rng);
    let mut forest = Vec::with_capacity(trees as usize);
    for ((sample, _, columns), done) in samples.zip(1..=trees) {
        let fitted = settings
            .fit(&sample)
            .map_err(|error| fit_error("random_forest", &error))?;
        forest.push(flatten(fitted.root_node(), |column| columns[column], data));
        on_progress(FitProgress { done, total: trees });
    }
    Ok(Parameters::Forest(forest))
}

fn fit_error(algorithm: &'static str, error: &linfa::Error) -> Error {
    Error::Fit {
        algorithm,
        reason: error.to_string(),
    }
}

/// Copies a fitted tree, parents first; `column` maps the columns a tree saw to those of the design.
fn flatten(root: &TreeNode<f64, bool>, column: impl Fn(usize) -> usize, data: &BinaryDataset) -> Tree {
    let mut nodes = vec![leaf(root)];
    let mut stack = vec![(root, 0)];
    while let Some((node, position)) = stack.pop() {
        let [Some(left_child), Some(right_child)] = node.children()[..] else {
            continue;
        };
        let (split_column, threshold, _) = node.split();
        let left = nodes.len();
        nodes.push(leaf(left_child));
        nodes.push(leaf(right_child));
        nodes[position] = Node::Split {
            column: index(column(split_column)),
            threshold,
            left: index(left),
            right: index(left + 1),
        };
        stack.push((right_child, left + 1));
        stack.push((left_child, left));
    }
    let mut tree = Tree { nodes };
    set_leaf_probabilities(&mut tree, data);
    tree
}

fn leaf(node: &TreeNode<f64, bool>) -> Node {
    Node::Leaf {
        value: f64::from(u8::from(node.prediction().unwrap_or(false))),
    }
}

fn index(position: usize) -> u32 {
    u32::try_from(position).expect("a tree over at most 2^24 rows has fewer than 2^32 nodes")
}

/// Replaces the votes of the leaves by the fraction of label 1 among the training rows that reach them.
fn set_leaf_probabilities(tree: &mut Tree, data: &BinaryDataset) {
    let mut counts = vec![(0_u32, 0_u32); tree.nodes.len()];
    for (row, label) in data.records().rows().into_iter().zip(data.targets()) {
        let dense = row
            .as_slice()
            .expect("a row of a matrix in standard layout is contiguous");
        let (rows, positives) = &mut counts[tree.leaf(dense)];
        *rows += 1;
        *positives += u32::from(*label);
    }
    debug_assert_eq!(
        counts.iter().map(|(rows, _)| *rows as usize).sum::<usize>(),
        data.nsamples()
    );
    for (node, (rows, positives)) in tree.nodes.iter_mut().zip(counts) {
        if let Node::Leaf { value } = node
            && rows > 0
        {
            *value = f64::from(positives) / f64::from(rows);
        }
    }
}

#[cfg(test)]
mod tests {
    use linfa::Dataset;
    use linfa_ensemble::EnsembleLearnerParams;
    use ndarray::{Array1, Array2};

    use super::*;

    /// Rows whose classes every column separates, so that no node has a tie between classes, which linfa would break by hash
    /// order.
    fn rows() -> BinaryDataset {
        let records = Array2::from_shape_fn((301, 3), |(row, column)| {
            (row as f64 * 0.618_033_988).fract() + column as f64
        });
        let labels: Array1<bool> = records.rows().into_iter().map(|row| row[0] > 0.4).collect();
        Dataset::new(records, labels)
    }

    #[test]
    fn incrementally_fitted_forest_matches_linfa() {
        let data = rows();
        let settings: DecisionTreeParams<f64, bool> =
            DecisionTree::params().max_depth(Some(4)).min_weight_split(2.0);
        let library =
            EnsembleLearnerParams::new_fixed_rng(settings.check().unwrap(), Xoshiro256Plus::seed_from_u64(7));
        let library = library
            .ensemble_size(9)
            .bootstrap_proportion(0.7)
            .feature_proportion(0.5)
            .check()
            .unwrap()
            .fit(&data)
            .unwrap();
        let members = library.models.iter().zip(&library.model_features);
        let expected =
            members.map(|(tree, columns)| flatten(tree.root_node(), |column| columns[column], &data));
        let sampling = ForestSampling {
            row_share: 0.7,
            column_share: 0.5,
            seed: 7,
        };
        let mut reports = Vec::new();
        let grown = fit_forest(&data, 9, 4, sampling, &mut |grown| {
            reports.push((grown.done, grown.total))
        })
        .unwrap();
        assert_eq!(grown, Parameters::Forest(expected.collect()));
        assert_eq!((reports.len(), reports[0], reports[8]), (9, (1, 9), (9, 9)));
    }
}
