//! The catalog of algorithms, with their hyperparameters. Defaults match the common libraries.
//!
//! A new algorithm needs an entry here, an [`Algorithm`] variant with range checks, and a fitting implementation.

mod boosted;
mod forest;
mod hyperparameters;
mod objective;

use std::collections::BTreeMap;

use super::{Algorithm, Output};
use crate::error::{Error, Result};
use crate::mixture::settings::MixtureSettings;

pub(super) use boosted::{GRADIENT_BOOSTING, GRADIENT_BOOSTING_REGRESSION};
pub(super) use forest::{DECISION_TREE, RANDOM_FOREST};
use hyperparameters::Hyperparameters;

/// The static description of an algorithm.
#[derive(Debug)]
pub struct AlgorithmInfo {
    /// The name in jobs, messages and metrics.
    pub name: &'static str,
    /// Numeric hyperparameters and their defaults.
    pub parameters: &'static [(&'static str, f64)],
    /// String hyperparameters.
    pub string_parameters: &'static [StringParameter],
    /// Pairs of an alias and its canonical hyperparameter name.
    pub aliases: &'static [(&'static str, &'static str)],
    /// How to interpret its predictions.
    pub output: Output,
    /// The unit in which its progress is reported.
    pub progress: &'static str,
    make: Constructor,
    /// The constructor used while a cluster has 0.1 nodes, if it differs.
    make_legacy: Option<Constructor>,
}

/// A string hyperparameter.
#[derive(Debug, Clone, Copy)]
pub struct StringParameter {
    pub name: &'static str,
    /// The default value.
    pub default: &'static str,
    /// Pairs of an accepted value and its canonical form.
    pub one_of: &'static [(&'static str, &'static str)],
    /// Describes the accepted values, for error messages.
    pub expected: &'static str,
}

/// All algorithms.
pub static ALGORITHMS: [&AlgorithmInfo; 9] = [
    &LOGISTIC_REGRESSION,
    &LINEAR_REGRESSION,
    &GRADIENT_BOOSTING,
    &GRADIENT_BOOSTING_REGRESSION,
    &DECISION_TREE,
    &RANDOM_FOREST,
    &NAIVE_BAYES,
    &K_MEANS,
    &GAUSSIAN_MIXTURE,
];

pub(super) static LOGISTIC_REGRESSION: AlgorithmInfo = AlgorithmInfo {
    name: "logistic_regression",
    parameters: &[("c", 1.0), ("iterations_max", 100.0)],
    string_parameters: &[],
    aliases: &[("C", "c"), ("max_iter", "iterations_max")],
    output: Output::Probability,
    progress: "iterations",
    make: |given| {
        Ok(Algorithm::LogisticRegression {
            c: given.number("c"),
            iterations_max: given.count("iterations_max")?,
        })
    },
    make_legacy: None,
};

pub(super) static LINEAR_REGRESSION: AlgorithmInfo = AlgorithmInfo {
    name: "linear_regression",
    parameters: &[("l2", 0.0)],
    string_parameters: &[],
    aliases: &[("alpha", "l2"), ("reg_lambda", "l2")],
    output: Output::Number,
    progress: "fitting",
    make: |given| {
        let l2 = given.number("l2");
        Ok(Algorithm::LinearRegression { l2 })
    },
    make_legacy: None,
};

pub(super) static NAIVE_BAYES: AlgorithmInfo = AlgorithmInfo {
    name: "naive_bayes",
    parameters: &[("variance_smoothing", 1e-9)],
    string_parameters: &[],
    aliases: &[("var_smoothing", "variance_smoothing")],
    output: Output::Probability,
    progress: "fitting",
    make: |given| {
        let variance_smoothing = given.number("variance_smoothing");
        Ok(Algorithm::Bayes { variance_smoothing })
    },
    make_legacy: Some(|given| {
        let variance_smoothing = given.number("variance_smoothing");
        Ok(Algorithm::NaiveBayes { variance_smoothing })
    }),
};

pub(super) static K_MEANS: AlgorithmInfo = AlgorithmInfo {
    name: "k_means",
    parameters: &[("clusters", 8.0), ("iterations_max", 100.0)],
    string_parameters: &[],
    aliases: &[("n_clusters", "clusters"), ("max_iter", "iterations_max")],
    output: Output::Cluster,
    progress: "rounds",
    make: |given| {
        Ok(Algorithm::Clusters {
            clusters: given.count("clusters")?,
            iterations_max: given.count("iterations_max")?,
            seed: given.seed,
        })
    },
    make_legacy: Some(|given| {
        Ok(Algorithm::KMeans {
            clusters: given.count("clusters")?,
            iterations_max: given.count("iterations_max")?,
            seed: given.seed,
        })
    }),
};

