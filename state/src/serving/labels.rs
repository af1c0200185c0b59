//! Ground-truth labels: how they are submitted, and which label counts for a prediction.
//!
//! Invariant: [`LabelRule::effective`] is the only definition of a prediction's label. Live quality, rollouts, the export and
//! training sets all use it.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;

/// When a deployment's labels are complete, and what a missing label means.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct LabelPolicy {
    /// A prediction is mature once its event time is this old, in microseconds.
    #[n(0)]
    pub maturity_micros: i64,
    /// The label of a mature prediction that has received none.
    #[n(1)]
    pub default: Option<DefaultLabel>,
}

/// The default of a [`LabelPolicy`].
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub enum DefaultLabel {
    /// A finite number; 0 or 1 for a boolean.
    #[n(0)]
    Number(#[n(0)] f64),
    /// The name of one of the model's classes.
    #[n(1)]
    Class(#[n(0)] String),
}

// The state machine rejects NaN.
impl Eq for DefaultLabel {}

/// A label policy, evaluated at a point in time.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct LabelRule {
    /// The policy. Without one, every prediction is mature and there is no default.
    #[n(0)]
    pub policy: Option<LabelPolicy>,
    /// Predictions with an event time up to and including this are mature.
    #[n(1)]
    pub cutoff: Timestamp,
}

/// The label that counts for a prediction.
#[derive(Debug, Clone, PartialEq)]
pub struct EffectiveLabel {
    /// The submitted number. For a class name, its index among the classes of the version that made the prediction, or the
    /// number of those classes if the version does not have it.
    pub number: f64,
    /// The class name, if the label was given as one.
    pub class: Option<String>,
    /// Where it came from.
    pub source: LabelSource,
}

/// The origin of an [`EffectiveLabel`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LabelSource {
    /// The first label that arrived.
    Reported,
    /// A correction of an earlier label.
    Corrected,
    /// The default of the label policy.
    Default,
}

/// The labels of one command.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct LabelBatch {
    #[n(0)]
    pub deployment: String,
    /// Length of the time windows that outcomes are grouped by, in microseconds.
    #[n(1)]
    pub window_micros: i64,
    /// The labels, in the order in which they were submitted.
    #[n(2)]
    pub labels: Vec<SubmittedLabel>,
    /// Whether the labels replace earlier ones. Otherwise the first label of a prediction counts.
    #[n(3)]
    pub correct: bool,
}

/// A label for one prediction.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct SubmittedLabel {
    /// The prediction's id.
    #[n(0)]
    pub id: String,
    /// The label. For a class name, its index in the deployed model.
    #[n(1)]
    pub number: f64,
    /// The class name, if the label was given as one.
    #[n(2)]
    pub class: Option<String>,
    /// For a correction: the window start in the key of the earlier outcome, if `window_micros` does not yield it.
    #[n(3)]
    pub outcome_window: Option<Timestamp>,
}

impl SubmittedLabel {
    /// Whether it differs from a stored label. Names take precedence, because a class's index depends on the version.
    pub fn differs(&self, number: f64, class: Option<&String>) -> bool {
        match (&self.class, class) {
            (Some(name), Some(stored)) => name != stored,
            (_, _) => self.number != number,
        }
    }
}

impl LabelRule {
    /// The rule of a deployment without a policy.
    pub const NONE: Self = Self {
        policy: None,
        cutoff: Timestamp::MAX,
    };

    /// Evaluates a policy at `now`.
    pub fn new(policy: Option<&LabelPolicy>, now: Timestamp) -> Self {
        policy.map_or(Self::NONE, |policy| Self {
            policy: Some(policy.clone()),
            cutoff: now.plus_micros(policy.maturity_micros.saturating_neg()),
        })
    }

    /// Whether a prediction with this event time is mature.
    pub fn is_mature(&self, at: Timestamp) -> bool {
        at <= self.cutoff
    }

    /// The default label, if the policy has one.
    pub fn default_label(&self) -> Option<&DefaultLabel> {
        self.policy.as_ref()?.default.as_ref()
    }

    /// The label of a prediction with event time `at`. A received label always wins, even before maturity. `classes` are those of
    /// the version that made the prediction, and empty if it has none or was deleted. A default class that is not among them does
    /// not apply.
    pub fn effective(
        &self,
        received: Option<(&JoinedLabel, LabelSource)>,
        at: Timestamp,
        classes: &[String],
    ) -> Option<EffectiveLabel> {
        let position = |name: &String| classes.iter().position(|class| class == name);
        if let Some((label, source)) = received {
            let index = match &label.class {
                Some(name) if !classes.is_empty() => Some(position(name).unwrap_or(classes.len())),
                _ => None,
            };
            return Some(EffectiveLabel {
                number: index.map_or(label.label, |index| index as f64),
                class: label.class.clone(),
                source,
            });
        }
        if !self.is_mature(at) {
            return None;
        }
        let (number, class) = match self.default_label()? {
            DefaultLabel::Number(number) => (*number, None),
            DefaultLabel::Class(name) => class_label(name, classes)?,
        };
        Some(EffectiveLabel {
            number,
            class,
            source: LabelSource::Default,
        })
    }
}

impl LabelSource {
    /// Its name in exports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Reported => "reported",
            Self::Corrected => "corrected",
            Self::Default => "default",
        }
    }
}

/// The label for one of these classes: its number, and its name unless the names are numbers themselves.
pub fn class_label(name: &str, classes: &[String]) -> Option<(f64, Option<String>)> {
    let index = classes.iter().position(|class| class == name)?;
    Some(match class_values(classes) {
        Some(values) => (values[index], None),
        None => (index as f64, Some(name.to_owned())),
    })
}

