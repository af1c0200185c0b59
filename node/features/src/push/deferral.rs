//! Concludes the [deferred deletions](covey_state::rows::event::uploads::DeferredDeletion) of an upload.
//!
//! Only the sender knows where an upload ends. It keeps a *conclusion* for each request with deferred deletions: a push of those rows, which
//! it writes last. A retried request gets the stored responses, and so the same conclusion.

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::row::DELETED;
use covey_state::rows::event::uploads::short_hash;
use covey_state::rows::marks::{Deferral, Upload};

use super::{Push, PushId, PushSummary, commit, prepare, prepare_reserved};

impl PushId {
    /// The number in a [`Deferral`]. It is never 0, which the API takes for none.
    pub(super) fn token(&self) -> u64 {
        let hash = match self {
            Self::Unique(id) => short_hash(&id.to_be_bytes()),
            Self::Producer(name, sequence) => short_hash(format!("{name}:{sequence}").as_bytes()),
        };
        hash.max(1)
    }
}

impl Push {
    /// The conclusion of a push with this result; `None` if it deferred nothing.
    pub fn conclusion(&self, summary: &PushSummary) -> Option<Self> {
        if summary.deferred.is_empty() {
            return None;
        }
        let upload = self.upload?;
        // A request ID that is reused for other rows gets the first rows' response.
        let rows = summary.deferred.range(..self.rows.len() as u64);
        let rows: Vec<usize> = rows.map(|row| *row as usize).collect();
        let token = self.id.token();
        let scope = short_hash(format!("{}:{}", self.view, upload.id).as_bytes());
        let id = PushId::Unique((u128::from(scope) << 64) | u128::from(token));
        Some(Self {
            load: self.load,
            partial: self.partial,
            upload: Some(Upload {
                deferral: Some(Deferral::Conclude(token)),
                ..upload
            }),
            ..Self::new(self.view.clone(), self.rows.select(&rows), id)
        })
    }

    /// For a conclusion, the token of the request that it concludes.
    pub fn deferred_token(&self) -> Option<u64> {
        match self.upload?.deferral? {
            Deferral::Conclude(token) => Some(token),
            Deferral::Allow(_) => None,
        }
    }
}

/// Writes a push whose memory is reserved. Its conclusion is written too if it is a whole upload, and otherwise returned in the summary.
pub(super) async fn write(ctx: &Context, caller: &Caller, mut push: Push) -> Result<PushSummary, Failure> {
    let is_whole = push.upload.is_none() && push.rows.len() > 1 && push.rows.column(DELETED).is_some();
    if is_whole {
        push.upload = Some(Upload::new(push.id.token()));
    }
    let prepared = prepare_reserved(ctx, caller, &push).await?;
    let mut summary = commit(ctx, caller, prepared).await?;
    summary.conclusions = Vec::from_iter(push.conclusion(&summary));
    if is_whole {
        conclude(ctx, caller, &mut summary).await?;
    }
    Ok(summary)
}

/// Writes the conclusions of an upload that has ended. The deletions that apply then count as accepted instead of present.
pub(super) async fn conclude(
    ctx: &Context,
    caller: &Caller,
    totals: &mut PushSummary,
) -> Result<(), Failure> {
    for push in std::mem::take(&mut totals.conclusions) {
        let caller = &caller.attempt();
        let accepted = totals.accepted;
        let partial = |failure: Failure| {
            failure.partial(accepted, "send all rows again with their original ids".to_owned())
        };
        let prepared = prepare(ctx, caller, &push).await.map_err(partial)?;
        let applied = commit(ctx, caller, prepared).await.map_err(partial)?;
        totals.present = totals.present.saturating_sub(applied.accepted);
        for (view, counts) in applied.views {
            let total = totals.views.entry(view).or_default();
            total.accepted += counts.accepted;
            total.present = total.present.saturating_sub(counts.accepted);
        }
        let added = PushSummary {
            accepted: applied.accepted,
            positions: applied.positions,
            ..PushSummary::default()
        };
        totals.add(added, 0);
    }
    Ok(())
}
