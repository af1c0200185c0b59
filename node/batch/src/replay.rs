//! Replays: jobs that make logged decisions again, and report what a change or today's data would have changed.
//!
//! Both sides of the comparison are computed by the code that serves: the current definition from the features that each decision
//! had, and the proposed one from the same features or from today's rows. For example, a new rule on `card.count("1h")` reuses the
//! logged score, reads that count as of each decision, and evaluates both lists of outputs.
//!
//! The job's coordinator reads the log in partitions, and checkpoints each. The result is a Parquet file of the changed decisions, with
//! the report in its metadata.
//!
//! Invariants: an unchanged definition changes no decision. A decision whose inputs are unknown is skipped and counted, never guessed.
//! Values from the log are stored only in files, which an erasure can delete.

mod approval;
mod comparison;
mod cost;
mod edits;
mod events;
mod features;
mod layout;
mod partition;
mod period;
mod proposal;
mod quality;
mod report;
mod request;
mod result;
mod runner;
mod side;
mod store;
mod summary;
mod temporary;

pub use approval::check_evidence;
pub use request::{prepare, submit};
pub(crate) use result::counts;
pub use result::read;
pub(crate) use runner::run;
pub use temporary::run_cleanup;

/// The name under which replays read and reserve memory.
const NAME: &str = "replay";
