//! Memory management: the node's limit, its division into pools, and per-request reservations.
//!
//! Invariants:
//! * The parts of a [`Division`] never add up to more than the total, even for the smallest allowed total.
//! * All leases of a [`Budget`] together never exceed it, and those of one caller never exceed the caller's share.
//! * A [`Lease`] releases its memory when it is dropped, whatever the outcome of its request.
//! * Memory is reserved before use, based on an estimate from the request rather than on actual usage.
//! * A reservation that does not fit is rejected at once, with different errors for "may fit later" and "can never fit". A request
//!   that waits for memory does not hold any, so requests cannot block each other.

mod budget;
mod division;
mod machine;
mod weight;

use covey_state::GroupId;
use covey_storage::{RaftDb, StateDb};

pub use budget::{Budget, Holder, Lease, Purpose};
pub use division::{Division, MEMORY_MIN};
pub use machine::{
    memory_of_this_machine, memory_there_is, open_files_of_this_process, opened_by_this_process,
    resident_of_this_process,
};
pub use weight::{TEXT_COPIES, VALUE_BYTES, of_table, of_texts, text_bytes};

/// The memory of a running node. Clones share the budgets.
#[derive(Clone)]
pub struct Memory {
    /// The budget for client requests: received data, processing, and responses until they are sent.
    /// One caller can reserve at most half of it.
    pub requests: Budget,
    /// The budget of the training worker, for decoded training sets that it caches.
    pub jobs: Budget,
    division: Division,
    raftdb: RaftDb,
    statedb: StateDb,
}

/// The usage and limit of one memory pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Part {
    /// The name of the pool, as in [`Division::parts`]; `total` is the whole process.
    pub name: &'static str,
    /// The bytes in use; `None` if they are not counted.
    pub used: Option<u64>,
    /// The limit in bytes.
    pub limit: u64,
}

impl Memory {
    /// The memory of a node with these stores.
    pub fn new(division: Division, raftdb: RaftDb, statedb: StateDb) -> Self {
        Self {
            requests: Budget::new("requests", division.requests, division.requests / 2),
            jobs: Budget::new("jobs", division.jobs, division.jobs),
            division,
            raftdb,
            statedb,
        }
    }

    /// The current usage of every pool.
    pub fn parts(&self) -> Vec<Part> {
        let (log, state) = (self.raftdb.memory(), self.statedb.memory());
        let used = |name: &str| match name {
            "requests" => Some(self.requests.used()),
            "jobs" => Some(self.jobs.used()),
            "state_cache" => Some(state.block_cache + state.hot),
            "state_memtables" => Some(state.memtables),
            "log_memtables" => Some(log.memtables),
            "log_queue" => Some(self.raftdb.group(GroupId::CONTROL).backlog().queued_bytes as u64),
            _ => None,
        };
        let parts = self.division.parts().into_iter().map(|(name, limit)| Part {
            name,
            used: used(name),
            limit,
        });
        let total = Part {
            name: "total",
            used: resident_of_this_process(),
            limit: self.division.total,
        };
        parts.chain([total]).collect()
    }
}
