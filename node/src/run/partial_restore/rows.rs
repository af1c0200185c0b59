//! Pushes the stored rows of a view to another view, so that both give the same values as of any time.
//!
//! Invariant: rows whose order matters are pushed in that order: the versions of an event, and rows with equal times.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use anyhow::{Context as _, bail, ensure};
use covey_client::Client;
use covey_proto::v1;
use covey_runtime::group_client::{collect, same_kind};
use covey_runtime::rows::TableRows;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::partial::Partial;
use covey_state::row::{Columns, Row, RowVersion};
use covey_state::rows::event::Event;
use covey_state::rows::history;
use covey_state::{Key, StateReader, Timestamp, Value};
use covey_storage::GroupView;
use uuid::Uuid;

/// The number of keys that are read at a time.
const PAGE_KEYS: usize = 4_096;
/// The rows and the bytes in memory at which they are pushed.
const PUSH_ROWS: usize = 10_000;
const PUSH_BYTES: usize = 2 << 20;

/// Copies a group's rows of a view to the view `name`, without those that had expired at `at`. Returns their number.
pub(super) async fn copy(
    client: &Client,
    group: &GroupView,
    view: &InstalledView,
    name: &str,
    at: Timestamp,
) -> anyhow::Result<u64> {
    let mut pusher = Pusher {
        client,
        view,
        name,
        pending: BTreeMap::new(),
        entity: EntityKey(Vec::new()),
        versions: Vec::new(),
        round: 0,
        size: (0, 0),
        last: None,
        pushed: 0,
    };
    let empty = || EntityKey(Vec::new());
    let oldest = view.stored_since(at);
    let mut from = if view.definition.event_key.is_empty() {
        Key::Latest(empty(), view.id)
    } else {
        Key::Event(empty(), view.id, empty())
    };
    loop {
        let mut page = collect(group, &from, same_kind, PAGE_KEYS + 1)?;
        let next = if page.len() > PAGE_KEYS { page.pop() } else { None };
        for (key, record) in page {
            match key {
                Key::Latest(entity, id) if id == view.id => {
                    pusher
                        .add_rows(group, &entity, &record.try_into()?, oldest)
                        .await?
                }
                Key::Event(entity, id, event) if id == view.id => {
                    if entity != pusher.entity {
                        pusher.add_versions().await?;
                        pusher.entity.clone_from(&entity);
                    }
                    pusher.read_event(group, &entity, &event, &record.try_into()?, oldest)?;
                }
                _ => {}
            }
        }
        match (next, &from) {
            (Some((key, _)), _) => from = key,
            (None, Key::Event(..)) => {
                pusher.add_versions().await?;
                pusher.add_expired_events(group, oldest).await?;
                break;
            }
            (None, _) => break,
        }
    }
    pusher.flush().await?;
    Ok(pusher.pushed)
}

/// A temporary column that stands for the dropped columns of a view, because a partial row may have written no others.
pub(super) fn placeholder(view: &InstalledView) -> Option<v1::Column> {
    view.storage.as_ref().map(|_| v1::Column {
        name: format!("dropped_before_restore_{}", view.changed_at.micros()),
        data_type: v1::DataType::Bool.into(),
        nullable: true,
        ..v1::Column::default()
    })
}

/// The positions of the stored columns that a row writes; `None` for all.
type Written = Option<Vec<usize>>;

/// Collects rows, and pushes them.
struct Pusher<'a> {
    client: &'a Client,
    view: &'a InstalledView,
    name: &'a str,
    /// The table of each round and kind of row. A row follows one with equal times and another kind in the next round.
    pending: BTreeMap<(usize, Written), Vec<Vec<Value>>>,
    /// The entity whose events are being read.
    entity: EntityKey,
    /// Their versions, and whether each is a deletion.
    versions: Vec<(Row, bool)>,
    /// The round of the last row.
    round: usize,
    /// Their rows and bytes.
    size: (usize, usize),
    /// The times and the kind of the last row.
    last: Option<(Timestamp, Timestamp, Written)>,
    pushed: u64,
}

