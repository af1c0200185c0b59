//! Tree objectives and related parameters, under their LightGBM, XGBoost and scikit-learn names.

use super::{Hyperparameters, StringParameter};
use crate::algorithm::{Algorithm, NamedConstraints};
use crate::boosting::calibration::Method;
use crate::boosting::objective::Objective;
use crate::boosting::settings::CLASSES_MAX;
use crate::error::{Error, Result};

/// The objective of boosted trees. The default depends on the algorithm.
pub(super) const BOOSTED: StringParameter = StringParameter {
    name: "objective",
    default: "binary",
    one_of: &[
        ("binary", "binary"),
        ("log_loss", "binary"),
        ("binary:logistic", "binary"),
        ("multiclass", "multiclass"),
        ("softmax", "multiclass"),
        ("multi:softmax", "multiclass"),
        ("multi:softprob", "multiclass"),
        ("regression", "regression"),
        ("regression_l2", "regression"),
        ("l2", "regression"),
        ("mse", "regression"),
        ("mean_squared_error", "regression"),
        ("squared_error", "regression"),
        ("reg:squarederror", "regression"),
        ("regression_l1", "regression_l1"),
        ("l1", "regression_l1"),
        ("mae", "regression_l1"),
        ("mean_absolute_error", "regression_l1"),
        ("absolute_error", "regression_l1"),
        ("reg:absoluteerror", "regression_l1"),
        ("quantile", "quantile"),
        ("reg:quantileerror", "quantile"),
        ("poisson", "poisson"),
        ("count:poisson", "poisson"),
        ("tweedie", "tweedie"),
        ("reg:tweedie", "tweedie"),
        ("lambdarank", "lambdarank"),
        ("rank:ndcg", "lambdarank"),
    ],
    expected: "must be one of binary, multiclass, regression, regression_l1, quantile, poisson, tweedie, lambdarank",
};

/// Probability calibration for binary classification.
pub(super) const CALIBRATION: StringParameter = StringParameter {
    name: "calibration",
    default: "none",
    one_of: &[
        ("none", "none"),
        ("sigmoid", "sigmoid"),
        ("platt", "sigmoid"),
        ("isotonic", "isotonic"),
    ],
    expected: "must be none, sigmoid or isotonic",
};

/// The query ID column.
pub(super) const GROUP_COLUMN: StringParameter = StringParameter {
    name: "group_column",
    default: "",
    one_of: &[],
    expected: "must be the name of a column",
};

/// Which leaf is split next.
pub(super) const GROW_POLICY: StringParameter = StringParameter {
    name: "grow_policy",
    default: "lossguide",
    one_of: &[("lossguide", "lossguide"), ("depthwise", "depthwise")],
    expected: "must be lossguide (highest gain first) or depthwise",
};

/// Per-feature monotone constraints.
pub(super) const MONOTONE: StringParameter = StringParameter {
    name: "monotone_constraints",
    default: "",
    one_of: &[],
    expected: "must be features with 1 for increasing or -1 for decreasing, as in amount:1,age:-1",
};

/// Per-class sample weights.
pub(super) const CLASS_WEIGHT: StringParameter = StringParameter {
    name: "class_weight",
    default: "",
    one_of: &[],
    expected: "must be balanced, or classes with their weights, as in fraud:5,ok:1",
};

/// The objective of averaged trees.
pub(super) const AVERAGED: StringParameter = StringParameter {
    name: "objective",
    default: "binary",
    one_of: &[
        ("binary", "binary"),
        ("gini", "binary"),
        ("regression", "regression"),
        ("squared_error", "regression"),
    ],
    expected: "must be binary or regression",
};

/// The configured objective, with its parameters.
pub(super) fn boosted(params: &Hyperparameters) -> Result<Objective> {
    let name = params.string("objective");
    params.require("num_class", name == "multiclass", "needs objective=multiclass")?;
    params.require("quantile", name == "quantile", "needs objective=quantile")?;
    let is_tweedie = name == "tweedie";
    params.require("tweedie_variance_power", is_tweedie, "needs objective=tweedie")?;
    Ok(match name {
        "multiclass" => multiclass(params.count("num_class")?)?,
        "regression" => Objective::Squared,
        "regression_l1" => Objective::Absolute,
        "quantile" => Objective::Quantile {
            share: params.number("quantile"),
        },
        "poisson" => Objective::Poisson,
        "tweedie" => Objective::Tweedie {
            power: params.number("tweedie_variance_power"),
        },
        "lambdarank" => Objective::Ranked,
        _ => Objective::Logistic,
    })
}

pub(super) fn calibration(params: &Hyperparameters) -> Option<Method> {
    match params.string("calibration") {
        "sigmoid" => Some(Method::Sigmoid),
        "isotonic" => Some(Method::Isotonic),
        _ => None,
    }
}

/// Attaches monotone constraints and class weights to the algorithm.
pub(super) fn with_constraints(params: &Hyperparameters, algorithm: Algorithm) -> Result<Algorithm> {
    let classes = match algorithm.base() {
        Algorithm::GrownTrees { settings, .. } => settings.objective.classes(),
        _ => 0,
    };
    params.require("class_weight", classes > 0, "needs an objective with classes")?;
    let mut constraints = NamedConstraints::parse(
        params.string("monotone_constraints"),
        params.string("class_weight"),
    )?;
    if params.is_explicit("is_unbalance") && params.number("is_unbalance") != 0.0 {
        let is_alone = params.string("class_weight").is_empty() && params.number("scale_pos_weight") == 1.0;
        for (condition, expected) in [
            (params.number("is_unbalance") == 1.0, "must be true or false"),
            (classes == 2, "needs two classes"),
            (
                is_alone,
                "conflicts with class_weight and scale_pos_weight; set only one",
            ),
        ] {
            params.require("is_unbalance", condition, expected)?;
        }
        constraints.match_majority();
    }
    Ok(constraints.attach(algorithm))
}

/// The query ID column, for a ranking objective.
pub(super) fn queries(params: &Hyperparameters) -> Result<Option<String>> {
    let is_ranked = params.string("objective") == "lambdarank";
    params.require("group_column", is_ranked, "needs objective=lambdarank")?;
    match params.string("group_column") {
        "" if is_ranked => Err(Error::Setting {
            name: "group_column",
            value: "not given".to_owned(),
            expected: "objective=lambdarank needs the column that identifies queries",
        }),
        "" => Ok(None),
        column => Ok(Some(column.to_owned())),
    }
}

/// The objective of averaged trees.
pub(super) fn averaged(params: &Hyperparameters) -> Objective {
    match params.string("objective") {
        "regression" => Objective::Squared,
        _ => Objective::Logistic,
    }
}

/// Two classes share one score; more have one each.
fn multiclass(classes: u32) -> Result<Objective> {
    match classes {
        2 => Ok(Objective::Logistic),
        3..=CLASSES_MAX => Ok(Objective::Softmax { classes }),
        _ => Err(Error::Setting {
            name: "num_class",
            value: classes.to_string(),
            expected: "must be from 2 to 1000 with objective=multiclass",
        }),
    }
}
