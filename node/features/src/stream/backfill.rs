//! Gives a derived view all events of its stream. Runs on the leader of the control group.
//!
//! A *pass* derives every event again. A new view needs one, and so does a view whose columns change; it becomes active afterwards. After a
//! restore or a recovery, the groups may be from different times. The pass then first removes the events that the stream lacks.
//!
//! Invariant: each group stores its own position, so a new leader resumes without repeating work.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::group_client::{GroupWalk, same_kind};
use covey_state::catalog::{InstalledView, Phase};
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::{ERASURE_BATCH_MAX, Erasure};
use covey_state::rows::derivation::{DerivationCursor, StreamCommand};
use covey_state::value::Value;
use covey_state::{Command, GroupId, Key, ViewId};
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::{Projection, Work, derive, internal_caller, propose, read_some, source_of};
use crate::installer;

/// How long one view is backfilled before the next one takes its turn. Also the retry interval.
const TURN: Duration = Duration::from_secs(1);
/// The number of records that a step scans.
const STEP_RECORDS: usize = 8_192;

/// The remaining walks of each pass, by view, schema version, history and columns. A walk scans the events of a stream or of the view.
type Passes = BTreeMap<(ViewId, u32, u128, u64), VecDeque<(ViewId, GroupWalk)>>;

/// A derived view in one history of the cluster.
struct Pass<'a> {
    stream: &'a InstalledView,
    view: &'a InstalledView,
    history: u128,
    /// See [`Projection::digest`].
    columns: u64,
}

/// Runs as long as the node does.
pub fn run(ctx: Context) -> BoxFuture<'static, ()> {
    let task = ctx.periodic("stream backfill", TURN).on_change(&ctx.control);
    let driver = Driver {
        ctx,
        passes: Passes::new(),
    };
    task.run(driver, |driver| Box::pin(driver.take_turns()))
}

struct Driver {
    ctx: Context,
    passes: Passes,
}

impl Driver {
    /// Gives each derived view a turn.
    async fn take_turns(&mut self) -> Result<(), Failure> {
        let ctx = &self.ctx;
        let catalog = ctx.control.current();
        let mut previous = std::mem::take(&mut self.passes);
        if !ctx.groups.leads(GroupId::CONTROL) || catalog.is_fenced {
            return Ok(());
        }
        let mut result = Ok(());
        for view in catalog.views.values() {
            let pass = match Pass::new(&catalog, view) {
                Ok(Some(pass)) => pass,
                Ok(None) => continue,
                Err(failure) => {
                    result = result.and(Err(failure));
                    continue;
                }
            };
            let id = (view.id, view.schema_version, pass.history, pass.columns);
            match pass.take_turn(ctx, previous.remove(&id)).await {
                Ok(walks) => drop(self.passes.insert(id, walks)),
                Err(failure) => {
                    tracing::warn!(view = %view.definition.name, %failure, "backfill interrupted; it will be resumed");
                    result = result.and(Err(failure));
                }
            }
        }
        result
    }
}

impl<'a> Pass<'a> {
    /// `None` if the view is not derived, or has to wait.
    fn new(catalog: &'a ControlState, view: &'a InstalledView) -> Result<Option<Self>, Failure> {
        let (Some(cluster), Some(stream)) = (catalog.cluster.as_ref(), source_of(catalog, view)) else {
            return Ok(None);
        };
        // A recovered group gets its schemas first.
        if !cluster.recoveries.repairs.is_empty() && view.phase != Phase::Installing {
            return Ok(None);
        }
        Ok(Some(Self {
            stream,
            view,
            history: cluster.history(),
            columns: Projection::new(stream, view)?.digest(),
        }))
    }

    /// Begins the pass or continues its walks, and returns those that remain.
    async fn take_turn(
        &self,
        ctx: &Context,
        walks: Option<VecDeque<(ViewId, GroupWalk)>>,
    ) -> Result<VecDeque<(ViewId, GroupWalk)>, Failure> {
        let is_installing = self.view.phase == Phase::Installing;
        let mut walks = match walks {
            Some(walks) => walks,
            None if is_installing => installer::install_schema(ctx, self.view)
                .await
                .map(|()| self.walks())?,
            None => self.walks(),
        };
        let end = Instant::now() + TURN;
        while let Some((scanned, walk)) = walks.front_mut() {
            let caller = &internal_caller();
            match walk.current() {
                None => drop(walks.pop_front()),
                Some(_) if Instant::now() >= end => return Ok(walks),
                Some(group) if self.step(ctx, caller, group, *scanned).await? => {
                    walk.advance(&ctx.groups, caller).await?
                }
                Some(_) => {}
            }
        }
        if is_installing {
            installer::activate(ctx, self.view).await?;
        }
        Ok(walks)
    }

