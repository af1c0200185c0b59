//! Searches one group for the events and rows that its suppression list covers. Each replica can run it.

use std::cmp::Reverse;
use std::ops::ControlFlow;

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::row::{IncomingRow, Row};
use covey_state::rows::event::Event;
use covey_state::rows::history;
use covey_state::rows::suppression::events::StreamWrite;
use covey_state::rows::suppression::{SuppressionLevel, SuppressionList, suppressed_rows};
use covey_state::rows::tie_rank::entry_index;
use covey_state::topology::split::ShardState;
use covey_state::value::Value;
use covey_state::{ClusterVersion, Fault, Key, Record, StateReader, Timestamp, ViewId};
use serde::{Deserialize, Serialize};

use crate::backfill::Place;

/// The number of records that a page scans, and of the view's events among them that it examines.
const SCANNED_MAX: usize = 50_000;
const EXAMINED_MAX: usize = 2_048;
/// The size of the found rows at which a page ends.
const PAGE_BYTES: usize = 4 << 20;

/// A page of a search in the events of one view.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ErasedSearch {
    /// The stream, or one of its views.
    pub view: ViewId,
    /// The group of a view in another namespace lacks it.
    #[serde(with = "numbered")]
    pub stream: InstalledView,
    /// See [`covey_state::rows::marks::RowMarks::entity_keys`].
    pub entity_keys: Vec<Vec<String>>,
    pub selection: Selection,
    pub from: Place,
}

/// What a search finds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Selection {
    /// In a derived view, the replaced rows that have an erased key.
    Replaced,
    /// Also the current ones.
    All,
    /// In a stream, the events whose tombstones are later than this time, their last write and their event time. In a derived view, the
    /// events that have such a version.
    Tombstoned { since: Timestamp },
    /// In a derived view, those of the [`Self::Tombstoned`] events that have no row.
    Marks { since: Timestamp },
}

/// The result of an [`ErasedSearch`].
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct ErasedPage {
    pub found: Vec<ErasedCopy>,
    /// Where the next page begins; `None` after the group's last.
    pub next: Option<Place>,
}

/// An entity's copy of an event.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ErasedCopy {
    /// In a stream, this is the event's ID.
    pub entity: EntityKey,
    pub event: EntityKey,
    /// In a derived view, the log index of the stream's write that it follows.
    pub state: u64,
    /// In a derived view, its rows that have an erased key.
    pub rows: Vec<Row>,
}

/// An event's record, with its entity and its event key.
type Candidate = (EntityKey, EntityKey, Event);

impl Selection {
    /// The earliest time of the tombstones that it looks for; `None` if it looks for erased keys.
    const fn since(self) -> Option<Timestamp> {
        match self {
            Self::Tombstoned { since } | Self::Marks { since } => Some(since),
            Self::Replaced | Self::All => None,
        }
    }
}

impl ErasedSearch {
    /// Searches the entities that the group owns.
    pub fn run(&self, group: &dyn StateReader) -> Result<ErasedPage, Fault> {
        let mut page = ErasedPage::default();
        let newest = SuppressionList::read(group)?.and_then(|it| it.newest);
        let Some((newest, view)) = newest.zip(self.schema(group)?) else {
            return Ok(page);
        };
        if self.selection.since().is_some_and(|since| newest < since) {
            return Ok(page);
        }
        let mut bytes = 0;
        let is_stream = view.id == self.stream.id;
        for (entity, event, record) in self.candidates(group, &mut page.next)? {
            if bytes >= PAGE_BYTES {
                page.next = Some((entity, self.view, event));
                break;
            }
            let mut rows = Vec::new();
            let is_found = if let Some(since) = self.selection.since() {
                let since = since.max(written_at(&record, is_stream));
                let id = if is_stream {
                    Some(entity.clone())
                } else {
                    self.stream.event_id(&view, &entity, &event)
                };
                id.map_or(Ok(false), |id| self.is_tombstoned(group, &id, since))?
            } else {
                rows = self.erased_rows(group, &view, &entity, &record)?;
                !rows.is_empty()
            };
            if is_found {
                let values = rows.iter().flat_map(|it| &it.values);
                bytes += values
                    .map(|it| size_of::<Value>() + it.content_bytes())
                    .sum::<usize>();
                page.found.push(ErasedCopy {
                    entity,
                    event,
                    state: record.derived_from.unwrap_or_default().index,
                    rows,
                });
            }
        }
        Ok(page)
    }

    fn schema(&self, group: &dyn StateReader) -> Result<Option<InstalledView>, Fault> {
        let head = group.get(&Key::SchemaHead(self.view))?.map(u64::try_from);
        let Some(version) = head.transpose()?.and_then(|it| u32::try_from(it).ok()) else {
            return Ok(None);
        };
        let record = group.get(&Key::Schema(self.view, version))?;
        Ok(record.map(InstalledView::try_from).transpose()?)
    }

