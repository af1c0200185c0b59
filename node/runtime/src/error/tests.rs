//! Tests which failures are temporary, and which status codes clients receive.

use covey_proto::details::Detail;

use super::status::DETAILED_MAX;
use super::*;

fn from_peer(failure: Failure) -> Failure {
    Failure::from_peer(NodeId::new(2), failure.into())
}

#[test]
fn a_full_queue_of_another_node_passes_and_a_limit_does_not() {
    let busy = Failure::Busy {
        what: "queue".to_owned(),
        retry_after: OVERLOAD_PAUSE,
    };
    let busy = from_peer(busy);
    assert!(
        matches!(busy, Failure::Busy { .. }) && busy.may_pass(),
        "{busy:?}"
    );
    let limit = from_peer(Failure::Rejected(Rejection::Limit {
        what: "steps".to_owned(),
        limit: 9,
    }));
    assert_eq!(limit.code(), (Code::InvalidArgument, "limit"));
    assert!(!limit.may_pass());
}

#[test]
fn only_damage_is_loss_of_data() {
    let busy = covey_storage::Error::Busy {
        queued_bytes: 9,
        limit_bytes: 8,
    };
    let replaced = covey_storage::Error::InstallUnfinished {
        group: covey_state::GroupId::new(1),
    };
    for passing in [
        busy.clone(),
        replaced,
        covey_storage::Error::Stopped { cause: busy.into() },
    ] {
        assert_eq!(
            Failure::Storage(passing).code(),
            (Code::Unavailable, "unavailable")
        );
    }
    let damaged = covey_storage::Error::Corrupt {
        place: covey_storage::Place::Log {
            group: covey_state::GroupId::new(1),
        },
        reason: "a flipped bit".to_owned(),
    };
    assert_eq!(Failure::Storage(damaged).code(), (Code::DataLoss, "storage"));
}

#[test]
fn the_trouble_of_one_node_passes_and_a_wrong_request_does_not() {
    let removed = from_peer(Failure::Rejected(Rejection::NodeRemoved(NodeId::new(2))));
    assert_eq!(removed.code(), (Code::FailedPrecondition, "node_removed"));
    assert!(removed.may_pass());
    let damaged = Failure::from_peer(NodeId::new(2), Status::data_loss("checksum"));
    assert!(damaged.may_pass());
    let state = Failure::from_peer(NodeId::new(2), Status::failed_precondition("no"));
    assert_eq!(state.code().1, "wrong_state");
    assert!(!state.may_pass());
    assert!(!from_peer(Failure::invalid("rows", "no")).may_pass());
}

#[test]
fn a_wrong_field_is_told_to_programs_unless_that_would_fill_the_headers() {
    let details = |reason: String| Status::from(Failure::invalid("view", reason)).details().to_vec();
    let fault = Detail::Field(InvalidField::new("view", "it is empty"));
    let text = "view is invalid: it is empty";
    assert_eq!(
        details("it is empty".to_owned()),
        fault.within(Code::InvalidArgument, text)
    );
    assert!(details("x".repeat(DETAILED_MAX)).is_empty());
}
