//! Tests which failures are temporary, and which status codes clients receive.

use super::*;

fn from_peer(failure: Failure) -> Failure {
    Failure::from_peer(NodeId::new(2), failure.into())
}

#[test]
fn peer_overload_is_transient_but_a_limit_is_not() {
    let busy = Failure::Busy {
        what: "queue".to_owned(),
        retry_after: OVERLOAD_RETRY_DELAY,
    };
    let busy = from_peer(busy);
    assert!(
        matches!(busy, Failure::Busy { .. }) && busy.is_transient(),
        "{busy:?}"
    );
    let limit = from_peer(Failure::Rejected(Rejection::Limit {
        what: "steps".to_owned(),
        limit: 9,
    }));
    assert_eq!(limit.code(), (Code::InvalidArgument, "limit"));
    assert!(!limit.is_transient());
}

#[test]
fn only_corruption_is_data_loss() {
    let busy = covey_storage::Error::Busy {
        queued_bytes: 9,
        limit_bytes: 8,
    };
    let replaced = covey_storage::Error::InstallUnfinished {
        group: covey_state::GroupId::new(1),
    };
    for transient in [
        busy.clone(),
        replaced,
        covey_storage::Error::Stopped { cause: busy.into() },
    ] {
        assert_eq!(
            Failure::Storage(transient).code(),
            (Code::Unavailable, "unavailable")
        );
    }
    let corrupt = covey_storage::Error::Corrupt {
        location: covey_storage::DataLocation::Log {
            group: covey_state::GroupId::new(1),
        },
        reason: "a flipped bit".to_owned(),
    };
    assert_eq!(Failure::Storage(corrupt).code(), (Code::DataLoss, "storage"));
}

#[test]
fn node_failure_is_transient_but_an_invalid_request_is_not() {
    let removed = from_peer(Failure::Rejected(Rejection::NodeRemoved(NodeId::new(2))));
    assert_eq!(removed.code(), (Code::FailedPrecondition, "node_removed"));
    assert!(removed.is_transient());
    let corrupt = Failure::from_peer(NodeId::new(2), Status::data_loss("checksum"));
    assert!(corrupt.is_transient());
    let state = Failure::from_peer(NodeId::new(2), Status::failed_precondition("no"));
    assert_eq!(state.code().1, "wrong_state");
    assert!(!state.is_transient());
    assert!(!from_peer(Failure::invalid("rows", "no")).is_transient());
}

#[test]
fn field_details_are_sent_unless_too_long() {
    let details = |reason: String| Status::from(Failure::invalid("view", reason)).details().to_vec();
    let detail = Detail::Field(InvalidField::new("view", "it is empty"));
    let text = "view is invalid: it is empty";
    assert_eq!(
        details("it is empty".to_owned()),
        detail.encode_status(Code::InvalidArgument, text)
    );
    assert!(details("x".repeat(DETAILED_MAX)).is_empty());
}

#[test]
fn unreachable_peer_is_described_without_debug_output() {
    let mut status = Status::unavailable("tcp connect error");
    status.set_source(std::sync::Arc::new(std::io::Error::other("connection refused")));
    assert_eq!(
        Status::from(Failure::from_peer(NodeId::new(2), status)).message(),
        "node n2 is not available now; try again: tcp connect error: connection refused"
    );
}
