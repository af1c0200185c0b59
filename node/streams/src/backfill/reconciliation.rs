//! Reconciles a stream with its views after a restore or a recovery; see [`covey_state::rows::last_copies`].
//!
//! 1. Each view returns the [copies](super::copies) that the stream has lost, and drops the events and the [rows](crate::erased) that were erased.
//! 2. The stream settles those events, and all its events are derived again.
//! 3. The rebuilt and the kept events are counted, and the control group records the result. The views are then complete.
//!
//! Invariant: no event is settled before every view has returned its copies.

use std::collections::VecDeque;

use covey_state::catalog::InstalledView;
use covey_state::catalog::completeness::StreamViews;
use covey_state::machine::validation::ROWS_MAX;
use covey_state::rows::derivation::StreamCommand;
use covey_state::rows::last_copies::Outcome;
use covey_state::topology::Cluster;
use covey_state::topology::recovery::RecoveryCommand;
use covey_state::{ClusterFeature, Command, GroupId, ViewId};
use tokio::time::Instant;

use super::TURN;
use super::copies::{Comparison, Confirmations};
use super::walk::{Page, Place, STEP_RECORDS, ScannedEvent, Walk, first_place};
use crate::derive::{Work, derive};
use crate::erased::ViewSweep;
use crate::erased::search::Selection;
use crate::groups::propose;
use crate::{Catalog, Error, Groups, read_some};

/// What remains of a stream's pass.
pub(super) struct Reconciliation {
    /// Whether the cluster version lets a stream take copies back. The pass begins again once it does.
    rebuilds: bool,
    /// Whether it has moved the control group's clock to the present.
    has_barrier: bool,
    /// The IDs of the stream's views when the pass began.
    members: Vec<ViewId>,
    views: VecDeque<(ViewId, Walk)>,
    confirmations: Confirmations,
    sweep: ViewSweep,
    stream: Walk,
    count: Option<Count>,
}

/// A count of the stream's settled events. It is not stored, because a split would count events twice.
struct Count {
    /// The stream's groups when it began. It begins again if one splits.
    groups: Vec<GroupId>,
    /// The position in `groups`, and in that group.
    position: usize,
    from: Place,
    rebuilt: u64,
    kept: u64,
}

impl Reconciliation {
    pub(super) fn new(catalog: &dyn Catalog, cluster: &Cluster, views: &StreamViews<'_>) -> Self {
        let rebuilds = cluster.version.supports(ClusterFeature::StreamRecovery);
        let history = cluster.history();
        let walk = |view: &InstalledView| Walk::new(view.id, view, history, u64::from(rebuilds));
        // A view that was created after the loss has no last copy, but may have received erased events before the stream's repair.
        let compared = views
            .derived
            .iter()
            .filter(|it| rebuilds || it.derived_in != Some(history));
        Self {
            rebuilds,
            has_barrier: false,
            members: views.members().map(|it| it.id).collect(),
            views: compared.map(|view| (view.id, walk(view))).collect(),
            confirmations: Confirmations::default(),
            sweep: ViewSweep::new(catalog, views, Selection::All),
            stream: walk(views.stream),
            count: None,
        }
    }

    /// Whether the pass still matches the catalog. Otherwise a new one resumes from the stored cursors.
    pub(super) fn is_current(&self, cluster: &Cluster, views: &StreamViews<'_>) -> bool {
        let is_same = views.members().map(|it| it.id).eq(self.members.iter().copied());
        is_same && self.rebuilds == cluster.version.supports(ClusterFeature::StreamRecovery)
    }

    /// Continues the pass for one [`TURN`]. After a failure, the next turn repeats the step.
    pub(super) async fn take_turn(
        &mut self,
        groups: &dyn Groups,
        catalog: &dyn Catalog,
        cluster: &Cluster,
        views: &StreamViews<'_>,
    ) -> Result<(), Error> {
        if !self.has_barrier {
            // A restored control group may be older than the catalog floors of the data groups, which would reject every derivation.
            propose(&*groups.renewed(), GroupId::CONTROL, StreamCommand::Barrier).await?;
            groups.renewed().sync_catalog().await?;
            self.has_barrier = true;
        }
        let end = Instant::now() + TURN;
        while Instant::now() < end {
            let groups = &*groups.renewed();
            if !self.views.is_empty() {
                self.compare_page(groups, catalog, cluster, views).await?;
            } else if !self.sweep.is_finished() {
                self.sweep.step(groups, catalog, views.stream).await?;
            } else if !self.stream.is_finished() {
                self.derive_page(groups, views.stream, cluster.history()).await?;
            } else if !self.rebuilds || self.count_page(groups, views.stream, cluster.history()).await? {
                break;
            }
        }
        Ok(())
    }

