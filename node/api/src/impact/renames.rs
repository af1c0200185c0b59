//! Tells which monitors and pipelines use the previous name of a renamed column.

use std::collections::BTreeSet;

use covey_auth::Visibility;
use covey_runtime::control::ControlState;
use covey_state::access::ObjectKind;
use covey_state::access::project::local_name;

use crate::dry_run::DryRun;

/// The objects that begin to follow a rename in this view, and those that cannot any longer, because `renamed_from` is removed.
pub(super) fn warnings(run: &DryRun, view: &str, visibility: &Visibility) -> Vec<String> {
    let [before, after] =
        [&run.before, &run.after].map(|renames| users(&run.after, renames, view, visibility));
    let changes = [
        (
            "these follow the rename while `renamed_from` is set",
            after.difference(&before),
        ),
        (
            "these use a previous name that no longer applies",
            before.difference(&after),
        ),
    ];
    let lists = changes.map(|(label, users)| (label, users.cloned().collect::<Vec<_>>().join(", ")));
    lists
        .into_iter()
        .filter(|(_, users)| !users.is_empty())
        .map(|(label, users)| format!("{label}: {users}"))
        .collect()
}

/// The visible objects of `catalog` that use a name which is a previous one in `renames`, each with that name.
fn users(
    catalog: &ControlState,
    renames: &ControlState,
    view: &str,
    visibility: &Visibility,
) -> BTreeSet<String> {
    let mut names: Vec<(&str, &String, &String)> = Vec::new();
    for monitor in catalog
        .monitors
        .values()
        .filter(|it| visibility.describes(ObjectKind::Deployment, &it.deployment))
    {
        let query = monitor.quality.as_ref().and_then(|it| it.query.as_ref());
        let features = monitor.watch.iter().chain(&monitor.segments).chain(query);
        names.extend(features.map(|feature| ("monitor", &monitor.name, feature)));
    }
    for pipeline in catalog
        .pipelines
        .values()
        .filter(|it| visibility.describes(ObjectKind::Pipeline, &it.name))
    {
        let features = pipeline.exclude.iter().chain(pipeline.text_parameters.values());
        names.extend(features.map(|feature| ("pipeline", &pipeline.name, feature)));
    }
    let is_previous = |user: &str, feature: &str| {
        format!("__{feature}").contains(&format!("__{}__", local_name(view)))
            && renames
                .renamed_feature(user, feature)
                .is_some_and(|[former, _]| former == feature)
    };
    names.retain(|(_, user, feature)| is_previous(user, feature));
    names
        .into_iter()
        .map(|(kind, user, feature)| format!("{kind} `{user}` ({feature})"))
        .collect()
}
