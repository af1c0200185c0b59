//! Detects stale training sets: changed feature definitions, and rows written after the build.

use std::collections::BTreeMap;

use covey_features::group::{NewRowsQuery, Pages, Query, Reply};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::entity::EntityKey;
use covey_state::jobs::dataset::{DatasetManifest, DatasetSpec, Spine};
use covey_state::{ClusterFeature, GroupId, Key, Timestamp, ViewId};
use tokio::time::timeout;

pub(super) const REBUILD: &str = "rebuild it with `covey dataset rebuild` or `Client.rebuild_dataset`";

/// The version that was built from `spec` with the current definitions.
///
/// Training defaults to the newest version, so only that one qualifies, unless a pipeline adds versions of its own.
pub async fn up_to_date(
    ctx: &Context,
    caller: &Caller,
    spec: &DatasetSpec,
) -> Result<Option<DatasetManifest>, Failure> {
    let versions = super::list(ctx, caller, &spec.name).await?;
    let catalog = ctx.control.current();
    let has_pipeline = catalog
        .pipelines
        .values()
        .any(|pipeline| pipeline.dataset == spec.name);
    let is_current = |it: &DatasetManifest| catalog.stale_features(it).is_empty();
    let candidates = if has_pipeline && versions.last().is_some_and(is_current) {
        usize::MAX
    } else {
        1
    };
    Ok(versions
        .into_iter()
        .rev()
        .take(candidates)
        .find(|it| it.spec == *spec && is_current(it)))
}

/// A warning for training on a version whose definitions have changed, or may have.
pub fn definition_warning(ctx: &Context, dataset: &DatasetManifest) -> Option<String> {
    let catalog = ctx.control.current();
    let changed = catalog.stale_features(dataset);
    let has_expressions = || {
        catalog
            .definitions(dataset.pinned_service())
            .is_ok_and(|it| !it.service.transformations.is_empty())
    };
    if dataset.service_revision.is_none()
        && catalog.version().supports(ClusterFeature::Float32Comparisons)
        && changed.is_empty()
        && has_expressions()
    {
        let label = format!("{}@{}", dataset.spec.name, dataset.version);
        return Some(format!(
            "dataset `{label}` predates service revisions; run `covey dataset verify {label}` to check that it is not stale"
        ));
    }
    (!changed.is_empty()).then(|| {
        format!(
            "dataset `{}@{}` is stale: `{}` changed after it was built. The model is trained and served with the earlier definitions. \
             For the current ones, {REBUILD} and submit a new job",
            dataset.spec.name, dataset.version, changed.join("`, `")
        )
    })
}

/// A warning for each view whose rows changed after the build. The scan uses at most half of the caller's time.
pub async fn row_warnings(
    ctx: &Context,
    caller: &Caller,
    dataset: &DatasetManifest,
) -> Result<Vec<String>, Failure> {
    let catalog = ctx.control.current();
    let label = format!("dataset `{}@{}`", dataset.spec.name, dataset.version);
    if catalog.version().lacks(ClusterFeature::DatasetBuilds)
        || matches!(dataset.spec.spine, Spine::Served { .. })
    {
        return Ok(Vec::new());
    }
    catalog.check_shared(&dataset.spec.name, dataset.view_versions.keys())?;
    let until = |name: &String| match &dataset.spec.spine {
        Spine::View {
            view,
            timestamp,
            until,
            ..
        } if view != name || timestamp.is_none() => *until,
        Spine::Grid(grid) => grid.until,
        _ => Timestamp::MAX,
    };
    let views: Vec<_> = dataset
        .view_versions
        .keys()
        .filter_map(|name| catalog.views.get(name))
        .collect();
    let ends = views
        .iter()
        .map(|view| (view.id, until(&view.definition.name)))
        .collect();
    let Ok(counts) = timeout(
        caller.remaining() / 2,
        count(ctx, caller, &dataset.log_indexes, ends),
    )
    .await
    else {
        return Ok(vec![format!(
            "{label} was not checked for new rows, because the scan needs a longer timeout"
        )]);
    };
    let counts = counts?;
    let warnings = views.iter().filter_map(|view| {
        let name = &view.definition.name;
        let rows = counts.get(&view.id)?;
        Some(format!(
            "view `{name}` has new or changed rows ({rows}) since {label} was built; {REBUILD}"
        ))
    });
    let history = super::source_history::warnings(ctx, dataset).await;
    Ok(warnings.chain(history).collect())
}

async fn count(
    ctx: &Context,
    caller: &Caller,
    indexes: &BTreeMap<GroupId, u64>,
    views: BTreeMap<ViewId, Timestamp>,
) -> Result<BTreeMap<ViewId, u64>, Failure> {
    let mut counts = BTreeMap::new();
    for (group, index) in indexes {
        let query = Query::NewRows(NewRowsQuery {
            views: views.clone(),
            index: *index,
            from: Key::history_from(EntityKey(Vec::new()), ViewId::new(0), Timestamp::MAX),
        });
        let mut pages = Pages::new((*group, *index), query);
        while let Some(reply) = pages.next(ctx, caller).await? {
            let Reply::NewRows(page) = reply else {
                return Err(Failure::internal(
                    "counting new rows",
                    "unexpected reply type from a group",
                ));
            };
            for (view, rows) in page.counts {
                *counts.entry(view).or_default() += rows;
            }
        }
    }
    Ok(counts)
}
