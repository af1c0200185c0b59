//! Deployment outputs: named expressions that turn a prediction and its features into results, such as a decision and its reason
//! codes.
//!
//! Invariant: the version of a list of outputs depends on their names, codes and syntax trees, and on nothing else.

mod program;

use minicbor::{Decode, Encode};
use sha2::{Digest as _, Sha256};

use crate::catalog::transformation::Transformation;

pub use program::{OutputColumn, Program, Scope};

/// Maximum number of outputs per deployment.
pub const OUTPUTS_MAX: usize = 32;
/// Maximum number of rules per output.
pub const RULES_MAX: usize = 100;
/// The column with the version of the outputs.
pub const VERSION_COLUMN: &str = "outputs_version";
/// The input that is true if the deployment's fallback made the prediction.
pub const IS_FALLBACK: &str = "is_fallback";
/// The names of other columns of responses, batch results and prediction log exports.
pub const RESERVED_NAMES: [&str; 16] = [
    "answered_by",
    "created_time",
    "event_time",
    "id",
    IS_FALLBACK,
    "label",
    "label_source",
    "model",
    "model_version",
    VERSION_COLUMN,
    "predicted_class",
    "prediction",
    "probabilities",
    "reason",
    "values",
    "version",
];
/// The prefix of an output's column in the prediction log.
const LOGGED_PREFIX: &str = "covey.output:";
/// Replaces a comma in the name of a logged output's source. No feature name contains it.
const ESCAPED_COMMA: &str = "\u{1f}";

/// A value that a deployment computes for each prediction.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub enum Output {
    /// The value of an expression.
    #[n(0)]
    Expression(#[n(0)] Transformation),
    /// The codes of the rules whose condition is true, in their order.
    #[n(1)]
    Rules {
        #[n(0)]
        name: String,
        /// The conditions, each named by its code.
        #[n(1)]
        rules: Vec<Transformation>,
    },
}

impl Output {
    /// Its name in responses and in the prediction log.
    pub fn name(&self) -> &str {
        match self {
            Self::Expression(expression) => &expression.name,
            Self::Rules { name, .. } => name,
        }
    }

    /// Its expression, or the conditions of its rules.
    pub fn expressions(&self) -> &[Transformation] {
        match self {
            Self::Expression(expression) => std::slice::from_ref(expression),
            Self::Rules { rules, .. } => rules,
        }
    }

    /// The names that it reads, possibly with repetitions.
    pub fn inputs(&self) -> impl Iterator<Item = &str> {
        self.expressions().iter().flat_map(|it| it.expression.features())
    }
}

/// The version of these outputs, as 16 hexadecimal digits. Reformatting an expression does not change it.
pub fn version(outputs: &[Output]) -> String {
    let mut bytes = Vec::new();
    for output in outputs {
        let expressions = output.expressions().iter();
        let trees: Vec<_> = expressions.map(|it| (&it.name, &it.expression)).collect();
        let has_rules = matches!(output, Output::Rules { .. });
        minicbor::encode((output.name(), has_rules, trees), &mut bytes)
            .expect("writing to a Vec cannot fail");
    }
    hex::encode(&Sha256::digest(&bytes)[..8])
}

/// The name of an output's column in the prediction log. It includes the features that the output derives from, so that PII can be
/// masked after the definition has changed.
pub fn logged_name(name: &str, sources: &[String]) -> String {
    let sources: Vec<String> = sources.iter().map(|it| it.replace(',', ESCAPED_COMMA)).collect();
    format!("{LOGGED_PREFIX}{name}:{}", sources.join(","))
}

/// The version of the outputs in a result that has only a model's typed columns.
pub const NO_EXPRESSIONS: &str = "none";

/// The output and its sources, if this is a result of [`logged_name`].
pub fn parse_logged_name(column: &str) -> Option<(&str, impl Iterator<Item = String>)> {
    let (name, sources) = column.strip_prefix(LOGGED_PREFIX)?.split_once(':')?;
    let sources = sources.split(',').filter(|source| !source.is_empty());
    Some((name, sources.map(|it| it.replace(ESCAPED_COMMA, ","))))
}

#[cfg(test)]
mod tests;
