//! Access control commands, handled by the control group.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{Role, RoleBinding, TokenSpec};
use crate::id::Timestamp;
use crate::time_span::DAY;

/// Default audit log retention, in microseconds.
pub const AUDIT_RETENTION_MICROS: i64 = 400 * DAY;

/// Cluster-wide access settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct AccessSettings {
    /// Whether requests must be authenticated. If not, any caller has full access under any name.
    #[n(0)]
    pub authentication: bool,
    /// Audit log retention, in microseconds.
    #[n(1)]
    pub audit_kept_micros: i64,
}

/// The settings of an unconfigured cluster.
impl Default for AccessSettings {
    fn default() -> Self {
        Self {
            authentication: false,
            audit_kept_micros: AUDIT_RETENTION_MICROS,
        }
    }
}

/// An access control change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum AccessCommand {
    /// Declares or changes a role.
    #[n(0)]
    PutRole(#[n(0)] Role),
    /// Removes an unused role.
    #[n(1)]
    RemoveRole(#[n(0)] String),
    /// Declares or changes a binding.
    #[n(2)]
    PutBinding(#[n(0)] RoleBinding),
    #[n(3)]
    RemoveBinding(#[n(0)] String),
    #[n(4)]
    CreateToken(#[n(0)] TokenSpec),
    #[n(5)]
    RevokeToken(#[n(0)] String),
    /// Consumes a single-use token.
    #[n(6)]
    SpendToken(#[n(0)] String),
    /// Records the last uses of tokens, by name.
    #[n(7)]
    NoteUses(#[n(0)] Vec<(String, Timestamp)>),
    /// Changes the settings.
    #[n(8)]
    Configure(#[n(0)] AccessSettings),
    /// Declares or changes a binding for the admin of its project. Since cluster version 4.
    #[n(20)]
    PutProjectBinding(#[n(0)] RoleBinding),
    /// Removes a binding if it is limited to a project: project, binding. Since cluster version 4.
    #[n(21)]
    RemoveProjectBinding(#[n(0)] String, #[n(1)] String),
}
