//! Looks up the joined columns of events, and has their stream keep the values before any view gets them; see
//! [`covey_state::catalog::joined_values`].

use std::collections::{BTreeMap, BTreeSet};

use covey_state::catalog::InstalledView;
use covey_state::catalog::computed::{Origin, storable};
use covey_state::catalog::joined::JoinedColumn;
use covey_state::catalog::joined_values::{JoinTarget, JoinedValue, JoinedValues};
use covey_state::catalog::stream::Field;
use covey_state::entity::EntityKey;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::validation::ROWS_MAX;
use covey_state::rows::derivation::StreamCommand;
use covey_state::{Command, DataType, GroupId, Timestamp, Value};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};

use crate::groups::unless_moved;
use crate::projection::COMMAND_BYTES_MAX;
use crate::{Catalog, Error, Groups, StreamEvent, read_some};

/// The maximum number of rows in one round of reads, unless they are vectors or lists.
const READ_ROWS_MAX: usize = 16_384;
const READ_SEQUENCES_MAX: usize = 1_024;
/// The number of commands that are proposed at once.
const IN_FLIGHT_MAX: usize = 64;

/// An entity of the other view, and the time as of which it is read.
pub type JoinedRow = (EntityKey, Timestamp);

/// One read of another view, which fields of several derived views may share.
pub(crate) struct Lookup {
    /// The other view, with the join's tolerance.
    view: InstalledView,
    column: usize,
    is_sequence: bool,
    /// The stream's field for each of its join keys.
    keys: Vec<Field>,
    /// The fields that get the value, with their types.
    targets: Vec<(JoinTarget, DataType)>,
}

impl Lookup {
    /// The lookups of these views of a stream.
    pub(crate) fn all(
        catalog: &dyn Catalog,
        stream: &InstalledView,
        views: &[&InstalledView],
    ) -> Result<Vec<Self>, Error> {
        let mut all = Vec::<Self>::new();
        for view in views {
            for join in &view.definition.joined {
                let lookup = Self::new(catalog, stream, view, join).ok_or(Error::ViewChanging)?;
                let is_same = |it: &&mut Self| {
                    it.column == lookup.column && it.keys == lookup.keys && it.view == lookup.view
                };
                match all.iter_mut().find(is_same) {
                    Some(same) => same.targets.extend(lookup.targets),
                    None => all.push(lookup),
                }
            }
        }
        Ok(all)
    }

    fn new(
        catalog: &dyn Catalog,
        stream: &InstalledView,
        view: &InstalledView,
        join: &JoinedColumn,
    ) -> Option<Self> {
        let other = catalog.views().get(&join.view)?;
        let (column, declared) = other.column(&join.column)?;
        let mut keys = Vec::new();
        for key in &other.join_keys {
            let Origin::Field(field) = stream.origin_of(view, join.keys.get(&key.name)?)? else {
                return None;
            };
            keys.push(field);
        }
        let (field, data_type) = view.field(&join.name)?;
        Some(Self {
            view: join
                .tolerance_micros
                .map_or_else(|| other.clone(), |it| other.within(it)),
            column,
            is_sequence: declared.data_type.is_sequence(),
            keys,
            targets: vec![((view.id, field), data_type)],
        })
    }

    /// What an event's row reads; `None` if a key is null.
    fn row(&self, id: &[Value], values: &[Value], event_time: Timestamp) -> Option<JoinedRow> {
        let parts = self.keys.iter().map(|it| it.value(id, values).key_part());
        Some((EntityKey(parts.collect::<Option<_>>()?), event_time))
    }

    /// The rows for which an event lacks a value.
    fn missing<'a>(&'a self, event: &'a StreamEvent) -> impl Iterator<Item = JoinedRow> + 'a {
        let id = &event.id_values;
        let lacks = move |(at, values): &(Timestamp, &Vec<Value>)| {
            let mut targets = self.targets.iter();
            targets.any(|(target, _)| event.joined.find(*target, id, values, *at).is_none())
        };
        event
            .rows()
            .filter(lacks)
            .filter_map(move |(at, values)| self.row(id, values, at))
    }

    /// Adds the values of all rows of an event to `needed`: the kept ones, or else those that were `read`.
    fn collect(&self, event: &StreamEvent, read: &BTreeMap<JoinedRow, Value>, needed: &mut JoinedValues) {
        let id = &event.id_values;
        for (event_time, values) in event.rows() {
            for (target, data_type) in &self.targets {
                if let Some(kept) = event.joined.find(*target, id, values, event_time) {
                    needed.keep(kept);
                } else if let Some(value) = self.row(id, values, event_time).and_then(|it| read.get(&it)) {
                    needed.keep(&JoinedValue {
                        target: *target,
                        keys: self
                            .keys
                            .iter()
                            .map(|it| (*it, it.value(id, values).clone()))
                            .collect(),
                        event_time,
                        value: storable(value.clone().read_as(*data_type)),
                    });
                }
            }
        }
    }

