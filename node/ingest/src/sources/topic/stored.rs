//! Reads the stored versions of events that a batch of changes depends on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_cluster::Consistency;
use covey_features::group::{self, Bounds, Query, Reply};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Lease, Purpose, VALUE_BYTES};
use covey_sources::kafka::{Lookup, Oversized, StoredVersion, StoredVersions};
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::row::RowVersion;
use covey_state::rows::event::Event;
use covey_state::topology::split::SlotTable;
use covey_state::{GroupId, Key, Row, Value};
use futures::future::try_join_all;

use super::memory;
use crate::sources::READER;

/// The range of the number of events in one read, and the size of their rows at which it aims.
const READ_EVENTS_MIN: usize = 8;
const READ_EVENTS_MAX: usize = 1_024;
const READ_BYTES: usize = 1 << 20;

type Values = Arc<BTreeMap<String, Value>>;

/// Reads the versions for one batch.
pub(super) struct VersionReader<'a> {
    context: &'a Context,
    view: &'a InstalledView,
    memory: (Lease, Purpose),
    /// The rows that have been read. Several changes may depend on one.
    rows: BTreeMap<(EntityKey, RowVersion), Values>,
}

/// What a lookup has found, with its row if that is needed and new.
type Found<'a> = (&'a Lookup, RowVersion, Option<Row>);

impl<'a> VersionReader<'a> {
    pub(super) fn new(context: &'a Context, view: &'a InstalledView) -> Result<Self, Failure> {
        Ok(Self {
            context,
            view,
            memory: memory::previous_values(&context.memory.requests)?,
            rows: BTreeMap::new(),
        })
    }

    /// Reads in steps, and stops once the rows exceed `bytes_max`. Their memory is reserved until the reader is dropped.
    pub(super) async fn read(
        &mut self,
        mut lookups: &[Lookup],
        bytes_max: usize,
    ) -> Result<Result<StoredVersions, Oversized>, Failure> {
        let mut found = BTreeMap::new();
        let mut bytes = 0;
        let mut row_bytes_max = 0;
        while let Some(next) = lookups.first() {
            if bytes > bytes_max && next.message > 0 {
                return Ok(Err(Oversized {
                    messages: next.message,
                }));
            }
            let mut rows_max = READ_BYTES
                .checked_div(row_bytes_max)
                .unwrap_or(READ_EVENTS_MIN)
                .max(1);
            let fits = |lookup: &&Lookup| {
                let has_room = rows_max > 0;
                rows_max = rows_max.saturating_sub(usize::from(lookup.needs_values));
                has_room
            };
            let step;
            (step, lookups) = lookups.split_at(lookups.iter().take(READ_EVENTS_MAX).take_while(fits).count());
            let read = self.read_step(step).await?;
            for (lookup, _, row) in &read {
                let Some(row) = row else { continue };
                let size = |value: &Value| VALUE_BYTES as usize + value.content_bytes();
                let row_bytes = row.values.iter().map(size).sum::<usize>();
                self.reserve(row_bytes)?;
                bytes += row_bytes;
                row_bytes_max = row_bytes_max.max(row_bytes);
                self.rows
                    .insert((self.entity(lookup), row.version()), self.named(row));
            }
            for (lookup, version, _) in read {
                let values = self.rows.get(&(self.entity(lookup), version)).cloned();
                let created = version.created_time;
                found.insert(lookup.row, StoredVersion { created, values });
            }
        }
        Ok(Ok(StoredVersions {
            found,
            copied_bytes_max: bytes_max,
        }))
    }

    /// Adds to its reservation.
    pub(super) fn reserve(&self, bytes: usize) -> Result<(), Failure> {
        let (lease, purpose) = &self.memory;
        lease.grow(*purpose, bytes as u64)
    }

