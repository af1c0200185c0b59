//! Sequential specifications of the workloads' objects.

mod counter;
mod list;
mod register;

pub use counter::{Counter, CounterCall, CounterOutput};
pub use list::{AppendList, ListCall, ListOutput};
pub use register::{CasRegister, RegisterCall, RegisterOutput};