    /// The events of the page. It sets `next` unless the page is the last.
    fn candidates(&self, group: &dyn StateReader, next: &mut Option<Place>) -> Result<Vec<Candidate>, Fault> {
        let shard = ShardState::read(group)?.map(|it| it.shard);
        let (entity, view, event) = self.from.clone();
        let mut candidates = Vec::new();
        let mut scanned = 0;
        group.scan_borrowed(&Key::Event(entity, view, event), &mut |key, record| {
            let (Key::Event(entity, view, event), Record::Event(record)) = (key, record) else {
                return ControlFlow::Break(());
            };
            if scanned == SCANNED_MAX || candidates.len() == EXAMINED_MAX {
                *next = Some((entity.clone(), *view, event.clone()));
                return ControlFlow::Break(());
            }
            scanned += 1;
            let is_selected = match self.selection {
                Selection::Replaced => record.versions().len() > 1,
                Selection::Marks { .. } => record.versions().iter().all(|it| it.deleted),
                Selection::All | Selection::Tombstoned { .. } => true,
            };
            if *view == self.view && is_selected && shard.is_none_or(|it| it.owns(entity)) {
                candidates.push((entity.clone(), event.clone(), record.clone()));
            }
            ControlFlow::Continue(())
        })?;
        Ok(candidates)
    }

    fn erased_rows(
        &self,
        group: &dyn StateReader,
        view: &InstalledView,
        entity: &EntityKey,
        event: &Event,
    ) -> Result<Vec<Row>, Fault> {
        let mut rows = Vec::new();
        for version in event.versions().iter().filter(|it| !it.deleted) {
            if event.current() != Some(version) {
                let record = group.get(&Key::Replaced(entity.clone(), self.view, Reverse(version.row)))?;
                rows.extend(record.map(Row::try_from).transpose()?);
            } else if self.selection == Selection::All {
                rows.extend(history::find(group, (entity, self.view), version.row)?);
            }
        }
        let incoming = |row: &Row| IncomingRow {
            key: entity.0.iter().map(Value::from).collect(),
            event_time: row.event_time,
            created_time: row.created_time,
            values: row.values.clone(),
        };
        let incoming: Vec<IncomingRow> = rows.iter().map(incoming).collect();
        let level = SuppressionLevel::Sources;
        let erased = suppressed_rows(
            group,
            view,
            &incoming,
            level,
            &self.entity_keys,
            ClusterVersion::V5,
        )?;
        let erased = (0..).zip(rows).filter(|(position, _)| erased.contains(position));
        Ok(erased.map(|(_, row)| row).collect())
    }

    /// Whether an event has a tombstone from `since` on.
    fn is_tombstoned(
        &self,
        group: &dyn StateReader,
        id: &EntityKey,
        since: Timestamp,
    ) -> Result<bool, Fault> {
        // A tombstone applies to every row that lacks the erased key.
        let row = IncomingRow {
            key: id.0.iter().map(Value::from).collect(),
            event_time: Timestamp::MIN,
            created_time: Timestamp::MIN,
            values: Vec::new(),
        };
        let write = StreamWrite {
            stream: &self.stream,
            rows: vec![(0, &row)],
            level: SuppressionLevel::Sources,
            // This includes the tombstones of erasures by ID.
            is_partial: true,
            entity_keys: &self.entity_keys,
        };
        Ok(!write.tombstoned(group, &|it| it.at >= since)?.is_empty())
    }
}

/// A time before which no erasure covers an event. In a stream, its last version decides. A derived view is filled again afterwards, so
/// its first version does.
fn written_at(event: &Event, is_stream: bool) -> Timestamp {
    let times = event.versions().iter().map(|version| {
        // A recovered log continues at the time in microseconds, so no write is earlier than its index.
        let written = Timestamp::from_micros(i64::try_from(entry_index(version.row)).unwrap_or(i64::MAX));
        // An event that occurred after its tombstone is another one, which has reused the ID.
        if version.deleted { written } else { written.max(version.row.event_time) }
    });
    let time = if is_stream { times.max() } else { times.min() };
    time.unwrap_or_default()
}

/// Sends a view in its stored encoding, because its Serde form omits the newer fields.
mod numbered {
    use covey_state::catalog::InstalledView;
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer, de, ser};

    pub(super) fn serialize<S: Serializer>(view: &InstalledView, serializer: S) -> Result<S::Ok, S::Error> {
        let bytes = minicbor::to_vec(view).map_err(ser::Error::custom)?;
        bytes.serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<InstalledView, D::Error> {
        let bytes = Vec::<u8>::deserialize(deserializer)?;
        minicbor::decode(&bytes).map_err(de::Error::custom)
    }
}
