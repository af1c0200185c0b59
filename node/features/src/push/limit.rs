//! Enforces the caller's `stored_rows` quota on pushes.
//!
//! Invariant: an admitted push can be retried with the same id, even if it exhausted the quota.

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::expiry::RESPONSE_BUCKET_MICROS;
use covey_state::request::RETENTION_MICROS;
use covey_state::{Key, RequestId, Timestamp};

use super::routing::Part;
use super::{PushId, ViewWrite};

/// Rejects rows that exceed the caller's quota. On a retry, rows that their groups already applied do not count.
pub(super) async fn admit(
    ctx: &Context,
    caller: &Caller,
    id: &PushId,
    writes: &[ViewWrite],
) -> Result<(), Failure> {
    let (catalog, now) = (ctx.control.current(), ctx.clock.now());
    let admit = |rows: usize| {
        ctx.stored_rows
            .admit(&ctx.groups, &catalog, caller, (rows as u64, now))
    };
    let parts: Vec<&Part> = writes.iter().flat_map(|write| &write.parts).collect();
    let rows: usize = parts.iter().map(|part| part.origins.len()).sum();
    match admit(rows).await {
        Err(Failure::Rejected(_)) => {}
        admitted => return admitted,
    }
    let (routed, mut new_rows) = (ctx.groups.fresh_catalog(caller).await?, 0);
    for part in parts {
        let keys = response_keys(id.part(part.number), now);
        let family = routed.slots.family(part.group);
        let responses = ctx
            .groups
            .get_in_groups(caller, &family, &keys, Consistency::Linearizable)
            .await?;
        if responses.iter().flatten().all(Option::is_none) {
            new_rows += part.origins.len();
        }
    }
    admit(new_rows).await
}

/// The keys under which a group may have stored its response to a request at `now`. Its clock may be slightly ahead.
fn response_keys(id: RequestId, now: Timestamp) -> Vec<Key> {
    let spans = -1..=RETENTION_MICROS / RESPONSE_BUCKET_MICROS + 1;
    let spans = spans.map(|back| {
        now.plus_micros(-back * RESPONSE_BUCKET_MICROS)
            .floor_to(RESPONSE_BUCKET_MICROS)
    });
    spans.map(|span| Key::Answer(span, id.clone())).collect()
}
