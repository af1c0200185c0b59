//! Converts the errors of the consensus layer to [`Failure`].

use covey_cluster::membership::MembershipError;
use covey_state::Rejection;

use super::Failure;
use crate::clock::Skew;

impl From<MembershipError> for Failure {
    fn from(obstacle: MembershipError) -> Self {
        match obstacle {
            MembershipError::Host(error) => error.into(),
            MembershipError::Unavailable(what) | MembershipError::Rejected(what) => Self::unavailable(what),
            MembershipError::NoMajority {
                group,
                intact,
                voters,
            } => Self::Rejected(Rejection::WrongState {
                kind: "group".to_owned(),
                name: group.to_string(),
                state: format!("left with {intact} intact voters of {voters}, which is not a majority"),
                hint: "bring the other nodes back; nothing is erased until then".to_owned(),
            }),
        }
    }
}

impl From<covey_cluster::Error> for Failure {
    fn from(error: covey_cluster::Error) -> Self {
        use covey_cluster::Error;
        match error {
            Error::NotHosted { group } | Error::Stopped { group, .. } | Error::Corrupt { group, .. } => {
                Self::Unavailable {
                    what: format!("group {group}"),
                    source: Some(error.into()),
                }
            }
            Error::Deadline {
                operation,
                group,
                last_error: obstacle,
            } => Self::DeadlineExceeded {
                what: format!("{operation} on group {group} ({obstacle})"),
            },
            Error::Overloaded {
                queue, retry_after, ..
            } => Self::Busy {
                what: queue.into_owned(),
                retry_after,
            },
            Error::TooLarge { bytes, limit, .. } => Self::Rejected(Rejection::Limit {
                what: format!("one change of {bytes} bytes"),
                limit: limit as u64,
            }),
            Error::Rejected { .. } => Self::Unavailable {
                what: "the membership change".to_owned(),
                source: Some(error.into()),
            },
            Error::UnknownNode { node } | Error::Address { node, .. } => Self::Unavailable {
                what: format!("node {node}"),
                source: Some(error.into()),
            },
            Error::ClockAhead { .. } => Self::Clock(Skew::Rejected(error)),
            Error::Storage { source, .. } => Self::Storage(source),
            Error::File { .. } => Self::Unavailable {
                what: "the disk of this node".to_owned(),
                source: Some(error.into()),
            },
            Error::Config { .. } | Error::Decode { .. } | Error::Metrics { .. } => Self::Cluster(error),
        }
    }
}
