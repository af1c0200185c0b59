//! Passes over all events of a stream. They run on the leader of the control group.
//!
//! A new view needs a pass, and so does a view whose columns change: every event is derived again, and the view then becomes active. After
//! a restore or a recovery, the groups may be from different times, and a pass *reconciles* the stream with all its views.
//!
//! Invariant: each group stores its own position in a pass, so a new leader resumes without repeating work.

mod copies;
mod reconciliation;
mod walk;

use std::collections::BTreeMap;
use std::time::Duration;

use covey_state::catalog::completeness::StreamViews;
use covey_state::catalog::{InstalledView, Phase};
use covey_state::topology::Cluster;
use covey_state::{ClusterFeature, GroupId, ViewId};
use tokio::time::Instant;

pub use self::copies::return_copies;
use self::reconciliation::Reconciliation;
pub use self::walk::Place;
use self::walk::Walk;
pub(crate) use self::walk::first_place;
use crate::derive::{Work, derive};
use crate::{Catalog, Error, Groups, Projection};

/// How long one pass runs before the next one takes its turn. Also the retry interval.
pub const TURN: Duration = Duration::from_secs(1);

/// The passes in progress on one node. They are forgotten when the cluster begins a new history.
#[derive(Default)]
pub struct Backfill {
    history: u128,
    /// By view and schema version.
    fills: BTreeMap<(ViewId, u32), Walk>,
    /// By stream.
    reconciliations: BTreeMap<ViewId, Reconciliation>,
}

impl Backfill {
    /// Gives each pass a turn. Call it every [`TURN`], and when the catalog changes.
    pub async fn take_turns(&mut self, groups: &dyn Groups) -> Result<(), Error> {
        let catalog = groups.catalog();
        let mut previous = std::mem::take(self);
        let Some(cluster) = catalog.cluster() else {
            return Ok(());
        };
        if !groups.leads(GroupId::CONTROL) || catalog.is_fenced() {
            return Ok(());
        }
        self.history = cluster.history();
        if previous.history != self.history {
            previous = Self::default();
        }
        let mut result = Ok(());
        for views in StreamViews::all(catalog.views().values()) {
            for view in views.derived.iter().filter(|it| it.phase == Phase::Installing) {
                let id = (view.id, view.schema_version);
                let filled = fill(groups, cluster, &views, view, previous.fills.remove(&id)).await;
                let filled = filled.map(|walk| drop(self.fills.insert(id, walk)));
                result = result.and(logged(view, filled));
            }
            // A recovered group gets its schemas and erasures first.
            if views.awaits_reconciliation(cluster) && cluster.recoveries.repairs.is_empty() {
                let id = views.stream.id;
                let pass = previous.reconciliations.remove(&id);
                let pass = pass.filter(|it| it.is_current(cluster, &views));
                let mut pass = pass.unwrap_or_else(|| Reconciliation::new(&*catalog, cluster, &views));
                let reconciled = pass.take_turn(groups, &*catalog, cluster, &views).await;
                result = result.and(logged(views.stream, reconciled));
                self.reconciliations.insert(id, pass);
            }
        }
        result
    }
}

/// Whether a recovered group of the stream may still have erased events, which a new view must not receive.
fn awaits_repair(catalog: &dyn Catalog, cluster: &Cluster, stream: &InstalledView) -> bool {
    let groups = catalog.slots().groups(stream.span);
    let is_listed = groups
        .iter()
        .any(|it| cluster.recoveries.repairs.contains_key(it));
    is_listed && cluster.version.supports(ClusterFeature::StreamRecovery)
}

/// Begins or continues the pass for a view that is being installed, and activates the view at its end.
async fn fill(
    groups: &dyn Groups,
    cluster: &Cluster,
    views: &StreamViews<'_>,
    view: &InstalledView,
    walk: Option<Walk>,
) -> Result<Walk, Error> {
    let stream = views.stream;
    let columns = Projection::new(stream, view)?.digest();
    let mut walk = match walk {
        Some(walk) => walk,
        None => {
            groups.renewed().install_schema(view).await?;
            Walk::new(view.id, stream, cluster.history(), columns)
        }
    };
    if awaits_repair(&*groups.catalog(), cluster, stream) {
        return Ok(walk);
    }
    let end = Instant::now() + TURN;
    while !walk.is_finished() && Instant::now() < end {
        let groups = &*groups.renewed();
        let Some(page) = walk.next_page(groups).await? else {
            continue;
        };
        let work = Work {
            stream: stream.id,
            ids: &page.entities(),
            dropped: &[],
            view: Some(view.id),
        };
        derive(groups, &work).await?;
        walk.finish_page(groups, page).await?;
    }
    // Reads trust the earlier version of a view in its healthy groups, but the stream may still lack values for its new columns.
    let is_recorded = cluster.version.supports(ClusterFeature::StreamRecovery);
    let must_wait = is_recorded && view.schema_version > 1 && views.awaits_reconciliation(cluster);
    if walk.is_finished() && !must_wait {
        groups.renewed().activate(view).await?;
    }
    Ok(walk)
}

fn logged(view: &InstalledView, result: Result<(), Error>) -> Result<(), Error> {
    if let Err(failure) = &result {
        tracing::warn!(view = %view.definition.name, %failure, "backfill interrupted; it will be resumed");
    }
    result
}
