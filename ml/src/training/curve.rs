//! The learning curve: the loss after each training step.

use serde::{Deserialize, Serialize};

use crate::boosting::coordinator::Round;

/// The losses after each step: a round of trees, an evaluation of an objective, or a round of a clustering.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Curve {
    /// Training loss.
    pub learnt: Vec<f64>,
    /// Held-out loss, if any rows are held out.
    pub held_out: Vec<f64>,
}

impl Curve {
    /// The curve of a tree ensemble.
    pub(super) fn from_rounds(rounds: &[Round]) -> Curve {
        // Averaged trees have no per-round loss.
        let train_losses = rounds.iter().map(|round| round.learnt_loss);
        let is_known = rounds.iter().any(|round| round.learnt_loss != 0.0);
        Curve {
            learnt: if is_known { train_losses.collect() } else { Vec::new() },
            held_out: rounds.iter().filter_map(|round| round.loss).collect(),
        }
    }

    /// Whether the curve has no points.
    pub fn is_empty(&self) -> bool {
        self.learnt.is_empty() && self.held_out.is_empty()
    }
}
