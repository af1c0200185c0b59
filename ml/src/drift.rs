//! Drift statistics over proportions, raw samples and reference profile counts.
//!
//! Names and definitions follow Evidently and SciPy, so that results are comparable: natural logarithms, the Jensen-Shannon
//! *distance*, and Evidently's filling of empty bins. The tests hold golden values.
//!
//! Invariant: all functions are deterministic and stateless.

pub mod binning;
pub mod distance;
pub mod kolmogorov;
pub mod proportion;
pub mod sample;
pub mod score;
