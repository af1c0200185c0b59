//! Monotone constraints and class weights, specified by feature and class name.
//!
//! Invariant: after the first pass over the rows they are resolved to positional tree settings and discarded, so a model does not
//! depend on how they were written.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Algorithm, Output};
use crate::boosting::settings::{Monotone, Settings, check_positive};
use crate::error::{Error, Result};
use crate::feature::{FeatureKind, FeatureSpec};

/// A job's unresolved constraints and class weights. Empty by default.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct NamedConstraints {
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
    /// LightGBM's `is_unbalance`: the smaller of two classes gets the total weight of the larger. Requires cluster version 3.
    MatchMajority,
}

/// A class name and its row count, if known.
pub(crate) type Class = (String, Option<u64>);

const MONOTONE: &str = "monotone_constraints";
const CLASS_WEIGHT: &str = "class_weight";

impl NamedConstraints {
    /// Parses `amount:1,age:-1`, and `balanced` or `fraud:5,ok:1`. Python dict syntax is also accepted.
    pub(super) fn parse(monotone: &str, class_weight: &str) -> Result<NamedConstraints> {
        let direction = |(name, value): (String, f64)| match value {
            1.0 => Ok((name, Monotone::Rising)),
            -1.0 => Ok((name, Monotone::Falling)),
            0.0 => Ok((name, Monotone::Free)),
            _ => Err(syntax_error(MONOTONE, monotone)),
        };
        let directions = pairs(MONOTONE, monotone)?.into_iter().map(direction);
        Ok(NamedConstraints {
            monotone: directions.collect::<Result<_>>()?,
            class_weight: match class_weight {
                "" => ClassWeight::Equal,
                "balanced" => ClassWeight::Balanced,
                named => {
                    let named = pairs(CLASS_WEIGHT, named)?;
                    named
                        .iter()
                        .try_for_each(|(_, weight)| check_positive(CLASS_WEIGHT, *weight))?;
                    ClassWeight::Named(named.into_iter().collect())
                }
            },
        })
    }

    /// Replaces the class weights with those of LightGBM's `is_unbalance`.
    pub(super) fn match_majority(&mut self) {
        self.class_weight = ClassWeight::MatchMajority;
    }

    /// Wraps the algorithm, unless there is nothing to resolve.
    pub(super) fn attach(self, algorithm: Algorithm) -> Algorithm {
        if self == NamedConstraints::default() {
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
        Ok(if self.monotone.is_empty() { Vec::new() } else { directions.collect() })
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
            ClassWeight::MatchMajority => match classes {
                [(_, Some(negatives)), (_, Some(positives))] => {
                    let majority = *negatives.max(positives) as f64;
                    Ok(vec![majority / *negatives as f64, majority / *positives as f64])
                }
                _ => Err(Error::Setting {
                    name: "is_unbalance",
                    value: format!("set, but there are {} classes", classes.len()),
                    expected: "needs two classes; use class_weight=balanced",
                }),
            },
            ClassWeight::Balanced => {
                let counts: Option<Vec<u64>> = classes.iter().map(|(_, rows)| *rows).collect();
                let counts = counts.ok_or(Error::Setting {
                    name: CLASS_WEIGHT,
                    value: "balanced".to_owned(),
                    expected: "needs two classes or a string label column; otherwise name the classes, as in 0:1,1:2,2:5",
                })?;
                let mean_count = counts.iter().sum::<u64>() as f64 / counts.len() as f64;
                Ok(counts
                    .iter()
                    .map(|rows| mean_count / (*rows).max(1) as f64)
                    .collect())
            }
        }
    }
}

impl Algorithm {
    /// Rejects constraints on unknown features.
    ///
    /// # Errors
    /// [`Error::Setting`] with the name of the feature.
    pub fn check_constraints(&self, features: &[FeatureSpec]) -> Result<()> {
        match self {
            Algorithm::Wishing { wishes, .. } => wishes.directions(features).map(drop),
            Algorithm::Tried { algorithm, .. }
            | Algorithm::Gapped { algorithm, .. }
            | Algorithm::Dated { algorithm, .. }
            | Algorithm::Sampled { algorithm, .. }
            | Algorithm::Tested { algorithm, .. } => algorithm.check_constraints(features),
            _ => Ok(()),
        }
    }

