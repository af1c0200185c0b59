//! Who may do what, at run time: finds out who sends a request, judges it by the rules of the cluster, and keeps and shows the audit
//! trail.
//!
//! The rules are part of the control group's state, and every node judges by its copy of it, so no request waits for a log because of
//! them. Invariant: while authentication is on, a request whose sender is not proved does nothing, and no service is asked.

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
