//! Data residency (`docs/internals/design/privacy.md`): the rule that keeps derived data in the regions of its origin.

pub(crate) mod flow;
mod rule;

pub use self::flow::Flow;
pub use self::rule::{Rule, Violation};
