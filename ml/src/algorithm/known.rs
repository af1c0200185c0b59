//! The catalog of algorithms, with their hyperparameters. Defaults match the common libraries.
//!
//! A new algorithm needs an entry here, an [`Algorithm`] variant with range checks, and a fitting implementation.

mod boosted;
mod forest;
mod given;
mod objective;

use std::collections::BTreeMap;

use super::{Algorithm, Output};
use crate::error::{Error, Result};

pub(super) use boosted::{GRADIENT_BOOSTING, GRADIENT_BOOSTING_REGRESSION};
pub(super) use forest::{DECISION_TREE, RANDOM_FOREST};
use given::Settings;

/// The static description of an algorithm.
#[derive(Debug)]
pub struct Known {
    /// The name in jobs, messages and metrics.
    pub name: &'static str,
    /// Numeric hyperparameters and their defaults.
    pub parameters: &'static [(&'static str, f64)],
    /// String hyperparameters.
    pub words: &'static [Word],
    /// Pairs of an alias and its canonical hyperparameter name.
    pub aliases: &'static [(&'static str, &'static str)],
    /// How to interpret its predictions.
    pub output: Output,
    /// The unit in which its progress is reported.
    pub progress: &'static str,
    make: Make,
    /// The constructor used while a cluster has 0.1 nodes, if it differs.
    make_before: Option<Make>,
}

/// A string hyperparameter.
#[derive(Debug, Clone, Copy)]
pub struct Word {
    /// Its name.
    pub name: &'static str,
    /// The default value.
    pub default: &'static str,
    /// Pairs of an accepted value and its canonical form.
    pub one_of: &'static [(&'static str, &'static str)],
    /// Describes the accepted values, for error messages.
    pub expected: &'static str,
}

/// All algorithms.
pub static ALGORITHMS: [&Known; 8] = [
    &LOGISTIC_REGRESSION,
    &LINEAR_REGRESSION,
    &GRADIENT_BOOSTING,
    &GRADIENT_BOOSTING_REGRESSION,
    &DECISION_TREE,
    &RANDOM_FOREST,
    &NAIVE_BAYES,
    &K_MEANS,
];

pub(super) static LOGISTIC_REGRESSION: Known = Known {
    name: "logistic_regression",
    parameters: &[("c", 1.0), ("iterations_max", 100.0)],
    words: &[],
    aliases: &[("C", "c"), ("max_iter", "iterations_max")],
    output: Output::Probability,
    progress: "iterations",
    make: |given| {
        Ok(Algorithm::LogisticRegression {
            c: given.number("c"),
            iterations_max: given.count("iterations_max")?,
        })
    },
    make_before: None,
};

pub(super) static LINEAR_REGRESSION: Known = Known {
    name: "linear_regression",
    parameters: &[("l2", 0.0)],
    words: &[],
    aliases: &[("alpha", "l2"), ("reg_lambda", "l2")],
    output: Output::Number,
    progress: "fitting",
    make: |given| {
        let l2 = given.number("l2");
        Ok(Algorithm::LinearRegression { l2 })
    },
    make_before: None,
};

pub(super) static NAIVE_BAYES: Known = Known {
    name: "naive_bayes",
    parameters: &[("variance_smoothing", 1e-9)],
    words: &[],
    aliases: &[("var_smoothing", "variance_smoothing")],
    output: Output::Probability,
    progress: "fitting",
    make: |given| {
        let variance_smoothing = given.number("variance_smoothing");
        Ok(Algorithm::Bayes { variance_smoothing })
    },
    make_before: Some(|given| {
        let variance_smoothing = given.number("variance_smoothing");
        Ok(Algorithm::NaiveBayes { variance_smoothing })
    }),
};

pub(super) static K_MEANS: Known = Known {
    name: "k_means",
    parameters: &[("clusters", 8.0), ("iterations_max", 100.0)],
    words: &[],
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
    make_before: Some(|given| {
        Ok(Algorithm::KMeans {
            clusters: given.count("clusters")?,
            iterations_max: given.count("iterations_max")?,
            seed: given.seed,
        })
    }),
};

type Make = fn(&Settings) -> Result<Algorithm>;

impl Algorithm {
    /// Builds an algorithm by name, with defaults for omitted hyperparameters.
    ///
    /// # Errors
    /// [`Error::UnknownAlgorithm`], [`Error::UnknownParameter`], [`Error::NotWhole`], and errors from [`Algorithm::check`].
    pub fn named(name: &str, given: &BTreeMap<String, f64>, seed: u64) -> Result<Self> {
        Self::made(name, (given, &BTreeMap::new()), seed, |known| known.make)
    }

    /// Like [`Algorithm::named`], with string hyperparameters such as `objective`.
    ///
    /// # Errors
    /// As [`Algorithm::named`], and [`Error::Setting`] for an invalid string value.
    pub fn worded(
        name: &str,
        numbers: &BTreeMap<String, f64>,
        words: &BTreeMap<String, String>,
        seed: u64,
    ) -> Result<Self> {
        Self::made(name, (numbers, words), seed, |known| known.make)
    }

    /// Like [`Algorithm::named`], for a cluster that has 0.1 nodes.
    ///
    /// # Errors
    /// As [`Algorithm::named`].
    pub fn named_before(name: &str, given: &BTreeMap<String, f64>, seed: u64) -> Result<Self> {
        let make = |known: &Known| known.make_before.unwrap_or(known.make);
        Self::made(name, (given, &BTreeMap::new()), seed, make)
    }