    async fn read_step<'b>(&self, lookups: &'b [Lookup]) -> Result<Vec<Found<'b>>, Failure> {
        loop {
            let catalog = self.context.control.current();
            let caller = Caller::internal(READER);
            let found = self.read_routed(&caller, lookups, &catalog.slots).await;
            if let Some(found) = self
                .context
                .groups
                .unless_moved(&caller, &catalog.slots, found)
                .await?
            {
                return Ok(found);
            }
        }
    }

    async fn read_routed<'b>(
        &self,
        caller: &Caller,
        lookups: &'b [Lookup],
        slots: &SlotTable,
    ) -> Result<Vec<Found<'b>>, Failure> {
        let mut by_group: BTreeMap<GroupId, Vec<&Lookup>> = BTreeMap::new();
        for lookup in lookups {
            let group = slots.group_of_entity(self.view.span, &self.entity(lookup));
            by_group.entry(group).or_default().push(lookup);
        }
        let mut reads = Vec::with_capacity(by_group.len());
        for (group, lookups) in by_group {
            reads.push(self.read_group(caller, group, lookups));
        }
        Ok(try_join_all(reads).await?.into_iter().flatten().collect())
    }

    async fn read_group<'b>(
        &self,
        caller: &Caller,
        group: GroupId,
        lookups: Vec<&'b Lookup>,
    ) -> Result<Vec<Found<'b>>, Failure> {
        let groups = &self.context.groups;
        let id = self.view.id;
        let mut keys = Vec::with_capacity(lookups.len());
        for lookup in &lookups {
            let event = EntityKey(lookup.identity[self.view.join_keys.len()..].to_vec());
            keys.push(Key::Event(self.entity(lookup), id, event));
        }
        let events = groups
            .get_owned(caller, group, keys, Consistency::Linearizable)
            .await?;
        let mut found = Vec::new();
        let mut wanted = BTreeSet::new();
        let mut current = Vec::new();
        let mut replaced = Vec::new();
        for (lookup, record) in lookups.into_iter().zip(events) {
            let event = record
                .and_then(|record| Event::try_from(record).ok())
                .unwrap_or_default();
            let Some(version) = lookup.select(event.versions()) else {
                continue;
            };
            let row = (self.entity(lookup), version);
            if lookup.needs_values && !self.rows.contains_key(&row) && wanted.insert(row.clone()) {
                if event.current().is_some_and(|it| it.row == version) {
                    current.push((found.len(), row))
                } else {
                    replaced.push((found.len(), Key::Replaced(row.0, id, std::cmp::Reverse(version))))
                }
            }
            found.push((lookup, version, None));
        }
        if !current.is_empty() {
            let (indexes, rows): (Vec<usize>, _) = current.into_iter().unzip();
            let bounds = Bounds::fresh(Consistency::Linearizable);
            let query = Query::Rows(id, rows);
            let (Reply::Rows(rows), _) = group::run_query(self.context, caller, group, bounds, query).await?
            else {
                return Err(Failure::internal(
                    "reading stored rows",
                    "unexpected reply type from a group",
                ));
            };
            for (index, row) in indexes.into_iter().zip(rows) {
                found[index].2 = row;
            }
        }
        if !replaced.is_empty() {
            let (indexes, keys): (Vec<usize>, _) = replaced.into_iter().unzip();
            let records = groups
                .get_owned(caller, group, keys, Consistency::Linearizable)
                .await?;
            for (index, record) in indexes.into_iter().zip(records) {
                found[index].2 = record.and_then(|record| Row::try_from(record).ok());
            }
        }
        Ok(found)
    }

    fn entity(&self, lookup: &Lookup) -> EntityKey {
        EntityKey(lookup.identity[..self.view.join_keys.len()].to_vec())
    }

    /// A row's values under the current and the former names of their columns.
    fn named(&self, row: &Row) -> Values {
        let mut values = BTreeMap::new();
        for (position, column) in self.view.columns() {
            let Some(value) = row.values.get(position) else {
                continue;
            };
            let value = value.stored_as(column.data_type).unwrap_or_else(|| value.clone());
            if let Some(former) = self.view.definition.former_name(column) {
                values.insert(former.to_owned(), value.clone());
            }
            values.insert(column.name.clone(), value);
        }
        Arc::new(values)
    }
}