    async fn compare_page(
        &mut self,
        groups: &dyn Groups,
        catalog: &dyn Catalog,
        cluster: &Cluster,
        views: &StreamViews<'_>,
    ) -> Result<(), Error> {
        let Some((id, walk)) = self.views.front_mut() else {
            return Ok(());
        };
        if let Some(page) = walk.next_page(groups).await? {
            let view = views.derived.iter().find(|it| it.id == *id);
            let view = view.expect("a pass is replaced when the views of its stream change");
            let comparison = Comparison::new(catalog, cluster, views, view)?;
            comparison.resolve(groups, &page, &mut self.confirmations).await?;
            walk.finish_page(groups, page).await?;
        }
        if walk.is_finished() {
            self.views.pop_front();
        }
        Ok(())
    }

    async fn derive_page(
        &mut self,
        groups: &dyn Groups,
        stream: &InstalledView,
        history: u128,
    ) -> Result<(), Error> {
        let Some(page) = self.stream.next_page(groups).await? else {
            return Ok(());
        };
        let is_unsettled =
            |event: &&ScannedEvent| !event.record.lost().is_empty() && event.record.outcome().is_none();
        let unsettled: Vec<_> = page
            .events
            .iter()
            .filter(is_unsettled)
            .map(|it| it.entity.clone())
            .collect();
        for events in unsettled.chunks(ROWS_MAX) {
            let settle = StreamCommand::Settle {
                stream: stream.id,
                history,
                events: events.to_vec(),
            };
            propose(groups, page.group, settle).await?;
        }
        let work = Work {
            stream: stream.id,
            ids: &page.entities(),
            dropped: &[],
            views: None,
        };
        derive(groups, &work).await?;
        self.stream.finish_page(groups, page).await
    }

    /// Counts a page, or reports the result at the end. Returns whether it has reported it.
    async fn count_page(
        &mut self,
        groups: &dyn Groups,
        stream: &InstalledView,
        history: u128,
    ) -> Result<bool, Error> {
        let current = groups.sync_catalog().await?.slots().groups(stream.span);
        let count = self.count.take().filter(|it| it.groups == current);
        let count = self.count.insert(count.unwrap_or_else(|| Count::new(current)));
        if let Some(group) = count.groups.get(count.position) {
            let page = Page::read(groups, *group, stream.id, count.from.clone(), STEP_RECORDS).await?;
            let kept = count_kept(groups, stream, &page).await?;
            // A group hides the events of a child before the split is published. This waits for that, so that the count begins again.
            groups.children(*group).await?;
            count.add(page, history, kept);
            return Ok(false);
        }
        let result = RecoveryCommand::Reconciled {
            stream: stream.id,
            history,
            rebuilt: count.rebuilt,
            kept: count.kept,
        };
        groups
            .propose(GroupId::CONTROL, Command::Recover(result.into()))
            .await?;
        let name = &stream.definition.name;
        tracing::info!(stream = %name, count.rebuilt, count.kept, "reconciled a stream with its views");
        Ok(true)
    }
}

/// The number of a page's events whose last version the stream lacks. A partial write does not complete one.
async fn count_kept(groups: &dyn Groups, stream: &InstalledView, page: &Page) -> Result<u64, Error> {
    let candidates = page.events.iter().filter(|it| !it.record.lost().is_empty());
    let mut pending: Vec<_> = candidates.map(|it| it.entity.clone()).collect();
    let mut kept = 0;
    while !pending.is_empty() {
        for event in read_some(groups, stream, &mut pending).await? {
            kept += u64::from(event.kept_row().is_some());
        }
    }
    Ok(kept)
}

impl Count {
    const fn new(groups: Vec<GroupId>) -> Self {
        Self {
            groups,
            position: 0,
            from: first_place(),
            rebuilt: 0,
            kept: 0,
        }
    }

    fn add(&mut self, page: Page, history: u128, kept: u64) {
        self.kept += kept;
        for event in &page.events {
            self.rebuilt += u64::from(event.record.outcome() == Some(Outcome::Rebuilt { history }));
        }
        self.position += usize::from(page.next.is_none());
        self.from = page.next.unwrap_or_else(first_place);
    }
}
