//! The consensus library's own storage suite, over the stores that every group runs on.

use std::sync::Arc;

use bytes::Bytes;
use covey_state::{GroupId, NodeId};
use covey_storage as storage;
use covey_storage::{GroupBatch, RaftDb, RaftDbConfig, StateDb, StateDbConfig};
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;

use crate::config::HostConfig;
use crate::consensus::TypeConfig;
use crate::machine::{LogPosition, StateMachine};
use crate::metrics::HostMetrics;
use crate::snapshot::SnapshotStore;
use crate::stores::corruption::CorruptionTracker;
use crate::stores::flush::StateFlush;
use crate::stores::log_store::LogStore;
use crate::stores::state_store::{StateParts, StateStore};

struct NoopMachine;

impl StateMachine for NoopMachine {
    fn apply(&self, _: LogPosition, _: &[u8], _: &mut GroupBatch) -> Result<Bytes, storage::Error> {
        Ok(Bytes::new())
    }
}

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, StateStore, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateStore), StorageError<TypeConfig>> {
        let group = GroupId::new(3);
        let dir = tempfile::tempdir().unwrap();
        let raftdb = RaftDb::open(&dir.path().join("raft"), RaftDbConfig::default()).unwrap();
        let statedb = StateDb::open(&dir.path().join("state"), StateDbConfig::default()).unwrap();
        let log = raftdb.group(group);
        let corruption = CorruptionTracker::default();
        let snapshots = SnapshotStore::open(
            &dir.path().join("snapshots"),
            log,
            corruption,
            statedb.encryption(),
        )
        .unwrap();
        let config = Arc::new(HostConfig::default());
        let flush = StateFlush::new(statedb.clone());
        let splits = crate::stores::split_watch::SplitWatch::open(
            statedb.group(group),
            raftdb.group(group),
            Arc::default(),
        );
        let state = StateStore::open(StateParts {
            splits: splits.unwrap(),
            node: NodeId::new(1),
            state: statedb.group(group),
            machine: Arc::new(NoopMachine),
            snapshots: Arc::new(snapshots),
            flush: flush.clone(),
            stops: crate::stores::entry_stops::EntryStops::default(),
            activity: crate::stores::activity::Activity::default(),
            applies: crate::stores::apply_queue::ApplyQueue::default(),
            pinned: Arc::default(),
            corruption: CorruptionTracker::default(),
            config: Arc::clone(&config),
            metrics: HostMetrics::new(None).unwrap(),
        });
        let log = LogStore::new(
            raftdb.group(group),
            flush,
            CorruptionTracker::default(),
            config.append_bytes_max,
        );
        Ok((dir, log, state.unwrap()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stores_pass_the_suite_of_the_consensus_library() {
    Suite::test_all(Builder).await.unwrap();
}
