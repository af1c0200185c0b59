//! Ends a partial restore after Ctrl-C or `SIGTERM`.
//!
//! Invariant: a request that creates an object is never abandoned, because the cleanup would miss that object.

use anyhow::{Context as _, ensure};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

const MESSAGE: &str = "the restore was interrupted";

/// Whether a signal has arrived.
pub(super) struct Interrupt(CancellationToken);

impl Interrupt {
    /// Handles both signals for the rest of the process.
    pub(super) fn listen() -> anyhow::Result<Self> {
        let token = CancellationToken::new();
        for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
            let mut signals = signal(kind)?;
            let token = token.clone();
            tokio::spawn(async move {
                signals.recv().await;
                token.cancel();
            });
        }
        Ok(Self(token))
    }

    /// Fails after a signal.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        ensure!(!self.0.is_cancelled(), MESSAGE);
        Ok(())
    }

    /// Runs work that creates no object, until a signal arrives.
    pub(super) async fn cancels<T>(
        &self,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        self.0.run_until_cancelled(work).await.context(MESSAGE)?
    }
}
