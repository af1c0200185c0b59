//! Checks whether an imported model may have been trained on earlier feature definitions.

use std::collections::BTreeSet;

use covey_datasets::dataset;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_state::catalog::revision::UPGRADE_REVISION;
use covey_state::registry::{VersionSpec, component};

/// A warning if a visible training set has all of a version's inputs, and one with an earlier definition. The check is advice, so its
/// failure is ignored.
pub async fn warning(
    context: &Context,
    caller: &Caller,
    spec: &VersionSpec,
    is_visible: &(dyn Fn(&str) -> bool + Sync),
) -> Option<String> {
    let service = spec.service.as_ref()?;
    let sets = dataset::list(context, &caller.attempt().for_listing(), "")
        .await
        .ok()?;
    let inputs: BTreeSet<&str> = spec
        .signature
        .iter()
        .map(|it| component::feature(&it.name))
        .collect();
    let catalog = context.control.current();
    sets.iter()
        .rev()
        .filter(|set| set.spec.service == *service && is_visible(&set.spec.name))
        .filter(|set| inputs.iter().all(|name| set.columns.iter().any(|it| it == name)))
        .find_map(|set| {
            let stale = catalog.stale_features(set).into_iter().find(|it| inputs.contains(it.as_str()))?;
            let revision = set.service_revision.unwrap_or(UPGRADE_REVISION);
            Some(format!(
                "the version reads the current definition of `{stale}`, but training set `{}@{}` has an earlier one; if it was trained on \
                 that set, register it again with service_revision={revision} in Python, --service-revision {revision} in the CLI, or the \
                 tag covey.service_revision in MLflow",
                set.spec.name, set.version
            ))
        })
}
