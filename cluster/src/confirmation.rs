//! Evidence that a leader still leads and that a replica is current, which reads depend on.

pub(crate) mod freshness;
pub(crate) mod leadership;
pub(crate) mod quorum_acks;
pub(crate) mod round;
