//! Plans training sets, jobs and pipelines; see [`covey_state::jobs`].

pub(crate) mod dataset;
pub(crate) mod export;
pub(crate) mod job;
pub(crate) mod pipeline;
