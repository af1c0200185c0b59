//! Enforces the `stored_rows` quotas of the caller and of the view's project on writes.
//!
//! Invariant: an admitted push can be retried with the same id, even if it exhausted a quota.

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::access::project::Project;
use covey_state::machine::expiry::RESPONSE_BUCKET_MICROS;
use covey_state::machine::request::RETENTION_MICROS;
use covey_state::{Key, RequestId, Timestamp};

use super::PushId;
use super::routing::Part;
use super::view_write::ViewWrite;

/// The rows that a push is charged for.
#[derive(Clone, Copy, Default)]
struct Charge {
    /// The caller is charged for all rows.
    sent: u64,
    /// The project is not charged for deletions, so that it can always free space.
    added: u64,
}

impl Charge {
    fn add(&mut self, write: &ViewWrite, part: &Part) {
        let deleted = &write.metadata.deleted;
        self.sent += part.origins.len() as u64;
        self.added += part.origins.iter().filter(|row| !deleted.contains(*row)).count() as u64;
    }
}

/// Rejects rows that exceed a quota. On a retry, rows that their groups already applied do not count.
pub(super) async fn admit(
    ctx: &Context,
    caller: &Caller,
    id: &PushId,
    writes: &[ViewWrite],
) -> Result<(), Failure> {
    let catalog = ctx.control.current();
    if caller.stored_rows_max().is_some() {
        Box::pin(admit_within(ctx, caller, (&*catalog, None), id, writes)).await?;
    }
    // All views of a stream are in one project.
    let project = writes
        .first()
        .and_then(|write| catalog.qualifier(&write.view.definition.name));
    if project.is_some_and(|project| project.quota.limits.stored_rows.is_some()) {
        Box::pin(admit_within(ctx, caller, (&*catalog, project), id, writes)).await?;
    }
    Ok(())
}

/// Applies the quota of `project`, or else that of the caller.
async fn admit_within(
    ctx: &Context,
    caller: &Caller,
    quota: (&ControlState, Option<&Project>),
    id: &PushId,
    writes: &[ViewWrite],
) -> Result<(), Failure> {
    let mut all = Charge::default();
    let now = ctx.clock.now();
    for write in writes {
        write.parts.iter().for_each(|part| all.add(write, part));
    }
    match charge(ctx, caller, quota, all, now).await {
        Err(Failure::Rejected(_)) => {}
        admitted => return admitted,
    }
    // Over the quota. If this is a retry, the parts whose groups have a cached response are counted already, so try without them.
    let routed = ctx.groups.fresh_catalog(caller).await?;
    let mut new = Charge::default();
    for write in writes {
        for part in &write.parts {
            let keys = response_keys(id.part(&write.view, part.number), now);
            let family = routed.slots.family(part.group);
            let responses = ctx
                .groups
                .get_in_groups(caller, &family, &keys, Consistency::Linearizable)
                .await?;
            if responses.iter().flatten().all(Option::is_none) {
                new.add(write, part);
            }
        }
    }
    charge(ctx, caller, quota, new, now).await
}

async fn charge(
    ctx: &Context,
    caller: &Caller,
    (catalog, project): (&ControlState, Option<&Project>),
    rows: Charge,
    now: Timestamp,
) -> Result<(), Failure> {
    let accounts = &ctx.stored_rows;
    let groups = &ctx.groups;
    match project {
        Some(project) => {
            accounts
                .admit_to_project(groups, catalog, project, caller, rows.added, now)
                .await
        }
        None => accounts.admit(groups, catalog, caller, rows.sent, now).await,
    }
}

/// The keys under which a group may have cached its response to a request: one per retained bucket, and one for the next bucket in
/// case the group's clock is ahead of `now`.
fn response_keys(id: RequestId, now: Timestamp) -> Vec<Key> {
    let spans = -1..=RETENTION_MICROS / RESPONSE_BUCKET_MICROS + 1;
    let spans = spans.map(|back| {
        now.plus_micros(-back * RESPONSE_BUCKET_MICROS)
            .floor_to(RESPONSE_BUCKET_MICROS)
    });
    spans.map(|span| Key::Response(span, id.clone())).collect()
}
