//! Drift statistics over proportions, raw samples and reference profile counts.
//!
//! Names and definitions follow Evidently and SciPy, so that results are comparable: natural logarithms, the Jensen-Shannon
//! *distance*, and Evidently's filling of empty bins. The tests hold golden values.
//!
//! `score` decides whether a window has drifted, from the tests in `evidence` over the cells of `table`. Real rows are not
//! independent, so `entities` reduces the sample size, and a change must also leave the range that `noise` has measured.
//!
//! Invariant: all functions are deterministic and stateless.

pub mod binning;
mod cells;
pub mod distance;
pub mod effect;
pub mod entities;
pub mod evidence;
pub mod fault;
mod feature;
pub mod histogram;
pub mod history;
pub mod kolmogorov;
pub mod learning;
mod mean;
pub mod noise;
pub mod proportion;
mod raw;
pub mod reference;
pub mod sample;
pub mod score;
mod share;
mod table;
