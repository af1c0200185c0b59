//! Ensembles: several models served as one deployment.
//!
//! The deployment's primary model is always a member, and handles rows that are not routed to another model. All members read
//! their inputs from the same features.
//!
//! Invariants (see `plan/deployment/ensemble.rs`): an ensemble has at most [`MEMBERS_MAX`] other models; each has its own weight,
//! value or input, so every row has exactly one route.

use std::fmt;

use minicbor::{Decode, Encode};

use crate::serving::deployment::Target;
use crate::value::Value;

/// Maximum number of models besides the primary.
pub const MEMBERS_MAX: usize = 64;

/// A model in a deployment.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Member {
    /// The model's name.
    #[n(0)]
    pub model: String,
    /// Which version of it.
    #[n(1)]
    pub target: Target,
}

/// Formats as `fraud@champion` for an alias, `fraud/3` for a version.
impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.target {
            Target::Alias(alias) => write!(f, "{}@{alias}", self.model),
            Target::Version(version) => write!(f, "{}/{version}", self.model),
        }
    }
}

/// A model that runs first, and whose prediction is an input to the others.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Step {
    /// The input name for its prediction, or for its [vector](crate::registry::embedding).
    #[n(0)]
    pub input: String,
    /// The model.
    #[n(1)]
    pub member: Member,
}

/// A feature value and the model that handles matching rows.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Case {
    #[n(0)]
    pub value: Value,
    /// The model.
    #[n(1)]
    pub member: Member,
}

impl Case {
    /// Whether it handles rows with this value. Numbers are compared across types.
    pub fn matches(&self, value: &Value) -> bool {
        if self.value.data_type() == value.data_type() {
            return self.value == *value;
        }
        self.value.as_input().is_some() && self.value.as_input() == value.as_input()
    }
}

/// A model that is part of an average.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct WeightedMember {
    /// The model.
    #[n(0)]
    pub member: Member,
    /// The weight of its prediction.
    #[n(1)]
    pub weight: f64,
}

/// Which models score a row after the steps.
#[derive(Debug, Clone, PartialEq, Default, Encode, Decode)]
pub enum EnsembleStrategy {
    /// The primary model scores every row.
    #[n(0)]
    #[default]
    Own,
    /// Routes by feature value. Rows with an unlisted or null value go to the primary model.
    #[n(1)]
    Switch {
        /// The feature, or the name of a step's output.
        #[n(0)]
        feature: String,
        /// The values with dedicated models.
        #[n(1)]
        cases: Vec<Case>,
    },
    /// The weighted mean of all predictions.
    #[n(2)]
    Average {
        /// The primary model's weight.
        #[n(0)]
        weight: f64,
        /// The other models.
        #[n(1)]
        others: Vec<WeightedMember>,
    },
}

/// Used when the other models cannot respond in time.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub enum Fallback {
    /// Another model.
    #[n(0)]
    Model(#[n(0)] Member),
    /// This value, for every row.
    #[n(1)]
    Value(#[n(0)] f64),
}

/// How a deployment combines several models.
#[derive(Debug, Clone, PartialEq, Default, Encode, Decode)]
pub struct Ensemble {
    /// The feature service for all members; `None` to use the primary model's.
    #[n(0)]
    pub service: Option<String>,
    /// The models that run first, in this order.
    #[n(1)]
    pub steps: Vec<Step>,
    /// The models that run after them.
    #[n(2)]
    pub choice: EnsembleStrategy,
    /// Used when they cannot respond in time.
    #[n(3)]
    pub fallback: Option<Fallback>,
}

impl Ensemble {
    /// The other contributing models with their field paths, excluding the fallback.
    pub fn members(&self) -> Vec<(String, &Member)> {
        let steps = self.steps.iter().enumerate();
        let mut members: Vec<(String, &Member)> = steps
            .map(|(index, step)| (format!("ensemble.steps[{index}]"), &step.member))
            .collect();
        match &self.choice {
            EnsembleStrategy::Own => {}
            EnsembleStrategy::Switch { cases, .. } => members.extend(
                (cases.iter().enumerate())
                    .map(|(index, case)| (format!("ensemble.switch.cases[{index}]"), &case.member)),
            ),
            EnsembleStrategy::Average { others, .. } => members.extend(
                (others.iter().enumerate())
                    .map(|(index, other)| (format!("ensemble.average.others[{index}]"), &other.member)),
            ),
        }
        members
    }

    /// Whether it only names a feature service for the primary model.
    pub fn is_service_only(&self) -> bool {
        self.service.is_some() && self.fallback.is_none() && self.members().is_empty()
    }

    /// The fallback model, if any.
    pub const fn fallback_member(&self) -> Option<&Member> {
        match &self.fallback {
            Some(Fallback::Model(member)) => Some(member),
            Some(Fallback::Value(_)) | None => None,
        }
    }
}
