//! Join keys that a transformation of request features supplies, such as `lower(email)` or the weekday of `now()`.
//!
//! Invariant: such a key is computed before any view is read, and equals the transformation's value in the vector.

use std::sync::Arc;

use covey_state::catalog::RequestFeature;
use covey_state::catalog::transformation::Formula;

use super::{ServicePlan, ViewPlan};

/// A join key of a [`ViewPlan`] that is computed.
#[derive(Debug, Clone, PartialEq)]
pub struct ComputedKey {
    /// Its position among the view's keys.
    pub position: usize,
    pub formula: Arc<Formula>,
    /// The formula's inputs, in its order.
    pub inputs: Vec<RequestFeature>,
}

impl ViewPlan {
    /// How the join key at this position is computed, if it is.
    pub fn computed_key(&self, position: usize) -> Option<&ComputedKey> {
        self.computed_keys.iter().find(|it| it.position == position)
    }

    /// The names of the request features that its join keys are computed from.
    pub fn key_inputs(&self) -> impl Iterator<Item = &String> {
        self.computed_keys.iter().flat_map(|it| &it.formula.inputs)
    }
}

impl ServicePlan {
    /// Connects the join keys that are named like a transformation to it.
    pub(super) fn resolve_computed_keys(&mut self) {
        let request = |name: &String| self.request.iter().find(|it| it.name == *name).cloned();
        for view in &mut self.views {
            for (position, key) in view.keys.iter().enumerate() {
                let mut formulas = self.computed.iter().map(|it| &it.formula);
                if let Some(formula) = formulas.find(|it| it.name == key.name)
                    && let Some(inputs) = formula.inputs.iter().map(request).collect()
                {
                    view.computed_keys.push(ComputedKey {
                        position,
                        formula: Arc::clone(formula),
                        inputs,
                    });
                }
            }
        }
    }
}
