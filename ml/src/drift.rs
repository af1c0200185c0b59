//! Drift statistics over proportions, raw samples and reference profile counts.
//!
//! Names and definitions follow Evidently and SciPy, so that results are comparable: natural logarithms, the Jensen-Shannon
//! *distance*, and Evidently's filling of empty bins. The tests hold golden values.
//!
//! `score` decides whether a window has drifted, from the tests in `evidence` over the cells of `table`.
//!
//! Invariant: all functions are deterministic and stateless.

pub mod binning;
pub mod distance;
pub mod effect;
pub mod evidence;
pub mod histogram;
pub mod kolmogorov;
mod mean;
pub mod proportion;
mod raw;
pub mod reference;
pub mod sample;
pub mod score;
mod share;
mod table;
