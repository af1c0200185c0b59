//! Reports the running dataset builds, whose examples and finished parts are in no training set yet.

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::dataset::Spine;
use covey_state::job::DatasetBuild;
use covey_state::{Key, Record};

use super::{ContainsEntity, Target, columns};

/// Describes the unfinished builds that may hold the entities.
pub(super) async fn describe(
    ctx: &Context,
    caller: &Caller,
    target: &Target,
) -> Result<Vec<String>, Failure> {
    let mut found = Vec::new();
    for (_, record) in ctx.groups.list(caller, Key::Job(String::new())).await? {
        if let Record::Job(job) = record
            && !job.state.is_final()
            && let Some(build) = &job.spec.build
            && may_hold(ctx, target, build).await
        {
            found.push(format!(
                "files of dataset build `{}`, which is still running: repeat the erasure when it has ended",
                job.id
            ));
        }
    }
    Ok(found)
}

/// Whether a build reads a view of the entities, or a spine that may have them.
async fn may_hold(ctx: &Context, target: &Target, build: &DatasetBuild) -> bool {
    let mut views = target.views.iter();
    if views.any(|(view, _)| build.pinned.view_ids.contains_key(&view.definition.name)) {
        return true;
    }
    let file = match &build.spec.spine {
        Spine::File { artifact, .. } => std::slice::from_ref(artifact),
        Spine::Served { .. } => return true,
        Spine::View { .. } | Spine::Grid(_) => return false,
    };
    for names in &target.aliases {
        let found = columns::search(ctx, (target, names), file).await;
        if !matches!(found, Ok(None | Some(ContainsEntity::No))) {
            return true;
        }
    }
    false
}
