//! Gives [`covey_streams`] access to the Raft groups.

use std::sync::Arc;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::metrics::Maintenance;
use covey_runtime::service_plan::FeatureSource;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::rows::last_copies::EventCopy;
use covey_state::rows::read::ReadTime;
use covey_state::{Command, GroupId, Key, Record, Value, ViewId};
use covey_streams::erased::search::{ErasedPage, ErasedSearch};
use covey_streams::events::StoredEvents;
use covey_streams::joins::JoinedRow;
use covey_streams::{Applied, Call, Catalog, Groups, Scan};
use tokio::time::Instant;

use crate::group::{Bounds, Query, Reply, ViewRead, run_queries};
use crate::installer;

/// This node's group client, for one caller.
pub(super) struct NodeGroups {
    ctx: Context,
    caller: Caller,
}

impl NodeGroups {
    pub(super) fn new(ctx: &Context, caller: Caller) -> Self {
        let ctx = ctx.clone();
        Self { ctx, caller }
    }

    /// For a new request of the node itself, with the default timeout.
    pub(super) fn internal(ctx: &Context) -> Self {
        Self::new(ctx, Caller::internal("streams"))
    }

    /// The same, whose work is counted as that of an operation.
    pub(super) fn for_maintenance(ctx: &Context, operation: impl Into<Option<Maintenance>>) -> Self {
        Self::new(ctx, Caller::internal("streams").for_maintenance(operation))
    }

    /// The same with another deadline.
    pub(super) const fn until(mut self, deadline: Instant) -> Self {
        self.caller.deadline = deadline;
        self
    }

    fn scan_at(&self, group: GroupId, scan: Scan, consistency: Consistency) -> Call<'_, Vec<(Key, Record)>> {
        let Scan {
            from,
            in_range,
            limit,
        } = scan;
        let groups = &self.ctx.groups;
        call(groups.scan(&self.caller, group, from, in_range, limit, consistency))
    }
}

impl Groups for NodeGroups {
    fn renewed(&self) -> Box<dyn Groups> {
        Box::new(Self::for_maintenance(&self.ctx, self.caller.maintenance()))
    }

    fn deadline(&self) -> Instant {
        self.caller.deadline
    }

    fn catalog(&self) -> Arc<dyn Catalog> {
        self.ctx.control.current()
    }

