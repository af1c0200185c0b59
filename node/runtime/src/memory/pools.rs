//! How the memory of a node is divided. Pure.
//!
//! Each pool gets a fixed fraction of the total, clamped between the minimum that it needs and the most that it can use. The rest
//! is for the process itself, its threads and its groups.

use std::fmt;

use crate::byte_count::ByteCount;

/// The smallest memory limit for a node. With less, the lower limits of the pools would not fit.
pub const MEMORY_MIN: ByteCount = ByteCount(512 << 20);

const MIB: u64 = 1 << 20;

/// The sizes of a node's memory pools, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PoolSizes {
    pub total: u64,
    /// The budget for client requests: received data, processing, and responses until they are sent.
    pub requests: u64,
    /// The budget for decoded training sets that the worker caches.
    pub jobs: u64,
    /// The caches of the state: an eighth for hot records, the rest for blocks, including indexes and filters.
    pub state_cache: u64,
    /// The memtables of the state, for all tables together.
    pub state_memtables: u64,
    /// The memtables of the log, for all tables together.
    pub log_memtables: u64,
    /// Log entries that wait to be written to disk.
    pub log_queue: u64,
    /// Recent log entries that are cached for readers.
    pub log_tails: u64,
    /// Proposals awaiting a response.
    pub proposals: u64,
}

impl PoolSizes {
    /// Divides `total`, which must be at least [`MEMORY_MIN`].
    pub fn from_total(total: ByteCount) -> Self {
        let total = total.0;
        Self {
            total,
            requests: total / 4,
            jobs: total / 16 * 3,
            state_cache: total / 4,
            state_memtables: (total / 32).clamp(16 * MIB, 512 * MIB),
            log_memtables: (total / 32).clamp(16 * MIB, 128 * MIB),
            log_queue: (total / 16).clamp(32 * MIB, 256 * MIB),
            log_tails: (total / 32).clamp(16 * MIB, 128 * MIB),
            // Two entries of the largest size must fit.
            proposals: (total / 32).clamp(32 * MIB, 128 * MIB),
        }
    }

    /// The pools with their names, in display order.
    pub fn parts(&self) -> [(&'static str, u64); 8] {
        [
            ("requests", self.requests),
            ("jobs", self.jobs),
            ("state_cache", self.state_cache),
            ("state_memtables", self.state_memtables),
            ("log_memtables", self.log_memtables),
            ("log_queue", self.log_queue),
            ("log_tails", self.log_tails),
            ("proposals", self.proposals),
        ]
    }
}

impl fmt::Display for PoolSizes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in all", ByteCount(self.total))?;
        for (name, bytes) in self.parts() {
            write!(f, ", {} {}", name.replace('_', " "), ByteCount(bytes))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pools_leave_headroom_for_any_total() {
        for total in [MEMORY_MIN.0, 700 * MIB, 1 << 30, 4 << 30, 64 << 30, 1 << 40] {
            let sizes = PoolSizes::from_total(ByteCount(total));
            let parts: u64 = sizes.parts().iter().map(|(_, bytes)| bytes).sum();
            assert!(parts <= total / 16 * 15, "{sizes}");
        }
    }

    #[test]
    fn four_gibibytes_give_the_log_its_maximum_sizes() {
        let sizes = PoolSizes::from_total(ByteCount(4 << 30));
        assert_eq!(sizes.log_queue, 256 * MIB);
        assert_eq!(sizes.proposals, 128 * MIB);
        assert_eq!(sizes.state_memtables, 128 * MIB);
    }
}
