//! Turns events of a stored stream into the commands for one derived view. Pure.

use std::collections::{BTreeMap, HashMap};

use covey_state::catalog::InstalledView;
use covey_state::catalog::computed::{Origin, StreamRow};
use covey_state::catalog::stream::Field;
use covey_state::entity::EntityKey;
use covey_state::machine::validation::ROWS_MAX;
use covey_state::partial::ColumnSet;
use covey_state::rows::columnar_push::{PackedRows, RowSource};
use covey_state::rows::derivation::{DerivedRows, EventRow, LogTime};
use covey_state::value::Value;
use covey_state::{ClusterFeature, GroupId, Timestamp};

use crate::events::StoredVersion;
use crate::{Catalog, Error, StreamEvent};

/// The size at which a command ends, as in a push.
pub(crate) const COMMAND_BYTES_MAX: usize = 1 << 20;
/// The size of a value apart from its content.
const VALUE_BYTES: usize = 8;
/// The parameters of the FNV-1a hash.
const FNV_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01b3;

/// Where a stream has the join keys and the stored columns of a derived view.
pub struct Projection<'a> {
    view: &'a InstalledView,
    keys: Vec<Origin>,
    columns: Vec<Slot>,
    /// Those of the computed and joined columns.
    computed: Vec<Origin>,
    /// The positions of the columns that identify an event.
    event_columns: Vec<usize>,
    /// The stream's columns that the keys and columns take.
    sources: ColumnSet,
}

/// Where a [`ProjectedRow`] has a column of the view.
#[derive(Clone, Copy)]
enum Slot {
    Dropped,
    Field(Field),
    /// A position in [`ProjectedRow::computed`].
    Computed(usize),
}

/// A version of an event as a row of one entity. It borrows the stream's values.
struct ProjectedRow<'a> {
    key: &'a [Value],
    id: &'a [Value],
    /// `None` for a deletion.
    values: Option<&'a [Value]>,
    /// The values of the computed columns; empty for a deletion.
    computed: Vec<Value>,
    /// Whether the version is a deletion in the stream too, rather than a row of another entity.
    is_deletion: bool,
    /// The event time and the created time.
    times: (Timestamp, Timestamp),
    state: LogTime,
}

/// The rows of one command.
#[derive(Default)]
struct Rows<'a> {
    rows: Vec<ProjectedRow<'a>>,
    bytes: usize,
}

/// Rows with the columns of a view.
struct Projected<'a>(&'a Projection<'a>, &'a [ProjectedRow<'a>]);

impl ProjectedRow<'_> {
    fn value(&self, slot: Slot) -> &Value {
        match slot {
            Slot::Dropped => &Value::Null,
            Slot::Field(field) => field.value(self.id, self.values.unwrap_or_default()),
            Slot::Computed(position) => self.computed.get(position).unwrap_or(&Value::Null),
        }
    }
}

impl RowSource for Projected<'_> {
    fn shape(&self) -> (usize, usize, usize) {
        (self.1.len(), self.0.keys.len(), self.0.columns.len())
    }

    fn key(&self, row: usize, part: usize) -> &Value {
        &self.1[row].key[part]
    }

    fn times(&self, row: usize) -> (Timestamp, Timestamp) {
        self.1[row].times
    }

    fn column(&self, position: usize) -> impl Iterator<Item = &Value> {
        let slot = self.0.columns[position];
        self.1.iter().map(move |row| row.value(slot))
    }
}

