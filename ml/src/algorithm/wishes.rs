//! Monotone constraints and class weights, specified by feature and class name.
//!
//! Invariant: after the first pass over the rows they are resolved to positional tree settings and discarded, so a model does not
//! depend on how they were written.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Algorithm, Output};
use crate::boosting::settings::{Monotone, Settings, above_zero};
use crate::error::{Error, Result};
use crate::feature::{FeatureKind, FeatureSpec};

/// A job's unresolved constraints and class weights. Empty by default.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Wishes {
    monotone: BTreeMap<String, Monotone>,
    class_weight: ClassWeight,
}

/// Per-class sample weights.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
enum ClassWeight {
    #[default]
    Equal,
    /// Every class gets the same total weight.
    Balanced,
    /// Unlisted classes have weight 1.
    Named(BTreeMap<String, f64>),
}

/// A class name and its row count, if known.
pub(crate) type Class = (String, Option<u64>);

const MONOTONE: &str = "monotone_constraints";
const CLASS_WEIGHT: &str = "class_weight";

impl Wishes {
    /// Parses `amount:1,age:-1`, and `balanced` or `fraud:5,ok:1`. Python dict syntax is also accepted.
    pub(super) fn read(monotone: &str, class_weight: &str) -> Result<Wishes> {
        let direction = |(name, value): (String, f64)| match value {
            1.0 => Ok((name, Monotone::Rising)),
            -1.0 => Ok((name, Monotone::Falling)),
            0.0 => Ok((name, Monotone::Free)),
            _ => Err(unreadable(MONOTONE, monotone)),
        };
        let monotone_of = pairs(MONOTONE, monotone)?.into_iter().map(direction);
        Ok(Wishes {
            monotone: monotone_of.collect::<Result<_>>()?,
            class_weight: match class_weight {
                "" => ClassWeight::Equal,
                "balanced" => ClassWeight::Balanced,
                named => {
                    let named = pairs(CLASS_WEIGHT, named)?;
                    named
                        .iter()
                        .try_for_each(|(_, weight)| above_zero(CLASS_WEIGHT, *weight))?;
                    ClassWeight::Named(named.into_iter().collect())
                }
            },
        })
    }

    /// Wraps the algorithm, unless there is nothing to resolve.
    pub(super) fn of(self, algorithm: Algorithm) -> Algorithm {
        if self == Wishes::default() {
            return algorithm;
        }
        Algorithm::Wishing {
            algorithm: Box::new(algorithm),
            wishes: self,
        }
    }

    /// One direction per feature; empty if unconstrained.
    fn directions(&self, features: &[FeatureSpec]) -> Result<Vec<Monotone>> {
        let is_number = |feature: &&FeatureSpec| feature.kind == FeatureKind::Numeric;
        let numbers = features.iter().filter(is_number);
        let numbers: Vec<&str> = numbers.map(|feature| feature.name.as_str()).collect();
        if let Some(other) = self
            .monotone
            .keys()
            .find(|name| !numbers.contains(&name.as_str()))
        {
            return Err(Error::Setting {
                name: MONOTONE,
                value: format!(
                    "for `{other}`, but the numeric features are {}",
                    numbers.join(", ")
                ),
                expected: "must name some of these",
            });
        }
        let direction = |feature: &FeatureSpec| self.monotone.get(&feature.name).copied();
        let directions = features
            .iter()
            .map(|feature| direction(feature).unwrap_or(Monotone::Free));
        Ok(if self.monotone.is_empty() {
            Vec::new()
        } else {
            directions.collect()
        })
    }

