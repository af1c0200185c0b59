//! Reconciles a stream with its views after a restore or a recovery; see [`covey_state::rows::last_copies`].
//!
//! 1. Each view returns the [copies](super::copies) that the stream has lost, and drops the events and the [rows](crate::erased) that were erased.
//! 2. The stream settles those events, and all its events are derived again.
//! 3. The rebuilt and the kept events are [counted](super::count), and the control group records the result. The views are then complete.
//!
//! Each group's leader runs the *stages* of steps 1 and 2 in that group.
//!
//! Invariant: no stage begins before the previous one has finished in all groups, so no event is settled before every view has returned its copies.

use std::collections::BTreeMap;

use covey_state::catalog::InstalledView;
use covey_state::catalog::completeness::StreamViews;
use covey_state::machine::validation::ROWS_MAX;
use covey_state::rows::derivation::StreamCommand;
use covey_state::topology::Cluster;
use covey_state::{ClusterFeature, GroupId, ViewId};
use futures::future::join_all;
use tokio::time::Instant;

use super::TURN;
use super::copies::{Comparison, Confirmations};
use super::count::Count;
use super::walk::{Cursor, Page, Place, ScannedEvent, maintained, page_records};
use crate::derive::{Work, derive};
use crate::erased::search::Selection;
use crate::erased::{Sweep, swept_views};
use crate::groups::propose;
use crate::{Catalog, Error, Groups};

/// This node's part in a stream's pass.
pub(super) struct Reconciliation {
    /// Whether the cluster version lets a stream take copies back. The pass begins again once it does.
    rebuilds: bool,
    /// Whether it has moved the control group's clock to the present.
    has_barrier: bool,
    /// The IDs of the stream's views when the pass began.
    members: Vec<ViewId>,
    stages: Vec<Stage>,
    /// The number of stages that are known to have finished in all groups.
    finished: usize,
    confirmations: BTreeMap<GroupId, Confirmations>,
    count: Count,
}

/// A pass over all groups of the stream or of one view.
#[derive(Clone, Copy)]
struct Stage {
    task: Task,
    view: ViewId,
    cursor: Cursor,
}

#[derive(Clone, Copy)]
enum Task {
    Compare,
    Sweep,
    Derive,
}

/// What the pages of one turn need.
#[derive(Clone, Copy)]
struct Turn<'a> {
    groups: &'a dyn Groups,
    catalog: &'a dyn Catalog,
    cluster: &'a Cluster,
    views: &'a StreamViews<'a>,
    end: Instant,
}

impl Reconciliation {
    pub(super) fn new(catalog: &dyn Catalog, cluster: &Cluster, views: &StreamViews<'_>) -> Self {
        let rebuilds = cluster.version.supports(ClusterFeature::StreamRecovery);
        let history = cluster.history();
        let stream = views.stream.id;
        let members: Vec<ViewId> = views.members().map(|it| it.id).collect();
        let own_pass = |task, view| Stage {
            task,
            view,
            cursor: Cursor::new(view, view, history, u64::from(rebuilds)),
        };
        let mut stages = Vec::new();
        for view in &views.derived {
            // A view that was created after the loss has no last copy, but may have received erased events before the stream's repair.
            if rebuilds || view.derived_in != Some(history) {
                stages.push(own_pass(Task::Compare, view.id));
            }
        }
        // A new view can return copies, after which the others are swept again.
        let newest = members.iter().max().map_or(0, |it| it.get());
        for view in swept_views(catalog, views) {
            stages.push(Stage {
                task: Task::Sweep,
                view: view.id,
                cursor: Cursor::new(stream, view.id, history, u64::from(newest)),
            });
        }
        stages.push(own_pass(Task::Derive, stream));
        Self {
            rebuilds,
            has_barrier: false,
            members,
            stages,
            finished: 0,
            confirmations: BTreeMap::new(),
            count: Count::default(),
        }
    }

    /// Whether the pass still matches the catalog. Otherwise a new one resumes from the stored cursors.
    pub(super) fn is_current(&self, cluster: &Cluster, views: &StreamViews<'_>) -> bool {
        let is_same = views.members().map(|it| it.id).eq(self.members.iter().copied());
        is_same && self.rebuilds == cluster.version.supports(ClusterFeature::StreamRecovery)
    }

