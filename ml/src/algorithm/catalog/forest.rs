//! Decision trees and random forests. Their hyper-parameters are those of release 0.1, which trained them with a library.

use super::{AlgorithmInfo, Hyperparameters, objective};
use crate::algorithm::{Algorithm, GROWN_LEAVES_MAX, Output, TREE_DEPTH_MAX};
use crate::boosting::settings::{LEAVES_MAX, Settings as TreeSettings};
use crate::error::Result;

pub(crate) static DECISION_TREE: AlgorithmInfo = AlgorithmInfo {
    name: "decision_tree",
    parameters: &[("depth_max", 6.0), ("leaf_rows_min", 20.0)],
    string_parameters: &[
        objective::AVERAGED,
        objective::CALIBRATION,
        objective::MONOTONE,
        objective::CLASS_WEIGHT,
    ],
    aliases: &[
        ("max_depth", "depth_max"),
        ("min_samples_leaf", "leaf_rows_min"),
        ("min_child_samples", "leaf_rows_min"),
        ("criterion", "objective"),
        ("monotonic_cst", "monotone_constraints"),
    ],
    output: Output::Probability,
    progress: "trees",
    make: |given| {
        let before = linfa_tree(given)?;
        before.check()?;
        let depth_max = depth(given)?;
        let settings = TreeSettings {
            depth_max,
            leaves_max: leaves(depth_max, 1),
            leaf_rows_min: given.count("leaf_rows_min")?,
            seed: given.seed,
            calibration: objective::calibration(given),
            ..TreeSettings::decision_tree(objective::averaged(given))
        };
        objective::with_constraints(given, grown(settings))
    },
    make_legacy: Some(linfa_tree),
};

pub(crate) static RANDOM_FOREST: AlgorithmInfo = AlgorithmInfo {
    name: "random_forest",
    parameters: &[
        ("trees", 50.0),
        ("depth_max", 8.0),
        ("leaf_rows_min", 5.0),
        ("row_share", 0.7),
        ("column_share", 0.5),
        ("max_features", 1.0),
    ],
    string_parameters: &[
        objective::AVERAGED,
        objective::CALIBRATION,
        objective::MONOTONE,
        objective::CLASS_WEIGHT,
    ],
    aliases: &[
        ("n_estimators", "trees"),
        ("max_depth", "depth_max"),
        ("min_samples_leaf", "leaf_rows_min"),
        ("min_child_samples", "leaf_rows_min"),
        ("max_samples", "row_share"),
        ("criterion", "objective"),
        ("monotonic_cst", "monotone_constraints"),
    ],
    output: Output::Probability,
    progress: "trees",
    make: |given| {
        let before = linfa_forest(given)?;
        before.check()?;
        let share = given.number("max_features");
        given.require(
            "max_features",
            share > 0.0 && share <= 1.0,
            "must be a fraction above 0 and at most 1",
        )?;
        let trees = given.count("trees")?;
        let depth_max = depth(given)?;
        let settings = TreeSettings {
            rounds: trees,
            depth_max,
            leaves_max: leaves(depth_max, trees),
            leaf_rows_min: given.count("leaf_rows_min")?,
            row_share: given.number("row_share"),
            column_share: given.number("column_share"),
            node_column_share: share,
            seed: given.seed,
            calibration: objective::calibration(given),
            ..TreeSettings::random_forest(objective::averaged(given), 1)
        };
        objective::with_constraints(given, grown(settings))
    },
    make_legacy: Some(|given| {
        for name in ["leaf_rows_min", "max_features"] {
            given.require(name, false, "needs an upgraded cluster: `covey upgrade finalize`")?;
        }
        linfa_forest(given)
    }),
};

fn grown(settings: TreeSettings) -> Algorithm {
    Algorithm::GrownTrees {
        settings: Box::new(settings),
        validation_share: 0.1,
        queries: None,
    }
}

/// The depth limit. -1 selects the largest.
fn depth(params: &Hyperparameters) -> Result<u32> {
    if params.number("depth_max") == -1.0 {
        return Ok(TREE_DEPTH_MAX);
    }
    params.count("depth_max")
}

/// The leaf limit per tree, bounded by the depth and the model-wide limit.
fn leaves(depth_max: u32, trees: u32) -> u32 {
    let by_depth = 1_u32.checked_shl(depth_max).unwrap_or(LEAVES_MAX);
    by_depth.clamp(2, LEAVES_MAX).min(GROWN_LEAVES_MAX / trees).max(2)
}

fn linfa_tree(params: &Hyperparameters) -> Result<Algorithm> {
    Ok(Algorithm::DecisionTree {
        depth_max: depth(params)?,
        leaf_rows_min: params.count("leaf_rows_min")?,
    })
}

fn linfa_forest(params: &Hyperparameters) -> Result<Algorithm> {
    Ok(Algorithm::RandomForest {
        trees: params.count("trees")?,
        depth_max: depth(params)?,
        row_share: params.number("row_share"),
        column_share: params.number("column_share"),
        seed: params.seed,
    })
}
