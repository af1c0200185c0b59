//! An in-memory group: a map, a log index and a clock that each request advances by a second.

use covey_plan::plan;
use covey_state::entity::EntityKey;
use covey_state::machine::output::CommandOutput;
use covey_state::rows::history::HistoryEntry;
use covey_state::time_span::SECOND;
use covey_state::{
    Change, ClusterVersion, Command, Decision, GroupId, Key, MemoryState, Position, Record, Rejection,
    Request, RequestId, Row, StateReader, Timestamp,
};

/// Start time of every test scenario.
pub(crate) const START: Timestamp = Timestamp::from_micros(1_700_000_000_000_000);

/// An in-memory group.
#[derive(Clone, Default)]
pub(crate) struct TestGroup {
    pub(crate) map: MemoryState,
    pub(crate) index: u64,
    /// The cluster version of its requests; `None` for the newest.
    pub(crate) version: Option<ClusterVersion>,
}

impl TestGroup {
    /// Creates a group and executes `commands`, which must all succeed.
    pub(crate) fn after(commands: impl IntoIterator<Item = Command>) -> Self {
        Self::at_version(ClusterVersion::CURRENT, commands)
    }

    /// Like [`Self::after`], in a cluster at this version.
    pub(crate) fn at_version(version: ClusterVersion, commands: impl IntoIterator<Item = Command>) -> Self {
        let mut world = Self {
            version: Some(version),
            ..Self::default()
        };
        for command in commands {
            let outcome = world.execute(command.clone());
            assert!(outcome.is_ok(), "{command:?} was rejected: {outcome:?}");
        }
        world
    }

    /// The position of the next entry.
    pub(crate) fn next_position(&self) -> Position {
        Position {
            group: GroupId::new(1),
            index: self.index + 1,
        }
    }

    /// Plans and applies one request.
    pub(crate) fn apply(&mut self, request: &Request) -> Decision {
        let decision = plan(&self.map, self.next_position(), request).expect("in-memory read");
        self.index += 1;
        for change in &decision.changes {
            self.map.apply(change.clone());
        }
        decision
    }

    /// Executes a command one second after the previous one.
    pub(crate) fn execute(&mut self, command: Command) -> Result<CommandOutput, Rejection> {
        self.apply(&self.request(command)).outcome
    }

    /// Wraps a command in the request that [`Self::execute`] would send.
    pub(crate) fn request(&self, command: Command) -> Request {
        let next = self.index + 1;
        let at = START.plus_micros(i64::try_from(next).expect("index fits in i64") * SECOND);
        Request {
            id: RequestId::Unique(u128::from(next), 0),
            at,
            by: "ada".to_owned(),
            command,
            version: self.version.unwrap_or(ClusterVersion::CURRENT),
            origin: None,
        }
    }

    /// Returns why a command is rejected, and asserts that only request bookkeeping changed.
    pub(crate) fn rejection(&mut self, command: Command) -> String {
        let decision = self.apply(&self.request(command));
        for change in &decision.changes {
            let (Change::Put(key, _) | Change::Delete(key) | Change::DeleteRange(key, _)) = change;
            assert!(is_envelope(key), "rejected command changed {key:?}");
        }
        decision.outcome.expect_err("command is invalid").to_string()
    }

    pub(crate) fn history(&self) -> Vec<(&EntityKey, Row)> {
        let mut all = Vec::new();
        for (key, record) in self.map.entries() {
            if let Key::History(entity, ..) = key {
                let rows = HistoryEntry::of(record).unwrap().rows().unwrap();
                all.extend(rows.into_iter().rev().map(|row| (entity, row)));
            }
        }
        all
    }

    /// The record at `key`.
    pub(crate) fn get(&self, key: &Key) -> Option<Record> {
        self.map.get(key).expect("in-memory read")
    }
}

/// Whether a key is request bookkeeping.
pub(crate) fn is_envelope(key: &Key) -> bool {
    matches!(
        key,
        Key::Clock
            | Key::Request(_)
            | Key::RequestAge(..)
            | Key::ProducerFloor(_)
            | Key::Response(..)
            | Key::Due(..)
    )
}
