//! Transformations: features that a service computes from its other ones, written as expressions of SQL.
//!
//! The log holds an expression as a tree, so what it means does not depend on the parser of any release. This is not a query engine: an
//! expression sees one row.
//!
//! Invariants: an expression whose types fit cannot fail, and what has no value (a division by zero, an overflow) is null; the same
//! inputs give the same bits on every machine, online and in training sets.

mod calendar;
mod compute;
mod formula;
mod function;
mod signature;

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::value::Value;

pub use formula::Formula;
pub use function::Function;

/// The most transformations of a service.
pub const TRANSFORMATIONS_MAX: usize = 200;
/// The most operations of an expression that lie in each other.
pub const DEPTH_MAX: usize = 64;
/// The longest text that a transformation gives, in bytes; a longer one is null.
pub const TEXT_BYTES_MAX: usize = 1_024;

/// A feature that is computed from others.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct Transformation {
    /// The feature's name in vectors and in model signatures.
    #[n(0)]
    pub name: String,
    /// The expression as it was written.
    #[n(1)]
    pub text: String,
    /// What the text says.
    #[n(2)]
    pub expression: Expression,
}

/// An expression whose names are not looked up yet.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum Expression {
    /// A value.
    #[n(0)]
    Constant(#[n(0)] Value),
    /// A feature, by its name in vectors.
    #[n(1)]
    Feature(#[n(0)] String),
    /// The moment as of which the row is read.
    #[n(2)]
    Now,
    /// An operator or a function with its arguments.
    #[n(3)]
    Call(#[n(0)] Function, #[n(1)] Vec<Expression>),
}

impl Expression {
    /// The names of the features that it reads.
    pub fn features(&self) -> BTreeSet<&str> {
        match self {
            Self::Constant(_) | Self::Now => BTreeSet::new(),
            Self::Feature(name) => BTreeSet::from([name.as_str()]),
            Self::Call(_, arguments) => arguments.iter().flat_map(Self::features).collect(),
        }
    }
}
