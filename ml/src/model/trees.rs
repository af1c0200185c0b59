//! The trees of a model, compiled for speed. Bit-identical to [`Parameters::predict`].

use super::parameters::Parameters;
use super::tree::{Node, Tree};
use crate::forest::kernel::Kernel;
use crate::forest::tree::{Leaf, Node as ForestNode, Rule, Split, Tree as ForestTree};
use crate::forest::{Forest, Precision};
use crate::preprocess::encode::Design;

/// Rows scored per block, which bounds the memory for dense columns.
const ROWS: usize = 512;

/// Compiled trees and the mapping from design columns to their inputs.
#[derive(Debug, Clone)]
pub(super) struct CompiledTrees {
    kernel: Kernel,
    /// The kernel input index of each design column, if the trees use it.
    input_indices: Vec<Option<usize>>,
}

impl CompiledTrees {
    /// Returns `None` if the model has no trees. The parameters must have been validated for `columns`.
    pub(super) fn compile(parameters: &Parameters, columns: usize) -> Option<CompiledTrees> {
        let trees = match parameters {
            Parameters::Tree(tree) => std::slice::from_ref(tree),
            Parameters::Forest(trees) => trees,
            Parameters::Linear(_)
            | Parameters::Logistic(_)
            | Parameters::NaiveBayes { .. }
            | Parameters::KMeans { .. }
            | Parameters::Softmax(_)
            | Parameters::Mixture(_)
            | Parameters::Bayes(_)
            | Parameters::Grown(_) => return None,
        };
        let mut input_indices = vec![None; columns];
        for node in trees.iter().flat_map(|tree| &tree.nodes) {
            if let Node::Split { column, .. } = node {
                input_indices[*column as usize] = Some(0);
            }
        }
        for (index, column) in input_indices.iter_mut().flatten().enumerate() {
            *column = index;
        }
        let mut forest = Forest::new(Precision::Double, input_indices.iter().flatten().count(), 1);
        forest.trees = trees
            .iter()
            .map(|tree| convert_tree(tree, &input_indices))
            .collect();
        forest.divisor = trees.len() as f64;
        Some(CompiledTrees {
            kernel: Kernel::new(forest),
            input_indices,
        })
    }

    /// Predicts every row.
    pub(super) fn predict(&self, design: &Design) -> Vec<f64> {
        let mut predictions = vec![0.0; design.rows()];
        let mut dense = Vec::new();
        for (block, predictions) in predictions.chunks_mut(ROWS).enumerate() {
            let rows = predictions.len();
            dense.clear();
            dense.resize(self.kernel.forest().columns * rows, 0.0);
            for row in 0..rows {
                let values = design.row(block * ROWS + row);
                let numbers = values.numeric.iter().copied().zip(&self.input_indices);
                let set = values
                    .set
                    .iter()
                    .map(|column| (1.0, &self.input_indices[*column as usize]));
                for (value, index) in numbers.chain(set) {
                    if let Some(index) = index {
                        dense[index * rows + row] = value;
                    }
                }
            }
            let columns: Vec<&[f64]> = dense.chunks_exact(rows).collect();
            self.kernel.predict(&columns, predictions);
        }
        predictions
    }
}

fn convert_tree(tree: &Tree, input_indices: &[Option<usize>]) -> ForestTree {
    let mut values = Vec::new();
    let mut leaf = |value: f64| {
        values.push(value);
        ForestNode::Leaf(Leaf::Constant {
            first: values.len() as u32 - 1,
        })
    };
    let nodes = tree.nodes.iter().map(|node| match node {
        Node::Leaf { value } => leaf(*value),
        Node::Split {
            column,
            threshold,
            left,
            right,
        } => ForestNode::Split(Split {
            column: input_indices[*column as usize].expect("every split column has an input index") as u32,
            rule: Rule::Below(*threshold),
            missing_left: false,
            zero_is_missing: false,
            left: *left,
            right: *right,
        }),
    });
    ForestTree {
        output: 0,
        width: 1,
        nodes: nodes.collect(),
        values,
        cover: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use rand::{Rng, SeedableRng};
    use rand_xoshiro::Xoshiro256Plus;

    use super::*;
    use crate::preprocess::encode::DesignRow;

    /// A full tree of this depth over 4 numeric and 3 indicator columns.
    fn tree(rng: &mut Xoshiro256Plus, depth: u32) -> Tree {
        let splits = 2_u32.pow(depth) - 1;
        let node = |position: u32| {
            if position >= splits {
                return Node::Leaf {
                    value: rng.gen_range(0..9) as f64 / 7.0,
                };
            }
            let column = rng.gen_range(0..7);
            Node::Split {
                column,
                threshold: if column < 4 { rng.gen_range(-1.0..1.0) } else { 0.5 },
                left: position * 2 + 1,
                right: position * 2 + 2,
            }
        };
        Tree {
            nodes: (0..splits * 2 + 1).map(node).collect(),
        }
    }

    #[test]
    fn compiled_trees_match_the_reference_predictions() {
        let mut rng = Xoshiro256Plus::seed_from_u64(5);
        let forest = (0..30).map(|number| tree(&mut rng, number % 7)).collect();
        for parameters in [Parameters::Forest(forest), Parameters::Tree(tree(&mut rng, 9))] {
            let trees = CompiledTrees::compile(&parameters, 7).unwrap();
            for rows in [0, 1, 700] {
                let numbers: Vec<f64> = (0..rows * 4).map(|_| rng.gen_range(-1.5..1.5)).collect();
                let sets: Vec<Vec<u32>> = (0..rows).map(|row| (4 + row as u32 % 4..7).collect()).collect();
                let rows = numbers.chunks(4).zip(&sets);
                let rows: Vec<DesignRow<'_>> =
                    rows.map(|(numeric, set)| DesignRow { numeric, set }).collect();
                let mut scratch = parameters.scratch(7);
                let expected = rows.iter().map(|row| parameters.predict(*row, &mut scratch));
                assert_eq!(
                    trees.predict(&Design::from_rows(7, &rows)),
                    expected.collect::<Vec<f64>>()
                );
            }
        }
    }
}
