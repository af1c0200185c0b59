//! Checks that compiled forests are bit-identical to the reference implementation on generated forests and rows.

use covey_ml::forest::categories::{CATEGORY_MAX, Categories};
use covey_ml::forest::kernel::Kernel;
use covey_ml::forest::transform::Transform;
use covey_ml::forest::tree::{Leaf, Node, Rule, Split, Tree, ZERO};
use covey_ml::forest::{Forest, Precision};
use proptest::prelude::*;
use rand::{Rng, SeedableRng, seq::SliceRandom};
use rand_xoshiro::Xoshiro256Plus;

/// Boundary values, used as both thresholds and inputs.
const BOUNDARY_VALUES: [f64; 16] = [
    f64::NEG_INFINITY,
    -1e300,
    -2.5,
    -1.0,
    -ZERO,
    -0.0,
    0.0,
    1e-40,
    ZERO,
    0.1,
    0.1_f32 as f64,
    1.0,
    7.0,
    CATEGORY_MAX as f64,
    1e300,
    f64::INFINITY,
];

/// Parameters for generating a forest.
#[derive(Debug, Clone, Copy)]
struct Kind {
    precision: Precision,
    trees: usize,
    leaves: usize,
    /// The outputs of the forest, and those to which each leaf adds.
    outputs: (usize, usize),
    sets: bool,
    linear: bool,
    /// Whether most nodes have a leaf as a child, which maximizes depth.
    chains: bool,
    /// The maximum number of columns. Some may be unused.
    columns: u32,
}

/// Numeric splits only, one output, and random tree shapes.
const PLAIN: Kind = Kind {
    precision: Precision::Single,
    trees: 12,
    leaves: 9,
    outputs: (1, 1),
    sets: false,
    linear: false,
    chains: false,
    columns: 5,
};

fn number(rng: &mut Xoshiro256Plus) -> f64 {
    let number = *BOUNDARY_VALUES.choose(rng).unwrap();
    match rng.gen_range(0..6) {
        0 => number.next_up(),
        1 => number.next_down(),
        2 => f64::from(rng.gen_range(-9..9_i8)),
        3 => rng.gen_range(-4.0..4.0),
        _ => number,
    }
}

fn rule(rng: &mut Xoshiro256Plus, sets: bool) -> Rule {
    if sets && rng.gen_bool(0.5) {
        let count = rng.gen_range(0..9);
        let category = |_| match rng.gen_range(0..200) {
            0 => CATEGORY_MAX,
            small => small % 9 * 8,
        };
        return Rule::Among(Categories::of((0..count).map(category)));
    }
    Rule::Below(number(rng))
}

fn tree(rng: &mut Xoshiro256Plus, kind: &Kind, columns: u32) -> Tree {
    let (outputs, width) = kind.outputs;
    // Grown like LightGBM's: a leaf anywhere becomes a split, and its children go to the end.
    let leaves = rng.gen_range(1..=kind.leaves);
    let mut nodes = vec![None];
    let mut open = vec![0];
    while open.len() < leaves {
        let oldest = if kind.chains && rng.gen_bool(0.95) { open.len().saturating_sub(2) } else { 0 };
        let index = open.swap_remove(rng.gen_range(oldest..open.len()));
        let left = nodes.len() as u32;
        open.extend([left as usize, left as usize + 1]);
        nodes.extend([None, None]);
        nodes[index] = Some(Node::Split(Split {
            column: rng.gen_range(0..columns),
            rule: rule(rng, kind.sets),
            missing_left: rng.r#gen(),
            zero_is_missing: rng.gen_bool(0.2),
            left,
            right: left + 1,
        }));
    }
    let mut first = 0;
    let mut leaf = || {
        first += width as u32;
        let constant = Leaf::Constant {
            first: first - width as u32,
        };
        if !kind.linear || rng.gen_bool(0.5) {
            return Node::Leaf(constant);
        }
        Node::Leaf(Leaf::Linear {
            first: constant.first(),
            constant: 0.3,
            terms: vec![(0, 1.7), (columns - 1, -0.6)],
        })
    };
    let nodes = nodes
        .into_iter()
        .map(|node| node.unwrap_or_else(&mut leaf))
        .collect();
    let mut value = || f64::from(rng.gen_range(-1.0..1.0_f32));
    let values = (0..leaves * width).map(|_| value()).collect();
    Tree {
        output: rng.gen_range(0..=outputs - width) as u32,
        width: width as u32,
        nodes,
        values,
        cover: Vec::new(),
    }
}

fn forest(rng: &mut Xoshiro256Plus, kind: &Kind) -> Forest {
    let columns = rng.gen_range(1..=kind.columns);
    let mut forest = Forest::new(kind.precision, columns as usize, kind.outputs.0);
    forest.trees = (0..kind.trees).map(|_| tree(rng, kind, columns)).collect();
    forest.start.fill(0.5);
    forest.divisor = 3.0;
    forest.offset.fill(-0.1);
    forest.transform = Transform::Logistic { steepness: 1.5 };
    forest.check().unwrap();
    forest
}

