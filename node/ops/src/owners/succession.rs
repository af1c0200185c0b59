//! Passes an object whose owner's token has ended to the caller that applies it, so that a rotated token needs no transfer.
//!
//! Invariants: the caller could make the same transfer explicitly; the object can read no PII column that its earlier owner's
//! roles withhold.

use covey_auth::Visibility;
use covey_auth::work::{ChangeAccess, gained_column};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::owners::{OWNER_ENDED, TRANSFER_HINT, paused_reason};
use covey_state::access::project::local_name;
use covey_state::access::{WorkKind, WorkOwner};
use covey_state::{ClusterFeature, Rejection};
use futures::future::BoxFuture;

use super::Work;
use super::transfer::{check_transfer, commit, new_owner, propagate};

/// One request that applies an object with an owner.
#[derive(Clone, Copy)]
pub struct Succession<'a> {
    context: &'a Context,
    caller: &'a Caller,
    visibility: &'a Visibility,
    kind: WorkKind,
    name: &'a str,
}

impl<'a> Succession<'a> {
    /// The succession of the object with this stored name.
    pub const fn new(
        context: &'a Context,
        caller: &'a Caller,
        visibility: &'a Visibility,
        kind: WorkKind,
        name: &'a str,
    ) -> Self {
        Self {
            context,
            caller,
            visibility,
            kind,
            name,
        }
    }

    /// Stores a definition with `store`. Also returns a warning if the object has changed its owner, or stays paused.
    ///
    /// The owner changes afterwards, so that an invalid definition does not resume the stored one. Only if the ended owner is the
    /// reason for a denial does it change first, and `store` is then called again. If that fails, it changes back.
    pub async fn apply<T, F>(self, store: impl Fn() -> F) -> Result<(T, Option<String>), Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let stored = self.find().await?;
        let applied = match (Box::pin(store()).await, &stored) {
            (Err(Failure::Denied { reason }), Some(work)) if reason.contains(OWNER_ENDED) => {
                if !self.has_ended(work) || self.take_over(work).await?.is_some() {
                    return Err(Failure::Denied { reason });
                }
                let result = Box::pin(store()).await;
                if result.is_err() {
                    self.give_back(work).await?;
                }
                result?
            }
            (result, _) => result?,
        };
        let earlier = stored.as_ref().and_then(Work::owner);
        let warning = self.after_apply(earlier).await?;
        Ok((applied, warning))
    }

    /// Settles the owner of an object that belonged to `earlier` when the caller applied it, and returns the warning.
    pub fn after_apply(self, earlier: Option<&WorkOwner>) -> BoxFuture<'a, Result<Option<String>, Failure>> {
        let earlier = earlier.cloned();
        Box::pin(async move {
            let own = self.caller.work_owner(&self.context.control.current());
            if earlier.is_none() || earlier == own {
                return Ok(None);
            }
            let Some(work) = self.find().await? else {
                return Ok(None);
            };
            let subject = format!("{} `{}`", self.kind, local_name(self.name));
            let from = WorkOwner::label(earlier.as_ref());
            let to = WorkOwner::label(own.as_ref());
            let passed = format!("{subject} has passed from owner `{from}` to `{to}`");
            if work.owner() == own.as_ref() {
                return Ok(Some(passed));
            }
            let mut note = String::new();
            if self.has_ended(&work) {
                match self.take_over(&work).await? {
                    None => return Ok(Some(format!("{passed}, because the earlier token has ended"))),
                    Some(obstacle) => note = format!(" (it has not passed to you: {obstacle})"),
                }
            }
            let state = work.denied_state();
            let reason = paused_reason(work.check(self.context, self.caller).await);
            let reason = reason.map(|reason| self.visibility.conceal(&format!("{reason}{note}")));
            Ok(reason.map(|reason| format!("{subject} stays {state}: {reason}")))
        })
    }

    /// The stored object; `None` also while owners do not apply.
    fn find(self) -> BoxFuture<'a, Result<Option<Work>, Failure>> {
        Box::pin(async move {
            let cluster = self.context.control.current().version();
            if !self.context.checks_owners() || cluster.lacks(ClusterFeature::Owners) {
                return Ok(None);
            }
            Work::find(self.context, self.caller, self.kind, self.name).await
        })
    }

    fn has_ended(self, work: &Work) -> bool {
        matches!(
            self.context.owner_principal(work.owner()),
            Err(Failure::Denied { .. })
        )
    }

    /// Makes the caller the owner, or returns what prevents it.
    fn take_over(self, work: &Work) -> BoxFuture<'a, Result<Option<String>, Failure>> {
        let work = work.clone();
        Box::pin(async move {
            let to = match self.successor(&work).await {
                Ok(to) => to,
                Err(Failure::Denied { reason }) => {
                    return Ok(Some(reason.trim_end_matches(TRANSFER_HINT).to_owned()));
                }
                Err(failure) => return Ok(Some(failure.to_string())),
            };
            match commit(self.context, self.caller, &work, &to).await {
                Ok(true) => {}
                Ok(false) | Err(Failure::Rejected(Rejection::Conflict { .. })) => {
                    return Ok(Some("it has changed meanwhile".to_owned()));
                }
                Err(failure) => return Err(failure),
            }
            propagate(self.context, self.caller).await?;
            Ok(None)
        })
    }

    /// Undoes [`Self::take_over`].
    fn give_back(self, before: &Work) -> BoxFuture<'a, Result<(), Failure>> {
        let earlier = before.owner().cloned();
        Box::pin(async move {
            if let Some((work, earlier)) = self.find().await?.zip(earlier) {
                commit(self.context, self.caller, &work, &earlier).await?;
                propagate(self.context, self.caller).await?;
            }
            Ok(())
        })
    }

    /// The caller as an owner, if it could have created the object and lends it no further data.
    async fn successor(self, work: &Work) -> Result<WorkOwner, Failure> {
        let to = new_owner(self.context, self.caller, self.visibility, "")?;
        check_transfer(self.context, self.caller, self.visibility, work, &to).await?;
        match work {
            // They read the same data under every owner.
            Work::Source(_) | Work::BackupSchedule(_) => return Ok(to),
            Work::Deployment(record) => {
                let access = ChangeAccess::new(self.context, self.caller, self.visibility);
                access.deployed_models(&record.spec).await?;
            }
            Work::Pipeline(_) | Work::Job(_) => {}
        }
        let control = self.context.control.current();
        let gained = work
            .owner()
            .and_then(|from| gained_column(&control, self.name, from, &to));
        match gained {
            None => Ok(to),
            Some(column) => Err(Failure::Denied {
                reason: format!("it would gain access to {column}"),
            }),
        }
    }
}