impl<'a> Projection<'a> {
    pub fn new(stream: &InstalledView, view: &'a InstalledView) -> Result<Self, Error> {
        let lacks = |name: &str| Error::MissingField {
            stream: stream.definition.name.clone(),
            field: name.to_owned(),
        };
        let origin_of = |name: &str| stream.origin_of(view, name).ok_or_else(|| lacks(name));
        let keys = view.join_keys.iter().map(|key| origin_of(&key.name));
        let keys: Vec<Origin> = keys.collect::<Result<_, _>>()?;
        let mut fields: Vec<Field> = keys.iter().flat_map(Origin::fields).collect();
        let mut columns = vec![Slot::Dropped; view.stored().columns.len()];
        let mut computed = Vec::new();
        for (position, column) in view.columns() {
            let origin = origin_of(&column.name)?;
            fields.extend(origin.fields());
            columns[position] = match origin {
                Origin::Field(field) => Slot::Field(field),
                Origin::Computed(..) | Origin::Joined(..) => {
                    computed.push(origin);
                    Slot::Computed(computed.len() - 1)
                }
            };
        }
        let event_columns = view.stored().event_positions().unwrap_or_default();
        let mut sources = ColumnSet::default();
        for field in fields {
            if let Field::Column(position) = field {
                sources.insert(position);
            }
        }
        Ok(Self {
            view,
            keys,
            sources,
            columns,
            computed,
            event_columns,
        })
    }

    /// A hash of the fields that the view's columns take. It is stored, so it must not change.
    pub(crate) fn digest(&self) -> u64 {
        let number = |slot: &Slot| match slot {
            Slot::Dropped => 0,
            Slot::Field(Field::Key(position)) => 2 * *position as u64 + 1,
            Slot::Field(Field::Column(position)) => 2 * *position as u64 + 2,
            // The expression at a position never changes.
            Slot::Computed(_) => u64::MAX,
        };
        self.columns
            .iter()
            .map(number)
            .fold(FNV_BASIS, |hash, it| (hash ^ it).wrapping_mul(FNV_PRIME))
    }

    /// The entity that a version of an event belongs to; `None` if a join key is null.
    pub fn entity(&self, row: StreamRow<'_>) -> Option<EntityKey> {
        let parts = self.keys.iter().map(|it| it.value(row).key_part());
        parts.collect::<Option<_>>().map(EntityKey)
    }

    /// The [event key](covey_state::Key::Event) of an event in the view.
    pub fn event(&self, id: &[Value]) -> EntityKey {
        let part = |position: &usize| match self.columns[*position] {
            Slot::Field(field) => field.value(id, &[]).key_part(),
            Slot::Dropped | Slot::Computed(_) => None,
        };
        EntityKey(self.event_columns.iter().filter_map(part).collect())
    }

    /// The log index of the last write that the view can derive from an event; 0 if there is none.
    pub(crate) fn state(&self, event: &StreamEvent) -> u64 {
        let versions = event.versions_for(&self.sources);
        let indexes = versions.iter().map(|(it, _)| it.row.log_index);
        indexes.max().unwrap_or_default()
    }

