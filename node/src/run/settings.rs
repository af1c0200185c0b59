//! Derives the settings of the stores and of the Raft host from the operator's options and the node's memory. Pure, except that
//! it reads the system's limit on open files.

use covey_cluster::HostConfig;
use covey_runtime::config::Config;
use covey_runtime::memory::{PoolSizes, open_file_limit};
use covey_storage::{Encryption, RaftDbConfig, StateDbConfig};

/// The number of memtables being filled or flushed at once, for the state and for the log.
const MEMTABLES: u64 = 4;
/// A higher open file limit has no measurable benefit.
const STATE_FILES_MAX: u32 = 4_096;
/// The log has few tables, because it is purged continuously.
const LOG_FILES_MAX: u32 = 128;

/// The settings of the log database.
pub(super) fn log_config(sizes: &PoolSizes, encryption: &Encryption) -> RaftDbConfig {
    RaftDbConfig {
        queue_bytes_max: size(sizes.log_queue),
        tails_bytes_max: size(sizes.log_tails),
        memtable_bytes: size(sizes.log_memtables / MEMTABLES),
        open_files_max: (open_file_limit() / 8).min(LOG_FILES_MAX),
        encryption: encryption.clone(),
        ..RaftDbConfig::default()
    }
}

/// The settings of the state database. Half of the files that a process may open are left for connections and snapshots.
pub(super) fn state_config(sizes: &PoolSizes, encryption: &Encryption) -> StateDbConfig {
    let hot = sizes.state_cache / 8;
    StateDbConfig {
        block_cache_bytes: size(sizes.state_cache - hot),
        hot_bytes: size(hot),
        memtable_bytes: size(sizes.state_memtables / MEMTABLES),
        open_files_max: (open_file_limit() / 4).min(STATE_FILES_MAX),
        encryption: encryption.clone(),
        ..StateDbConfig::default()
    }
}

/// The settings of the Raft host.
pub(super) fn host_config(config: &Config) -> HostConfig {
    let every = config.snapshot_every;
    HostConfig {
        snapshot_every: every,
        logs_kept: every.unwrap_or(0) / 4,
        purge_batch: (every.unwrap_or(0) / 20).max(1),
        lease_reads: config.lease_reads,
        tls: config.tls.clone(),
        proposal_bytes_max: size(PoolSizes::from_total(config.memory).proposals),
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
    fn minimum_memory_fits_the_largest_entries() {
        let sizes = PoolSizes::from_total(MEMORY_MIN);
        let consensus = HostConfig::default();
        assert!(size(sizes.proposals) >= 2 * consensus.entry_bytes_max);
        assert!(log_config(&sizes, &Encryption::default()).queue_bytes_max >= 2 * consensus.entry_bytes_max);
    }
}
