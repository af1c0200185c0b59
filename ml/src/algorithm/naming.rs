//! What an algorithm learns when its label column turns out to hold texts: the classes with these names.

use super::{Algorithm, GROWN_LEAVES_MAX};
use crate::boosting::objective::Objective;
use crate::boosting::settings::{Ensemble, Settings};
use crate::classes;
use crate::error::{Error, Result};

impl Algorithm {
    /// The names of its classes; none if these are numbers.
    pub fn classes(&self) -> &[String] {
        match self {
            Algorithm::Named { classes, .. } => classes,
            Algorithm::Tried { algorithm, .. } | Algorithm::Dated { algorithm, .. } => algorithm.classes(),
            _ => &[],
        }
    }

    /// The same for any rows, if it is tried out or dated: what a model says of itself.
    pub(crate) fn untried(&self) -> &Algorithm {
        match self {
            Algorithm::Tried { algorithm, .. } | Algorithm::Dated { algorithm, .. } => algorithm.untried(),
            other => other,
        }
    }

    /// The same for classes with these names.
    ///
    /// # Errors
    /// [`Error::Setting`] if it learns numbers, or another number of classes was set, and what [`Algorithm::check`] refuses.
    pub(crate) fn naming(self, classes: Vec<String>) -> Result<Algorithm> {
        let mut algorithm = match self {
            Algorithm::Tried { algorithm, fold } => {
                let algorithm = Box::new(algorithm.naming(classes)?);
                return Ok(Algorithm::Tried { algorithm, fold });
            }
            Algorithm::Dated { algorithm, latest } => {
                let algorithm = Box::new(algorithm.naming(classes)?);
                return Ok(Algorithm::Dated { algorithm, latest });
            }
            other => other,
        };
        match &mut algorithm {
            Algorithm::LogisticRegression { .. } | Algorithm::Bayes { .. } => {}
            Algorithm::GrownTrees { settings, .. } => tell_apart(settings, classes.len() as u32)?,
            other => return Err(learns_numbers(other)),
        }
        let named = Algorithm::Named {
            algorithm: Box::new(algorithm),
            classes,
        };
        named.check()?;
        Ok(named)
    }
}

fn learns_numbers(algorithm: &Algorithm) -> Error {
    Error::Setting {
        name: "label",
        value: format!("a column of texts, and the algorithm {}", algorithm.known().name),
        expected: "texts are classes; choose gradient_boosting, random_forest, decision_tree, logistic_regression or naive_bayes, \
                   or a label of numbers",
    }
}

/// Has trees learn so many classes.
fn tell_apart(settings: &mut Settings, classes: u32) -> Result<()> {
    settings.objective = match settings.objective {
        Objective::Logistic if classes == 2 => Objective::Logistic,
        Objective::Logistic => Objective::Softmax { classes },
        Objective::Softmax { classes: set } if set == classes => Objective::Softmax { classes },
        Objective::Softmax { classes: set } => {
            return Err(Error::Setting {
                name: "num_class",
                value: format!("{set}, and there are {classes} different labels"),
                expected: "leave it and the objective out for a label column of texts",
            });
        }
        _ => {
            return Err(Error::Setting {
                name: "objective",
                value: "one for numbers, and the label a column of texts".to_owned(),
                expected: "leave it out to learn classes",
            });
        }
    };
    if let Ensemble::Averaged { .. } = settings.ensemble {
        // As many leaves as all trees together may have.
        let trees = settings.rounds * settings.objective.outputs() as u32;
        settings.leaves_max = settings.leaves_max.min(GROWN_LEAVES_MAX / trees.max(1)).max(2);
    }
    Ok(())
}

/// Refuses names that do not fit the algorithm.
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
