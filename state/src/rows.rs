//! Stored rows: how they arrive, how history and windows are stored, and how they are read.
//!
//! For example, a pushed payment passes the view's [`checks`] or becomes a [`dead_letter`]. It then updates the card's current row and
//! joins its [`history`], whose older rows are packed by column into a [`block`]. A time range with many rows also has a [`tile`], a
//! partial aggregate, so that a [`read`] of a 30-day sum combines a few tiles with the rows at the window's edges.

pub mod backdate;
pub mod block;
pub mod checks;
pub mod columnar_push;
pub mod count;
pub mod dead_letter;
pub mod derivation;
pub mod dropped;
pub mod event;
pub mod event_rules;
pub mod history;
pub mod last_copies;
pub mod marks;
mod partial_push;
pub mod read;
pub mod sequence_claim;
pub mod source;
pub mod suppression;
pub mod tie_rank;
pub mod tile;