pub(super) static GAUSSIAN_MIXTURE: AlgorithmInfo = AlgorithmInfo {
    name: "gaussian_mixture",
    parameters: &[
        ("components", 1.0),
        ("iterations_max", 100.0),
        ("tolerance", 1e-3),
        ("reg_covar", 1e-6),
        ("sample_rows", 20_000.0),
    ],
    string_parameters: &[],
    aliases: &[
        ("n_components", "components"),
        ("max_iter", "iterations_max"),
        ("tol", "tolerance"),
    ],
    output: Output::Anomaly,
    progress: "fitting",
    make: |given| {
        Ok(Algorithm::Mixture(MixtureSettings {
            components: given.count("components")?,
            iterations_max: given.count("iterations_max")?,
            tolerance: given.number("tolerance"),
            reg_covar: given.number("reg_covar"),
            sample_rows: given.count("sample_rows")?,
            seed: given.seed,
        }))
    },
    make_legacy: None,
};

type Constructor = fn(&Hyperparameters) -> Result<Algorithm>;

impl Algorithm {
    /// Builds an algorithm by name, with defaults for omitted hyperparameters.
    ///
    /// # Errors
    /// [`Error::UnknownAlgorithm`], [`Error::UnknownParameter`], [`Error::NotInteger`], and errors from [`Algorithm::check`].
    pub fn from_name(name: &str, parameters: &BTreeMap<String, f64>, seed: u64) -> Result<Self> {
        Self::build(name, parameters, &BTreeMap::new(), seed, |info| info.make)
    }

    /// Like [`Algorithm::from_name`], with string hyperparameters such as `objective`.
    ///
    /// # Errors
    /// As [`Algorithm::from_name`], and [`Error::Setting`] for an invalid string value.
    pub fn from_parameters(
        name: &str,
        numbers: &BTreeMap<String, f64>,
        strings: &BTreeMap<String, String>,
        seed: u64,
    ) -> Result<Self> {
        Self::build(name, numbers, strings, seed, |info| info.make)
    }

    /// Like [`Algorithm::from_name`], for a cluster that has 0.1 nodes.
    ///
    /// # Errors
    /// As [`Algorithm::from_name`].
    pub fn from_name_legacy(name: &str, parameters: &BTreeMap<String, f64>, seed: u64) -> Result<Self> {
        let make = |info: &AlgorithmInfo| info.make_legacy.unwrap_or(info.make);
        Self::build(name, parameters, &BTreeMap::new(), seed, make)
    }

