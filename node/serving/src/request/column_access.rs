//! Authorizes and audits each request in which stored features reach a model. See [`covey_registry::readers`].
//!
//! Invariant: a decision is reused only while the catalog is unchanged and the owner's token has not expired.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use covey_registry::readers::{self, Reads};
use covey_runtime::caller::Caller;
use covey_runtime::context::{ColumnUse, Context};
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::Timestamp;
use covey_state::access::Action;
use covey_state::jobs::job::Job;
use parking_lot::RwLock;

use crate::request::ensemble::deployment_of;

/// The last permit for one way of reading features.
#[derive(Debug, Default)]
pub(crate) struct ColumnAccess(RwLock<Option<Permit>>);

#[derive(Debug)]
struct Permit {
    deployment: String,
    /// The revision of the deployment that it is based on; 0 if it holds for all.
    revision: u64,
    /// The log index of the catalog that it is based on.
    index: u64,
    /// The expiry of the token that it depends on.
    expires_at: Option<Timestamp>,
    /// The audit counter of each read.
    counters: Vec<Arc<AtomicU64>>,
}

impl ColumnAccess {
    /// Authorizes a request to a replica table entry. `reads` must depend only on the catalog.
    pub(crate) fn check(
        &self,
        context: &Context,
        caller: &Caller,
        entry: &str,
        reads: impl FnOnce(&ControlState) -> Reads,
    ) -> Result<(), Failure> {
        self.check_revision(context, (entry, 0), caller.batch_job(), reads)
    }

    /// Like [`Self::check`], for reads that also depend on this revision of the deployment.
    pub(crate) fn check_revision(
        &self,
        context: &Context,
        (entry, revision): (&str, u64),
        job: Option<&Job>,
        reads: impl FnOnce(&ControlState) -> Reads,
    ) -> Result<(), Failure> {
        if !context.checks_owners() {
            return Ok(());
        }
        let catalog = context.control.current();
        let deployment = deployment_of(entry);
        let cached = self.0.read();
        if let Some(permit) = cached.as_ref()
            && permit.index == catalog.index
            && permit.deployment == deployment
            && permit.revision == revision
            && permit.expires_at.is_none_or(|end| context.clock.now() < end)
        {
            permit.count();
            return Ok(());
        }
        drop(cached);
        let permit = Permit::new(context, &catalog, deployment, revision, job, &reads(&catalog))?;
        permit.count();
        // Other callers share the loaded model, and must not use the permit of a job's owner.
        if catalog.deployments.contains_key(deployment) {
            *self.0.write() = Some(permit);
        }
        Ok(())
    }
}

impl Permit {
    fn new(
        context: &Context,
        catalog: &ControlState,
        name: &str,
        revision: u64,
        job: Option<&Job>,
        reads: &Reads,
    ) -> Result<Self, Failure> {
        let record = catalog.deployments.get(name);
        // A job outlives its deployment, and then reads as its own owner.
        let owner = record.map_or_else(|| job?.owner.as_ref(), |record| record.owner.as_ref());
        let mut expires_at = None;
        for read in reads.iter().filter(|read| !read.is_granted(catalog, name)) {
            match (record, job) {
                (Some(_), _) => readers::check_owner(context, (name, owner), read)?,
                (None, Some(_)) => match context.check_owner(owner, &[(Action::Read, read.object())]) {
                    Err(Failure::Denied { .. }) => {
                        let cause = "the deployment was removed, the job's owner may not read it";
                        return Err(readers::deny(context, name, read, cause));
                    }
                    checked => checked?,
                },
                (None, None) => return Err(readers::deny(context, name, read, "the deployment was removed")),
            }
            let token = owner.and_then(|owner| catalog.access.token_of(owner));
            expires_at = token.map(|token| token.spec.expires_at);
        }
        let mut counters = Vec::new();
        if catalog.access.settings.authentication {
            for read in reads {
                counters.push(context.column_uses.counter(ColumnUse {
                    by: owner.map_or_else(|| format!("deployment {name}"), |it| it.name().to_owned()),
                    column: read.column.to_string(),
                    detail: format!("by {}", read.reader(name)),
                }));
            }
        }
        Ok(Self {
            deployment: name.to_owned(),
            revision,
            index: catalog.index,
            expires_at,
            counters,
        })
    }

    fn count(&self) {
        for counter in &self.counters {
            counter.fetch_add(1, Ordering::Relaxed);
        }
    }
}