    /// One weight per class; empty if unweighted.
    fn weights(&self, classes: &[Class]) -> Result<Vec<f64>> {
        let names = || classes.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>();
        match &self.class_weight {
            ClassWeight::Equal => Ok(Vec::new()),
            ClassWeight::Named(weights) => {
                if let Some(other) = weights.keys().find(|name| !names().contains(&name.as_str())) {
                    return Err(Error::Setting {
                        name: CLASS_WEIGHT,
                        value: format!("for `{other}`, but the classes are {}", names().join(", ")),
                        expected: "must name some of these",
                    });
                }
                let weight = |(name, _): &Class| weights.get(name).copied().unwrap_or(1.0);
                Ok(classes.iter().map(weight).collect())
            }
            ClassWeight::Balanced => {
                let counts: Option<Vec<u64>> = classes.iter().map(|(_, rows)| *rows).collect();
                let counts = counts.ok_or(Error::Setting {
                    name: CLASS_WEIGHT,
                    value: "balanced".to_owned(),
                    expected: "needs two classes or a string label column; otherwise name the classes, as in 0:1,1:2,2:5",
                })?;
                let even = counts.iter().sum::<u64>() as f64 / counts.len() as f64;
                Ok(counts.iter().map(|rows| even / (*rows).max(1) as f64).collect())
            }
        }
    }
}

impl Algorithm {
    /// Rejects constraints on unknown features.
    ///
    /// # Errors
    /// [`Error::Setting`] with the name of the feature.
    pub fn check_wishes(&self, features: &[FeatureSpec]) -> Result<()> {
        match self {
            Algorithm::Wishing { wishes, .. } => wishes.directions(features).map(drop),
            Algorithm::Tried { algorithm, .. } | Algorithm::Dated { algorithm, .. } => {
                algorithm.check_wishes(features)
            }
            _ => Ok(()),
        }
    }

    /// Resolves constraints and class weights into the tree settings.
    ///
    /// # Errors
    /// [`Error::Setting`] if a class does not exist, or its row count is needed but unknown.
    pub(crate) fn granted(self, features: &[FeatureSpec], classes: &[Class]) -> Result<Algorithm> {
        match self {
            Algorithm::Tried { algorithm, fold } => Ok(Algorithm::Tried {
                algorithm: Box::new(algorithm.granted(features, classes)?),
                fold,
            }),
            Algorithm::Dated { algorithm, latest } => Ok(Algorithm::Dated {
                algorithm: Box::new(algorithm.granted(features, classes)?),
                latest,
            }),
            Algorithm::Wishing {
                mut algorithm,
                wishes,
            } => {
                if let Some(settings) = algorithm.trees_mut() {
                    settings.monotone = wishes.directions(features)?;
                    let weights = wishes.weights(classes)?;
                    if !weights.is_empty() {
                        settings.class_weights = weights;
                    }
                }
                Ok(*algorithm)
            }
            other => Ok(other),
        }
    }

    /// The classes for numeric labels. Row counts are known only for binary labels.
    pub(crate) fn numbered_classes(&self, counted: [u64; 2]) -> Vec<Class> {
        let rows = |class: u32| match self.output() {
            Output::Probability => counted.get(class as usize).copied(),
            Output::Number | Output::Cluster | Output::Class => None,
        };
        let classes = match self.plain() {
            Algorithm::GrownTrees { settings, .. } => settings.objective.classes(),
            _ => 0,
        };
        (0..classes)
            .map(|class| (class.to_string(), rows(class)))
            .collect()
    }

    /// The settings of its trees, if it grows any.
    pub(super) fn trees_mut(&mut self) -> Option<&mut Settings> {
        match self {
            Algorithm::GrownTrees { settings, .. } => Some(settings),
            Algorithm::Tried { algorithm, .. }
            | Algorithm::Named { algorithm, .. }
            | Algorithm::Dated { algorithm, .. }
            | Algorithm::Wishing { algorithm, .. } => algorithm.trees_mut(),
            _ => None,
        }
    }
}

