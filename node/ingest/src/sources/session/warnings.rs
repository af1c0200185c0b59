//! Collects a reader's warnings about the rows that it stores, for the node's log and the source's status.

use std::collections::BTreeSet;
use std::sync::Arc;

use covey_state::rows::source::WARNINGS_MAX;
use parking_lot::{Mutex, MutexGuard};

/// The number of warnings that are remembered, so that a stream does not repeat them with every batch.
const REMEMBERED_MAX: usize = 100;

/// The warnings of one poll.
#[derive(Clone)]
pub(in crate::sources) struct Warnings {
    source: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    seen: BTreeSet<String>,
    unreported: Vec<String>,
    resolved: Vec<String>,
}

impl Warnings {
    pub(super) fn new(source: &str) -> Self {
        Self {
            source: source.to_owned(),
            state: Arc::default(),
        }
    }

    /// Logs a warning and adds it to the next report, unless it is a repetition. It must not quote row values.
    pub(in crate::sources) fn add(&self, warning: &str) {
        if !self.log(warning) {
            return;
        }
        let mut state = self.state();
        if state.unreported.len() == WARNINGS_MAX {
            state.unreported.remove(0);
        }
        state.unreported.push(super::truncate(warning));
    }

    /// Only logs a warning, unless it is a repetition. Returns whether it was new.
    pub(super) fn log(&self, warning: &str) -> bool {
        let warning = super::truncate(warning);
        let mut state = self.state();
        if state.seen.len() > REMEMBERED_MAX {
            state.seen.clear();
        }
        let is_new = state.seen.insert(warning.clone());
        if is_new {
            tracing::warn!(source = self.source, "{warning}");
        }
        is_new
    }

    /// Whether a warning since the previous report is not among the `known` ones.
    pub(super) fn has_news(&self, known: &[String]) -> bool {
        self.state().unreported.iter().any(|it| !known.contains(it))
    }

    /// Takes the warnings since the previous report.
    pub(super) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.state().unreported)
    }

    /// Removes a warning from the source's status with the next report.
    pub(in crate::sources) fn resolve(&self, warning: &str) {
        self.state().resolved.push(warning.to_owned());
    }

    pub(super) fn has_resolved(&self) -> bool {
        !self.state().resolved.is_empty()
    }

    pub(super) fn take_resolved(&self) -> Vec<String> {
        std::mem::take(&mut self.state().resolved)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}