    /// The commands that give the view these events, with their groups.
    ///
    /// `route` returns the group of an entity, or `None` to leave it out.
    pub(crate) fn commands(
        &self,
        catalog: &dyn Catalog,
        route: impl Fn(&InstalledView, &EntityKey) -> Option<GroupId>,
        events: &[StreamEvent],
        dropped: &[EventRow],
    ) -> Result<Vec<(GroupId, DerivedRows)>, Error> {
        let mut former = BTreeMap::<&EntityKey, Vec<(Timestamp, &Vec<Value>)>>::new();
        for row in dropped {
            former
                .entry(&row.id)
                .or_default()
                .push((row.event_time, &row.values));
        }
        let versions: Vec<_> = events.iter().map(|it| it.versions_for(&self.sources)).collect();
        let mut by_entity = HashMap::<EntityKey, Vec<(&StreamEvent, &[StoredVersion])>>::new();
        for (event, versions) in events.iter().zip(&versions).filter(|(_, it)| !it.is_empty()) {
            for (event_time, values) in event
                .rows()
                .chain(former.get(&event.id).into_iter().flatten().copied())
            {
                if let Some(events) = self
                    .entity(event.row(event_time, values))
                    .map(|entity| by_entity.entry(entity).or_default())
                    && events.last().is_none_or(|(last, _)| last.id != event.id)
                {
                    events.push((event, versions));
                }
            }
        }
        let mut by_entity = Vec::from_iter(by_entity);
        by_entity.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        let keys: Vec<Value> = by_entity
            .iter()
            .flat_map(|(entity, _)| &entity.0)
            .map(Value::from)
            .collect();
        let mut open = BTreeMap::<GroupId, Rows<'_>>::new();
        let mut commands = Vec::new();
        for ((entity, events), key) in by_entity.into_iter().zip(keys.chunks(self.keys.len())) {
            let Some(group) = route(self.view, &entity) else {
                continue;
            };
            let rows = open.entry(group).or_default();
            for (event, versions) in events {
                if rows.bytes >= COMMAND_BYTES_MAX || rows.rows.len() + versions.len() > ROWS_MAX {
                    commands.push((group, self.command(catalog, &std::mem::take(rows).rows)?));
                }
                self.add(rows, key, event, versions);
            }
        }
        for (group, rows) in open {
            commands.push((group, self.command(catalog, &rows.rows)?));
        }
        Ok(commands)
    }

    /// Adds the last version of each created time. It is a deletion unless it belongs to the entity with this key.
    fn add<'r>(
        &self,
        rows: &mut Rows<'r>,
        key: &'r [Value],
        event: &'r StreamEvent,
        versions: &'r [StoredVersion],
    ) {
        let id = event.id_values.as_slice();
        let index = versions
            .iter()
            .map(|(it, _)| it.row.log_index)
            .max()
            .unwrap_or_default();
        let has_key = |values: &[Value], event_time: Timestamp| {
            let mut parts = self.keys.iter().zip(key);
            parts.all(|(origin, part)| *origin.value(event.row(event_time, values)) == *part)
        };
        let same_time =
            versions.chunk_by(|(one, _), (other, _)| one.row.created_time == other.row.created_time);
        for (version, values) in same_time.filter_map(<[_]>::last) {
            let event_time = version.row.event_time;
            let values = values.as_deref().filter(|it| has_key(it, event_time));
            let mut computed = Vec::new();
            if let Some(values) = values {
                computed.extend(
                    self.computed
                        .iter()
                        .map(|it| it.value(event.row(event_time, values)).into_owned()),
                );
            }
            let row = ProjectedRow {
                key,
                id,
                values,
                computed,
                is_deletion: version.deleted,
                times: (event_time, version.row.created_time),
                state: LogTime {
                    time: event.time,
                    index,
                },
            };
            let values = key.iter().chain(self.columns.iter().map(|slot| row.value(*slot)));
            rows.bytes += values.map(|it| VALUE_BYTES + it.content_bytes()).sum::<usize>();
            rows.rows.push(row);
        }
    }

    fn command(&self, catalog: &dyn Catalog, rows: &[ProjectedRow<'_>]) -> Result<DerivedRows, Error> {
        let deleted = (0u32..).zip(rows).filter(|(_, row)| row.values.is_none());
        let mut deletions = None;
        if catalog.version().supports(ClusterFeature::StreamRecovery) {
            let rows = (0u32..).zip(rows).filter(|(_, row)| row.is_deletion);
            deletions = Some(rows.map(|(ordinal, _)| ordinal).collect());
        }
        let too_large = || Error::TooLarge {
            view: self.view.definition.name.clone(),
        };
        Ok(DerivedRows {
            view: self.view.id,
            schema_version: self.view.schema_version,
            catalog: catalog.log_time(),
            rows: PackedRows::encode(&Projected(self, rows), &[]).ok_or_else(too_large)?,
            deleted: deleted.map(|(ordinal, _)| ordinal).collect(),
            states: rows.iter().map(|row| row.state).collect(),
            deletions,
        })
    }
}
