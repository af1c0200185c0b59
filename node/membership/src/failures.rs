//! The failures of work that a task does less often than its passes, such as the survey of a group.
//!
//! A pass that skips such work reports its last failure again, so that the task does not look healthy until the retry.

use std::collections::BTreeMap;

use covey_runtime::error::{Failure, chain};

/// The failure of each item whose last attempt failed.
pub(crate) struct LastFailures<K>(BTreeMap<K, Failure>);

impl<K: Ord> LastFailures<K> {
    pub(crate) const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Replaces the result of an item's previous attempt.
    pub(crate) fn record(&mut self, item: K, result: Result<(), Failure>) {
        match result {
            Ok(()) => self.0.remove(&item),
            Err(failure) => self.0.insert(item, failure),
        };
    }

    /// Forgets the items that are no longer the task's work.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(&K) -> bool) {
        self.0.retain(|item, _| is_kept(item));
    }

    /// The result of a pass: the first item's failure, if there is any.
    pub(crate) fn result(&self) -> Result<(), Failure> {
        match self.0.values().next() {
            Some(failure) => Err(copy(failure)),
            None => Ok(()),
        }
    }
}

/// A failure with the same causes, which is transient if the original is. Sources cannot be cloned.
fn copy(failure: &Failure) -> Failure {
    match failure {
        Failure::Rejected(rejection) => Failure::Rejected(rejection.clone()),
        Failure::DeadlineExceeded { what } => Failure::DeadlineExceeded { what: what.clone() },
        Failure::Unavailable { what, source } => Failure::Unavailable {
            what: what.clone(),
            source: source.as_ref().map(|source| chain(&**source).into()),
        },
        Failure::Internal { what, source } => Failure::internal(what.clone(), chain(&**source)),
        _ => failure.restated("the work of this task"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_is_repeated_until_its_item_succeeds_or_is_forgotten() {
        let mut failures = LastFailures::new();
        failures.record(1, Err(Failure::internal("copying", "no such file")));
        failures.record(2, Err(Failure::unavailable("group 2")));
        failures.record(3, Ok(()));
        for _ in 0..2 {
            assert_eq!(
                chain(&failures.result().unwrap_err()),
                "copying failed: no such file"
            );
        }
        failures.record(1, Ok(()));
        assert!(failures.result().unwrap_err().is_transient());
        failures.retain(|item| *item != 2);
        assert!(failures.result().is_ok());
    }
}