    fn sync_catalog(&self) -> Call<'_, Arc<dyn Catalog>> {
        call(async {
            let catalog: Arc<dyn Catalog> = self.ctx.groups.sync_catalog(&self.caller).await?;
            Ok(catalog)
        })
    }

    fn leads(&self, group: GroupId) -> bool {
        self.ctx.groups.leads(group)
    }

    fn applied_index(&self, group: GroupId) -> Option<u64> {
        self.ctx.groups.applied(group).map(|index| *index.borrow())
    }

    fn get(&self, group: GroupId, key: Key) -> Call<'_, Option<Record>> {
        let groups = &self.ctx.groups;
        call(groups.get(&self.caller, group, key, Consistency::Linearizable))
    }

    fn scan(&self, group: GroupId, scan: Scan) -> Call<'_, Vec<(Key, Record)>> {
        self.scan_at(group, scan, Consistency::Linearizable)
    }

    fn scan_local(&self, group: GroupId, scan: Scan) -> Call<'_, Vec<(Key, Record)>> {
        self.scan_at(group, scan, Consistency::Local)
    }

    fn read_events(
        &self,
        stream: ViewId,
        ids: Vec<(GroupId, Vec<EntityKey>)>,
    ) -> Call<'_, Vec<StoredEvents>> {
        let queries = ids.into_iter().map(|(group, ids)| {
            let bounds = Bounds::fresh(Consistency::Linearizable);
            (group, bounds, Query::Events(stream, ids))
        });
        let queries = queries.collect();
        call(async move {
            let replies = run_queries(&self.ctx, &self.caller.attempt(), queries).await?;
            replies.into_iter().map(|(reply, _)| events_of(reply)).collect()
        })
    }

    fn read_copies(
        &self,
        group: GroupId,
        view: ViewId,
        events: Vec<(EntityKey, EntityKey)>,
    ) -> Call<'_, Vec<Option<EventCopy>>> {
        let bounds = Bounds::fresh(Consistency::Linearizable);
        let queries = vec![(group, bounds, Query::Copies(view, events))];
        call(async move {
            match run_queries(&self.ctx, &self.caller.attempt(), queries)
                .await?
                .pop()
            {
                Some((Reply::Copies(copies), _)) => Ok(copies),
                _ => Err(Failure::internal(
                    "reading copies",
                    "unexpected reply type from a group",
                )),
            }
        })
    }

    fn read_joined(
        &self,
        view: &InstalledView,
        column: usize,
        rows: Vec<(GroupId, Vec<JoinedRow>)>,
    ) -> Call<'_, Vec<Vec<Value>>> {
        let view = Arc::new(view.clone());
        let mut queries = Vec::new();
        for (group, rows) in rows {
            let rows = rows
                .into_iter()
                .map(|(entity, at)| (entity, ReadTime::Before(at)));
            let read = ViewRead::from_rows(
                Arc::clone(&view),
                [FeatureSource::Column(column)].into(),
                rows.collect(),
            );
            queries.push((
                group,
                Bounds::fresh(Consistency::Linearizable),
                Query::Vectors(vec![read]),
            ));
        }
        call(async move {
            let replies = run_queries(&self.ctx, &self.caller.attempt(), queries).await?;
            replies.into_iter().map(|(reply, _)| column_of(reply)).collect()
        })
    }

    fn find_erased(&self, group: GroupId, search: ErasedSearch) -> Call<'_, ErasedPage> {
        let bounds = Bounds::fresh(Consistency::Linearizable);
        let queries = vec![(group, bounds, Query::Erased(Box::new(search)))];
        call(async move {
            match run_queries(&self.ctx, &self.caller.attempt(), queries)
                .await?
                .pop()
            {
                Some((Reply::Erased(page), _)) => Ok(page),
                _ => Err(Failure::internal(
                    "searching for erased rows",
                    "unexpected reply type from a group",
                )),
            }
        })
    }

    fn propose(&self, group: GroupId, command: Command) -> Call<'_, Applied> {
        call(async move {
            let groups = &self.ctx.groups;
            let applied = groups.propose_unique(&self.caller, group, command).await?;
            Ok(Applied {
                position: applied.position,
                response: applied.response,
            })
        })
    }

    fn follow_split(&self, group: GroupId, known: u64) -> Call<'_, ()> {
        call(async move {
            self.ctx.groups.follow_split(&self.caller, group, known).await?;
            Ok(())
        })
    }

    fn children(&self, group: GroupId) -> Call<'_, Vec<GroupId>> {
        call(async move {
            let cuts = self.ctx.groups.cuts(&self.caller, group).await?;
            Ok(cuts.iter().map(|cut| cut.child).collect())
        })
    }

    fn install_schema<'a>(&'a self, view: &'a InstalledView) -> Call<'a, ()> {
        call(installer::install_schema(&self.ctx, view))
    }

    fn activate<'a>(&'a self, view: &'a InstalledView) -> Call<'a, ()> {
        call(installer::activate(&self.ctx, view))
    }
}

fn call<'a, T>(future: impl Future<Output = Result<T, Failure>> + Send + 'a) -> Call<'a, T> {
    Box::pin(async { Ok(future.await?) })
}

fn column_of(reply: Reply) -> Result<Vec<Value>, Failure> {
    let column = match reply {
        Reply::Vectors(mut reads) => reads.pop().and_then(|mut it| it.columns.pop()),
        _ => None,
    };
    column.ok_or_else(|| Failure::internal("reading a joined view", "unexpected reply type from a group"))
}

fn events_of(reply: Reply) -> Result<StoredEvents, Failure> {
    match reply {
        Reply::Events(events) => Ok(events),
        Reply::LostEvents(events, lost, withheld, joined) => Ok(StoredEvents {
            joined,
            lost,
            withheld,
            ..events
        }),
        _ => Err(Failure::internal(
            "reading events",
            "unexpected reply type from a group",
        )),
    }
}
