//! External models: commands and container images that implement the Open Inference Protocol. Each loaded version has its own
//! process, which this node starts, queries and stops. A custom job runs the same way, once, as a [`JobProcess`].
//!
//! A version's first file is the model's `Description`. Its other files are placed in the process's directory. The process runs
//! under a `guard`(mod@guard): a hidden subcommand of this binary that stops it when the node exits.
//!
//! Invariants: nothing runs unless the operator has allowed it on this node. A process inherits only `PATH` from the node's
//! environment, and never outlives its node. Waiting for a process uses no CPU. While a process restarts, its requests are
//! rejected immediately, so that another node can serve them.

mod container;
mod description;
mod guard;
mod job;
mod model;
mod output;
mod process;
mod watchdog;
mod workdir;
mod worker_messages;
mod workers;

pub(crate) use description::{Description, Invocation, SOCKET};
pub use guard::{guard, own_binary};
pub use job::{JobConnection, JobProcess, has_container_engine};
pub use model::ExternalModel;
pub(crate) use process::run_to_end;
pub use watchdog::Health;
pub use workdir::{WorkDir, clean};
pub(crate) use worker_messages::column as typed_column;
pub use worker_messages::with_parameters;

/// The name under which versions with external models are registered, in place of an algorithm.
pub(crate) const ALGORITHM: &str = "external";
