//! Enforces the caller's `stored_rows` quota on pushes.
//!
//! Invariant: an admitted push can be retried with the same id, even if it exhausted the quota.

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::due::ANSWERS_SPAN_MICROS;
use covey_state::request::RETENTION_MICROS;
use covey_state::{Key, RequestId, Timestamp};

use super::PushId;
use super::routing::Part;

/// Rejects rows that exceed the caller's quota. On a retry, rows that their groups already applied do not count.
pub(super) async fn admit(
    ctx: &Context,
    caller: &Caller,
    id: &PushId,
    parts: &[Part],
) -> Result<(), Failure> {
    let (catalog, now) = (ctx.control.current(), ctx.clock.now());
    let admit = |rows: usize| {
        ctx.stored_rows
            .admit(&ctx.groups, &catalog, caller, (rows as u64, now))
    };
    match admit(parts.iter().map(|part| part.rows.len()).sum()).await {
        Err(Failure::Rejected(_)) => {}
        admitted => return admitted,
    }
    let mut new = 0;
    for part in parts {
        let places = answer_places(id.part(part.number), now);
        let answers = ctx
            .groups
            .get_many(caller, part.group, places, Consistency::Linearizable)
            .await?;
        if answers.iter().all(Option::is_none) {
            new += part.rows.len();
        }
    }
    admit(new).await
}

/// The keys under which a group may have stored its response to a request at `now`. Its clock may be slightly ahead.
fn answer_places(id: RequestId, now: Timestamp) -> Vec<Key> {
    let spans = -1..=RETENTION_MICROS / ANSWERS_SPAN_MICROS + 1;
    let spans = spans.map(|back| {
        now.plus_micros(-back * ANSWERS_SPAN_MICROS)
            .floor_to(ANSWERS_SPAN_MICROS)
    });
    spans.map(|span| Key::Answer(span, id.clone())).collect()
}