/// The values of classes whose names are all numbers or booleans. Labels for such classes are these values, not indexes.
pub fn class_values(classes: &[String]) -> Option<Vec<f64>> {
    let value = |name: &String| match name.as_str() {
        "false" | "False" => Some(0.0),
        "true" | "True" => Some(1.0),
        number => number.parse().ok().filter(|value: &f64| value.is_finite()),
    };
    classes.iter().map(value).collect()
}

/// Maps numeric labels to class indexes.
#[derive(Debug, Clone, PartialEq)]
pub struct ClassIndex(Vec<f64>);

impl ClassIndex {
    /// The mapping for these classes. Without names, the classes are 0 and 1.
    pub fn new(classes: &[String]) -> Self {
        let indexes = || (0..classes.len().max(2)).map(|index| index as f64).collect();
        let values = class_values(classes).filter(|values| !values.is_empty());
        Self(values.unwrap_or_else(indexes))
    }

    /// The index of the class that a label stands for, if there is one. Of two classes, where one is 1 and the other is 0 or -1,
    /// both 0 and -1 stand for the other.
    pub fn get(&self, label: f64) -> Option<usize> {
        let is_negative = |value: &f64| [0.0, -1.0].contains(value);
        if self.0.len() == 2 && self.0.contains(&1.0) && is_negative(&label) {
            self.0.iter().position(is_negative)
        } else {
            self.0.iter().position(|value| *value == label)
        }
    }
}

/// A label joined to its prediction.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct JoinedLabel {
    /// The ground truth: 0 or 1 for classification, otherwise the value.
    #[n(0)]
    pub label: f64,
    /// The index of the entry that joined the two, so that a read as of an earlier index can leave the label out.
    #[n(1)]
    pub log_index: u64,
    /// The class name, if the label was given as one.
    #[n(2)]
    #[serde(skip)]
    pub class: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    /// Mature up to 70.
    fn rule(default: Option<DefaultLabel>) -> LabelRule {
        let policy = LabelPolicy {
            maturity_micros: 30,
            default,
        };
        LabelRule::new(Some(&policy), Timestamp::from_micros(100))
    }

    fn joined(label: f64, class: Option<&str>) -> JoinedLabel {
        JoinedLabel {
            label,
            log_index: 1,
            class: class.map(str::to_owned),
        }
    }

    #[test]
    fn default_applies_only_to_mature_predictions_without_a_label() {
        let with_default = rule(Some(DefaultLabel::Number(0.0)));
        let received = joined(1.0, None);
        let label = |rule: &LabelRule, received, at| {
            let label = rule.effective(received, Timestamp::from_micros(at), &[]);
            label.map(|label| (label.number, label.source))
        };
        assert_eq!(label(&with_default, None, 70), Some((0.0, LabelSource::Default)));
        assert_eq!(label(&with_default, None, 71), None);
        for at in [0, 99] {
            let found = label(&with_default, Some((&received, LabelSource::Reported)), at);
            assert_eq!(found, Some((1.0, LabelSource::Reported)));
        }
        assert_eq!(label(&rule(None), None, 0), None);
        assert_eq!(label(&LabelRule::NONE, None, 0), None);
        assert!(LabelRule::NONE.is_mature(Timestamp::MAX));
    }

    #[test]
    fn class_name_is_indexed_by_the_version_that_made_the_prediction() {
        let received = joined(2.0, Some("none"));
        let number = |classes: &[&str]| {
            let received = Some((&received, LabelSource::Reported));
            let label = LabelRule::NONE.effective(received, Timestamp::MIN, &names(classes));
            label.unwrap().number
        };
        assert_eq!(number(&["fraud", "none"]), 1.0);
        assert_eq!(number(&["a", "b", "c"]), 3.0, "an unknown class is indexed last");
        assert_eq!(number(&[]), 2.0, "the version was deleted");
    }

    #[test]
    fn default_class_must_be_a_class_of_the_version() {
        let number = |name: &str, classes: &[&str]| {
            let rule = rule(Some(DefaultLabel::Class(name.to_owned())));
            let label = rule.effective(None, Timestamp::MIN, &names(classes));
            label.map(|label| label.number)
        };
        assert_eq!(number("none", &["fraud", "none"]), Some(1.0));
        assert_eq!(number("20", &["10", "20", "30"]), Some(20.0));
        assert_eq!(number("nothing", &["fraud", "none"]), None);
    }

    #[test]
    fn labels_of_numeric_classes_are_values_and_others_are_indexes() {
        let index = |classes: &[&str], label| ClassIndex::new(&names(classes)).get(label);
        assert_eq!(index(&["10", "20", "30"], 20.0), Some(1));
        assert_eq!(index(&["10", "20", "30"], 1.0), None);
        assert_eq!(index(&["false", "true"], 1.0), Some(1));
        assert_eq!(index(&["a", "b", "c"], 2.0), Some(2));
        assert_eq!(index(&["a", "b", "c"], 0.5), None);
        assert_eq!((index(&[], 1.0), index(&[], 2.0)), (Some(1), None));
        assert_eq!((index(&[], -1.0), index(&["-1", "1"], 0.0)), (Some(0), Some(0)));
        assert_eq!(
            (index(&["1", "2"], -1.0), index(&["0", "1", "2"], -1.0)),
            (None, None)
        );
        assert_eq!(
            (index(&["-1", "0"], 0.0), index(&["-1", "0", "1"], 0.0)),
            (Some(1), Some(1))
        );
    }
}