    /// Continues the pass for one [`TURN`], or until it must wait for other nodes. After a failure, the next turn repeats the page.
    pub(super) async fn take_turn(
        &mut self,
        groups: &dyn Groups,
        catalog: &dyn Catalog,
        cluster: &Cluster,
        views: &StreamViews<'_>,
    ) -> Result<(), Error> {
        let leads_control = groups.leads(GroupId::CONTROL);
        if !leads_control && views.members().all(|it| maintained(groups, it.span).is_empty()) {
            return Ok(());
        }
        if !self.has_barrier {
            // A restored control group may be older than the catalog floors of the data groups, which would reject every derivation.
            propose(&*groups.renewed(), GroupId::CONTROL, StreamCommand::Barrier).await?;
            groups.renewed().sync_catalog().await?;
            self.has_barrier = true;
        }
        let turn = Turn {
            groups,
            catalog,
            cluster,
            views,
            end: Instant::now() + TURN,
        };
        // The finished stages are checked too, because a former leader may have stored an earlier position since.
        for position in 0..self.stages.len() {
            let stage = self.stages[position];
            let view = views.members().find(|it| it.id == stage.view);
            let view = view.expect("a pass is replaced when the views of its stream change");
            if !self.run_stage(turn, stage, view).await? {
                return Ok(());
            }
            if position == self.finished {
                if !stage.cursor.is_finished(&*groups.renewed(), view.span).await? {
                    return Ok(());
                }
                self.finished += 1;
            }
        }
        if leads_control && self.rebuilds {
            let end = Instant::now() + TURN;
            let history = cluster.history();
            while Instant::now() < end && !self.count.step(&*groups.renewed(), views.stream, history).await? {
            }
        }
        Ok(())
    }

    /// Continues a stage in all groups that this node maintains, at once. Returns whether they have finished.
    async fn run_stage(&mut self, turn: Turn<'_>, stage: Stage, view: &InstalledView) -> Result<bool, Error> {
        let own = maintained(turn.groups, view.span);
        let places = stage.cursor.resume_all(&*turn.groups.renewed(), &own).await?;
        let records = page_records(places.len());
        let mut walks = Vec::new();
        for (group, from) in places {
            let mut confirmations = self.confirmations.remove(&group).unwrap_or_default();
            walks.push(async move {
                let walked = turn
                    .walk(stage, view, (group, from), records, &mut confirmations)
                    .await;
                (group, confirmations, walked)
            });
        }
        let mut result = Ok(true);
        for (group, confirmations, walked) in join_all(walks).await {
            self.confirmations.insert(group, confirmations);
            result = result.and_then(|others| Ok(walked? && others));
        }
        result
    }
}

impl Turn<'_> {
    /// Handles a group's pages until the turn ends, but at least one. Returns whether the group has finished.
    async fn walk(
        self,
        stage: Stage,
        view: &InstalledView,
        (group, mut from): (GroupId, Place),
        records: usize,
        confirmations: &mut Confirmations,
    ) -> Result<bool, Error> {
        loop {
            let groups = &*self.groups.renewed();
            let next = match stage.task {
                Task::Compare => {
                    let page = Page::read(groups, group, view.id, from, records).await?;
                    let comparison = Comparison::new(self.catalog, self.cluster, self.views, view)?;
                    comparison.resolve(groups, &page, confirmations).await?;
                    page.next
                }
                Task::Sweep => {
                    let sweep = Sweep {
                        catalog: self.catalog,
                        stream: self.views.stream,
                        view,
                        selection: Selection::All,
                    };
                    sweep.page(groups, group, from).await?.next
                }
                Task::Derive => {
                    let page = Page::read(groups, group, view.id, from, records).await?;
                    derive_page(groups, view, self.cluster.history(), &page).await?;
                    page.next
                }
            };
            stage.cursor.store(groups, group, next.clone()).await?;
            match next {
                Some(next) if Instant::now() < self.end => from = next,
                Some(_) => return Ok(false),
                None => return Ok(true),
            }
        }
    }
}

async fn derive_page(
    groups: &dyn Groups,
    stream: &InstalledView,
    history: u128,
    page: &Page,
) -> Result<(), Error> {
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
    derive(groups, &work).await.map(drop)
}
