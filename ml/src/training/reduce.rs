//! Merging partials: always from first to last, so that sums of floats are reproducible.
//!
//! Invariant: a partial from another task aborts the merge with an error that names both tasks.

use crate::error::{Error, Result};

use super::task::Partial;

/// Extracts the sums from each partial, and adds them up in order.
pub(super) fn merge_in_order<T>(
    partials: Vec<Partial>,
    extract: impl Fn(Partial) -> Result<T>,
    add: impl Fn(&mut T, T) -> Result<()>,
) -> Result<T> {
    let mut extracted = partials.into_iter().map(extract);
    let none = Error::TooFew {
        what: "partials",
        actual: 0,
        needed: 1,
    };
    let mut merged = extracted.next().ok_or(none)??;
    for next in extracted {
        add(&mut merged, next?)?;
    }
    Ok(merged)
}

/// The error for a partial result from the wrong task.
pub(super) fn unexpected(expected: &'static str, actual: &Partial) -> Error {
    Error::UnexpectedPartial {
        expected,
        actual: actual.name(),
    }
}
