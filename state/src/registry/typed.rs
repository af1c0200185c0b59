//! What an imported model takes and returns, beyond numbers and strings, and what its score means.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::value::DataType;

/// The name of the score. A column with this name takes its place in results.
pub const PREDICTION: &str = "prediction";

/// The types and meaning of a model's inputs and outputs, as recorded from the original object.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct TypedSignature {
    /// The inputs that are timestamps, dates or 64-bit integers, by name. The others are floats or strings.
    #[n(0)]
    pub inputs: BTreeMap<String, DataType>,
    /// The tensors whose elements are inputs.
    #[n(1)]
    pub tensors: Vec<TensorShape>,
    /// The outputs that keep their type.
    #[n(2)]
    pub columns: Vec<OutputField>,
    /// The meaning of `prediction`.
    #[n(3)]
    pub score: Score,
    /// The names of the inference parameters.
    #[n(4)]
    pub parameters: Vec<String>,
    /// Whether the outputs depend on the clock or on randomness, so that their values are not verified.
    #[n(5)]
    pub is_nondeterministic: bool,
    /// The layout of MLflow's response, as JSON; empty unless the model came from MLflow.
    #[n(6)]
    pub mlflow_response: String,
    /// What was ambiguous at registration.
    #[n(7)]
    pub warnings: Vec<String>,
    /// The inputs that a request may omit, which is the same as null.
    #[n(8)]
    pub optional_inputs: Vec<String>,
    /// `Some(true)` if the user chose the score or stated its meaning. Requires cluster version 5.
    #[n(9)]
    pub is_score_declared: Option<bool>,
}

/// The shape of one row of a tensor.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct TensorShape {
    /// Empty for a model's only, unnamed tensor.
    #[n(0)]
    pub name: String,
    /// The size of each dimension after the rows.
    #[n(1)]
    pub shape: Vec<u64>,
}

/// An output that keeps its type.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct OutputField {
    #[n(0)]
    pub name: String,
    /// A tensor is a list of its elements, in row-major order.
    #[n(1)]
    pub data_type: DataType,
    /// The shape of a tensor's row; empty for a scalar, and for a list whose length varies.
    #[n(2)]
    pub shape: Vec<u64>,
}

/// Which output is the score, and what it means.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Score {
    /// What kind of number it is.
    #[n(0)]
    pub meaning: ScoreMeaning,
    /// The output or class; empty if there is no choice.
    #[n(1)]
    pub name: String,
    /// All classes in order, or all outputs that could be the score.
    #[n(2)]
    pub choices: Vec<String>,
}

/// What kind of number a score is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
#[cbor(index_only)]
pub enum ScoreMeaning {
    /// A number about which nothing more is known.
    #[default]
    #[n(0)]
    Unspecified,
    /// The probability of a class.
    #[n(1)]
    Probability,
    /// A number that is not a probability.
    #[n(2)]
    Value,
    /// The index of the most probable class.
    #[n(3)]
    ClassIndex,
    /// The first of several outputs, none of which was chosen.
    #[n(4)]
    FirstOutput,
    /// The model returns no score.
    #[n(5)]
    Absent,
}

impl ScoreMeaning {
    /// The meaning as a phrase that follows "`prediction` is".
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Unspecified => "a number",
            Self::Probability => "a probability",
            Self::Value => "a value that is not a probability",
            Self::ClassIndex => "the index of a class",
            Self::FirstOutput => "the first of several outputs",
            Self::Absent => "not a score",
        }
    }
}

impl Score {
    /// How the meaning is known to change if `next` replaces this score. It names no classes, which may be PII.
    pub fn change_to(&self, next: &Self) -> Option<String> {
        use ScoreMeaning::{Absent, ClassIndex, FirstOutput, Probability, Unspecified, Value};
        let is_same_output = same_name(&self.name, &next.name);
        let is_compatible = match (self.meaning, next.meaning) {
            (old, new) if old == new => true,
            (Unspecified, Probability | Value) | (Probability | Value, Unspecified) => true,
            (FirstOutput, Unspecified | Probability | Value)
            | (Unspecified | Probability | Value, FirstOutput) => is_same_output,
            (Unspecified | Probability | Value | ClassIndex | FirstOutput | Absent, _) => false,
        };
        if !is_compatible {
            let old = self.meaning.describe();
            let new = next.meaning.describe();
            return Some(format!("`{PREDICTION}` is {new} instead of {old}"));
        }
        let mut classes = self.choices.iter().zip(&next.choices);
        if self.meaning == ClassIndex && classes.any(|(old, new)| !same_name(old, new)) {
            return Some(format!(
                "the class indexes in `{PREDICTION}` refer to other classes"
            ));
        }
        let is_displaced = !is_same_output && next.choices.iter().any(|it| same_name(it, &self.name));
        is_displaced.then(|| format!("`{PREDICTION}` refers to another class or output"))
    }
}

/// Libraries spell the same binary label as `1`, `1.0` or `True`.
fn same_name(one: &str, other: &str) -> bool {
    fn canonical(name: &str) -> &str {
        match name {
            "True" | "true" => "1",
            "False" | "false" => "0",
            name => name.strip_suffix(".0").unwrap_or(name),
        }
    }
    canonical(one) == canonical(other)
}

#[cfg(test)]
mod tests {
    use super::ScoreMeaning::{Absent, ClassIndex, FirstOutput, Probability, Unspecified, Value};
    use super::*;

    fn score(meaning: ScoreMeaning, name: &str, choices: &[&str]) -> Score {
        Score {
            meaning,
            name: name.to_owned(),
            choices: choices.iter().map(|it| (*it).to_owned()).collect(),
        }
    }

    #[test]
    fn only_a_known_change_of_meaning_is_reported() {
        let positive = score(Probability, "1", &["0", "1"]);
        let classes = score(ClassIndex, "", &["a", "b", "c"]);
        let low = score(FirstOutput, "low", &["low", "high"]);
        for (old, new, changes) in [
            (&positive, score(Probability, "True", &["False", "True"]), false),
            (&positive, score(Probability, "fraud", &["clean", "fraud"]), false),
            (&positive, score(Unspecified, "", &[]), false),
            (&positive, score(Probability, "0.0", &["0.0", "1.0"]), true),
            (&positive, score(FirstOutput, "0", &["0", "1"]), true),
            (&positive, score(Value, "", &[]), true),
            (&positive, score(Absent, "", &[]), true),
            (&positive, classes.clone(), true),
            (&classes, score(ClassIndex, "", &["a", "b", "c", "d"]), false),
            (&classes, score(ClassIndex, "", &["a", "aa", "b", "c"]), true),
            (&low, score(Value, "low", &["low", "high"]), false),
            (&low, score(FirstOutput, "high", &["high", "low"]), true),
            (&low, score(Unspecified, "", &[]), true),
        ] {
            assert_eq!(old.change_to(&new).is_some(), changes, "{old:?} to {new:?}");
        }
    }
}
