//! Plans deletion, erasure, residency, skipped entries, upgrades and the audit log; see [`covey_state::governance`].

pub(crate) mod audit;
pub(crate) mod deletion;
pub(crate) mod erase;
pub(crate) mod erase_until;
pub(crate) mod lifecycle;
pub(crate) mod residency;
pub(crate) mod skip;
pub(crate) mod upgrade;
