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
pub(super) struct Trees {
    kernel: Kernel,
    /// The kernel input index of each design column, if the trees use it.
    places: Vec<Option<usize>>,
}

impl Trees {
    /// Returns `None` if the model has no trees. The parameters must have been validated for `columns`.
    pub(super) fn of(parameters: &Parameters, columns: usize) -> Option<Trees> {
        let trees = match parameters {
            Parameters::Tree(tree) => std::slice::from_ref(tree),
            Parameters::Forest(trees) => trees,
            Parameters::Linear(_)
            | Parameters::Logistic(_)
            | Parameters::NaiveBayes { .. }
            | Parameters::KMeans { .. }
            | Parameters::Softmax(_)
            | Parameters::Bayes(_)
            | Parameters::Grown(_) => return None,
        };
        let mut places = vec![None; columns];
        for node in trees.iter().flat_map(|tree| &tree.nodes) {
            if let Node::Split { column, .. } = node {
                places[*column as usize] = Some(0);
            }
        }
        for (place, column) in places.iter_mut().flatten().enumerate() {
            *column = place;
        }
        let mut forest = Forest::new(Precision::Double, places.iter().flatten().count(), 1);
        forest.trees = trees.iter().map(|tree| converted(tree, &places)).collect();
        forest.divisor = trees.len() as f64;
        Some(Trees {
            kernel: Kernel::new(forest),
            places,
        })
    }

    /// Predicts every row.
    pub(super) fn predict(&self, design: &Design) -> Vec<f64> {
        let mut answers = vec![0.0; design.rows()];
        let mut dense = Vec::new();
        for (block, answers) in answers.chunks_mut(ROWS).enumerate() {
            let rows = answers.len();
            dense.clear();
            dense.resize(self.kernel.forest().columns * rows, 0.0);
            for row in 0..rows {
                let values = design.row(block * ROWS + row);
                let numbers = values.numeric.iter().copied().zip(&self.places);
                let set = values
                    .set
                    .iter()
                    .map(|column| (1.0, &self.places[*column as usize]));
                for (value, place) in numbers.chain(set) {
                    if let Some(place) = place {
                        dense[place * rows + row] = value;
                    }
                }
            }
            let columns: Vec<&[f64]> = dense.chunks_exact(rows).collect();
            self.kernel.predict(&columns, answers);
        }
        answers
    }
}

fn converted(tree: &Tree, places: &[Option<usize>]) -> ForestTree {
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
            column: places[*column as usize].expect("every split column has an input index") as u32,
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
    fn tree(random: &mut Xoshiro256Plus, depth: u32) -> Tree {
        let splits = 2_u32.pow(depth) - 1;
        let node = |position: u32| {
            if position >= splits {
                return Node::Leaf {
                    value: random.gen_range(0..9) as f64 / 7.0,
                };
            }
            let column = random.gen_range(0..7);
            Node::Split {
                column,
                threshold: if column < 4 {
                    random.gen_range(-1.0..1.0)
                } else {
                    0.5
                },
                left: position * 2 + 1,
                right: position * 2 + 2,
            }
        };
        Tree {
            nodes: (0..splits * 2 + 1).map(node).collect(),
        }
    }

    #[test]
    fn compiled_trees_answer_as_the_parameters_do() {
        let mut random = Xoshiro256Plus::seed_from_u64(5);
        let forest = (0..30).map(|number| tree(&mut random, number % 7)).collect();
        for parameters in [Parameters::Forest(forest), Parameters::Tree(tree(&mut random, 9))] {
            let trees = Trees::of(&parameters, 7).unwrap();
            for rows in [0, 1, 700] {
                let numbers: Vec<f64> = (0..rows * 4).map(|_| random.gen_range(-1.5..1.5)).collect();
                let sets: Vec<Vec<u32>> = (0..rows).map(|row| (4 + row as u32 % 4..7).collect()).collect();
                let rows = numbers.chunks(4).zip(&sets);
                let rows: Vec<DesignRow<'_>> =
                    rows.map(|(numeric, set)| DesignRow { numeric, set }).collect();
                let mut scratch = parameters.scratch(7);
                let expected = rows.iter().map(|row| parameters.predict(*row, &mut scratch));
                assert_eq!(
                    trees.predict(&Design::of(7, &rows)),
                    expected.collect::<Vec<f64>>()
                );
            }
        }
    }
}
