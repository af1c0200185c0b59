//! Rejects neural network layers in builds without the `neural` feature.

use super::layer_table::is_layer;
use super::message::Node;
use super::operator::{Compute, Place, unsupported};
use super::tensor::Done;

pub(super) fn read(node: &Node<'_>, _: &Place<'_>) -> Done<Option<Compute>> {
    if !is_layer(node) {
        return Ok(None);
    }
    unsupported(format!(
        "{} (rebuild Covey with the Cargo feature `neural`)",
        node.operator
    ))
}
