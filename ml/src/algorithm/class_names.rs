//! Adapts an algorithm to a string label column, whose values are class names.

use super::{Algorithm, GROWN_LEAVES_MAX};
use crate::boosting::objective::Objective;
use crate::boosting::settings::{Ensemble, Settings};
use crate::classes;
use crate::error::{Error, Result};

impl Algorithm {
    /// The class names; empty for numeric labels.
    pub fn classes(&self) -> &[String] {
        match self {
            Algorithm::Named { classes, .. } => classes,
            Algorithm::Tried { algorithm, .. }
            | Algorithm::Gapped { algorithm, .. }
            | Algorithm::Dated { algorithm, .. }
            | Algorithm::Sampled { algorithm, .. }
            | Algorithm::Tested { algorithm, .. } => algorithm.classes(),
            _ => &[],
        }
    }

    /// The algorithm without its fold and holdout wrappers, as recorded in a model.
    pub(crate) fn without_holdout(&self) -> &Algorithm {
        match self {
            Algorithm::Tried { algorithm, .. }
            | Algorithm::Gapped { algorithm, .. }
            | Algorithm::Dated { algorithm, .. }
            | Algorithm::Sampled { algorithm, .. }
            | Algorithm::Tested { algorithm, .. } => algorithm.without_holdout(),
            other => other,
        }
    }

    /// Adapts the algorithm to these class names.
    ///
    /// # Errors
    /// [`Error::Setting`] if it needs numeric labels or a different class count was set, and errors from [`Algorithm::check`].
    pub(crate) fn with_class_names(self, classes: Vec<String>) -> Result<Algorithm> {
        let mut algorithm = match self {
            Algorithm::Tried { algorithm, fold } => {
                let algorithm = Box::new(algorithm.with_class_names(classes)?);
                return Ok(Algorithm::Tried { algorithm, fold });
            }
            Algorithm::Gapped { algorithm, gap } => {
                let algorithm = Box::new(algorithm.with_class_names(classes)?);
                return Ok(Algorithm::Gapped { algorithm, gap });
            }
            Algorithm::Dated { algorithm, latest } => {
                let algorithm = Box::new(algorithm.with_class_names(classes)?);
                return Ok(Algorithm::Dated { algorithm, latest });
            }
            Algorithm::Tested { algorithm, split } => {
                let algorithm = Box::new(algorithm.with_class_names(classes)?);
                return Ok(Algorithm::Tested { algorithm, split });
            }
            Algorithm::Sampled { .. } => {
                return Err(Error::Setting {
                    name: "label",
                    value: "a string column".to_owned(),
                    expected: "must be boolean, or 0 and 1, with negative sampling",
                });
            }
            other => other,
        };
        match &mut algorithm {
            Algorithm::LogisticRegression { .. } | Algorithm::Bayes { .. } => {}
            Algorithm::GrownTrees { settings, .. } => set_class_count(settings, classes.len() as u32)?,
            other => return Err(string_label_error(other)),
        }
        let named = Algorithm::Named {
            algorithm: Box::new(algorithm),
            classes,
        };
        named.check()?;
        Ok(named)
    }
}

fn string_label_error(algorithm: &Algorithm) -> Error {
    Error::Setting {
        name: "label",
        value: format!("a string column, but the algorithm is {}", algorithm.info().name),
        expected: "strings are classes; choose gradient_boosting, random_forest, decision_tree, logistic_regression or naive_bayes, \
                   or a numeric label",
    }
}

/// Sets the tree objective for `classes` classes.
fn set_class_count(settings: &mut Settings, classes: u32) -> Result<()> {
    settings.objective = match settings.objective {
        Objective::Logistic if classes == 2 => Objective::Logistic,
        Objective::Logistic => Objective::Softmax { classes },
        Objective::Softmax { classes: set } if set == classes => Objective::Softmax { classes },
        Objective::Softmax { classes: set } => {
            return Err(Error::Setting {
                name: "num_class",
                value: format!("{set}, but there are {classes} different labels"),
                expected: "omit it and the objective for a string label column",
            });
        }
        _ => {
            return Err(Error::Setting {
                name: "objective",
                value: "numeric, but the label is a string column".to_owned(),
                expected: "omit it to train a classifier",
            });
        }
    };
    if let Ensemble::Averaged { .. } = settings.ensemble {
        // Stay within the model-wide leaf limit.
        let trees = settings.rounds * settings.objective.outputs() as u32;
        settings.leaves_max = settings.leaves_max.min(GROWN_LEAVES_MAX / trees.max(1)).max(2);
    }
    Ok(())
}

/// Rejects class names that do not match the algorithm.
pub(super) fn check(algorithm: &Algorithm, names: &[String]) -> Result<()> {
    algorithm.check()?;
    classes::check(names)?;
    match algorithm {
        Algorithm::GrownTrees { settings, .. } if settings.objective.classes() as usize != names.len() => {
            Err(Error::Shape {
                what: "list of classes",
                expected: settings.objective.classes() as usize,
                actual: names.len(),
            })
        }
        _ => Ok(()),
    }
}
