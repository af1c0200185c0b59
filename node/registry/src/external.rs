//! External models: programs and container images that speak the Open Inference Protocol. Each loaded version has a process of its own,
//! which this node starts, asks and ends. The program of a job runs in the same way, once, as a [`JobProcess`].
//!
//! A version's first file is the [`Description`] of the model; its other files are put into the folder of the process. Between the
//! node and the process stands a [`guard`](mod@guard): this binary under a hidden verb, which ends the process when the node is gone.
//!
//! Invariants: nothing is run unless the operator has allowed it on this node. A process gets no variable of the node's environment but
//! `PATH`, and never outlives its node. A call that waits for a process takes no processor from others. While a process is started
//! again, its rows are refused at once, so that another node can answer them.

mod container;
mod description;
mod folder;
mod guard;
mod job;
mod keeper;
mod model;
mod output;
mod process;

pub(crate) use description::Description;
pub use folder::{Folder, clean};
pub use guard::{guard, own_binary};
pub use job::{JobProcess, Way, has_container_engine};
pub use model::ExternalModel;

/// The name under which versions with external models are registered, in place of an algorithm.
pub(crate) const ALGORITHM: &str = "external";
