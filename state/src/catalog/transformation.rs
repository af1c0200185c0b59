//! Transformations: features that a service computes from its other features with SQL expressions.
//!
//! The log stores an expression as a syntax tree, so its meaning does not depend on any release's parser. This is not a query
//! engine: an expression sees one row.
//!
//! Invariants: a well-typed expression cannot fail, and undefined results (division by zero, overflow) are null; the same inputs
//! give the same bits on every machine, online and in training sets.

pub(super) mod calendar;
mod compute;
mod float32;
mod formula;
mod function;
mod json;
mod lists;
mod signature;
mod strings;

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::value::Value;

pub use calendar::{TimeUnit, is_time_zone, parse_utc};
pub use float32::Float32Features;
pub use formula::Formula;
pub use function::Function;
pub use json::is_json_path;

/// Maximum number of transformations per service.
pub const TRANSFORMATIONS_MAX: usize = 200;
/// Maximum nesting depth of an expression.
pub const DEPTH_MAX: usize = 64;
/// Maximum length of a string result, in bytes; a longer one is null.
pub const TEXT_BYTES_MAX: usize = 1_024;

/// A feature that is computed from others.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct Transformation {
    /// The feature's name in vectors and in model signatures.
    #[n(0)]
    pub name: String,
    /// The source text.
    #[n(1)]
    pub text: String,
    /// The parsed expression.
    #[n(2)]
    pub expression: Expression,
    /// Whether the expression was rewritten to compare float32 features with constants at float32 precision.
    #[cbor(n(3), skip_if = "std::ops::Not::not")]
    #[serde(skip)]
    pub is_rounded: bool,
}

/// An expression with unresolved names.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum Expression {
    /// A value.
    #[n(0)]
    Constant(#[n(0)] Value),
    /// A feature, by its name in vectors.
    #[n(1)]
    Feature(#[n(0)] String),
    /// The row's as-of time.
    #[n(2)]
    Now,
    /// An operator or a function with its arguments.
    #[n(3)]
    Call(#[n(0)] Function, #[n(1)] Vec<Expression>),
}

impl Expression {
    /// The expression with other names for its features.
    #[must_use]
    pub fn renamed(&self, rename: &dyn Fn(&str) -> String) -> Self {
        match self {
            Self::Feature(name) => Self::Feature(rename(name)),
            Self::Call(function, arguments) => {
                Self::Call(*function, arguments.iter().map(|it| it.renamed(rename)).collect())
            }
            Self::Constant(_) | Self::Now => self.clone(),
        }
    }

    /// Whether it calls a function that release 0.2 lacks.
    pub(crate) fn needs_v3(&self) -> bool {
        matches!(self, Self::Call(function, arguments) if function.needs_v3() || arguments.iter().any(Self::needs_v3))
    }

    /// Whether it calls a function that release 0.4 lacks.
    pub(crate) fn needs_v5(&self) -> bool {
        matches!(self, Self::Call(function, arguments) if function.needs_v5() || arguments.iter().any(Self::needs_v5))
    }

    /// The names of the features that it reads.
    pub fn features(&self) -> BTreeSet<&str> {
        match self {
            Self::Constant(_) | Self::Now => BTreeSet::new(),
            Self::Feature(name) => BTreeSet::from([name.as_str()]),
            Self::Call(_, arguments) => arguments.iter().flat_map(Self::features).collect(),
        }
    }
}