    fn made(
        name: &str,
        (numbers, words): (&BTreeMap<String, f64>, &BTreeMap<String, String>),
        seed: u64,
        make: fn(&Known) -> Make,
    ) -> Result<Self> {
        let known = ALGORITHMS.iter().find(|known| known.name == name);
        let known = known.ok_or_else(|| Error::UnknownAlgorithm {
            name: name.to_owned(),
            known: ALGORITHMS.map(|known| known.name).join(", "),
        })?;
        let algorithm = make(known)(&Settings::of(known, numbers, words, seed)?)?;
        algorithm.check()?;
        Ok(algorithm)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::boosting::objective::Objective;

    fn given(parameters: &[(&str, f64)]) -> BTreeMap<String, f64> {
        let owned = |(name, value): &(&str, f64)| ((*name).to_owned(), *value);
        parameters.iter().map(owned).collect()
    }

    #[test]
    fn every_algorithm_is_made_by_its_name_and_knows_its_own_row() {
        for known in ALGORITHMS {
            let algorithm = Algorithm::named(known.name, &BTreeMap::new(), 7).unwrap();
            assert!(std::ptr::eq(algorithm.known(), known), "{}", known.name);
        }
    }

    #[test]
    fn an_unknown_algorithm_is_refused_with_the_known_ones() {
        let refused = Algorithm::named("gradient_magic", &BTreeMap::new(), 0).unwrap_err();
        let refused = refused.to_string();
        assert!(
            refused.contains("gradient_magic") && refused.contains("logistic_regression"),
            "{refused}"
        );
    }

    #[test]
    fn an_unknown_parameter_is_named() {
        let refused = Algorithm::named("k_means", &given(&[("depth_max", 3.0)]), 0);
        let expected = Error::UnknownParameter {
            algorithm: "k_means",
            name: "depth_max".to_owned(),
        };
        assert_eq!(refused, Err(expected));
    }

    #[test]
    fn a_parameter_has_the_names_of_several_libraries_and_is_given_once() {
        let boosted =
            |parameters: &[(&str, f64)]| Algorithm::named("gradient_boosting", &given(parameters), 0);
        let ours = boosted(&[("n_estimators", 7.0), ("learning_rate", 0.3), ("max_depth", 0.0)]);
        let others = boosted(&[("num_iterations", 7.0), ("eta", 0.3), ("max_depth", -1.0)]);
        assert_eq!(ours, others);
        assert!(ours.is_ok());
        let clusters = |name: &str| Algorithm::named("k_means", &given(&[(name, 3.0)]), 0).unwrap();
        assert_eq!(clusters("n_clusters"), clusters("clusters"));
        let twice = boosted(&[("eta", 0.3), ("learning_rate", 0.3)]).unwrap_err();
        let expected = "learning_rate is 0.3: is given twice, under two of its names";
        assert_eq!(twice.to_string(), expected);
    }

    #[test]
    fn an_objective_has_the_names_of_several_libraries_and_its_own_parameters() {
        let boosted = |numbers: &[(&str, f64)], words: &[(&str, &str)]| {
            let owned = |(name, word): &(&str, &str)| ((*name).to_owned(), (*word).to_owned());
            let words = words.iter().map(owned).collect();
            Algorithm::worded("gradient_boosting", &given(numbers), &words, 0)
        };
        let learns = |numbers: &[(&str, f64)], word: (&str, &str)| match boosted(numbers, &[word]).unwrap() {
            Algorithm::GrownTrees { settings, .. } => (settings.objective, settings.l1),
            other => panic!("{other:?}"),
        };
        let quantile = (Objective::Quantile { share: 0.25 }, 0.0);
        assert_eq!(learns(&[("alpha", 0.25)], ("objective", "quantile")), quantile);
        assert_eq!(
            learns(&[("quantile_alpha", 0.25)], ("app", "reg:quantileerror")),
            quantile
        );
        assert_eq!(
            learns(&[("alpha", 0.25)], ("loss", "mae")),
            (Objective::Absolute, 0.25)
        );
        let softmax = (Objective::Softmax { classes: 5 }, 0.0);
        assert_eq!(
            learns(&[("num_class", 5.0)], ("objective", "multi:softprob")),
            softmax
        );
        let refused = |numbers, words| boosted(numbers, words).unwrap_err().to_string();
        let messages = [
            refused(&[], &[("objective", "quantil")]),
            refused(&[], &[("objective", "multiclass")]),
            refused(&[("num_class", 3.0)], &[]),
            refused(&[("quantile", 1.5)], &[("objective", "quantile")]),
            refused(&[("objective", 3.0)], &[]),
            refused(&[], &[("learning_rate", "high")]),
            refused(&[], &[("objectiv", "mae")]),
            refused(&[], &[("objective", "lambdarank")]),
            refused(&[], &[("group", "search")]),
            refused(&[], &[("objective", "mae"), ("loss", "mae")]),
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
            "group_column is not given: objective=lambdarank needs the column that identifies queries".to_owned(),
            "group_column is search: needs objective=lambdarank".to_owned(),
            "objective is mae: is given twice, under two of its names".to_owned(),
        ];
        assert_eq!(messages, expected);
    }

    #[test]
    fn a_count_must_be_whole_and_in_range() {
        let tree = |depth: f64| Algorithm::named("decision_tree", &given(&[("depth_max", depth)]), 0);
        assert!(tree(2.5).is_err());
        assert!(tree(0.0).is_err());
        assert!(tree(4.0).is_ok());
    }
}
