//! Erases what a recovery has brought back, where a search of the stream for the erased key cannot find it. Since cluster version 5.
//!
//! For example, payment 7 was corrected from card 1 to card 2, and card 1 was then erased. A view that has the card as a column is
//! recovered from an older backup, and has the row with card 1 again. The stream no longer links the payment to that card, so each group
//! [searches](search) its own rows with its copy of the suppression list.
//!
//! Invariant: a view loses no row whose keys the stream has in the same event, and no copy that it has yet to return to the stream.

pub mod copies;
pub mod found;
pub mod search;

use std::collections::{BTreeMap, BTreeSet};

use covey_state::catalog::InstalledView;
use covey_state::catalog::completeness::StreamViews;
use covey_state::catalog::stream::Field;
use covey_state::entity::{EntityKey, KeyPart};
use covey_state::governance::erasure::{ERASURE_MICROS_MAX, Erasure};
use covey_state::row::{Row, RowVersion};
use covey_state::value::Value;
use covey_state::{ClusterFeature, Command, GroupId, Position, Rejection, Timestamp};

use self::search::{ErasedCopy, ErasedSearch, Selection};
use crate::backfill::{Place, first_place};
use crate::groups::GroupWalk;
use crate::{Catalog, Error, Groups, StreamEvent, read_some};

/// A pass over a view that has another entity's join keys as columns. It erases the rows of erased entities.
pub(crate) struct Sweep<'a> {
    pub(crate) catalog: &'a dyn Catalog,
    pub(crate) stream: &'a InstalledView,
    pub(crate) view: &'a InstalledView,
    pub(crate) selection: Selection,
}

/// The result of one page of a [`Sweep`].
pub(crate) struct SweptPage {
    /// The position of its erasure, if it had one.
    position: Option<Position>,
    /// Where the next page begins; `None` after the group's last.
    pub(crate) next: Option<Place>,
}

/// The views of a stream that need a [`Sweep`].
pub(crate) fn swept_views<'a>(catalog: &dyn Catalog, views: &StreamViews<'a>) -> Vec<&'a InstalledView> {
    if catalog.version().lacks(ClusterFeature::StreamRecovery) {
        return Vec::new();
    }
    let entity_keys = catalog.entity_keys(views.stream);
    let has_key_column = |view: &&InstalledView| {
        let mut fields = entity_keys.iter().filter_map(|it| view.key_fields(it)).flatten();
        fields.any(|it| matches!(it, Field::Column(_)))
    };
    views.derived.iter().copied().filter(has_key_column).collect()
}

impl Sweep<'_> {
    /// Handles one page of a group. If the group splits meanwhile, the next page is the same one.
    pub(crate) async fn page(
        &self,
        groups: &dyn Groups,
        group: GroupId,
        from: Place,
    ) -> Result<SweptPage, Error> {
        let search = ErasedSearch {
            stream: self.stream.clone(),
            view: self.view.id,
            entity_keys: self.catalog.entity_keys(self.stream),
            selection: self.selection,
            from,
        };
        let page = groups.find_erased(group, search.clone()).await?;
        let versions =
            unknown_versions(groups, self.stream, self.view, &search.entity_keys, page.found).await?;
        if versions.is_empty() {
            return Ok(SweptPage {
                position: None,
                next: page.next,
            });
        }
        let view = self.view.id;
        let position = erase(groups, group, Erasure::DerivedVersions { view, versions }).await?;
        let next = if position.is_some() { page.next } else { Some(search.from) };
        Ok(SweptPage { position, next })
    }

    /// Handles all groups, and returns the positions of the erasures.
    async fn run(&self, groups: &dyn Groups) -> Result<Vec<Position>, Error> {
        let mut positions = Vec::new();
        let mut walk = GroupWalk::of_span(self.view.span);
        while let Some(group) = walk.current() {
            let mut next = Some(first_place());
            while let Some(from) = next {
                let page = self.page(&*groups.renewed(), group, from).await?;
                positions.extend(page.position);
                next = page.next;
            }
            walk.advance(&*groups.renewed()).await?;
        }
        Ok(positions)
    }
}

/// The last step of an erasure in a stream, if that has ever been recovered: its views may have versions that it has lost. `catalog` is
/// from before the erasure was listed. Returns the positions of the commands.
pub async fn erase_lost_versions(
    groups: &dyn Groups,
    catalog: &dyn Catalog,
    stream: &InstalledView,
) -> Result<Vec<Position>, Error> {
    let mut positions = Vec::new();
    let Some(cluster) = catalog.cluster() else {
        return Ok(positions);
    };
    // A recovery may also have begun during the erasure.
    let current = groups.renewed().sync_catalog().await?;
    let recoveries = current.cluster().map(|it| &it.recoveries.streams);
    if !recoveries.is_some_and(|it| it.contains_key(&stream.id)) {
        return Ok(positions);
    }
    let views = StreamViews::new(stream, current.views().values());
    // A reconciled stream has every current row of its views, so the erasure has found those there.
    let selection = if views.awaits_reconciliation(cluster) {
        Selection::All
    } else {
        Selection::Replaced
    };
    for view in swept_views(&*current, &views) {
        let sweep = Sweep {
            catalog: &*current,
            stream,
            view,
            selection,
        };
        positions.extend(sweep.run(groups).await?);
    }
    // The stream does not know the entities of the marks that a reconciliation has left.
    let since = catalog.log_time().time.plus_micros(-ERASURE_MICROS_MAX);
    for view in &views.derived {
        let mut walk = GroupWalk::of_span(view.span);
        while let Some(group) = walk.current() {
            let marks = Selection::Marks { since };
            positions.extend(erase_selected(groups, &*current, (stream, view), group, marks).await?);
            walk.advance(&*groups.renewed()).await?;
        }
    }
    Ok(positions)
}

