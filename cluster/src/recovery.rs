//! Brings back a group or a node that has lost its state, and fences the nodes that were declared lost.

pub(crate) mod fence;
pub mod probation;
pub mod replay;
pub mod restore;
pub mod salvage;
pub mod skip;
pub mod survey;
