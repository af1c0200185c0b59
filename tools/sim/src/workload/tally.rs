//! Counts the outcomes of the clients' work.

/// The number of outcomes of each kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    /// Appends that were acknowledged.
    pub appends: u64,
    /// Pushes and flushes that were acknowledged.
    pub counts: u64,
    /// Acknowledged repeats of older requests.
    pub repeats: u64,
    /// Reads that were answered.
    pub reads: u64,
    /// Reads of what was counted that were answered.
    pub recounts: u64,
    /// Attempts that failed or whose node went away.
    pub failures: u64,
    /// Appends, pushes and flushes whose outcome is unknown.
    pub unknown: u64,
}
