//! Plans deployments and rollouts; see [`covey_state::serving`].

pub(crate) mod comparison;
pub(crate) mod deployment;
