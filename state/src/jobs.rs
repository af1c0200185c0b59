//! Jobs: training sets, the jobs that build and use them, and the pipelines that start jobs.
//!
//! For example, a [`pipeline`] builds a new version of a [`dataset`], and submits a training [`job`]. The leader of the job's group claims it
//! with a new epoch and commits checkpoints, so the next leader can resume it, and the steps of an earlier one are rejected.

pub mod build_filter;
pub mod custom_job;
pub mod dataset;
pub mod job;
pub mod pipeline;
pub mod replay;
