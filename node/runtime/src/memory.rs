//! Memory management: the node's limit, its division into pools, and per-request reservations.
//!
//! Invariants:
//! * The parts of a [`PoolSizes`] never add up to more than the total, even for the smallest allowed total.
//! * All leases of a [`Budget`] together never exceed it, and those of one caller never exceed the caller's share and the reserve.
//! * A [`Lease`] releases its memory when it is dropped, whatever the outcome of its request.
//! * Memory is reserved before use, based on an estimate from the request rather than on actual usage.
//! * A reservation that does not fit is rejected at once, with different errors for "may fit later" and "can never fit". A request
//!   that waits for memory does not hold any, so requests cannot block each other.

mod budget;
mod estimate;
mod machine;
mod pools;

use covey_state::GroupId;
use covey_storage::{RaftDb, StateDb};

pub use budget::{Budget, Lease, LeaseOwner, Purpose};
pub use estimate::{STRING_COPIES, VALUE_BYTES, estimate_strings, estimate_table, string_bytes};
pub use machine::{default_memory_limit, open_file_count, open_file_limit, resident_memory, total_memory};
pub use pools::{MEMORY_MIN, PoolSizes};

/// The budget of requests is divided by this to get the part that is kept for predictions and online reads.
const READ_RESERVE_DIVISOR: u64 = 8;

/// The memory of a running node. Clones share the budgets.
#[derive(Clone)]
pub struct Memory {
    /// The budget for client requests: received data, processing, and responses until they are sent.
    /// One caller can reserve at most half of it.
    pub requests: Budget,
    /// The budget of the training worker, for decoded training sets that it caches.
    pub jobs: Budget,
    pool_sizes: PoolSizes,
    raftdb: RaftDb,
    statedb: StateDb,
}

/// The usage and limit of one memory pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PoolUsage {
    /// The name of the pool, as in [`PoolSizes::parts`]; `total` is the whole process.
    pub name: &'static str,
    /// The bytes in use; `None` if they are not counted.
    pub used: Option<u64>,
    /// The limit in bytes.
    pub limit: u64,
}

impl Memory {
    /// The memory of a node with these stores.
    pub fn new(pool_sizes: PoolSizes, raftdb: RaftDb, statedb: StateDb) -> Self {
        let requests = pool_sizes.requests;
        Self {
            requests: Budget::with_reserve(
                "requests",
                requests,
                requests / 2,
                requests / READ_RESERVE_DIVISOR,
            ),
            jobs: Budget::new("jobs", pool_sizes.jobs, pool_sizes.jobs),
            pool_sizes,
            raftdb,
            statedb,
        }
    }

    /// The current usage of every pool.
    pub fn pool_usage(&self) -> Vec<PoolUsage> {
        let log = self.raftdb.memory();
        let state = self.statedb.memory();
        let used = |name: &str| match name {
            "requests" => Some(self.requests.used()),
            "jobs" => Some(self.jobs.used()),
            "state_cache" => Some(state.block_cache + state.hot),
            "state_memtables" => Some(state.memtables),
            "log_memtables" => Some(log.memtables),
            "log_queue" => Some(self.raftdb.group(GroupId::CONTROL).backlog().queued_bytes as u64),
            _ => None,
        };
        let parts = self
            .pool_sizes
            .parts()
            .into_iter()
            .map(|(name, limit)| PoolUsage {
                name,
                used: used(name),
                limit,
            });
        let total = PoolUsage {
            name: "total",
            used: resident_memory(),
            limit: self.pool_sizes.total,
        };
        parts.chain([total]).collect()
    }
}