    /// Resolves constraints and class weights into the tree settings.
    ///
    /// # Errors
    /// [`Error::Setting`] if a class does not exist, or its row count is needed but unknown.
    pub(crate) fn resolve_constraints(
        self,
        features: &[FeatureSpec],
        classes: &[Class],
    ) -> Result<Algorithm> {
        match self {
            Algorithm::Tried { algorithm, fold } => Ok(Algorithm::Tried {
                algorithm: Box::new(algorithm.resolve_constraints(features, classes)?),
                fold,
            }),
            Algorithm::Gapped { algorithm, gap } => Ok(Algorithm::Gapped {
                algorithm: Box::new(algorithm.resolve_constraints(features, classes)?),
                gap,
            }),
            Algorithm::Dated { algorithm, latest } => Ok(Algorithm::Dated {
                algorithm: Box::new(algorithm.resolve_constraints(features, classes)?),
                latest,
            }),
            Algorithm::Tested { algorithm, split } => Ok(Algorithm::Tested {
                algorithm: Box::new(algorithm.resolve_constraints(features, classes)?),
                split,
            }),
            Algorithm::Sampled { algorithm, sampling } => Ok(Algorithm::Sampled {
                algorithm: Box::new(algorithm.resolve_constraints(features, classes)?),
                sampling,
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
    pub(crate) fn numbered_classes(&self, counts: [u64; 2]) -> Vec<Class> {
        let rows = |class: u32| match self.output() {
            Output::Probability => counts.get(class as usize).copied(),
            Output::Number | Output::Cluster | Output::Class | Output::Anomaly => None,
        };
        let classes = match self.base() {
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
            | Algorithm::Gapped { algorithm, .. }
            | Algorithm::Dated { algorithm, .. }
            | Algorithm::Sampled { algorithm, .. }
            | Algorithm::Tested { algorithm, .. }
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
            .ok_or_else(|| syntax_error(setting, part))?;
        let name = name.trim().trim_matches(['"', '\'']).to_owned();
        let number = number.trim().parse().map_err(|_| syntax_error(setting, part))?;
        Ok((name, number))
    };
    text.split(',').map(pair).collect()
}

fn syntax_error(name: &'static str, value: &str) -> Error {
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

    fn constrained(strings: &[(&str, &str)]) -> Result<Algorithm> {
        let owned = |(name, word): &(&str, &str)| ((*name).to_owned(), (*word).to_owned());
        let strings = strings.iter().map(owned).collect();
        Algorithm::from_parameters("gradient_boosting", &BTreeMap::new(), &strings, 0)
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
    fn named_constraints_resolve_to_settings() {
        let classes = [("fraud".to_owned(), Some(10)), ("ok".to_owned(), Some(90))];
        let resolve = |strings: &[(&str, &str)]| {
            let algorithm = constrained(strings).unwrap();
            algorithm.check_constraints(&features()).unwrap();
            settings(algorithm.resolve_constraints(&features(), &classes).unwrap())
        };
        let free = Monotone::Free;
        let rising = Monotone::Rising;
        let falling = Monotone::Falling;
        assert_eq!(resolve(&[]), (vec![], vec![]));
        assert_eq!(
            resolve(&[
                ("monotone_constraints", "{'amount': 1, 'age': -1}"),
                ("class_weight", "fraud:5")
            ]),
            (vec![falling, free, rising], vec![5.0, 1.0])
        );
        let (_, balanced) = resolve(&[("class_weight", "balanced")]);
        assert_eq!(balanced, [5.0, 50.0 / 90.0]);
    }

    #[test]
    fn unknown_features_and_classes_are_rejected_by_name() {
        let error = |strings: &[(&str, &str)]| constrained(strings).unwrap_err().to_string();
        assert_eq!(
            error(&[("monotone_constraints", "amount:2")]),
            "monotone_constraints is amount:2: must be features with 1 for increasing or -1 for decreasing, as in amount:1,age:-1"
        );
        assert!(error(&[("class_weight", "much")]).contains("must be balanced, or classes"));
        assert!(error(&[("class_weight", "fraud:-1")]).contains("must be above 0"));
        let unknown = constrained(&[("monotone_constraints", "town:1")]).unwrap();
        let error = unknown.check_constraints(&features()).unwrap_err().to_string();
        assert!(
            error.contains("`town`") && error.contains("age, amount"),
            "{error}"
        );
        let uncounted = [("0".to_owned(), None), ("1".to_owned(), None)];
        let balanced = constrained(&[("class_weight", "balanced")]).unwrap();
        assert!(balanced.resolve_constraints(&features(), &uncounted).is_err());
        let unknown = constrained(&[("class_weight", "fraud:2")]).unwrap();
        let error = unknown
            .resolve_constraints(&features(), &uncounted)
            .unwrap_err()
            .to_string();
        assert!(error.contains("`fraud`") && error.contains("0, 1"), "{error}");
    }
}
