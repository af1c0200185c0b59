//! Operations on a deployment as a whole: approvals, rollbacks, its description and its health.

pub(crate) mod approval;
pub(crate) mod description;
pub(crate) mod health;
pub(crate) mod repository;
pub(crate) mod rollback;
