//! The state machine of Covey's groups: decodes an entry, lets `covey-state` plan it, and stages the changes.
//!
//! Invariant: changes depend only on the entry and the group's state, so every replica stages the same ones.

use bytes::Bytes;
use covey_state::answer::encode_outcome;
use covey_state::request::DecodeError;
use covey_state::version::TooNew;
use covey_state::{Fault, Position, Request};
use covey_storage::{Error, GroupBatch, Place};

use crate::machine::{LogPosition, StateMachine};

/// The state machine of every group. It has no state of its own.
#[derive(Debug, Clone, Copy, Default)]
pub struct PlanMachine;

impl StateMachine for PlanMachine {
    fn apply(&self, position: LogPosition, entry: &[u8], batch: &mut GroupBatch) -> Result<Bytes, Error> {
        let request = Request::decode(entry).map_err(|error| undecoded(position, &error))?;
        let place = Position {
            group: position.group,
            index: position.index,
        };
        let decision = covey_state::plan(batch, place, &request).map_err(|fault| stopped(position, fault))?;
        for change in decision.changes {
            batch.stage(change);
        }
        Ok(Bytes::from(encode_outcome(&decision.outcome, request.version)))
    }
}

/// An entry that a newer binary wrote stops the group on this node, because guessing its meaning would make the replicas differ.
/// It does not count as corruption.
fn undecoded(position: LogPosition, error: &DecodeError) -> Error {
    match error.is_newer() {
        true => newer(position, error),
        false => unreadable(position, error),
    }
}

fn unreadable(position: LogPosition, error: &dyn std::error::Error) -> Error {
    Error::Corrupt {
        place: place(position),
        reason: with_source(error),
    }
}

fn newer(position: LogPosition, error: &dyn std::error::Error) -> Error {
    Error::Newer {
        place: place(position),
        reason: with_source(error),
    }
}

const fn place(position: LogPosition) -> Place {
    Place::LogEntry {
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
fn stopped(position: LogPosition, fault: Fault) -> Error {
    let other = match fault.0.downcast::<Error>() {
        Ok(error) => return *error,
        Err(other) => other,
    };
    match other.downcast_ref::<TooNew>() {
        Some(too_new) => newer(position, too_new),
        None => unreadable(position, &*other),
    }
}

#[cfg(test)]
mod tests {
    use covey_state::answer::{Answer, decode_outcome};
    use covey_state::topology::NodeSpec;
    use covey_state::{ClusterVersion, Command, GroupId, Key, NodeId, RequestId, StateReader, Timestamp};
    use covey_storage::{StateDb, StateDbConfig};

    use super::*;

    fn position(index: u64) -> LogPosition {
        LogPosition {
            group: GroupId::CONTROL,
            term: 1,
            index,
        }
    }

    fn founding() -> Request {
        let address = |port: u16| format!("127.0.0.1:{port}");
        let labels = ["local", "a", "0.3.0"].map(str::to_owned);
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
    fn an_entry_is_decided_staged_and_answered_and_a_repeat_gets_the_same_answer() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDb::open(dir.path(), StateDbConfig::default())
            .unwrap()
            .group(GroupId::CONTROL);
        let mut batch = state.batch();
        let answer = PlanMachine
            .apply(position(1), &founding().encode(), &mut batch)
            .unwrap();
        let outcome = decode_outcome(&answer).unwrap();
        assert_eq!(outcome, Ok(Answer::Node(NodeId::new(1))));
        assert!(batch.get(&Key::Cluster).unwrap().is_some());
        assert_eq!(
            PlanMachine
                .apply(position(2), &founding().encode(), &mut batch)
                .unwrap(),
            answer
        );
    }

    #[test]
    fn an_entry_of_a_newer_binary_stops_the_group_stages_nothing_and_is_no_damage() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDb::open(dir.path(), StateDbConfig::default())
            .unwrap()
            .group(GroupId::CONTROL);
        let mut batch = state.batch();
        let mut unknown_format = founding().encode();
        unknown_format[0] = u8::MAX;
        let mut request = founding();
        request.version = ClusterVersion::new(ClusterVersion::CURRENT.get() + 1);
        for entry in [unknown_format, request.encode()] {
            let fault = PlanMachine.apply(position(1), &entry, &mut batch).unwrap_err();
            assert!(matches!(fault, Error::Newer { .. }), "{fault}");
            assert!(!crate::damage::is_damage(&fault));
            assert!(batch.is_empty());
        }
    }
}
