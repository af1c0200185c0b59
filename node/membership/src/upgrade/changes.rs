//! Lists the definitions whose values change when an upgrade is finalized.
//!
//! Only cluster version 2 changes how stored rows are read (see [`Cutoff`]). Version 3 affects only later pushes.

use std::collections::BTreeMap;

use covey_datasets::dataset;
use covey_proto::v1::upgrade::Change;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::rows::quoted;
use covey_state::ClusterVersion;
use covey_state::jobs::dataset::{DatasetSpec, Spine};
use covey_state::rows::read::Cutoff;
use tokio::time::Instant;

/// How the values of a view change.
const VIEW_CHANGE: &str =
    "a read as of T, or now, excludes rows whose `event_time` or `created_time` is at or after that time";

/// The affected definitions. Their names need no permission check: a cluster at version 1 has no authentication.
pub(super) async fn list(context: &Context, caller: &Caller, catalog: &ControlState) -> Vec<Change> {
    let mut changes = Vec::new();
    if Cutoff::of(catalog.version()) == Cutoff::of(ClusterVersion::CURRENT) {
        return changes;
    }
    let mut add = |kind: &str, name: &str, change: &str| {
        changes.push(Change {
            kind: kind.to_owned(),
            name: name.to_owned(),
            change: change.to_owned(),
        });
    };
    for name in catalog.views.keys() {
        add("FeatureView", name, VIEW_CHANGE);
    }
    for (name, service) in catalog
        .services
        .iter()
        .filter(|(_, service)| !service.views.is_empty())
    {
        let views: Vec<&String> = service.views.iter().map(|selection| &selection.view).collect();
        let change = format!(
            "its features from {} change, online and in predictions",
            quoted(&views)
        );
        add("FeatureService", name, &change);
    }
    // The status must be available while a data group is not, so the listing gets half of the remaining time.
    let now = Instant::now();
    let caller = caller.restart(now + caller.deadline.saturating_duration_since(now) / 2);
    let mut manifests = dataset::list(context, &caller, "")
        .await
        .unwrap_or_else(|failure| {
            let change = format!("training sets and their pipelines could not be checked: {failure}");
            add("Dataset", "*", &change);
            Vec::new()
        });
    manifests.sort_by_key(|manifest| manifest.version);
    let newest: BTreeMap<_, _> = manifests
        .iter()
        .map(|manifest| (&manifest.spec.name, &manifest.spec))
        .collect();
    for (name, spec) in newest {
        let Some(change) = dataset_change(catalog, spec) else {
            continue;
        };
        add("Dataset", name, &change);
        for pipeline in catalog
            .pipelines
            .values()
            .filter(|pipeline| pipeline.dataset == *name)
        {
            let change = format!("it retrains on new versions of training set `{name}`");
            add("Pipeline", &pipeline.name, &change);
        }
    }
    changes
}

/// How new versions of a training set differ; `None` if it reads no view.
fn dataset_change(catalog: &ControlState, spec: &DatasetSpec) -> Option<String> {
    let views = &catalog.services.get(&spec.service)?.views;
    match &spec.spine {
        Spine::View {
            view,
            timestamp: None,
            ..
        } if views.iter().any(|selection| selection.view == *view) => Some(format!(
            "view `{view}` is also the spine: in new versions an example no longer sees its own row, so its features come from \
             earlier rows or are null; list the columns under `request` in the feature service to keep them"
        )),
        Spine::View { .. } | Spine::File { .. } => (!views.is_empty()).then(|| {
            "new versions exclude rows from an example's exact timestamp, and rows created later".to_owned()
        }),
        Spine::Served { .. } | Spine::Grid(_) => None,
    }
}