/// Erases from a recovered group the events of a stream or of a derived view that were erased after `since`, the time of its data. It may
/// have them without the erased key, and their IDs may be in use again. The group must have the current suppression list.
pub async fn erase_tombstoned(
    groups: &dyn Groups,
    catalog: &dyn Catalog,
    view: &InstalledView,
    group: GroupId,
    since: Timestamp,
) -> Result<(), Error> {
    let stream = view
        .definition
        .stream
        .as_ref()
        .and_then(|name| catalog.views().get(name));
    let Some(stream) = stream.filter(|it| it.definition.stores_stream()) else {
        return Ok(());
    };
    if catalog.version().lacks(ClusterFeature::StreamRecovery) {
        return Ok(());
    }
    let selection = Selection::Tombstoned { since };
    erase_selected(groups, catalog, (stream, view), group, selection).await?;
    Ok(())
}

/// Erases a view's events that a search of one group finds. Returns the position of the last command, if there was one.
async fn erase_selected(
    groups: &dyn Groups,
    catalog: &dyn Catalog,
    (stream, view): (&InstalledView, &InstalledView),
    group: GroupId,
    selection: Selection,
) -> Result<Option<Position>, Error> {
    let mut last = None;
    let mut next = Some(first_place());
    while let Some(from) = next.clone() {
        let groups = &*groups.renewed();
        let search = ErasedSearch {
            view: view.id,
            stream: stream.clone(),
            entity_keys: catalog.entity_keys(stream),
            selection,
            from,
        };
        let page = groups.find_erased(group, search).await?;
        let events: BTreeSet<_> = page.found.into_iter().map(|it| (it.entity, it.event)).collect();
        if !events.is_empty() {
            let view = view.id;
            let Some(position) = erase(groups, group, Erasure::Events { view, events }).await? else {
                continue;
            };
            last = Some(position);
        }
        next = page.next;
    }
    Ok(last)
}

/// Returns `None` if the group has split since its search. The page must then be read again.
async fn erase(groups: &dyn Groups, group: GroupId, erasure: Erasure) -> Result<Option<Position>, Error> {
    let result = groups.propose(group, Command::Erase(erasure)).await;
    if let Err(Error::Rejected(Rejection::Moved(_))) = result {
        return Ok(None);
    }
    Ok(Some(result?.position))
}

/// The found versions whose keys are in no row of the stream's event. The stream has the others because they were pushed after the erasure,
/// or because the erasure has yet to reach it.
async fn unknown_versions(
    groups: &dyn Groups,
    stream: &InstalledView,
    view: &InstalledView,
    entity_keys: &[Vec<String>],
    found: Vec<ErasedCopy>,
) -> Result<BTreeMap<(EntityKey, EntityKey), BTreeSet<RowVersion>>, Error> {
    let mut fields = KeyFields::default();
    for names in entity_keys {
        if let Some((in_stream, in_view)) = stream.key_fields(names).zip(view.key_fields(names)) {
            fields.in_stream.extend(in_stream);
            fields.in_view.extend(in_view);
        }
    }
    let mut by_id = BTreeMap::<EntityKey, Vec<ErasedCopy>>::new();
    for copy in found {
        if let Some(id) = stream.event_id(view, &copy.entity, &copy.event) {
            by_id.entry(id).or_default().push(copy);
        }
    }
    let mut pending: Vec<EntityKey> = by_id.keys().cloned().collect();
    let mut versions = BTreeMap::new();
    while !pending.is_empty() {
        for event in read_some(groups, stream, &mut pending).await? {
            for copy in by_id.remove(&event.id).unwrap_or_default() {
                let unknown = copy
                    .rows
                    .iter()
                    .filter(|it| !fields.is_in(&event, &copy.entity, it));
                let unknown: BTreeSet<RowVersion> = unknown.map(Row::version).collect();
                // The reconciliation decides whether a later state returns to the stream, and searches the view afterwards.
                if !unknown.is_empty() && copy.state <= event.last_write() {
                    versions.insert((copy.entity, copy.event), unknown);
                }
            }
        }
    }
    Ok(versions)
}

/// Where a stream and one of its views have the same join keys.
#[derive(Default)]
struct KeyFields {
    in_stream: Vec<Field>,
    in_view: Vec<Field>,
}

impl KeyFields {
    /// Whether a row of the stream's event has the keys of an entity's row in the view.
    fn is_in(&self, event: &StreamEvent, entity: &EntityKey, row: &Row) -> bool {
        let key: Vec<Value> = entity.0.iter().map(Value::from).collect();
        let wanted = key_parts(&self.in_view, &key, &row.values);
        let mut rows = event.rows();
        rows.any(|(_, values)| key_parts(&self.in_stream, &event.id_values, values) == wanted)
    }
}

fn key_parts(fields: &[Field], key: &[Value], values: &[Value]) -> Vec<Option<KeyPart>> {
    fields.iter().map(|it| it.value(key, values).key_part()).collect()
}
