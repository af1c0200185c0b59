//! Holds a push to the limit `stored_rows` of its sender.
//!
//! Invariant: a push that was let in can be repeated under its id, also when it has filled the limit.

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::due::ANSWERS_SPAN_MICROS;
use covey_state::request::RETENTION_MICROS;
use covey_state::{Key, RequestId, Timestamp};

use super::PushId;
use super::routing::Part;

/// Refuses rows for which their sender's limit has no room. Of a repeated push, those need none that their groups have answered for.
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

/// Where a group may remember its answer to a request at `now`. Its clock may be a little ahead.
fn answer_places(id: RequestId, now: Timestamp) -> Vec<Key> {
    let spans = -1..=RETENTION_MICROS / ANSWERS_SPAN_MICROS + 1;
    let spans = spans.map(|back| {
        now.plus_micros(-back * ANSWERS_SPAN_MICROS)
            .floor_to(ANSWERS_SPAN_MICROS)
    });
    spans.map(|span| Key::Answer(span, id.clone())).collect()
}
