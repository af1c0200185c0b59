//! Passes over all events of a stream. Each group's leader runs them in that group; before cluster version 5, the control group's leader does.
//!
//! A new view needs a pass, and so does a view whose columns change: every event is derived again, and the view then becomes active. After
//! a restore or a recovery, the groups may be from different times, and a pass *reconciles* the stream with all its views.
//!
//! Invariant: each group stores its own position in a pass, so a new leader repeats at most one run of a fill, or one page.

mod copies;
mod count;
mod fill;
mod reconciliation;
mod run;
mod walk;

use std::collections::BTreeMap;
use std::time::Duration;

use covey_state::catalog::completeness::StreamViews;
use covey_state::catalog::{InstalledView, Phase};
use covey_state::topology::Cluster;
use covey_state::{ClusterFeature, GroupId, ViewId};
use tokio::time::Instant;

pub use self::copies::return_copies;
pub use self::fill::FillProgress;
use self::fill::{Fill, cursor_of};
use self::reconciliation::Reconciliation;
pub use self::walk::Place;
pub(crate) use self::walk::first_place;
use self::walk::maintained;
use crate::{Catalog, Error, Groups, Projection};

/// How long one pass runs before the next one takes its turn. Also the retry interval.
pub const TURN: Duration = Duration::from_secs(1);

/// The largest run. A new leader repeats it, and sorting it blocks a thread.
const RUN_BYTES_MAX: usize = 128 << 20;

/// The passes in progress on one node. They are forgotten when the cluster begins a new history.
pub struct Backfill {
    history: u128,
    fills: Vec<Fill>,
    /// By stream.
    reconciliations: BTreeMap<ViewId, Reconciliation>,
    /// The memory for the IDs of all fills, and again for the events of one page.
    bytes_max: usize,
}

impl Backfill {
    /// Passes that hold about this many bytes of IDs, and as many of events.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            history: 0,
            fills: Vec::new(),
            reconciliations: BTreeMap::new(),
            bytes_max: bytes_max.min(RUN_BYTES_MAX),
        }
    }

    /// How far each view that is being filled has got.
    pub fn progress(&self) -> Vec<FillProgress> {
        self.fills.iter().flat_map(Fill::progress).collect()
    }

    /// Gives each pass a turn. Call it every [`TURN`], and when the catalog changes.
    pub async fn take_turns(&mut self, groups: &dyn Groups) -> Result<(), Error> {
        let catalog = groups.catalog();
        let mut previous = std::mem::replace(self, Self::new(self.bytes_max));
        let Some(cluster) = catalog.cluster() else {
            return Ok(());
        };
        if catalog.is_fenced() {
            return Ok(());
        }
        self.history = cluster.history();
        if previous.history != self.history {
            previous = Self::new(self.bytes_max);
        }
        let bytes_max = self.bytes_max / previous.fills.len().max(1);
        let mut result = Ok(());
        for views in StreamViews::all(catalog.views().values()) {
            let id = views.stream.id;
            let mut fills = previous.fills.extract_if(.., |it| it.stream == id).collect();
            let filled = fill(groups, cluster, &views, &mut fills, bytes_max).await;
            result = result.and(logged(views.stream, filled));
            self.fills.append(&mut fills);
            // A recovered group gets its schemas and erasures first.
            if views.awaits_reconciliation(cluster) && cluster.recoveries.repairs.is_empty() {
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

/// Begins or continues the passes for a stream's views that are being installed, and activates the views of those that end.
async fn fill(
    groups: &dyn Groups,
    cluster: &Cluster,
    views: &StreamViews<'_>,
    fills: &mut Vec<Fill>,
    bytes_max: usize,
) -> Result<(), Error> {
    let stream = views.stream;
    let mut result = Ok(());
    let mut installing = Vec::new();
    for view in views.derived.iter().filter(|it| it.phase == Phase::Installing) {
        // A view that cannot be derived must not hold up the others.
        match Projection::new(stream, view) {
            Ok(_) => installing.push(*view),
            Err(error) => result = Err(error),
        }
    }
    fills.retain_mut(|it| it.retain(&installing));
    if installing.is_empty() || !groups.leads(GroupId::CONTROL) && maintained(groups, stream.span).is_empty()
    {
        fills.clear();
        return result;
    }
    if awaits_repair(&*groups.catalog(), cluster, stream) {
        // The repair drains the outboxes, which needs the schemas of all views.
        for view in installing {
            groups.renewed().install_schema(view).await?;
        }
        return result;
    }
    let lacks_fill = |fills: &[Fill], view: &InstalledView| !fills.iter().any(|it| it.has(view));
    if installing.iter().any(|it| lacks_fill(fills, it)) {
        // The views of one change are declared one after another, and should share a pass.
        fills.retain(Fill::has_derived);
        let mut waiting = installing.clone();
        waiting.retain(|it| lacks_fill(fills, it));
        match Fill::begin(groups, cluster.history(), stream, &waiting, bytes_max).await {
            Ok(begun) => fills.extend(begun),
            Err(error) => result = Err(error),
        }
    }
    for fill in fills {
        result = result.and(take_turn(groups, cluster, views, fill).await);
    }
    result
}

async fn take_turn(
    groups: &dyn Groups,
    cluster: &Cluster,
    views: &StreamViews<'_>,
    fill: &mut Fill,
) -> Result<(), Error> {
    let end = Instant::now() + TURN;
    fill.follow_leaders(&*groups.renewed()).await?;
    // The last node to finish activates the views. If it fails to, the control group's leader does.
    if fill.is_finished() && !groups.leads(GroupId::CONTROL) {
        return Ok(());
    }
    while !fill.is_finished() {
        let has_new_views = || groups.catalog().derived_from(views.stream).len() > views.derived.len();
        if Instant::now() >= end || (!fill.has_derived() && has_new_views()) {
            return Ok(());
        }
        fill.step(&*groups.renewed()).await?;
    }
    for view in views.derived.iter().filter(|it| fill.has(it)) {
        activate_if_filled(&*groups.renewed(), cluster.history(), views.stream, view).await?;
    }
    Ok(())
}

async fn activate_if_filled(
    groups: &dyn Groups,
    history: u128,
    stream: &InstalledView,
    view: &InstalledView,
) -> Result<(), Error> {
    if !cursor_of(history, stream, view)?
        .is_finished(groups, stream.span)
        .await?
    {
        return Ok(());
    }
    // This node's catalog may have lacked a recovery.
    let catalog = groups.sync_catalog().await?;
    let Some(cluster) = catalog.cluster().filter(|it| it.history() == history) else {
        return Ok(());
    };
    let is_waiting =
        |it: &InstalledView| it.phase == Phase::Installing && it.schema_version == view.schema_version;
    // Reads trust the earlier version of a view in its healthy groups, but the stream may still lack values for its new columns.
    let is_recorded = cluster.version.supports(ClusterFeature::StreamRecovery);
    let is_incomplete =
        is_recorded && StreamViews::new(stream, catalog.views().values()).awaits_reconciliation(cluster);
    if catalog.view_by_id(view.id).is_some_and(is_waiting) && (view.schema_version == 1 || !is_incomplete) {
        groups.activate(view).await?;
    }
    Ok(())
}

fn logged(view: &InstalledView, result: Result<(), Error>) -> Result<(), Error> {
    if let Err(failure) = &result {
        tracing::warn!(view = %view.definition.name, %failure, "backfill interrupted; it will be resumed");
    }
    result
}