/// Parses `a:1,b:2`.
fn pairs(setting: &'static str, text: &str) -> Result<Vec<(String, f64)>> {
    let text = text.trim().trim_start_matches('{').trim_end_matches('}');
    if text.trim().is_empty() {
        return Ok(Vec::new());
    }
    let pair = |part: &str| {
        let (name, number) = part
            .rsplit_once([':', '='])
            .ok_or_else(|| unreadable(setting, part))?;
        let name = name.trim().trim_matches(['"', '\'']).to_owned();
        let number = number.trim().parse().map_err(|_| unreadable(setting, part))?;
        Ok((name, number))
    };
    text.split(',').map(pair).collect()
}

fn unreadable(name: &'static str, value: &str) -> Error {
    Error::Setting {
        name,
        value: value.trim().to_owned(),
        expected: match name {
            MONOTONE => "must be features with 1 for increasing or -1 for decreasing, as in amount:1,age:-1",
            _ => "must be balanced, or classes with their weights, as in fraud:5,ok:1",
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wishing(words: &[(&str, &str)]) -> Result<Algorithm> {
        let owned = |(name, word): &(&str, &str)| ((*name).to_owned(), (*word).to_owned());
        let words = words.iter().map(owned).collect();
        Algorithm::worded("gradient_boosting", &BTreeMap::new(), &words, 0)
    }

    fn settings(algorithm: Algorithm) -> (Vec<Monotone>, Vec<f64>) {
        match algorithm {
            Algorithm::GrownTrees { settings, .. } => (settings.monotone, settings.class_weights),
            other => panic!("{other:?}"),
        }
    }

    fn features() -> [FeatureSpec; 3] {
        [
            FeatureSpec::numeric("age"),
            FeatureSpec::categorical("town"),
            FeatureSpec::numeric("amount"),
        ]
    }

    #[test]
    fn features_and_classes_are_named_and_become_settings() {
        let classes = [("fraud".to_owned(), Some(10)), ("ok".to_owned(), Some(90))];
        let granted = |words: &[(&str, &str)]| {
            let algorithm = wishing(words).unwrap();
            algorithm.check_wishes(&features()).unwrap();
            settings(algorithm.granted(&features(), &classes).unwrap())
        };
        let (free, rising, falling) = (Monotone::Free, Monotone::Rising, Monotone::Falling);
        assert_eq!(granted(&[]), (vec![], vec![]));
        assert_eq!(
            granted(&[
                ("monotone_constraints", "{'amount': 1, 'age': -1}"),
                ("class_weight", "fraud:5")
            ]),
            (vec![falling, free, rising], vec![5.0, 1.0])
        );
        let (_, balanced) = granted(&[("class_weight", "balanced")]);
        assert_eq!(balanced, [5.0, 50.0 / 90.0]);
    }

    #[test]
    fn wishes_for_what_there_is_not_are_refused_by_name() {
        let refused = |words: &[(&str, &str)]| wishing(words).unwrap_err().to_string();
        assert_eq!(
            refused(&[("monotone_constraints", "amount:2")]),
            "monotone_constraints is amount:2: must be features with 1 for increasing or -1 for decreasing, as in amount:1,age:-1"
        );
        assert!(refused(&[("class_weight", "much")]).contains("must be balanced, or classes"));
        assert!(refused(&[("class_weight", "fraud:-1")]).contains("must be above 0"));
        let unknown = wishing(&[("monotone_constraints", "town:1")]).unwrap();
        let refused = unknown.check_wishes(&features()).unwrap_err().to_string();
        assert!(
            refused.contains("`town`") && refused.contains("age, amount"),
            "{refused}"
        );
        let uncounted = [("0".to_owned(), None), ("1".to_owned(), None)];
        let balanced = wishing(&[("class_weight", "balanced")]).unwrap();
        assert!(balanced.granted(&features(), &uncounted).is_err());
        let unknown = wishing(&[("class_weight", "fraud:2")]).unwrap();
        let refused = unknown.granted(&features(), &uncounted).unwrap_err().to_string();
        assert!(
            refused.contains("`fraud`") && refused.contains("0, 1"),
            "{refused}"
        );
    }
}