    fn walks(&self) -> VecDeque<(ViewId, GroupWalk)> {
        let walk = |view: &InstalledView| (view.id, GroupWalk::of_span(view.span));
        let mut walks = VecDeque::new();
        if self.view.derived_in != Some(self.history) {
            walks.push_back(walk(self.view));
        }
        walks.push_back(walk(self.stream));
        walks
    }

    /// Handles the next page of a group. Returns whether it was the last.
    async fn step(
        &self,
        ctx: &Context,
        caller: &Caller,
        group: GroupId,
        scanned: ViewId,
    ) -> Result<bool, Failure> {
        let Some(from) = self.resume(ctx, caller, group, scanned).await? else {
            return Ok(true);
        };
        let page = ctx
            .groups
            .scan(
                caller,
                group,
                from,
                same_kind,
                STEP_RECORDS + 1,
                Consistency::Linearizable,
            )
            .await?;
        let mut keys = page.into_iter().filter_map(|(key, _)| match key {
            Key::Event(entity, view, event) => Some((entity, view, event)),
            _ => None,
        });
        let own = keys
            .by_ref()
            .take(STEP_RECORDS)
            .filter(|(_, view, _)| *view == scanned);
        let own: Vec<(EntityKey, EntityKey)> = own.map(|(entity, _, event)| (entity, event)).collect();
        let cursor = DerivationCursor {
            history: self.history,
            columns: self.columns,
            next: keys.next(),
        };
        if scanned == self.view.id {
            self.remove_unknown(ctx, caller, group, own).await?;
        } else {
            let ids: Vec<EntityKey> = own.into_iter().map(|(id, _)| id).collect();
            derive(
                ctx,
                caller,
                &Work {
                    stream: scanned,
                    ids: &ids,
                    dropped: &[],
                    view: Some(self.view.id),
                },
            )
            .await?;
        }
        let is_last = cursor.next.is_none();
        propose(
            ctx,
            caller,
            group,
            StreamCommand::Advance(self.view.id, scanned, cursor),
        )
        .await?;
        Ok(is_last)
    }

    /// The key at which a group's next page begins; `None` if it has finished.
    async fn resume(
        &self,
        ctx: &Context,
        caller: &Caller,
        group: GroupId,
        scanned: ViewId,
    ) -> Result<Option<Key>, Failure> {
        let stored = ctx
            .groups
            .get(
                caller,
                group,
                Key::Derivation(self.view.id, scanned),
                Consistency::Linearizable,
            )
            .await?;
        let cursor = stored.and_then(|it| DerivationCursor::try_from(it).ok());
        if let Some(cursor) = cursor.filter(|it| (it.history, it.columns) == (self.history, self.columns)) {
            return Ok(cursor
                .next
                .map(|(entity, view, event)| Key::Event(entity, view, event)));
        }
        // From here on, an event that the scan misses stays in the outbox until the view has it.
        let catalog = ctx.groups.sync_catalog(caller).await?.log_time();
        propose(ctx, caller, group, StreamCommand::RaiseFloor(scanned, catalog)).await?;
        Ok(Some(Key::Event(
            EntityKey(Vec::new()),
            ViewId::new(0),
            EntityKey(Vec::new()),
        )))
    }

    /// Erases those of the view's events that have no version with their entity in the stream.
    async fn remove_unknown(
        &self,
        ctx: &Context,
        caller: &Caller,
        group: GroupId,
        events: Vec<(EntityKey, EntityKey)>,
    ) -> Result<(), Failure> {
        let projection = Projection::new(self.stream, self.view)?;
        let catalog = ctx.control.current();
        let is_owned = |(entity, _): &(EntityKey, EntityKey)| {
            catalog.slots.group_of_entity(self.view.span, entity) == group
        };
        let mut unknown: BTreeSet<(EntityKey, EntityKey)> = events.into_iter().filter(is_owned).collect();
        let mut pending: Vec<EntityKey> = unknown
            .iter()
            .filter_map(|(entity, event)| self.stream.event_id(self.view, entity, event))
            .collect();
        while !pending.is_empty() {
            for event in read_some(ctx, caller, self.stream, &mut pending).await? {
                let id: Vec<Value> = event.id.0.iter().map(Value::from).collect();
                for entity in event
                    .versions
                    .iter()
                    .filter_map(|(_, values)| projection.entity(&id, values.as_ref()?))
                {
                    unknown.remove(&(entity, projection.event(&id)));
                }
            }
        }
        for events in Vec::from_iter(unknown).chunks(ERASURE_BATCH_MAX) {
            let erasure = Erasure::Events {
                view: self.view.id,
                events: events.iter().cloned().collect(),
            };
            ctx.groups
                .propose_unique(caller, group, Command::Erase(erasure))
                .await?;
        }
        Ok(())
    }
}
