//! The control group's part in splits. It runs the production state machine on a map in memory, without replication.

use std::sync::Arc;

use covey_plan::plan;
use covey_state::machine::output::CommandOutput;
use covey_state::topology::NodeSpec;
use covey_state::topology::split::{SlotTable, SplitCommand};
use covey_state::{
    ClusterVersion, Command, GroupId, Key, MemoryState, Position, Record, Request, RequestId, StateReader,
    Timestamp,
};
use parking_lot::{Mutex, MutexGuard};

use super::{BITS_MAX, SPAN};

/// The first request ID, above those of the main workload.
const FIRST_ID: u128 = 1 << 64;

/// The slot table, and the source of requests. Clones share it.
#[derive(Clone)]
pub(crate) struct SplitControl(Arc<Mutex<State>>);

struct State {
    map: MemoryState,
    /// The number of requests so far.
    requests: u64,
    /// The time of new requests.
    clock: Timestamp,
    /// Every version of the table, oldest first.
    tables: Vec<SlotTable>,
}

impl SplitControl {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(State {
            map: MemoryState::default(),
            requests: 0,
            clock: Timestamp::from_micros(1),
            tables: vec![SlotTable::default()],
        })))
    }

    /// Creates the cluster.
    pub(crate) fn init(&self) -> anyhow::Result<()> {
        let first = NodeSpec {
            peer_addr: "10.0.0.1:7401".to_owned(),
            api_addr: "10.0.0.1:7400".to_owned(),
            region: "eu".to_owned(),
            zone: "eu-1".to_owned(),
            binary: env!("CARGO_PKG_VERSION").to_owned(),
            certificate: None,
            serves_only: false,
        };
        self.execute(Command::InitCluster {
            id: 1,
            name: "sim".to_owned(),
            groups: SPAN.groups,
            replication_factor: 3,
            first,
        })?;
        Ok(())
    }

    /// Sets the time of new requests.
    pub(crate) fn set_clock(&self, clock: Timestamp) {
        self.lock().clock = clock;
    }

    /// A request with a new ID.
    pub(crate) fn request(&self, command: Command) -> Request {
        let mut state = self.lock();
        state.requests += 1;
        Request {
            id: RequestId::Unique(FIRST_ID + u128::from(state.requests), 0),
            at: state.clock,
            by: "sim".to_owned(),
            version: ClusterVersion::CURRENT,
            origin: None,
            command,
        }
    }

    /// Applies a command to the control group.
    pub(super) fn execute(&self, command: Command) -> anyhow::Result<CommandOutput> {
        let request = self.request(command);
        let mut state = self.lock();
        let position = Position {
            group: GroupId::CONTROL,
            index: state.requests,
        };
        let decision = plan(&state.map, position, &request)?;
        for change in decision.changes {
            state.map.apply(change);
        }
        if let Some(Record::SlotTable(table)) = StateReader::get(&state.map, &Key::SlotTable)?
            && state.tables.last() != Some(&*table)
        {
            state.tables.push(*table);
        }
        Ok(decision.outcome?)
    }

    /// Reserves children for the widest groups that are not being split, until `wanted` splits have been started.
    pub(crate) fn reserve(&self, wanted: u64) -> anyhow::Result<()> {
        loop {
            let table = self.table();
            let groups = table.groups(SPAN).into_iter();
            let widest = groups
                .filter(|group| !table.pending.contains_key(group))
                .filter_map(|group| Some((table.shard(SPAN, group)?, group)))
                .filter(|(shard, _)| shard.bits < BITS_MAX)
                .min();
            let started = table.epoch + table.pending.len() as u64;
            if started >= wanted {
                return Ok(());
            }
            let Some((shard, group)) = widest else {
                return Ok(());
            };
            self.execute(Command::Split(SplitCommand::Reserve(group, shard)))?;
        }
    }

    /// The current table.
    pub(crate) fn table(&self) -> SlotTable {
        self.earlier_table(0)
    }

    /// The table as it was this many changes ago, or the first one.
    pub(super) fn earlier_table(&self, changes: usize) -> SlotTable {
        let state = self.lock();
        let table = state.tables.iter().rev().nth(changes);
        table.cloned().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}
