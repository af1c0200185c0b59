//! Concludes the [deferred deletions](covey_state::rows::event::uploads::DeferredDeletion) of an upload.
//!
//! For example, a file has a payment, its deletion, and the payment again, and is pushed a second time. When the deletion arrives, its
//! group cannot know whether the file continues as before. It therefore *defers* the deletion, and drops it if the stored version follows.
//!
//! Only the sender knows where an upload ends. It keeps a [`Conclusion`] for each request with deferred deletions, and writes those last.
//! A retried request gets the stored responses, and so the same conclusion.

use std::collections::BTreeSet;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::row::DELETED;
use covey_state::rows::event::uploads::short_hash;
use covey_state::rows::marks::{Deferral, Upload};

use super::prepare::prepare_reserved;
use super::{ClientPush, Push, PushId, PushSummary, WriteMode, commit, prepare};

/// The deferred deletions of one request. Pushing them at the end of the upload applies those that are still deferred.
#[derive(Debug, Clone, PartialEq)]
pub struct Conclusion {
    /// Identifies the request that deferred them.
    pub token: u64,
    pub push: ClientPush,
}

/// Rows that are kept until the groups respond, because those may defer some of them.
pub(super) struct Deferrable {
    destination: String,
    rows: TableRows,
    mode: WriteMode,
    upload: Upload,
}

impl Deferrable {
    /// `None` unless the rows belong to an upload and may delete events.
    pub(super) fn new(
        destination: String,
        rows: TableRows,
        mode: WriteMode,
        upload: Option<Upload>,
    ) -> Option<Self> {
        let upload = upload?;
        rows.column(DELETED)?;
        Some(Self {
            destination,
            rows,
            mode,
            upload,
        })
    }

    /// The conclusion for the rows that the push with this ID has `deferred`; `None` if there are none.
    pub(super) fn conclusion(self, id: &PushId, deferred: &BTreeSet<u64>) -> Option<Conclusion> {
        if deferred.is_empty() {
            return None;
        }
        // If a request ID is reused for fewer rows, the cached response can name rows that this request does not have.
        let rows = deferred.range(..self.rows.len() as u64);
        let rows: Vec<usize> = rows.map(|row| *row as usize).collect();
        let token = id.token();
        let scope = short_hash(format!("{}:{}", self.destination, self.upload.id).as_bytes());
        let id = PushId::Unique((u128::from(scope) << 64) | u128::from(token));
        let push = ClientPush {
            mode: self.mode,
            upload: Some(Upload {
                deferral: Some(Deferral::Conclude(token)),
                ..self.upload
            }),
            ..ClientPush::new(id, self.destination, self.rows.select(&rows))
        };
        Some(Conclusion { token, push })
    }
}

/// Writes a request whose memory is reserved. If it is a whole upload, it is concluded at once. Otherwise, the summary has its conclusion.
pub(super) async fn write(
    ctx: &Context,
    caller: &Caller,
    mut push: ClientPush,
) -> Result<PushSummary, Failure> {
    let is_whole = push.upload.is_none() && push.rows.len() > 1 && push.rows.column(DELETED).is_some();
    if is_whole {
        push.upload = Some(Upload::new(push.id.token()));
    }
    let prepared = prepare_reserved(ctx, caller, Push::Client(push)).await?;
    let mut summary = PushSummary::total(commit(ctx, caller, prepared).await?);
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
    for conclusion in std::mem::take(&mut totals.conclusions) {
        let caller = &caller.attempt();
        let accepted = totals.accepted;
        let partial = |failure: Failure| {
            failure.partial(accepted, "send all rows again with their original ids".to_owned())
        };
        let push = Push::Client(conclusion.push);
        let prepared = prepare(ctx, caller, push).await.map_err(partial)?;
        let applied = PushSummary::total(commit(ctx, caller, prepared).await.map_err(partial)?);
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
