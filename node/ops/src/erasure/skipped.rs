//! Erases the contents of the skipped log entries that may hold an entity's data.
//!
//! Such an entry could not be applied, so its rows are not searched. It is erased as a whole.

use std::panic::catch_unwind;

use covey_membership::skip::{Kept, read_all};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::access::ObjectKind;
use covey_state::access::project::project_of;
use covey_state::governance::erasure::Erasure;
use covey_state::{Command, GroupId, Request, ViewId};

use super::{Report, Run};

/// Erases the entries of all data groups, except for pushes to other projects.
pub(super) async fn erase(run: &Run<'_>, report: &mut Report) -> Result<(), Failure> {
    for (group, index, entry) in with_contents(run.ctx, run.caller, run.catalog).await? {
        let view = pushed_view(&entry.contents).and_then(|id| run.catalog.view_by_id(id));
        if view.is_some_and(|view| !run.target.has_project(project_of(&view.definition.name))) {
            continue;
        }
        let name = group.to_string();
        let subject = (ObjectKind::Cluster, name.as_str());
        let erasure = Erasure::SkippedEntry { group, index };
        let count = report.propose(run, group, subject, erasure).await?;
        report.record(run, "skipped log entries", subject, count);
    }
    Ok(())
}

/// Erases the entries of all data groups, for entities of which only the hashes are known.
pub(super) async fn erase_all(ctx: &Context, caller: &Caller, catalog: &ControlState) -> Result<(), Failure> {
    for (group, index, _) in with_contents(ctx, caller, catalog).await? {
        let command = Command::Erase(Erasure::SkippedEntry { group, index });
        ctx.groups.propose_unique(caller, group, command).await?;
    }
    Ok(())
}

/// The entries that still have their contents. Those of the control group hold no data of entities.
async fn with_contents(ctx: &Context, caller: &Caller, catalog: &ControlState) -> Result<Vec<Kept>, Failure> {
    let groups = catalog.created_groups();
    let groups = groups.filter(|group| *group != GroupId::CONTROL && !caller.skips(*group));
    let mut kept = read_all(ctx, caller, groups.collect()).await?;
    kept.retain(|(_, _, entry)| !entry.contents.is_empty());
    Ok(kept)
}

/// The view that an entry pushes rows to, if it is a push. Decoding may be what has stopped the group.
fn pushed_view(entry: &[u8]) -> Option<ViewId> {
    match catch_unwind(|| Request::decode(entry)).ok()?.ok()?.command {
        Command::PushRows { view, .. } => Some(view),
        Command::PushColumns(push) => Some(push.view),
        Command::PushTraced(push) => Some(push.view),
        _ => None,
    }
}
