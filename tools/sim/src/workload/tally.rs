//! Counts the outcomes of client operations.

/// The number of outcomes of each kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    /// Appends that were acknowledged.
    pub appends: u64,
    /// Pushes and flushes that were acknowledged.
    pub counts: u64,
    /// Acknowledged replays of older requests.
    pub repeats: u64,
    /// Successful reads.
    pub reads: u64,
    /// Successful reads of rows and counters.
    pub recounts: u64,
    /// Attempts that failed or whose node crashed.
    pub failures: u64,
    /// Appends, pushes and flushes whose outcome is unknown.
    pub unknown: u64,
}
