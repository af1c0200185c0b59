//! Scales deployments and assigns their replicas to nodes, on the control group's leader.

pub(crate) mod driver;
pub(crate) mod placement;
pub(crate) mod scaling;