    fn build(
        name: &str,
        numbers: &BTreeMap<String, f64>,
        strings: &BTreeMap<String, String>,
        seed: u64,
        make: fn(&AlgorithmInfo) -> Constructor,
    ) -> Result<Self> {
        let info = ALGORITHMS.iter().find(|info| info.name == name);
        let info = info.ok_or_else(|| Error::UnknownAlgorithm {
            name: name.to_owned(),
            known: ALGORITHMS.map(|info| info.name).join(", "),
        })?;
        let algorithm = make(info)(&Hyperparameters::resolve(info, numbers, strings, seed)?)?;
        algorithm.check()?;
        Ok(algorithm)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::boosting::objective::Objective;

    fn to_map(parameters: &[(&str, f64)]) -> BTreeMap<String, f64> {
        let owned = |(name, value): &(&str, f64)| ((*name).to_owned(), *value);
        parameters.iter().map(owned).collect()
    }

    #[test]
    fn every_algorithm_builds_by_name_and_maps_back_to_its_entry() {
        for info in ALGORITHMS {
            let algorithm = Algorithm::from_name(info.name, &BTreeMap::new(), 7).unwrap();
            assert!(std::ptr::eq(algorithm.info(), info), "{}", info.name);
        }
    }

    #[test]
    fn unknown_algorithm_error_lists_the_known_ones() {
        let error = Algorithm::from_name("gradient_magic", &BTreeMap::new(), 0).unwrap_err();
        let error = error.to_string();
        assert!(
            error.contains("gradient_magic") && error.contains("logistic_regression"),
            "{error}"
        );
    }

    #[test]
    fn an_unknown_parameter_is_named() {
        let error = Algorithm::from_name("k_means", &to_map(&[("depth_max", 3.0)]), 0);
        let expected = Error::UnknownParameter {
            algorithm: "k_means",
            name: "depth_max".to_owned(),
        };
        assert_eq!(error, Err(expected));
    }

    #[test]
    fn parameter_aliases_are_accepted_and_duplicates_rejected() {
        let boosted =
            |parameters: &[(&str, f64)]| Algorithm::from_name("gradient_boosting", &to_map(parameters), 0);
        let ours = boosted(&[("n_estimators", 7.0), ("learning_rate", 0.3), ("max_depth", 0.0)]);
        let others = boosted(&[("num_iterations", 7.0), ("eta", 0.3), ("max_depth", -1.0)]);
        assert_eq!(ours, others);
        assert!(ours.is_ok());
        let clusters = |name: &str| Algorithm::from_name("k_means", &to_map(&[(name, 3.0)]), 0).unwrap();
        assert_eq!(clusters("n_clusters"), clusters("clusters"));
        let twice = boosted(&[("eta", 0.3), ("learning_rate", 0.3)]).unwrap_err();
        let expected = "learning_rate is 0.3: is given twice, under two of its names";
        assert_eq!(twice.to_string(), expected);
    }

    #[test]
    fn objective_aliases_and_dependent_parameters_are_validated() {
        let boosted = |numbers: &[(&str, f64)], strings: &[(&str, &str)]| {
            let owned = |(name, word): &(&str, &str)| ((*name).to_owned(), (*word).to_owned());
            let strings = strings.iter().map(owned).collect();
            Algorithm::from_parameters("gradient_boosting", &to_map(numbers), &strings, 0)
        };
        let objective_of =
            |numbers: &[(&str, f64)], word: (&str, &str)| match boosted(numbers, &[word]).unwrap() {
                Algorithm::GrownTrees { settings, .. } => (settings.objective, settings.l1),
                other => panic!("{other:?}"),
            };
        let quantile = (Objective::Quantile { share: 0.25 }, 0.0);
        assert_eq!(
            objective_of(&[("alpha", 0.25)], ("objective", "quantile")),
            quantile
        );
        assert_eq!(
            objective_of(&[("quantile_alpha", 0.25)], ("app", "reg:quantileerror")),
            quantile
        );
        assert_eq!(
            objective_of(&[("alpha", 0.25)], ("loss", "mae")),
            (Objective::Absolute, 0.25)
        );
        let softmax = (Objective::Softmax { classes: 5 }, 0.0);
        assert_eq!(
            objective_of(&[("num_class", 5.0)], ("objective", "multi:softprob")),
            softmax
        );
        let error = |numbers, strings| boosted(numbers, strings).unwrap_err().to_string();
        let messages = [
            error(&[], &[("objective", "quantil")]),
            error(&[], &[("objective", "multiclass")]),
            error(&[("num_class", 3.0)], &[]),
            error(&[("quantile", 1.5)], &[("objective", "quantile")]),
            error(&[("objective", 3.0)], &[]),
            error(&[], &[("learning_rate", "high")]),
            error(&[], &[("objectiv", "mae")]),
            error(&[], &[("objective", "lambdarank")]),
            error(&[], &[("group", "search")]),
            error(&[], &[("objective", "mae"), ("loss", "mae")]),
        ];
        let names = "must be one of binary, multiclass, regression, regression_l1, quantile, poisson, tweedie, lambdarank";
        let expected = [
            format!("objective is quantil: {names}"),
            "num_class is 1: must be from 2 to 1000 with objective=multiclass".to_owned(),
            "num_class is 3: needs objective=multiclass".to_owned(),
            "quantile is 1.5: must be between 0 and 1".to_owned(),
            format!("objective is 3: {names}"),
            "learning_rate is high: must be a number".to_owned(),
            "gradient_boosting has no parameter `objectiv`".to_owned(),
            "group_column is not given: objective=lambdarank needs the column that identifies queries"
                .to_owned(),
            "group_column is search: needs objective=lambdarank".to_owned(),
            "objective is mae: is given twice, under two of its names".to_owned(),
        ];
        assert_eq!(messages, expected);
    }

    #[test]
    fn count_must_be_an_integer_in_range() {
        let tree = |depth: f64| Algorithm::from_name("decision_tree", &to_map(&[("depth_max", depth)]), 0);
        assert!(tree(2.5).is_err());
        assert!(tree(0.0).is_err());
        assert!(tree(4.0).is_ok());
    }
}
