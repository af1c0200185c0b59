//! Flushes of a node's state. Groups that need a flush at the same time share one, because it covers all groups.

use std::io;
use std::sync::Arc;

use covey_storage::StateDb;

use crate::blocking::blocking;
use crate::confirmation::round::{RoundError, Rounds};
use crate::error::chain;

/// Runs the shared flushes. Clones share it.
#[derive(Clone)]
pub(crate) struct StateFlush {
    state: StateDb,
    /// The error is a string, because every group in a round gets a copy of it.
    rounds: Arc<Rounds<Result<(), String>>>,
}

impl StateFlush {
    pub(crate) fn new(state: StateDb) -> Self {
        Self {
            state,
            // No limit is needed: each group requests one flush at a time.
            rounds: Rounds::new(usize::MAX),
        }
    }

    /// Waits until everything that was applied in any group before this call is durable.
    pub(crate) async fn flush(&self) -> io::Result<()> {
        let state = self.state.clone();
        let flush = move || {
            let state = state.clone();
            async move {
                let flushed = blocking(move || state.flush()).await;
                flushed
                    .map_err(|panic| panic.to_string())
                    .and_then(|flushed| flushed.map_err(|error| chain(&error)))
            }
        };
        match self.rounds.join(flush).await {
            Ok(flushed) => flushed.map_err(io::Error::other),
            Err(RoundError::Full | RoundError::Lost) => Err(io::Error::other("the state flush was aborted")),
        }
    }
}