/// Compares every prediction at several batch sizes and every SIMD level.
fn compare(seed: u64, kind: &Kind) -> Result<(), TestCaseError> {
    let mut rng = Xoshiro256Plus::seed_from_u64(seed);
    let forest = forest(&mut rng, kind);
    let kernels = Kernel::variants(&forest);
    for rows in [700, 1, 200, 40, 3, 0, 64, 16, 512] {
        let mut value = || {
            if rng.gen_bool(0.1) { f64::NAN } else { number(&mut rng) }
        };
        let columns: Vec<Vec<f64>> = (0..forest.columns)
            .map(|_| (0..rows).map(|_| value()).collect())
            .collect();
        let views: Vec<&[f64]> = columns.iter().map(Vec::as_slice).collect();
        let bits = |predictions: &[f64]| {
            predictions
                .iter()
                .map(|prediction| prediction.to_bits())
                .collect::<Vec<_>>()
        };
        let row = |index: usize| columns.iter().map(|column| column[index]).collect::<Vec<f64>>();
        let expected: Vec<f64> = (0..rows).flat_map(|index| forest.predict(&row(index))).collect();
        for kernel in &kernels {
            let mut predictions = vec![f64::NAN; expected.len()];
            kernel.predict(&views, &mut predictions);
            let outputs = kernel.outputs();
            for (index, predictions) in predictions.chunks_exact(outputs).enumerate() {
                let expected = &expected[index * outputs..][..outputs];
                prop_assert_eq!(
                    bits(predictions),
                    bits(expected),
                    "row {} of {}: {:?}",
                    index,
                    rows,
                    row(index)
                );
            }
        }
    }
    Ok(())
}

fn precision() -> impl Strategy<Value = Precision> {
    prop_oneof![
        Just(Precision::Single),
        Just(Precision::Mixed),
        Just(Precision::Double)
    ]
}

#[test]
fn scoring_does_not_allocate_after_the_first_row() {
    for (seed, (trees, leaves, sets)) in (0..).zip([(100, 31, false), (100, 31, true), (40, 255, false)]) {
        let mut rng = Xoshiro256Plus::seed_from_u64(seed);
        let forest = forest(
            &mut rng,
            &Kind {
                trees,
                leaves,
                sets,
                ..PLAIN
            },
        );
        for kernel in Kernel::variants(&forest) {
            let mut allocations = |_| {
                let row: Vec<[f64; 1]> = (0..forest.columns).map(|_| [number(&mut rng)]).collect();
                let columns: Vec<&[f64]> = row.iter().map(|value| &value[..]).collect();
                allocation_counter::measure(|| kernel.predict(&columns, &mut [0.0])).count_total
            };
            assert!(allocations(0) > 0, "the first row allocates scratch space");
            assert_eq!((1..100).map(allocations).sum::<u64>(), 0);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn small_trees_with_all_split_kinds_match(
        seed: u64, precision in precision(), trees in 0_usize..40, leaves in 1_usize..40, sets: bool,
    ) {
        compare(seed, &Kind { precision, trees, leaves, sets, ..PLAIN })?;
    }

    #[test]
    fn bins_that_share_a_mask_line_match(seed: u64, leaves in 20_usize..=64) {
        compare(seed, &Kind { trees: 250, leaves, ..PLAIN })?;
    }

    #[test]
    fn trees_with_around_256_leaves_match(seed: u64, precision in precision(), leaves in 200_usize..400) {
        compare(seed, &Kind { precision, trees: 4, leaves, ..PLAIN })?;
    }

    #[test]
    fn any_tree_size_and_count_matches(seed: u64, trees in 1_usize..70, leaves in 1_usize..=70) {
        compare(seed, &Kind { trees, leaves, ..PLAIN })?;
    }

    #[test]
    fn deep_trees_match(seed: u64, leaves in 2_usize..=140, sets: bool) {
        compare(seed, &Kind { leaves, sets, chains: true, ..PLAIN })?;
    }

    #[test]
    fn many_columns_match(seed: u64, trees in 1_usize..40) {
        compare(seed, &Kind { trees, columns: 90, ..PLAIN })?;
    }

    #[test]
    fn leaves_add_to_several_outputs(seed: u64, precision in precision(), outputs in 1_usize..5, width in 1_usize..5) {
        let outputs = (outputs.max(width), width);
        compare(seed, &Kind { precision, outputs, sets: true, ..PLAIN })?;
    }

    #[test]
    fn linear_leaves_match(seed: u64, precision in precision()) {
        compare(seed, &Kind { precision, outputs: (2, 1), sets: true, linear: true, ..PLAIN })?;
    }
}
