//! Erases the contents of the skipped log entries that may hold an entity's data.
//!
//! Such an entry could not be applied, so its rows are not searched. It is erased as a whole.

use covey_membership::skip::{Kept, read_all, written_view};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::access::ObjectKind;
use covey_state::access::project::project_of;
use covey_state::governance::erasure::Erasure;
use covey_state::{Command, GroupId};

use super::{Report, Run};

/// Erases the entries of all data groups, except for rows of other projects.
pub(super) async fn erase(run: &Run<'_>, report: &mut Report) -> Result<(), Failure> {
    for (group, index, entry) in with_contents(run.ctx, run.caller, run.catalog).await? {
        let view = written_view(run.catalog, &entry.contents).map(|view| view.definition.name.as_str());
        if view.is_some_and(|view| !run.target.has_project(project_of(view))) {
            continue;
        }
        let group_name = group.to_string();
        let subject = match view {
            Some(view) => (ObjectKind::View, view),
            None => (ObjectKind::Cluster, group_name.as_str()),
        };
        let erasure = Erasure::SkippedEntry { group, index };
        let count = report.propose(run, group, subject, erasure).await?;
        // An entry without a view may belong to another project.
        if view.is_some() || run.target.covers_all_projects {
            report.record(run, "skipped log entries", subject, count);
        }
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
