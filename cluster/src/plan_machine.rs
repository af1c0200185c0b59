//! The state machine of Covey's groups: decodes an entry, plans it, and stages the changes.
//!
//! Invariant: changes depend only on the entry and the group's state, so every replica stages the same ones.

use bytes::Bytes;
use covey_state::machine::output::encode_outcome;
use covey_state::machine::request::DecodeError;
use covey_state::machine::version::TooNew;
use covey_state::{Decision, Fault, PlanFn, Position, Request};
use covey_storage::{DataLocation, Error, GroupBatch};

use crate::machine::{LogPosition, StateMachine};

/// The state machine of every group. It has no state of its own.
#[derive(Debug, Clone, Copy)]
pub struct PlanMachine {
    plan: PlanFn,
}

impl PlanMachine {
    /// A state machine that decides requests with `plan`.
    pub const fn new(plan: PlanFn) -> Self {
        Self { plan }
    }

    fn decide(
        &self,
        position: LogPosition,
        request: &Request,
        batch: &mut GroupBatch,
    ) -> Result<Bytes, Error> {
        let plan_position = Position {
            group: position.group,
            index: position.index,
        };
        let decision =
            (self.plan)(batch, plan_position, request).map_err(|fault| storage_error(position, fault))?;
        injected_panic(request, &decision);
        for change in decision.changes {
            batch.stage(change);
        }
        Ok(Bytes::from(encode_outcome(&decision.outcome, request.version)))
    }
}

impl StateMachine for PlanMachine {
    fn apply(&self, position: LogPosition, entry: &[u8], batch: &mut GroupBatch) -> Result<Bytes, Error> {
        let request = Request::decode(entry).map_err(|error| decode_error(position, &error))?;
        self.decide(position, &request, batch)
    }

    fn skip(&self, position: LogPosition, entry: &[u8], batch: &mut GroupBatch) -> Result<Bytes, Error> {
        let request = Request::skipping(entry).map_err(|error| decode_error(position, &error))?;
        self.decide(position, &request, batch)
    }
}

/// Panics at a request that contains the fail point's argument. Like a bug in a command's handler, it spares duplicates.
#[allow(unused_variables, reason = "only builds with fail points use them")]
fn injected_panic(request: &Request, decision: &Decision) {
    fail::fail_point!("apply::entry", |marker: Option<String>| {
        let is_marked = String::from_utf8_lossy(&request.encode()).contains(&marker.unwrap_or_default());
        let is_spared =
            decision.changes.is_empty() || matches!(request.command, covey_state::Command::Skip(_));
        assert!(!is_marked || is_spared, "a test has marked this entry");
    });
}

/// An entry that a newer binary wrote stops the group on this node, because guessing its meaning would make the replicas differ.
/// It does not count as corruption.
fn decode_error(position: LogPosition, error: &DecodeError) -> Error {
    if error.is_newer() {
        newer_release_error(position, error)
    } else {
        corruption_error(position, error)
    }
}

fn corruption_error(position: LogPosition, error: &dyn std::error::Error) -> Error {
    Error::Corrupt {
        location: entry_location(position),
        reason: with_source(error),
    }
}

fn newer_release_error(position: LogPosition, error: &dyn std::error::Error) -> Error {
    Error::Newer {
        location: entry_location(position),
        reason: with_source(error),
    }
}

const fn entry_location(position: LogPosition) -> DataLocation {
    DataLocation::LogEntry {
        group: position.group,
        index: position.index,
    }
}

fn with_source(error: &dyn std::error::Error) -> String {
    match error.source() {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    }
}

/// The store's own error, if the fault came from it.
fn storage_error(position: LogPosition, fault: Fault) -> Error {
    let other = match fault.0.downcast::<Error>() {
        Ok(error) => return *error,
        Err(other) => other,
    };
    match other.downcast_ref::<TooNew>() {
        Some(too_new) => newer_release_error(position, too_new),
        None => corruption_error(position, &*other),
    }
}

#[cfg(test)]
mod tests {
    use covey_state::machine::output::{CommandOutput, decode_outcome};
    use covey_state::topology::NodeSpec;
    use covey_state::{ClusterVersion, Command, GroupId, Key, NodeId, RequestId, StateReader, Timestamp};
    use covey_storage::{StateDb, StateDbConfig};

    use super::*;

    const MACHINE: PlanMachine = PlanMachine::new(covey_plan::plan);

    fn position(index: u64) -> LogPosition {
        LogPosition {
            group: GroupId::CONTROL,
            term: 1,
            index,
        }
    }

    fn init_request() -> Request {
        let address = |port: u16| format!("127.0.0.1:{port}");
        let labels = ["local", "a", env!("CARGO_PKG_VERSION")].map(str::to_owned);
        let [region, zone, binary] = labels;
        let first = NodeSpec {
            peer_addr: address(7401),
            api_addr: address(7400),
            region,
            zone,
            binary,
            certificate: None,
            serves_only: false,
        };
        let command = Command::InitCluster {
            id: 7,
            name: "test".to_owned(),
            groups: 4,
            replication_factor: 3,
            first,
        };
        Request {
            id: RequestId::Unique(1, 0),
            at: Timestamp::from_micros(1),
            by: "test".to_owned(),
            command,
            version: ClusterVersion::CURRENT,
            origin: None,
        }
    }

    #[test]
    fn entry_is_applied_and_duplicate_gets_same_response() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDb::open(dir.path(), StateDbConfig::default())
            .unwrap()
            .group(GroupId::CONTROL);
        let mut batch = state.batch();
        let response = MACHINE
            .apply(position(1), &init_request().encode(), &mut batch)
            .unwrap();
        let outcome = decode_outcome(&response).unwrap();
        assert_eq!(outcome, Ok(CommandOutput::Node(NodeId::new(1))));
        assert!(batch.get(&Key::Cluster).unwrap().is_some());
        assert_eq!(
            MACHINE
                .apply(position(2), &init_request().encode(), &mut batch)
                .unwrap(),
            response
        );
    }

    #[test]
    fn entry_from_newer_binary_stops_group_without_marking_it_corrupt() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDb::open(dir.path(), StateDbConfig::default())
            .unwrap()
            .group(GroupId::CONTROL);
        let mut batch = state.batch();
        let mut unknown_format = init_request().encode();
        unknown_format[0] = u8::MAX;
        let mut request = init_request();
        request.version = ClusterVersion::new(ClusterVersion::CURRENT.get() + 1);
        for entry in [unknown_format, request.encode()] {
            let fault = MACHINE.apply(position(1), &entry, &mut batch).unwrap_err();
            assert!(matches!(fault, Error::Newer { .. }), "{fault}");
            assert!(!crate::stores::corruption::is_replica_corruption(&fault));
            assert!(batch.is_empty());
        }
    }
}
