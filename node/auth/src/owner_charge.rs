//! Charges a request to the project whose objects it addresses, if it has selected another one, `default` or `*`.
//!
//! Invariants: a request is charged this way at most once; a project is charged only for its members, not for the readers of a view
//! that it shares.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use covey_runtime::error::Failure;
use covey_state::access::project::{Project, Scope};
use covey_state::access::{Limits, Object};

use super::{Authorizer, RatePermit, Requester};

/// One request's use of the quota of the project that it addresses. Clones share state, and the last one releases the permit.
#[derive(Debug, Clone, Default)]
pub struct OwnerCharge(Arc<Charge>);

#[derive(Debug, Default)]
struct Charge {
    permit: OnceLock<RatePermit>,
    /// The bytes that were received before the project was known.
    pending_bytes: AtomicUsize,
}

impl OwnerCharge {
    /// Whether a project has been charged.
    pub fn is_charged(&self) -> bool {
        self.0.permit.get().is_some()
    }

    /// Charges bytes received or sent. Returns how long a stream must pause.
    pub fn count(&self, bytes: usize) -> Duration {
        let Some(permit) = self.0.permit.get() else {
            self.0.pending_bytes.fetch_add(bytes, Ordering::Relaxed);
            return Duration::ZERO;
        };
        let bytes = bytes + self.0.pending_bytes.swap(0, Ordering::Relaxed);
        permit.meter().map_or(Duration::ZERO, |meter| meter.count(bytes))
    }
}

impl Authorizer {
    /// The charge of a new request; `None` if no project has a rate quota, or the requester is always charged to its only project.
    pub fn owner_charge(&self, requester: &Requester) -> Option<OwnerCharge> {
        if !requester.is_authenticated() {
            return None;
        }
        let control = self.control_state();
        let rules = &control.access.rules;
        let is_needed = rules.only_project(&requester.principal).is_none()
            && rules.projects().any(|project| rates_of(project).is_some());
        is_needed.then(OwnerCharge::default)
    }

    /// Admits a request within the quota of the project that owns an object that it is authorized for.
    pub fn charge_owner(
        &self,
        charge: &OwnerCharge,
        requester: &Requester,
        scope: &Scope,
        object: &Object,
    ) -> Result<(), Failure> {
        if !object.kind.is_owned() || charge.is_charged() {
            return Ok(());
        }
        let Some(name) = object.name.as_deref() else {
            return Ok(());
        };
        let control = self.control_state();
        let rules = &control.access.rules;
        let owner = rules.project_of(object.kind, name);
        if owner == scope.project() || !rules.is_member(&requester.principal, owner) {
            return Ok(());
        }
        if let Some(limits) = rules.project(owner).and_then(rates_of) {
            let permit = self.project_limiter().acquire_project(owner, limits)?;
            charge.0.permit.get_or_init(|| permit);
            charge.count(0);
        }
        Ok(())
    }
}

/// A project's quotas on requests and bytes, if it has any.
pub(super) fn rates_of(project: &Project) -> Option<Limits> {
    let limits = Limits {
        stored_rows: None,
        ..project.quota.limits
    };
    (!limits.is_none()).then_some(limits)
}
