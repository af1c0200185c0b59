//! The parts of the state machine that every area shares: requests, responses, changes and the cluster version.
//!
//! For example, a [`request`] carries a command and an ID. Planning reads the group through a [`state_reader`], and returns a [`decision`]:
//! an [`output`] or a [`rejection`], and each [`change`] to apply. A retry with the same ID gets the stored response.

pub mod change;
pub mod clock;
pub mod combined;
pub mod decision;
pub mod dry_run;
pub mod expiry;
pub mod output;
pub(crate) mod packed;
pub mod planted;
pub mod rejection;
pub mod request;
pub mod state_reader;
pub mod validation;
pub mod version;
