//! One derivation: reads events from a stream, and sends their versions to its views.

mod bundles;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use covey_proto::retry::RetryPolicy;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::machine::validation::conflict;
use covey_state::rows::derivation::{EventRow, LogTime};
use covey_state::topology::Cluster;
use covey_state::{ClusterFeature, GroupId, Position, Rejection, ViewId};
use futures::stream::{StreamExt as _, TryStreamExt as _};
use tokio::time::Instant;

use crate::groups::{propose, unless_moved};
use crate::joins::{self, Lookup};
use crate::projection::COMMAND_BYTES_MAX;
use crate::{Catalog, Error, Groups, Projection, StreamEvent, read_some};

/// Commands with up to this total size are proposed at once.
const BYTES_IN_FLIGHT_MAX: usize = 16 << 20;
/// How many are in flight if they are larger.
const LARGE_IN_FLIGHT_MAX: usize = BYTES_IN_FLIGHT_MAX / COMMAND_BYTES_MAX;
/// The retries while a schema reaches the groups.
const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_millis(5), Duration::from_millis(250));

/// What to derive.
pub(crate) struct Work<'a> {
    pub(crate) stream: ViewId,
    pub(crate) ids: &'a [EntityKey],
    /// See [`covey_state::rows::derivation::OutboxEntry::dropped`].
    pub(crate) dropped: &'a [EventRow],
    /// The views to write to; `None` for all.
    pub(crate) views: Option<&'a [ViewId]>,
}

/// A finished derivation.
pub(crate) struct Derived {
    /// The catalog whose views have the events.
    pub(crate) catalog: LogTime,
    /// The last log index that it wrote in each group.
    pub(crate) positions: BTreeMap<GroupId, u64>,
    /// The memory of the events that it read.
    pub(crate) read_bytes: usize,
}

/// Gives views the versions that events have in the stream now.
pub(crate) async fn derive(groups: &dyn Groups, work: &Work<'_>) -> Result<Derived, Error> {
    let mut catalog = groups.catalog();
    let mut retries = 0;
    loop {
        let delay = RETRY.delay(retries);
        retries += 1;
        match derive_with(groups, &*catalog, work).await {
            Err(Error::Rejected(
                Rejection::NotFound { .. } | Rejection::Conflict { .. } | Rejection::WrongState { .. },
            )) => {
                if Instant::now() + delay >= groups.deadline() {
                    return Err(Error::ViewChanging);
                }
            }
            result => return result,
        }
        // sleep: a group sends no event when it installs a schema.
        tokio::time::sleep(delay).await;
        catalog = groups.sync_catalog().await?;
    }
}

async fn derive_with(groups: &dyn Groups, catalog: &dyn Catalog, work: &Work<'_>) -> Result<Derived, Error> {
    let mut derived = Derived {
        catalog: catalog.log_time(),
        positions: BTreeMap::new(),
        read_bytes: 0,
    };
    let Some(stream) = catalog
        .view_by_id(work.stream)
        .filter(|it| it.definition.stores_stream())
    else {
        return Ok(derived);
    };
    let mut views = catalog.derived_from(stream);
    views.retain(|it| work.views.is_none_or(|ids| ids.contains(&it.id)));
    let lookups = Lookup::all(catalog, stream, &views)?;
    let projections: Vec<Projection<'_>> = views
        .iter()
        .map(|view| Projection::new(stream, view))
        .collect::<Result<_, _>>()?;
    let mut pending = if projections.is_empty() { Vec::new() } else { work.ids.to_vec() };
    while !pending.is_empty() {
        let mut events = read_some(groups, stream, &mut pending).await?;
        backdate_unrepaired(groups, catalog, stream, &mut events)?;
        // The erasure lists those that survive it in the outbox again.
        let history = catalog.cluster().map(Cluster::history);
        events.retain(|it| it.withheld_in.is_none() || it.withheld_in != history);
        if !lookups.is_empty() {
            pending.extend(joins::complete(groups, stream, &lookups, &mut events).await?);
        }
        derived.read_bytes += events.iter().map(StreamEvent::bytes).sum::<usize>();
        send(groups, catalog, &projections, &events, work.dropped, &mut derived).await?;
    }
    Ok(derived)
}

/// Gives the events of a recovered group that awaits its repair the time of its data, because it lacks the erasures since then. A
/// copy with another time would count as pushed after them, and return to the stream.
fn backdate_unrepaired(
    groups: &dyn Groups,
    catalog: &dyn Catalog,
    stream: &InstalledView,
    events: &mut [StreamEvent],
) -> Result<(), Error> {
    let Some(cluster) = catalog.cluster() else {
        return Ok(());
    };
    if cluster.version.lacks(ClusterFeature::StreamRecovery) {
        return Ok(());
    }
    // Every node knows of a recovery before its groups serve reads again.
    if groups.catalog().cluster().map(Cluster::history) != Some(cluster.history()) {
        return Err(conflict(
            "cluster",
            &cluster.name,
            "the history that the node saw",
            "another",
        )
        .into());
    }
    let repairs = &cluster.recoveries.repairs;
    if repairs.is_empty() {
        return Ok(());
    }
    for event in events {
        let group = catalog.slots().group_of_entity(stream.span, &event.id);
        if let Some(since) = repairs.get(&group) {
            event.time = *since;
        }
    }
    Ok(())
}

/// Sends events to the groups of the views. After a split, only the rejected rows are sent again, because starting over could fail
/// for as long as any group splits.
async fn send(
    groups: &dyn Groups,
    catalog: &dyn Catalog,
    projections: &[Projection<'_>],
    events: &[StreamEvent],
    dropped: &[EventRow],
    derived: &mut Derived,
) -> Result<(), Error> {
    // The groups that rejected rows in the last round, and the catalog that routed those rows.
    let mut rejected: Option<(BTreeSet<GroupId>, Arc<dyn Catalog>)> = None;
    loop {
        let routing = groups.catalog();
        let route = |view: &InstalledView, entity: &EntityKey| {
            let group_in = |catalog: &dyn Catalog| catalog.slots().group_of_entity(view.span, entity);
            let is_due = rejected
                .as_ref()
                .is_none_or(|(moved, earlier)| moved.contains(&group_in(&**earlier)));
            is_due.then(|| group_in(&*routing))
        };
        let mut commands = Vec::new();
        for projection in projections {
            commands.extend(projection.commands(catalog, route, events, dropped)?);
        }
        let bytes: usize = commands.iter().map(|(_, rows)| bundles::bytes(rows)).sum();
        let in_flight = if bytes <= BYTES_IN_FLIGHT_MAX {
            commands.len().max(1)
        } else {
            LARGE_IN_FLIGHT_MAX
        };
        let slots = routing.slots();
        let mut proposals = Vec::new();
        // Adjacent proposals to a group share a replication round, and so a sync.
        for (group, command) in bundles::commands(catalog.version(), commands) {
            proposals.push(async move {
                let result = propose(groups, group, command).await;
                Ok::<_, Error>((group, unless_moved(groups, slots, result).await?))
            });
        }
        let mut results = futures::stream::iter(proposals).buffer_unordered(in_flight);
        let mut moved = BTreeSet::new();
        while let Some((addressed, position)) = results.try_next().await? {
            let Some(Position { group, index }) = position else {
                moved.insert(addressed);
                continue;
            };
            let newest = derived.positions.entry(group).or_default();
            *newest = index.max(*newest);
        }
        if moved.is_empty() {
            return Ok(());
        }
        rejected = Some((moved, Arc::clone(&routing)));
    }
}
