//! The condition that selects the examples among the rows of a spine view.

use minicbor::{Decode, Encode};

use crate::catalog::transformation::Expression;

/// A boolean expression over the join keys and columns of a row. It is stored as a tree, so that a rebuild does not depend on a parser.
#[derive(Debug, Clone, Encode, Decode)]
pub struct ExampleFilter {
    /// The source text.
    #[n(0)]
    pub text: String,
    /// The parsed text, in which `now()` is the example's time.
    #[n(1)]
    pub expression: Expression,
}

impl PartialEq for ExampleFilter {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for ExampleFilter {}
