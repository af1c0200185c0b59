//! Derives views from stored streams (`docs/internals/design/ingestion.md`); see also [`covey_state::rows::derivation`].
//!
//! A push, the [`outbox`] and a [`backfill`] all do the same: they read events from the stream's groups, and send their versions to the
//! groups of each view. What they send depends only on what they read, so they need no coordination to be correct.
//!
//! Invariant: all I/O goes through [`Groups`], and no decision depends on the wall clock, on randomness or on the order of a hash map.
//! So the simulator runs the same code as a node, and a seed reproduces a run.

pub mod backfill;
mod catalog;
mod derive;
pub mod erased;
mod error;
pub mod events;
pub mod expiry;
mod groups;
pub mod joins;
pub mod outbox;
mod projection;

pub use catalog::{Catalog, source_of, stored};
pub use error::Error;
pub use events::{StreamEvent, read_some};
pub use groups::{Applied, Call, Groups, Scan};
pub use projection::Projection;
