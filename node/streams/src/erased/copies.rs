//! Decides which of a view's copies an erasure removes, where it cannot remove them all. Since cluster version 5.
//!
//! For example, payment 7 was corrected from card 1 to card 2, and card 1 is erased. Reads go on meanwhile, at any point in time. So a copy
//! keeps each row that the stream keeps, and loses only the others. A copy that lags behind the stream is erased whole, and derived again.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::{ERASURE_BATCH_MAX, Erasure};
use covey_state::row::RowVersion;
use covey_state::rows::event::Event;
use covey_state::{Command, GroupId, Key, Position, ViewId};

use super::found::{Events, Found};
use crate::{Error, Groups};

/// Whether a group is meant.
pub type GroupFilter<'a> = &'a (dyn Fn(GroupId) -> bool + Sync);

/// What to erase in one view.
#[derive(Debug, Default)]
pub struct ViewErasure {
    pub whole: Events,
    /// The replaced versions of the copies that keep other rows.
    pub replaced: BTreeMap<(EntityKey, EntityKey), BTreeSet<RowVersion>>,
}

impl ViewErasure {
    /// Adds a copy of the event with this ID.
    ///
    /// In a copy that is up to date, the last version at each created time is what the stream shows at that time.
    fn add(&mut self, copy: (EntityKey, EntityKey), record: &Event, found: &Found, id: &EntityKey) {
        let is_up_to_date = found.last_write(id).is_some_and(|write| state(record) >= write);
        let versions = record.versions();
        let mut erased = BTreeSet::new();
        let mut keeps_row = false;
        for (index, version) in versions.iter().enumerate().filter(|(_, it)| !it.deleted) {
            let at = version.row.created_time;
            let is_hidden = versions
                .get(index + 1)
                .is_some_and(|it| it.row.created_time == at);
            if is_up_to_date && !is_hidden && found.keeps_row_at(id, at) {
                keeps_row = true;
            } else {
                erased.insert(version.row);
            }
        }
        let erases_current = record.current().is_some_and(|it| erased.contains(&it.row));
        if erases_current || !keeps_row {
            self.whole.insert(copy);
        } else if !erased.is_empty() {
            self.replaced.insert(copy, erased);
        }
    }
}

/// Divides a view's copies of withheld events.
pub async fn plan(
    groups: &dyn Groups,
    (stream, view): (&InstalledView, &InstalledView),
    found: &Found,
    is_available: GroupFilter<'_>,
) -> Result<ViewErasure, Error> {
    let mut erasure = ViewErasure::default();
    for copy in found.events_in(stream, view)? {
        let id = stream.event_id(view, &copy.0, &copy.1);
        if let Some(id) = id.filter(|it| !found.whole.contains(it))
            && let Some(record) = read(groups, view, &copy, is_available).await?
        {
            erasure.add(copy, &record, found, &id);
        } else {
            erasure.whole.insert(copy);
        }
    }
    Ok(erasure)
}

/// Erases the copies in other recovered groups, for an erasure that is repeated in the stream's group. Afterwards, nothing would link them to
/// the entities. A copy that follows a later write than the stream has stays, because it may be the last one. Returns the commands' positions.
pub async fn erase_outdated(
    groups: &dyn Groups,
    (stream, view): (&InstalledView, &InstalledView),
    found: &Found,
    is_recovered: GroupFilter<'_>,
) -> Result<Vec<Position>, Error> {
    let mut outdated = BTreeMap::<GroupId, ViewErasure>::new();
    for copy in found.events_in(stream, view)? {
        let Some(id) = stream.event_id(view, &copy.0, &copy.1) else {
            continue;
        };
        let record = read(groups, view, &copy, is_recovered).await?;
        if let Some(record) = record.filter(|it| Some(state(it)) <= found.last_write(&id)) {
            let erasure = outdated.entry(group_of(groups, view, &copy.0)).or_default();
            erasure.add(copy, &record, found, &id);
        }
    }
    let mut positions = Vec::new();
    for (group, erasure) in outdated {
        for command in commands(view.id, erasure) {
            let applied = groups.renewed().propose(group, Command::Erase(command)).await?;
            positions.push(applied.position);
        }
    }
    Ok(positions)
}

fn commands(view: ViewId, erasure: ViewErasure) -> Vec<Erasure> {
    let mut commands = Vec::new();
    for batch in Vec::from_iter(erasure.whole).chunks(ERASURE_BATCH_MAX) {
        let events = batch.iter().cloned().collect();
        commands.push(Erasure::Events { view, events });
    }
    for batch in Vec::from_iter(erasure.replaced).chunks(ERASURE_BATCH_MAX) {
        let versions = batch.iter().cloned().collect();
        commands.push(Erasure::DerivedVersions { view, versions });
    }
    commands
}

/// A copy's record; `None` if there is none, or if its group is not wanted.
async fn read(
    groups: &dyn Groups,
    view: &InstalledView,
    (entity, event): &(EntityKey, EntityKey),
    is_wanted: GroupFilter<'_>,
) -> Result<Option<Event>, Error> {
    let group = group_of(groups, view, entity);
    if !is_wanted(group) {
        return Ok(None);
    }
    let key = Key::Event(entity.clone(), view.id, event.clone());
    let record = groups.renewed().get(group, key).await?;
    Ok(record.and_then(|it| Event::try_from(it).ok()))
}

fn group_of(groups: &dyn Groups, view: &InstalledView, entity: &EntityKey) -> GroupId {
    groups.catalog().slots().group_of_entity(view.span, entity)
}

/// The log index of the stream's write that a copy follows.
fn state(copy: &Event) -> u64 {
    copy.derived_from.unwrap_or_default().index
}
