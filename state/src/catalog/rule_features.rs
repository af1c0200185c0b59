//! The features that a deployment's *rules*, its outputs and retrieval, read from a service revision of their own (`docs/internals/design/serving.md`).
//!
//! For example, a model reads `cards__spend` over 30 days, and a rule reads it after the window was shortened. One read then returns both,
//! the second as `cards__spend#rules`.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};

use crate::catalog::revision::ServiceRef;

/// Ends the name of a rule's feature if the model's service has another feature with that name. No declared name has it.
pub const SUFFIX: &str = "#rules";

/// The service that a deployment's rules read.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RulesService {
    #[n(0)]
    pub name: String,
    /// Set in every stored deployment. A declaration without one pins the current definitions.
    #[n(1)]
    pub revision: Option<u64>,
}

/// The features that are read together with those of a model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleFeatures {
    pub service: RulesService,
    /// The names that the rules read. Those that the service lacks are scores, or features of the model's service.
    pub names: BTreeSet<String>,
}

impl RulesService {
    pub fn reference(&self) -> ServiceRef<'_> {
        ServiceRef {
            revision: self.revision,
            ..ServiceRef::current(&self.name)
        }
    }
}

/// The name of a served or logged feature in the service that declares it.
pub fn declared_name(column: &str) -> &str {
    column.strip_suffix(SUFFIX).unwrap_or(column)
}
