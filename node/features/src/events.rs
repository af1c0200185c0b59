//! Compares a client's rows with the stored events that their IDs name, so that no client has to download those.
//!
//! For example, a label arrives for payment 7. The client knows only the ID. The node finds the payment's time and arrival, and writes
//! the label as a later version ([`update`]). Before a table is stored again, [`overlap`] checks that its IDs still name the same events.

pub mod overlap;
pub mod update;

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::EventRoles;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::{ClusterFeature, DataType, Value};
use covey_streams::events::StoredVersion;

use crate::push::{PUSH_ROWS_MAX, entity_key};
use crate::{completeness, schema, stream};

/// A stored stream whose entity declares the roles of its columns.
struct Events {
    view: Arc<InstalledView>,
    roles: EventRoles,
}

/// A column that both the rows and the stream have.
struct Shared<'a> {
    /// Its current name in the stream.
    name: &'a str,
    values: &'a [Value],
    /// Its position in stored rows.
    position: usize,
    data_type: DataType,
}

impl Events {
    /// Waits until a recovery has rebuilt the stream, because its events may be outdated until then.
    async fn open(ctx: &Context, caller: &Caller, name: &str) -> Result<Self, Failure> {
        let catalog = ctx.groups.sync_catalog(caller).await?;
        if catalog.version().lacks(ClusterFeature::EventRules) {
            let reason = "comparing events needs cluster version 5; run `covey upgrade finalize`";
            return Err(Failure::invalid("view", reason));
        }
        let view = schema::usable(ctx, caller, name).await?;
        let Some(roles) = catalog.event_roles(&view).cloned() else {
            let reason = format!("`{name}` is not a stored stream whose entity declares `events`");
            return Err(Failure::invalid("view", reason));
        };
        completeness::wait(ctx, caller, &[name]).await?;
        Ok(Self { view, roles })
    }

    /// Adds the generated ID and `event_time`, if the rows have the columns that these follow from.
    fn completed(&self, rows: TableRows) -> Result<TableRows, Failure> {
        if rows.len() > PUSH_ROWS_MAX {
            let reason = format!("{} rows in one request, the limit is {PUSH_ROWS_MAX}", rows.len());
            return Err(Failure::invalid("rows", reason));
        }
        let (mut names, mut columns) = rows.into_parts();
        self.roles.columns.add_missing(&mut names, &mut columns);
        TableRows::new("rows", names, columns)
    }

    /// The number of each row, by its event's ID. Rejects a missing or repeated ID.
    fn ids(&self, rows: &TableRows) -> Result<BTreeMap<EntityKey, usize>, Failure> {
        let keys = &self.view.join_keys;
        let mut columns = Vec::new();
        for key in keys {
            let missing = || format!("the ID `{}` is missing; given: {}", key.name, rows.quoted_names());
            columns.push(
                rows.column(&key.name)
                    .ok_or_else(|| Failure::invalid("rows", missing()))?,
            );
        }
        let mut ids = BTreeMap::new();
        for row in 0..rows.len() {
            let values = columns.iter().map(|column| &column[row]);
            let Some(id) = entity_key(values, keys.iter().map(|key| key.data_type)) else {
                let reason = format!("the ID of row {row} is null or has another type");
                return Err(Failure::invalid("rows", reason));
            };
            if let Some(first) = ids.insert(id, row) {
                let reason = format!("rows {first} and {row} have the same ID");
                return Err(Failure::invalid("rows", reason));
            }
        }
        Ok(ids)
    }

    /// The rows' columns that the stream has, apart from its ID.
    fn shared<'a>(&'a self, rows: &'a TableRows) -> Vec<Shared<'a>> {
        let mut shared = Vec::new();
        for (name, values) in rows.names().iter().zip(rows.columns()) {
            if let Some((position, column)) = self.view.column(name) {
                shared.push(Shared {
                    name: &column.name,
                    values,
                    position,
                    data_type: column.data_type,
                });
            }
        }
        shared
    }

    /// Visits the row number and the versions of each event that is stored and not deleted. The reads are linearizable.
    async fn visit(
        &self,
        ctx: &Context,
        caller: &Caller,
        ids: &BTreeMap<EntityKey, usize>,
        visit: &mut (dyn FnMut(usize, &[StoredVersion]) + Send),
    ) -> Result<(), Failure> {
        let mut pending: Vec<EntityKey> = ids.keys().cloned().collect();
        while !pending.is_empty() {
            for event in stream::read_some(ctx, caller, &self.view, &mut pending).await? {
                if current(&event.versions).is_some() {
                    visit(ids[&event.id], &event.versions);
                }
            }
        }
        Ok(())
    }
}

impl Shared<'_> {
    /// Whether a row has another value than a stored one, which may be from before the column was added or widened.
    fn differs(&self, row: usize, stored: &[Value]) -> bool {
        let given = self.values[row].widened(self.data_type);
        let stored = stored.get(self.position).unwrap_or(&Value::Null);
        !given.same_bits(&stored.widened(self.data_type))
    }
}

/// The values of an event's current version; `None` if it is deleted or unknown.
fn current(versions: &[StoredVersion]) -> Option<&[Value]> {
    versions.last()?.1.as_deref()
}
