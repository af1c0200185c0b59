//! Gradient boosting hyperparameters, named as in LightGBM and XGBoost, with scikit-learn aliases.

use super::{AlgorithmInfo, Hyperparameters, StringParameter, objective};
use crate::algorithm::{Algorithm, Output};
use crate::boosting::objective::Objective;
use crate::boosting::settings::{DEPTH_MAX, Ensemble, Growth, Settings as TreeSettings};
use crate::error::Result;

/// The hyper-parameters with their defaults.
const PARAMETERS: &[(&str, f64)] = &[
    ("n_estimators", 100.0),
    ("learning_rate", 0.1),
    ("num_leaves", 31.0),
    ("max_depth", -1.0),
    ("min_child_samples", 20.0),
    ("min_child_weight", 1.0),
    ("min_split_gain", 0.0),
    ("reg_alpha", 0.0),
    ("reg_lambda", 1.0),
    ("subsample", 1.0),
    ("colsample_bytree", 1.0),
    ("colsample_bynode", 1.0),
    ("early_stopping_rounds", 0.0),
    ("validation_fraction", 0.1),
    ("num_class", 1.0),
    ("quantile", 0.9),
    ("tweedie_variance_power", 1.5),
    ("scale_pos_weight", 1.0),
    ("is_unbalance", 0.0),
];

/// Aliases and their canonical names.
const ALIASES: &[(&str, &str)] = &[
    ("num_iterations", "n_estimators"),
    ("num_boost_round", "n_estimators"),
    ("num_trees", "n_estimators"),
    ("max_iter", "n_estimators"),
    ("trees", "n_estimators"),
    ("eta", "learning_rate"),
    ("shrinkage_rate", "learning_rate"),
    ("max_leaves", "num_leaves"),
    ("max_leaf_nodes", "num_leaves"),
    ("depth_max", "max_depth"),
    ("min_data_in_leaf", "min_child_samples"),
    ("min_samples_leaf", "min_child_samples"),
    ("leaf_rows_min", "min_child_samples"),
    ("min_sum_hessian_in_leaf", "min_child_weight"),
    ("min_gain_to_split", "min_split_gain"),
    ("gamma", "min_split_gain"),
    ("lambda_l1", "reg_alpha"),
    ("alpha", "reg_alpha"),
    ("lambda_l2", "reg_lambda"),
    ("lambda", "reg_lambda"),
    ("l2_regularization", "reg_lambda"),
    ("bagging_fraction", "subsample"),
    ("row_share", "subsample"),
    ("feature_fraction", "colsample_bytree"),
    ("column_share", "colsample_bytree"),
    ("feature_fraction_bynode", "colsample_bynode"),
    ("n_iter_no_change", "early_stopping_rounds"),
    ("early_stopping_round", "early_stopping_rounds"),
    ("num_classes", "num_class"),
    ("quantile_alpha", "quantile"),
    ("objective_type", "objective"),
    ("application", "objective"),
    ("app", "objective"),
    ("loss", "objective"),
    ("group", "group_column"),
    ("group_id", "group_column"),
    ("query", "group_column"),
    ("query_id", "group_column"),
    ("query_column", "group_column"),
    ("monotone_constraint", "monotone_constraints"),
    ("monotonic_cst", "monotone_constraints"),
];

pub(crate) static GRADIENT_BOOSTING: AlgorithmInfo = AlgorithmInfo {
    name: "gradient_boosting",
    parameters: PARAMETERS,
    string_parameters: &[
        objective::BOOSTED,
        objective::GROUP_COLUMN,
        objective::CALIBRATION,
        objective::GROW_POLICY,
        objective::MONOTONE,
        objective::CLASS_WEIGHT,
    ],
    aliases: ALIASES,
    output: Output::Probability,
    progress: "trees",
    make,
    make_legacy: None,
};

pub(crate) static GRADIENT_BOOSTING_REGRESSION: AlgorithmInfo = AlgorithmInfo {
    name: "gradient_boosting_regression",
    parameters: PARAMETERS,
    string_parameters: &[
        StringParameter {
            default: "regression",
            ..objective::BOOSTED
        },
        objective::GROUP_COLUMN,
        objective::CALIBRATION,
        objective::GROW_POLICY,
        objective::MONOTONE,
        objective::CLASS_WEIGHT,
    ],
    aliases: ALIASES,
    output: Output::Number,
    progress: "trees",
    make,
    make_legacy: None,
};

fn make(params: &Hyperparameters) -> Result<Algorithm> {
    let objective = objective::boosted(params)?;
    let is_binary = objective == Objective::Logistic;
    params.require("scale_pos_weight", is_binary, "needs two classes")?;
    let no_class_weight = params.string("class_weight").is_empty();
    params.require(
        "scale_pos_weight",
        no_class_weight,
        "conflicts with class_weight; set only one",
    )?;
    let positive = params.number("scale_pos_weight");
    // Libraries use 0 or -1 for unlimited depth.
    let unlimited_depth = [0.0, -1.0].contains(&params.number("max_depth"));
    let depth_max = if unlimited_depth { DEPTH_MAX } else { params.count("max_depth")? };
    let learning_rate = params.number("learning_rate");
    let mut settings = TreeSettings {
        ensemble: Ensemble::Boosted { learning_rate },
        rounds: params.count("n_estimators")?,
        leaves_max: params.count("num_leaves")?,
        depth_max,
        leaf_rows_min: params.count("min_child_samples")?,
        leaf_curvature_min: params.number("min_child_weight"),
        gain_min: params.number("min_split_gain"),
        l1: params.number("reg_alpha"),
        l2: params.number("reg_lambda"),
        row_share: params.number("subsample"),
        column_share: params.number("colsample_bytree"),
        node_column_share: params.number("colsample_bynode"),
        class_weights: if positive == 1.0 { Vec::new() } else { vec![1.0, positive] },
        growth: match params.string("grow_policy") {
            "depthwise" => Growth::DepthWise,
            _ => Growth::LeafWise,
        },
        patience: params.count("early_stopping_rounds")?,
        seed: params.seed,
        calibration: objective::calibration(params),
        ..TreeSettings::new(objective)
    };
    if objective == Objective::Ranked {
        // Pairwise ranking has small Hessians; these are LightGBM's defaults.
        for (name, field, default) in [
            ("min_child_weight", &mut settings.leaf_curvature_min, 1e-3),
            ("reg_lambda", &mut settings.l2, 0.0),
        ] {
            if !params.is_explicit(name) {
                *field = default;
            }
        }
    }
    let algorithm = Algorithm::GrownTrees {
        settings: Box::new(settings),
        validation_share: params.number("validation_fraction"),
        queries: objective::queries(params)?,
    };
    objective::with_constraints(params, algorithm)
}
