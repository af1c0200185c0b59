//! Tests the leader search with scripted responses. `cluster/tests` covers it with real nodes.

use std::collections::VecDeque;

use bytes::Bytes;
use covey_storage as storage;
use covey_storage::{GroupBatch, RaftDb, RaftDbConfig, StateDb, StateDbConfig};
use parking_lot::Mutex;
use tempfile::TempDir;
use uuid::Uuid;

use super::*;
use crate::host::Stores;
use crate::identity::Identity;
use crate::machine::{LogPosition, StateMachine};

const GROUP: GroupId = GroupId::new(3);
const TIMEOUT: Duration = Duration::from_secs(5);

struct NoopMachine;

impl StateMachine for NoopMachine {
    fn apply(&self, _: LogPosition, _: &[u8], _: &mut GroupBatch) -> Result<Bytes, storage::Error> {
        Ok(Bytes::new())
    }
}

/// A call that returns these outcomes in order, and `NotHosted` after that.
struct ScriptedCall(Mutex<VecDeque<Outcome<u64>>>);

impl ScriptedCall {
    fn new(outcomes: impl IntoIterator<Item = Outcome<u64>>) -> Self {
        Self(Mutex::new(outcomes.into_iter().collect()))
    }

    fn next(&self) -> Option<Outcome<u64>> {
        self.0.lock().pop_front()
    }
}

impl LeaderCall for ScriptedCall {
    type Response = u64;

    const NAME: &'static str = "a test's call";

    fn attempt_timeout(&self, _: &HostConfig) -> Duration {
        TIMEOUT
    }

    async fn here(&self, _: Arc<Replica>, _: Instant) -> Outcome<u64> {
        Outcome::NotHosted
    }

    async fn there(&self, _: &Transport, _: NodeId, _: Instant) -> Outcome<u64> {
        self.next().unwrap_or(Outcome::NotHosted)
    }
}

/// A node without groups that knows one peer, and the directory of its stores.
fn node() -> (TempDir, Inner) {
    let dir = tempfile::tempdir().unwrap();
    let stores = Stores {
        raftdb: RaftDb::open(&dir.path().join("raft"), RaftDbConfig::default()).unwrap(),
        statedb: StateDb::open(&dir.path().join("state"), StateDbConfig::default()).unwrap(),
        snapshot_dir: dir.path().join("snapshots"),
    };
    let identity = Identity {
        cluster: Uuid::from_u128(1),
        node: NodeId::new(1),
        incarnation: 1,
    };
    let inner = Inner::new(HostConfig::default(), identity, stores, Arc::new(NoopMachine)).unwrap();
    inner.transport.add_peer_if_unknown(&Peer {
        node: NodeId::new(2),
        peer_addr: "127.0.0.1:1".to_owned(),
        api_addr: "127.0.0.1:2".to_owned(),
    });
    (dir, inner)
}

fn full() -> Outcome<u64> {
    Outcome::Busy(Busy {
        queue: "a test's queue".into(),
        limit: 1,
        retry_after: Duration::from_millis(10),
    })
}

async fn run_search(call: &ScriptedCall) -> Result<u64, Error> {
    let (_dir, inner) = node();
    call_leader(&inner, GROUP, call, Instant::now() + Duration::from_secs(60)).await
}

#[tokio::test(start_paused = true)]
async fn full_queue_on_first_attempt_is_returned() {
    let call = ScriptedCall::new([full(), Outcome::Done(7)]);
    let result = run_search(&call).await;
    assert!(
        matches!(result, Err(Error::Overloaded { limit: 1, .. })),
        "{result:?}"
    );
    assert!(call.next().is_some(), "the call was not retried");
}

#[tokio::test(start_paused = true)]
async fn full_queue_after_indeterminate_attempt_is_retried() {
    let indeterminate = Outcome::Unavailable("no answer".to_owned());
    let call = ScriptedCall::new([indeterminate, full(), Outcome::Done(7)]);
    assert_eq!(run_search(&call).await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn clock_skew_after_indeterminate_attempt_is_retried() {
    let indeterminate = Outcome::Unavailable("no answer".to_owned());
    let by = Duration::from_secs(60);
    let limit = Duration::from_secs(10);
    let call = ScriptedCall::new([
        indeterminate,
        Outcome::Ahead(ClockAhead { by, limit }),
        Outcome::Done(7),
    ]);
    assert_eq!(run_search(&call).await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn indeterminate_attempt_ends_in_deadline_with_last_error() {
    let indeterminate = Outcome::Unavailable("no answer".to_owned());
    let result = run_search(&ScriptedCall::new([indeterminate])).await;
    let Err(Error::Deadline { last_error, .. }) = result else {
        panic!("{result:?}");
    };
    assert!(last_error.contains("has no running replica"), "{last_error}");
}
