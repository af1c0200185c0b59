//! Begins and ends bulk loads. The rows arrive as pushes; see [`covey_state::catalog::load`].
//!
//! Invariant: once the end of a load is acknowledged, no push is acknowledged under the id that it retired.

pub mod cleanup;

use std::sync::Arc;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::catalog_sync::wait_for_propagation;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::catalog::InstalledView;
use covey_state::catalog::load::LoadCommand;
use covey_state::machine::output::CommandOutput;
use covey_state::rows::source::SourceRecord;
use covey_state::{Command, GroupId, Key, Record, Rejection, ViewId};

/// Opens a load, and returns its id once every group accepts its rows.
pub async fn begin(ctx: &Context, caller: &Caller, name: &str) -> Result<ViewId, Failure> {
    check_no_source(ctx, caller, name).await?;
    let CommandOutput::View(load, _) = commit_step(ctx, caller, LoadCommand::Begin(name.to_owned())).await?
    else {
        return Err(Failure::internal(
            "beginning a load",
            "the response has no load id",
        ));
    };
    let install = async {
        let schema = fetch_view(ctx, caller, name).await?.staging_view(load)?;
        broadcast(ctx, &schema, &Command::InstallSchema(schema.clone())).await
    };
    if let Err(failure) = install.await {
        // The client never learns the id. If this fails too, the load expires.
        let _ = abandon(ctx, &internal_caller(), name, load).await;
        return Err(failure);
    }
    Ok(load)
}

/// Replaces a view's rows with those of a load. Returns the schema version that has them.
pub async fn switch(ctx: &Context, caller: &Caller, name: &str, load: ViewId) -> Result<u32, Failure> {
    let span = fetch_view(ctx, caller, name).await?.span;
    let whole_from = crate::snapshot::pin(ctx, caller, span.roots().collect()).await?;
    let switch = LoadCommand::Switch(name.to_owned(), load, whole_from);
    let CommandOutput::View(_, version) = commit_step(ctx, caller, switch).await? else {
        return Err(Failure::internal("ending a load", "the response has no version"));
    };
    let view = fetch_view(ctx, caller, name).await?;
    for retired in view.loads.retired.keys() {
        broadcast(ctx, &view, &Command::Load(LoadCommand::Close(*retired))).await?;
    }
    Ok(version)
}

/// Discards the rows of a load if it is open.
pub async fn abandon(ctx: &Context, caller: &Caller, name: &str, load: ViewId) -> Result<(), Failure> {
    commit_step(ctx, caller, LoadCommand::Abandon(name.to_owned(), load))
        .await
        .map(drop)
}

/// The schema that the rows of an open load follow.
pub async fn schema(
    ctx: &Context,
    caller: &Caller,
    name: &str,
    load: ViewId,
) -> Result<Arc<InstalledView>, Failure> {
    let cached = ctx
        .control
        .current()
        .views
        .get(name)
        .map(|view| view.staging_view(load));
    Ok(Arc::new(match cached {
        Some(Ok(schema)) => schema,
        // This node's catalog may be stale.
        Some(Err(_)) | None => fetch_view(ctx, caller, name).await?.staging_view(load)?,
    }))
}

/// A source never rereads its input, so a load would lose its rows.
async fn check_no_source(ctx: &Context, caller: &Caller, view: &str) -> Result<(), Failure> {
    let records = ctx.groups.list(caller, Key::Source(String::new())).await?;
    let mut sources = records
        .into_iter()
        .filter_map(|(_, record)| SourceRecord::try_from(record).ok());
    let catalog = ctx.control.current();
    if !catalog.views.contains_key(view)
        && covey_state::catalog::stream::members(catalog.views.values(), view)
            .next()
            .is_some()
    {
        let reason = format!("`{view}` is a stream; replace the rows of each of its views instead");
        return Err(Failure::invalid("view", reason));
    }
    let stream = catalog
        .views
        .get(view)
        .and_then(|view| view.definition.stream.as_ref());
    match sources.find(|book| book.source.view == view || stream == Some(&book.source.view)) {
        None => Ok(()),
        Some(book) => Err(Failure::Rejected(Rejection::WrongState {
            kind: "feature view".to_owned(),
            name: view.to_owned(),
            state: "fed by a source, whose rows a load would discard".to_owned(),
            hint: format!("remove it first with `covey source remove {}`", book.source.name),
        })),
    }
}

/// Commits a step to the control group and waits until the nodes have applied it.
async fn commit_step(ctx: &Context, caller: &Caller, step: LoadCommand) -> Result<CommandOutput, Failure> {
    let applied = ctx
        .groups
        .propose_unique(caller, GroupId::CONTROL, Command::Load(step))
        .await?;
    wait_for_propagation(ctx, caller, |copy| copy.index >= applied.position.index).await?;
    Ok(applied.response)
}

/// Reads a view's current definition from the control group.
async fn fetch_view(ctx: &Context, caller: &Caller, name: &str) -> Result<InstalledView, Failure> {
    let key = Key::View(name.to_owned());
    match ctx
        .groups
        .get(caller, GroupId::CONTROL, key, Consistency::Linearizable)
        .await?
    {
        Some(Record::View(view)) => Ok(*view),
        _ => Err(Failure::not_found("view", name)),
    }
}

/// Proposes an idempotent command to every group of a view.
async fn broadcast(ctx: &Context, view: &InstalledView, command: &Command) -> Result<(), Failure> {
    ctx.groups.broadcast(&internal_caller(), view.span, command).await
}

/// The internal caller for one step.
fn internal_caller() -> Caller {
    Caller::internal("loads")
}
