//! Changes and lists shares, and counts the objects of other projects that depend on them.

use std::collections::BTreeSet;

use covey_auth::Visibility;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::catalog_sync::commit;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::project::{ProjectCommand, Share, project_of};
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::governance::graph::{Graph, Kind};
use covey_state::{ClusterFeature, Command, Rejection};
use tokio::time::timeout;

use crate::dependencies::Dependencies;

/// Sets the receivers of a view. Unless `force` is set, the projects that are removed must have no dependents in any group.
pub(super) async fn set(
    context: &Context,
    caller: &Caller,
    visibility: &Visibility,
    share: v1::Share,
    force: bool,
) -> Result<v1::Share, Failure> {
    let catalog = context.groups.sync_catalog(caller).await?;
    let view = share.view;
    let projects = share.projects.into_iter().collect::<BTreeSet<String>>();
    let before = catalog.access.rules.shares().find(|it| it.view == view);
    let removed: Vec<String> = before
        .map(|it| it.projects.difference(&projects).cloned().collect())
        .unwrap_or_default();
    let mut dependents = None;
    if force {
        let graph = graph_if_available(context, caller).await;
        dependents = graph.map(|graph| count(&graph, &view, &removed));
    } else if !removed.is_empty() {
        check_unused(
            &Dependencies::read(context, caller).await?.graph,
            visibility,
            &view,
            &removed,
        )?;
    }
    let reply = v1::Share {
        view: view.clone(),
        projects: projects.iter().cloned().collect(),
        dependents,
    };
    let command =
        if force && (catalog.version().supports(ClusterFeature::ColumnGrants) || dependents != Some(0)) {
            ProjectCommand::Revoke(view, projects)
        } else {
            ProjectCommand::Share(view, projects)
        };
    commit(context, caller, Command::Project(command)).await?;
    Ok(reply)
}

/// The shares that a request may see. Dependents are counted only for a caller who may end the share.
pub(super) async fn list(
    context: &Context,
    caller: &Caller,
    visibility: &Visibility,
    count_dependents: bool,
) -> Vec<v1::Share> {
    let all = visibility.rules().shares();
    let mut shares: Vec<v1::Share> = all.filter_map(|share| listed(visibility, share)).collect();
    if count_dependents
        && shares.iter().any(|share| may_end(visibility, share))
        && let Some(graph) = graph_if_available(context, caller).await
    {
        for share in shares.iter_mut().filter(|share| may_end(visibility, share)) {
            share.dependents = Some(count(&graph, &share.view, &share.projects));
        }
    }
    shares
}

fn may_end(visibility: &Visibility, share: &v1::Share) -> bool {
    visibility.allows(Action::Alter, &Object::named(ObjectKind::View, &share.view))
}

/// The graph, if it can be read in half of the caller's time. An outage of a receiver's groups must not prevent a revocation.
async fn graph_if_available(context: &Context, caller: &Caller) -> Option<Graph> {
    let read = timeout(caller.remaining() / 2, Dependencies::read(context, caller));
    Some(read.await.ok()?.ok()?.graph)
}

/// The number of objects and versions in these projects that depend on a view, directly or not.
fn count(graph: &Graph, view: &str, receivers: &[String]) -> u64 {
    let mut found = graph.downstream(&Kind::View.named(view));
    found.retain(|it| {
        !matches!(it.kind, Kind::Column | Kind::Revision | Kind::Alias)
            && receivers.iter().any(|receiver| receiver == project_of(&it.name))
    });
    found.len() as u64
}

/// Rejects the removal of receivers that have dependents. The owner has chosen these projects, so their names do not follow the
/// word `project`, which would hide them.
fn check_unused(
    graph: &Graph,
    visibility: &Visibility,
    view: &str,
    removed: &[String],
) -> Result<(), Rejection> {
    for receiver in removed {
        let mut checked = graph.check_unused_in(&Kind::View.named(view), &|it| it == receiver.as_str());
        if let Err(Rejection::WrongState { state, hint, .. }) = &mut checked {
            let dependents = match count(graph, view, removed) {
                1 => "1 dependent".to_owned(),
                number => format!("{number} dependents"),
            };
            *state = if visibility.is_member(receiver) {
                format!("shared with `{receiver}`, where it is {state}")
            } else {
                format!("shared with `{receiver}`, where it has dependents")
            };
            *hint = format!(
                "that project must delete or change those first. To revoke the share although {dependents} will fail, run \
                 `covey delete share {view} --from {} --force`",
                removed.join(",")
            );
        }
        checked?;
    }
    Ok(())
}

/// A share as a list shows it, if it does. Only the owning project sees all receivers.
fn listed(visibility: &Visibility, share: &Share) -> Option<v1::Share> {
    let is_received = share.projects.contains(visibility.scope().project());
    let is_covered = is_received || visibility.covers(ObjectKind::View, &share.view);
    if !is_covered || !visibility.describes(ObjectKind::View, &share.view) {
        return None;
    }
    let mut listed = v1::Share::from(share.clone());
    if !visibility.knows(ObjectKind::Project, project_of(&share.view)) {
        listed
            .projects
            .retain(|project| visibility.knows(ObjectKind::Project, project));
    }
    Some(listed)
}
