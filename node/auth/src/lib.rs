//! Runtime access control: authenticates and authorizes requests, and maintains the audit trail.
//!
//! RBAC rules are part of the control group's state. Each node uses its local copy, so authorization never waits for a Raft log. For
//! example, a push to the view `payments` carries a bearer token. The node authenticates the token, and checks that one of the caller's
//! roles allows `write` on that view. If none does, it denies the request and buffers a record for the audit log.
//!
//! Invariant: while authentication is on, an unauthenticated request has no effect and reaches no service.

mod audit_buffer;
mod audit_calls;
mod audit_trail;
mod authorizer;
mod credentials;
mod files;
mod login;
mod owner_charge;
mod pii_lineage;
mod pii_policy;
mod project_members;
mod project_tokens;
mod rate_limit;
mod rules;
mod scope;
mod visibility;
pub mod work;

pub use audit_buffer::{AuditBuffer, run_audit_flusher};
pub use audit_calls::Presented;
pub use audit_trail::{
    AuditAccess, AuditFilter, list as list_audit, newest as newest_audit, verify as verify_audit,
};
pub use authorizer::{Authorizer, ConnectionInfo, Requester};
pub use files::FileAccess;
pub use login::{end_login, finish_login, list_issuers, refresh_login, start_login};
pub use owner_charge::OwnerCharge;
pub use pii_lineage::{HiddenInModel, HiddenInReplay};
pub use pii_policy::PiiPolicy;
pub use rate_limit::{ByteMeter, FreeSlots, RateLimiter, RatePermit};
pub use rules::{
    apply_binding, apply_role, bindings, can_i, configure, create_token, identity, remove_binding,
    remove_role, revoke_token, roles, settings, tokens,
};
pub use visibility::Visibility;
