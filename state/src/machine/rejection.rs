//! Command rejections. A rejection is a deterministic, typed response, and changes nothing.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::{GroupId, NodeId};

/// Why a command was rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode, thiserror::Error)]
pub enum Rejection {
    /// A field has a value that is not allowed.
    #[error("{field} is invalid: {reason}")]
    #[n(0)]
    Invalid {
        /// The field's path, for instance `columns[2].name`.
        #[n(0)]
        field: String,
        /// What is wrong with which value.
        #[n(1)]
        reason: String,
    },
    /// The object does not exist.
    #[error("{kind} `{name}` does not exist")]
    #[n(1)]
    NotFound {
        /// The object kind.
        #[n(0)]
        kind: String,
        #[n(1)]
        name: String,
    },
    /// A different object with this name already exists.
    #[error("{kind} `{name}` exists already")]
    #[n(2)]
    Exists {
        /// The object kind.
        #[n(0)]
        kind: String,
        #[n(1)]
        name: String,
    },
    /// The state is not what the caller expected.
    #[error("{kind} `{name}` has changed: expected {expected}, found {found}")]
    #[n(3)]
    Conflict {
        /// The object kind.
        #[n(0)]
        kind: String,
        #[n(1)]
        name: String,
        /// What the caller expected.
        #[n(2)]
        expected: String,
        /// The state that was found.
        #[n(3)]
        found: String,
    },
    /// The object's state does not allow the operation.
    #[error("{kind} `{name}` is {state}: {hint}")]
    #[n(4)]
    WrongState {
        /// The object kind.
        #[n(0)]
        kind: String,
        #[n(1)]
        name: String,
        #[n(2)]
        state: String,
        /// What to do instead.
        #[n(3)]
        hint: String,
    },
    /// A limit would be exceeded.
    #[error("{what} would exceed its limit of {limit}")]
    #[n(5)]
    Limit {
        /// The limited quantity.
        #[n(0)]
        what: String,
        #[n(1)]
        limit: u64,
    },
    /// The node has been removed permanently.
    #[error("node {0} has been removed from the cluster; its id is never used again")]
    #[n(6)]
    NodeRemoved(#[n(0)] NodeId),
    /// The request predates the cached responses, so it cannot be deduplicated.
    #[error("request {0} is older than the de-duplication window and may have been carried out already")]
    #[n(7)]
    TooOld(#[n(0)] String),
    /// The group has given some of the request's entities to another group. This is never stored as the request's response.
    #[error("group {0} has been split, and no longer holds all entities of the request")]
    #[n(130)]
    Moved(#[n(0)] GroupId),
}

impl Rejection {
    /// The name of the security rule that rejected the command, if one did. Such an attempt is audited as a denial.
    ///
    /// Stored rejections keep their variants and wording, so the rule is recognized by the wording.
    pub fn security_rule(&self) -> Option<&'static str> {
        let Self::WrongState { kind, state, .. } = self else {
            return None;
        };
        let is_unapproved =
            (kind == "alias" && state == "protected") || state.contains("protected through alias `");
        let leaves_regions =
            state.contains(") and would take data of ") || state.contains(", but namespace `");
        match (is_unapproved, leaves_regions) {
            (true, _) => Some("the two-person rule"),
            (false, true) => Some("data residency"),
            (false, false) => None,
        }
    }
}
