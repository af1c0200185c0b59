//! Runtime access control: authenticates and authorizes requests, and maintains the audit trail.
//!
//! RBAC rules are part of the control group's state. Each node uses its local copy, so authorization never waits for a Raft log.
//! Invariant: while authentication is on, an unauthenticated request has no effect and reaches no service.

mod credentials;
mod door;
mod files;
mod observed;
mod pii_lineage;
mod rules;
mod shares;
mod sight;
mod trail;

pub use door::{Arrival, Door, Visitor};
pub use files::FileAccess;
pub use observed::{Observed, keep_written};
pub use pii_lineage::{HiddenInModel, spine_view};
pub use rules::{
    apply_binding, apply_role, bindings, can_i, configure, create_token, identity, remove_binding,
    remove_role, revoke_token, roles, settings, tokens,
};
pub use shares::{Meter, Share, Shares};
pub use sight::Sight;
pub use trail::{Wanted, list as list_audit, newest as newest_audit, verify as verify_audit};