impl Pusher<'_> {
    /// Adds the history of an entity in a view without an event key, oldest first.
    async fn add_rows(
        &mut self,
        group: &GroupView,
        entity: &EntityKey,
        latest: &Row,
        oldest: Timestamp,
    ) -> anyhow::Result<()> {
        self.last = None;
        self.round = 0;
        let mut rows = Vec::new();
        let newest = RowVersion::newest_at(Timestamp::MAX);
        history::rows(group, (entity, self.view.id), newest, Columns::All, &mut |row| {
            if row.event_time < oldest {
                return ControlFlow::Break(());
            }
            rows.push(row.clone());
            ControlFlow::Continue(())
        })?;
        // The current row never expires, nor do the values that it keeps from earlier rows.
        let own = (latest.version(), latest.sparse().map(|it| it.written.clone()));
        let kept = latest
            .sparse()
            .into_iter()
            .flat_map(|it| &it.kept)
            .map(|it| (it.version, it.columns.clone()));
        for (version, columns) in [own]
            .into_iter()
            .chain(kept)
            .filter(|(it, _)| it.event_time < oldest)
        {
            let partial = columns.map(|written| {
                Box::new(Partial {
                    written,
                    is_sparse: true,
                    kept: Vec::new(),
                })
            });
            let event_time = version.event_time;
            let created_time = version.created_time;
            rows.push(Row {
                event_time,
                created_time,
                partial,
                ..latest.clone()
            });
        }
        for row in rows.iter().rev() {
            self.add(entity, row, false).await?;
        }
        Ok(())
    }

    /// Adds the versions of an entity's events. Those of one event differ in their created times, so they stay in order.
    async fn add_versions(&mut self) -> anyhow::Result<()> {
        self.last = None;
        self.round = 0;
        let entity = self.entity.clone();
        let mut versions = std::mem::take(&mut self.versions);
        versions.sort_by_key(|(row, _)| (row.created_time, row.version()));
        for (row, is_deletion) in versions {
            self.add(&entity, &row, is_deletion).await?;
        }
        Ok(())
    }

    /// Collects the versions of an event.
    fn read_event(
        &mut self,
        group: &GroupView,
        entity: &EntityKey,
        key: &EntityKey,
        event: &Event,
        oldest: Timestamp,
    ) -> anyhow::Result<()> {
        let id = self.view.id;
        let versions = event.versions();
        let mut was_deleted = false;
        if !event.is_retained(oldest) {
            return Ok(());
        }
        for (position, version) in versions.iter().enumerate() {
            let next = versions.get(position + 1);
            // No read sees a version that was replaced at the same created time.
            if next.is_some_and(|it| it.row.created_time == version.row.created_time)
                || (was_deleted && version.deleted)
            {
                continue;
            }
            let row = match (version.deleted, next) {
                (true, _) => Some(self.deletion(key, version.row)),
                (false, Some(_)) => group
                    .get(&Key::Replaced(entity.clone(), id, Reverse(version.row)))?
                    .map(Row::try_from)
                    .transpose()?,
                (false, None) => history::find(group, (entity, id), version.row)?,
            };
            let is_expired = version.row.event_time < oldest;
            match row {
                Some(row) => self.versions.push((row, version.deleted)),
                // The event has moved to a time that is no longer stored.
                None if is_expired && !was_deleted => {
                    let deletion = self.deletion(key, version.row);
                    self.versions.push((deletion, true));
                }
                None => ensure!(is_expired, "the backup lacks a version of an event"),
            }
            was_deleted = version.deleted;
        }
        Ok(())
    }

    /// Adds the current rows whose events have expired.
    async fn add_expired_events(&mut self, group: &GroupView, oldest: Timestamp) -> anyhow::Result<()> {
        let id = self.view.id;
        let positions = self.view.stored().event_positions();
        let mut from = (oldest > Timestamp::MIN).then(|| Key::Latest(EntityKey(Vec::new()), id));
        while let Some(first) = from {
            let mut page = collect(group, &first, same_kind, PAGE_KEYS + 1)?;
            from = if page.len() > PAGE_KEYS { page.pop().map(|(key, _)| key) } else { None };
            for (key, record) in page {
                let (Key::Latest(entity, view), row) = (key, Row::try_from(record)?) else {
                    continue;
                };
                if view != id || row.event_time >= oldest {
                    continue;
                }
                let event = covey_state::rows::read::event_of(&row, positions.as_deref())
                    .context("a row has no event key")?;
                let stored = group
                    .get(&Key::Event(entity.clone(), id, event))?
                    .map(Event::try_from)
                    .transpose()?;
                if stored.is_none_or(|event| !event.is_retained(oldest)) {
                    self.add(&entity, &row, false).await?;
                }
            }
        }
        Ok(())
    }

    /// The row that deletes an event.
    fn deletion(&self, event: &EntityKey, version: RowVersion) -> Row {
        let mut row = Row {
            event_time: version.event_time,
            created_time: version.created_time,
            ..Row::default()
        };
        for (position, part) in self
            .view
            .stored()
            .event_positions()
            .into_iter()
            .flatten()
            .zip(&event.0)
        {
            row.set_value(position, part.into());
        }
        row
    }

    async fn add(&mut self, entity: &EntityKey, row: &Row, is_deletion: bool) -> anyhow::Result<()> {
        let columns = || {
            self.view
                .columns()
                .filter(|(position, _)| row.sparse().is_none() || row.writes(*position))
        };
        let written: Written = row
            .sparse()
            .map(|_| columns().map(|(position, _)| position).collect());
        let last = self
            .last
            .replace((row.event_time, row.created_time, written.clone()));
        match last.filter(|it| (it.0, it.1) == (row.event_time, row.created_time)) {
            Some((.., kind)) => self.round += usize::from(kind != written),
            // The versions of an event keep their order also if their times differ.
            None if !self.view.definition.event_key.is_empty() => {}
            None => self.round = 0,
        }
        if self.size.0 >= PUSH_ROWS || self.size.1 >= PUSH_BYTES {
            self.flush().await?;
        }
        let mut values: Vec<Value> = entity.0.iter().map(Value::from).collect();
        values.extend([row.event_time, row.created_time].map(Value::Timestamp));
        if !self.view.definition.event_key.is_empty() {
            values.push(Value::Bool(is_deletion));
        }
        values.extend(
            columns().map(|(position, column)| row.value(position).clone().read_as(column.data_type)),
        );
        let table = self
            .pending
            .entry((self.round, written))
            .or_insert_with(|| vec![Vec::new(); values.len()]);
        table
            .iter_mut()
            .zip(values)
            .for_each(|(column, value)| column.push(value));
        self.size = (self.size.0 + 1, self.size.1 + row.bytes());
        Ok(())
    }

    async fn flush(&mut self) -> anyhow::Result<()> {
        self.size = (0, 0);
        self.round = 0;
        for ((_, written), mut table) in std::mem::take(&mut self.pending) {
            let mut names: Vec<String> = self.view.join_keys.iter().map(|key| key.name.clone()).collect();
            names.extend(["event_time", "created_time"].map(str::to_owned));
            if !self.view.definition.event_key.is_empty() {
                names.push("deleted".to_owned());
            }
            let positions: Option<BTreeSet<usize>> = written.map(BTreeSet::from_iter);
            let columns = self
                .view
                .columns()
                .filter(|(it, _)| positions.as_ref().is_none_or(|all| all.contains(it)));
            names.extend(columns.map(|(_, column)| column.name.clone()));
            if positions.is_some()
                && let Some(placeholder) = placeholder(self.view)
            {
                names.push(placeholder.name);
                table.push(vec![Value::Null; table[0].len()]);
            }
            let request = v1::PushRequest {
                view: self.name.to_owned(),
                rows: Some(TableRows::new("rows", names, table)?.into_wire()),
                request_id: Uuid::new_v4().as_bytes().to_vec().into(),
                partial: positions.is_some(),
                upload_id: Uuid::new_v4().as_u64_pair().1,
                restores_events: true,
                ..v1::PushRequest::default()
            };
            let reply = self.client.features().push(request).await?.into_inner();
            if let Some(rejected) = reply.refused.first() {
                bail!("the cluster rejected a row: {}", rejected.reason);
            }
            ensure!(
                reply.present == 0,
                "the cluster took a version of an event for a repetition of an earlier one"
            );
            if reply.suppressed > 0 {
                covey_cli_core::output::warn(&format!(
                    "the suppression list keeps {} rows out of view `{}`",
                    reply.suppressed, self.name
                ));
            }
            self.pushed += reply.accepted;
        }
        Ok(())
    }
}
