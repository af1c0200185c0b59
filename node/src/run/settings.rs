//! Derives the settings of the stores and of the Raft host from the operator's options and the node's memory. Pure, except that
//! it reads the system's limit on open files.

use covey_cluster::HostConfig;
use covey_runtime::config::Config;
use covey_runtime::memory::{Division, open_files_of_this_process};
use covey_storage::{Encryption, RaftDbConfig, StateDbConfig};

/// The number of memtables being filled or flushed at once, for the state and for the log.
const MEMTABLES: u64 = 4;
/// A higher open file limit has no measurable benefit.
const STATE_FILES_MAX: u32 = 4_096;
/// The log has few tables, because it is purged continuously.
const LOG_FILES_MAX: u32 = 128;

/// The settings of the log database.
pub(super) fn of_log(division: &Division, encryption: &Encryption) -> RaftDbConfig {
    RaftDbConfig {
        queue_bytes_max: size(division.log_queue),
        tails_bytes_max: size(division.log_tails),
        memtable_bytes: size(division.log_memtables / MEMTABLES),
        open_files_max: (open_files_of_this_process() / 8).min(LOG_FILES_MAX),
        encryption: encryption.clone(),
        ..RaftDbConfig::default()
    }
}

/// The settings of the state database. Half of the files that a process may open are left for connections and snapshots.
pub(super) fn of_state(division: &Division, encryption: &Encryption) -> StateDbConfig {
    let hot = division.state_cache / 8;
    StateDbConfig {
        block_cache_bytes: size(division.state_cache - hot),
        hot_bytes: size(hot),
        memtable_bytes: size(division.state_memtables / MEMTABLES),
        open_files_max: (open_files_of_this_process() / 4).min(STATE_FILES_MAX),
        encryption: encryption.clone(),
        ..StateDbConfig::default()
    }
}

/// The settings of the Raft host.
pub(super) fn of_consensus(config: &Config) -> HostConfig {
    let every = config.snapshot_every;
    HostConfig {
        snapshot_every: every,
        logs_kept: every.unwrap_or(0) / 4,
        purge_batch: (every.unwrap_or(0) / 20).max(1),
        lease_reads: config.lease_reads,
        tls: config.tls.clone(),
        proposal_bytes_max: size(Division::of(config.memory).proposals),
        ..HostConfig::default()
    }
}

fn size(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use covey_runtime::memory::MEMORY_MIN;

    use super::*;

    #[test]
    fn the_least_memory_still_holds_the_largest_entries() {
        let division = Division::of(MEMORY_MIN);
        let consensus = HostConfig::default();
        assert!(size(division.proposals) >= 2 * consensus.entry_bytes_max);
        assert!(of_log(&division, &Encryption::default()).queue_bytes_max >= 2 * consensus.entry_bytes_max);
    }
}
