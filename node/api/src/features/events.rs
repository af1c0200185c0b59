//! The requests that compare a client's rows with stored events.

use covey_auth::Visibility;
use covey_features::events::overlap::{Overlap, Readable};
use covey_features::events::update::{self, Update};
use covey_http::admission::Guard;
use covey_http::arrow_table::{Inference, TableDecoder};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::access::{Action, Object, ObjectKind};
use tonic::{Request, Streaming};
use uuid::Uuid;

use super::pushes::{broken_stream, push_reply};
use crate::conversion::destination_types;

pub(super) async fn update(
    ctx: &Context,
    request: Request<v1::UpdateEventsRequest>,
) -> Result<v1::PushReply, Failure> {
    let caller = Caller::of(&request);
    let (_, extensions, request) = request.into_parts();
    let rows = decoded(ctx, &caller, &request.view, request.rows).await?;
    let pii_policy = Guard::pii_policy(&extensions);
    let catalog = ctx.control.current();
    let columns = catalog
        .views
        .get(&request.view)
        .into_iter()
        .flat_map(|it| it.columns());
    let names = columns.map(|(_, column)| column.name.clone());
    let update = Update {
        id: Uuid::new_v4().as_u128(),
        masked: names
            .filter(|it| pii_policy.would_hide_in_view(&request.view, it))
            .collect(),
        stream: request.view,
        rows,
    };
    let summary = Box::pin(update::apply(ctx, &caller, update)).await?;
    Ok(push_reply(ctx, summary, &extensions))
}

pub(super) async fn compare(
    ctx: &Context,
    request: Request<Streaming<v1::CompareEventsRequest>>,
) -> Result<v1::CompareEventsReply, Failure> {
    let caller = Caller::of(&request);
    let (_, extensions, mut messages) = request.into_parts();
    let visibility = Guard::visibility(&extensions)?;
    let mut overlap = Overlap::default();
    let mut may_count = true;
    while let Some(message) = messages.message().await.map_err(broken_stream)? {
        // Each message has its own memory.
        let caller = caller.attempt();
        let view = &message.view;
        let rows = decoded(ctx, &caller, view, message.rows).await?;
        let pii_policy = Guard::pii_policy(&extensions);
        let is_hidden = |column: &str| pii_policy.would_hide_in_view(view, column);
        let may_read = may_read(ctx, &visibility, view);
        may_count &= may_read;
        let readable = if may_read { Readable::Except(&is_hidden) } else { Readable::Nothing };
        Box::pin(overlap.add(ctx, &caller, view, rows, readable)).await?;
    }
    let mut reply = v1::CompareEventsReply {
        has_other_events: overlap.has_other_events(),
        ..v1::CompareEventsReply::default()
    };
    if may_count {
        reply.found = Some(overlap.found);
        reply.others = overlap.others;
        reply.example = overlap.example.map(Into::into);
    }
    Ok(reply)
}

/// Whether the caller may read a stream's values: through its view, or through a service of its name that selects all of them.
fn may_read(ctx: &Context, visibility: &Visibility, stream: &str) -> bool {
    let allows = |kind| visibility.allows(Action::Read, &Object::named(kind, stream));
    let catalog = ctx.control.current();
    let mut selections = catalog.services.get(stream).into_iter().flat_map(|it| &it.views);
    let selects_all = selections.any(|it| it.view == stream && it.features.is_empty());
    allows(ObjectKind::View) || (selects_all && allows(ObjectKind::Service))
}

/// Converts rows to the types of a view. One invalid value rejects them all.
async fn decoded(
    ctx: &Context,
    caller: &Caller,
    view: &str,
    rows: Option<v1::Table>,
) -> Result<TableRows, Failure> {
    let rows = rows.unwrap_or_default();
    if rows.arrow.is_empty() {
        return TableRows::from_wire("rows", rows);
    }
    let types = destination_types(ctx, caller, view, 0).await?;
    let mut decoder = TableDecoder::new("rows", Inference::Rows);
    let unpacked = decoder.read((&ctx.memory.requests, caller), &rows, &types)?;
    if let Some(cell) = unpacked.bad_cells.first() {
        let reason = format!("row {}: column `{}`: {}", cell.row, cell.column, cell.reason);
        return Err(Failure::invalid("rows", reason));
    }
    Ok(unpacked.rows)
}
