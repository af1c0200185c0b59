//! An in-memory group for tests, which makes the same decisions as a real one.

use std::collections::{BTreeMap, BTreeSet};

use covey_plan::plan;
use covey_state::catalog::InstalledView;
use covey_state::machine::output::CommandOutput;
use covey_state::row::IncomingRow;
use covey_state::rows::marks::RowMarks;
use covey_state::{
    ClusterVersion, Command, GroupId, MemoryState, Position, Request, RequestId, Timestamp, Value,
};

/// A group with a single view.
pub(super) struct TestGroup {
    pub group: MemoryState,
    view: InstalledView,
    index: u64,
}

impl TestGroup {
    /// A group that has installed the view's schema at log index 1.
    pub(super) fn new(view: InstalledView) -> Self {
        let mut replay = Self {
            group: MemoryState::default(),
            view: view.clone(),
            index: 0,
        };
        replay.apply(Command::InstallSchema(view));
        replay
    }

    /// Pushes one row in a separate log entry, and returns the index of the entry.
    pub(super) fn push(&mut self, entity: Value, at: i64, values: Vec<Value>) -> u64 {
        let event_time = Timestamp::from_micros(at);
        let row = IncomingRow {
            key: vec![entity],
            event_time,
            created_time: event_time,
            values,
        };
        let view = self.view.id;
        let schema_version = self.view.schema_version;
        let response = self.apply(Command::PushRows {
            view,
            schema_version,
            rows: vec![row],
            faults: BTreeMap::new(),
            copies: Vec::new(),
            deleted: BTreeSet::new(),
            omitted: Default::default(),
            partial: false,
            marks: RowMarks::default(),
        });
        assert!(matches!(response, CommandOutput::Rows { .. }), "{response:?}");
        self.index
    }

    fn apply(&mut self, command: Command) -> CommandOutput {
        self.index += 1;
        let position = Position {
            group: GroupId::new(1),
            index: self.index,
        };
        let id = RequestId::Unique(u128::from(self.index), 0);
        let request = Request {
            id,
            at: Timestamp::from_micros(1 << 50),
            by: "test".to_owned(),
            version: ClusterVersion::CURRENT,
            origin: None,
            command,
        };
        let decision = plan(&self.group, position, &request).unwrap();
        decision
            .changes
            .into_iter()
            .for_each(|change| self.group.apply(change));
        decision.outcome.unwrap()
    }
}
