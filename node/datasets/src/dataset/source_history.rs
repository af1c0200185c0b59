//! Warns about a training set whose views lack the history of a source's changed declaration.

use std::collections::BTreeSet;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_state::catalog::InstalledView;
use covey_state::jobs::dataset::{DatasetManifest, Spine};
use covey_state::rows::source::{Review, SourceRecord};
use covey_state::{ClusterFeature, GroupId, Key};
use futures::future::{BoxFuture, try_join_all};
use tokio::time::Instant;

use super::staleness::REBUILD;

/// The time limit for reading the sources.
const TIMEOUT: Duration = Duration::from_secs(5);

/// One warning for each affected source. None is named, because a reader of a shared view may not see it. A failed check is a warning too.
pub fn warnings<'a>(ctx: &'a Context, dataset: &'a DatasetManifest) -> BoxFuture<'a, Vec<String>> {
    Box::pin(async move {
        let catalog = ctx.control.current();
        let is_served = matches!(dataset.spec.spine, Spine::Served { .. });
        if is_served || catalog.version().lacks(ClusterFeature::SourceReviews) {
            return Vec::new();
        }
        let views = dataset
            .view_versions
            .keys()
            .filter_map(|name| catalog.views.get(name));
        let views: Vec<&InstalledView> = views.filter(|it| !it.definition.event_key.is_empty()).collect();
        let label = format!("dataset `{}@{}`", dataset.spec.name, dataset.version);
        let sources = match sources_near(ctx, &views).await {
            Ok(sources) => sources,
            Err(failure) => {
                return vec![format!(
                    "{label} could not be checked for changed sources: {failure}"
                )];
            }
        };
        let mut warnings = Vec::new();
        for record in sources {
            let fed = views
                .iter()
                .find(|it| it.definition.is_fed_by(&record.source.view));
            if let Some(view) = fed {
                warnings.extend(describe(
                    &record.status.review,
                    &view.definition.name,
                    dataset,
                    &label,
                ));
            }
        }
        warnings
    })
}

fn describe(review: &Review, view: &str, dataset: &DatasetManifest, label: &str) -> Option<String> {
    if !review.redeclared_at.is_empty() {
        return Some(format!(
            "{label} lacks history of view `{view}`: its source's declaration has changed, and the rows and values that this changed \
             count only from then on. Run `covey source reread` on that source, and {REBUILD}"
        ));
    }
    let reread_at = review.reread?.changed_at?;
    (dataset.created_at < reread_at)
        .then(|| format!("the history of view `{view}` was reread after {label} was built; {REBUILD}"))
}

/// The sources that are stored with the projects of these views.
pub async fn sources_near(ctx: &Context, views: &[&InstalledView]) -> Result<Vec<SourceRecord>, Failure> {
    let homes = views.iter().map(|it| ctx.groups.home(&it.definition.name));
    let groups: BTreeSet<GroupId> = homes.flat_map(|it| it.roots()).collect();
    // A build may have outlasted the request's deadline.
    let caller = Caller::internal("sources").with_deadline(Instant::now() + TIMEOUT);
    let scans = groups.into_iter().map(|group| {
        let from = Key::Source(String::new());
        ctx.groups
            .scan_all(&caller, group, from, same_kind, Consistency::Linearizable)
    });
    let records = try_join_all(scans).await?.into_iter().flatten();
    Ok(records.filter_map(|(_, record)| record.try_into().ok()).collect())
}