    async fn read(
        &self,
        groups: &dyn Groups,
        rows: BTreeSet<JoinedRow>,
    ) -> Result<BTreeMap<JoinedRow, Value>, Error> {
        let most = if self.is_sequence { READ_SEQUENCES_MAX } else { READ_ROWS_MAX };
        let mut pending = Vec::from_iter(rows);
        let mut found = BTreeMap::new();
        while !pending.is_empty() {
            let catalog = groups.catalog();
            let slots = catalog.slots();
            let mut by_group = BTreeMap::<GroupId, Vec<JoinedRow>>::new();
            for row in pending.split_off(pending.len().saturating_sub(most)) {
                by_group
                    .entry(slots.group_of_entity(self.view.span, &row.0))
                    .or_default()
                    .push(row);
            }
            let replies = groups
                .read_joined(&self.view, self.column, Vec::from_iter(by_group.clone()))
                .await;
            let rows = by_group.into_values().flatten();
            match unless_moved(groups, slots, replies).await? {
                Some(replies) => found.extend(rows.zip(replies.into_iter().flatten())),
                None => pending.extend(rows),
            }
        }
        Ok(found)
    }
}

/// Gives events the values that they lack. Removes those for which the stream may have kept others, and returns their IDs.
pub(crate) async fn complete(
    groups: &dyn Groups,
    stream: &InstalledView,
    lookups: &[Lookup],
    events: &mut Vec<StreamEvent>,
) -> Result<BTreeSet<EntityKey>, Error> {
    let mut incomplete = BTreeSet::new();
    let mut reads = Vec::new();
    for lookup in lookups {
        let mut rows = BTreeSet::new();
        for (position, event) in events.iter().enumerate() {
            for row in lookup.missing(event) {
                rows.insert(row);
                incomplete.insert(position);
            }
        }
        reads.push(lookup.read(groups, rows));
    }
    let read = futures::future::try_join_all(reads).await?;
    let mut added = BTreeMap::new();
    for position in incomplete {
        let event = &mut events[position];
        let mut needed = JoinedValues::default();
        for (lookup, read) in lookups.iter().zip(&read) {
            lookup.collect(event, read, &mut needed);
        }
        for value in needed.iter() {
            event.joined.keep(value);
        }
        added.insert(event.id.clone(), needed);
    }
    let outdated = keep(groups, stream, added).await?;
    events.retain(|it| !outdated.contains(&it.id));
    Ok(outdated)
}

/// Sends lookups to the stream. Returns the events of the commands that it has not kept in full.
async fn keep(
    groups: &dyn Groups,
    stream: &InstalledView,
    added: BTreeMap<EntityKey, JoinedValues>,
) -> Result<BTreeSet<EntityKey>, Error> {
    let catalog = groups.catalog();
    let slots = catalog.slots();
    let mut open = BTreeMap::<GroupId, (usize, Vec<_>)>::new();
    let mut commands = Vec::new();
    for (id, values) in added {
        let group = slots.group_of_entity(stream.span, &id);
        let (bytes, events) = open.entry(group).or_default();
        if *bytes >= COMMAND_BYTES_MAX || events.len() == ROWS_MAX {
            commands.push((group, std::mem::take(events)));
            *bytes = 0;
        }
        *bytes += values.bytes();
        events.push((id, values));
    }
    commands.extend(open.into_iter().map(|(group, (_, events))| (group, events)));
    let mut proposals = Vec::new();
    for (group, events) in commands {
        proposals.push(async move {
            let ids: Vec<EntityKey> = events.iter().map(|(id, _)| id.clone()).collect();
            let command = Command::Stream(StreamCommand::KeepJoined(stream.id, events));
            let applied = unless_moved(groups, slots, groups.propose(group, command).await).await?;
            let is_kept = applied.is_some_and(|it| it.response == CommandOutput::Number(0));
            Ok::<_, Error>(if is_kept { Vec::new() } else { ids })
        });
    }
    let outdated: Vec<Vec<EntityKey>> = stream::iter(proposals)
        .buffer_unordered(IN_FLIGHT_MAX)
        .try_collect()
        .await?;
    Ok(outdated.into_iter().flatten().collect())
}

/// The values that a stream keeps for these events. It is not read unless one of its views joins another.
pub async fn kept_values(
    groups: &dyn Groups,
    stream: &InstalledView,
    ids: BTreeSet<EntityKey>,
) -> Result<BTreeMap<EntityKey, JoinedValues>, Error> {
    let mut found = BTreeMap::new();
    if groups
        .catalog()
        .derived_from(stream)
        .iter()
        .all(|it| it.stored().joined.is_empty())
    {
        return Ok(found);
    }
    let mut pending = Vec::from_iter(ids);
    while !pending.is_empty() {
        for event in read_some(groups, stream, &mut pending).await? {
            found.insert(event.id, event.joined);
        }
    }
    Ok(found)
}
